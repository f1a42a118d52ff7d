//! The objects for `spec.backup`, and the steps of `spec.restore`.

use serde_json::{Value, json};
use time::OffsetDateTime;
use understudy_operator::build::{Built, Mode, VerifiedCredentials, build};
use understudy_operator::dereference::{Missing, Observed};
use understudy_operator::validate::{Defaults, validate};

use crate::management::object;
use crate::objects::built;

fn mode(built: &Built, kind: &str) -> Option<Mode> {
    built.objects.iter().find(|object| object.resource.kind == kind).map(|object| object.mode)
}

fn scheduled() -> Value {
    let access = json!({"credentialsSecretName": "s3", "serviceAccountName": "backups", "caSecretName": "ca"});
    json!({"backup": {"schedule": "@daily", "destination": "s3://b/$(HOME)", "keep": 7, "access": access}})
}

#[test]
fn backups_are_a_cron_job_that_leaves_the_brokers_unchanged() {
    let (plain, built) = (built(json!({}), &Observed::default()), built(scheduled(), &Observed::default()));
    assert_eq!(object(&built, "StatefulSet", "orders"), object(&plain, "StatefulSet", "orders"));
    assert_eq!(mode(&plain, "CronJob"), None);
    let spec = &object(&built, "CronJob", "orders-backup")["spec"];
    assert_eq!((&spec["suspend"], &spec["concurrencyPolicy"]), (&json!(false), &json!("Forbid")));
    let template = &spec["jobTemplate"]["spec"]["template"];
    assert_eq!(template["metadata"]["labels"]["app.kubernetes.io/name"], "understudy-backup");
    assert_eq!(template["spec"]["serviceAccountName"], "backups");
    let container = &template["spec"]["containers"][0];
    assert_eq!(
        container["args"],
        json!([
            "backup",
            "create",
            "s3://b/$$(HOME)/",
            "--brokers=orders-nodes.shop.svc:7672",
            "--tls-dir=/etc/understudy/tls",
            "--keep=7"
        ])
    );
    assert_eq!(container["envFrom"], json!([{"secretRef": {"name": "s3"}}]));
    assert_eq!(container["env"][0]["name"], "SSL_CERT_FILE");
    let uid = &object(&built, "CronJob", "orders-backup")["metadata"]["ownerReferences"][0]["uid"];
    assert_eq!(container["env"][1], json!({"name": "UNDERSTUDY_BACKUP_WRITER", "value": uid}));
}

#[test]
fn the_cron_job_follows_the_spec() {
    let mut standby = scheduled();
    standby["replicaOf"] = json!({"addresses": ["source:7673"], "tlsSecretName": "source"});
    assert_eq!(object(&built(standby, &Observed::default()), "CronJob", "orders-backup")["spec"]["suspend"], true);

    let mut observed = Observed::default();
    observed.backups.cron_job = Some(Default::default());
    assert_eq!(mode(&built(json!({}), &observed), "CronJob"), Some(Mode::Absent));
    observed.backups.missing =
        Some(Missing::NotThere { field: "spec.backup.access", kind: "Secret", name: "s3".into() });
    let waiting = built(scheduled(), &observed);
    assert_eq!((mode(&waiting, "CronJob"), mode(&waiting, "StatefulSet")), (Some(Mode::Apply), Some(Mode::Apply)));
    assert_eq!(object(&waiting, "CronJob", "orders-backup")["spec"]["suspend"], true);
    observed.backups.cron_job = None;
    assert_eq!(mode(&built(scheduled(), &observed), "CronJob"), None);
}

#[test]
fn a_cron_job_that_cannot_be_built_is_suspended() {
    let cluster = json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"}, "spec": scheduled(),
    });
    let mut target = validate(&serde_json::from_value(cluster).unwrap(), &Defaults::default()).unwrap();
    // Set after validation, which would refuse it.
    target.cluster.backup.as_mut().unwrap().access.pod_template.spec = Some(json!({"tolerations": 7}));
    let mut observed = Observed::default();
    observed.backups.cron_job = Some(Default::default());
    let built = build(&target, &observed, &VerifiedCredentials::default(), OffsetDateTime::UNIX_EPOCH).unwrap();
    assert_eq!((mode(&built, "CronJob"), built.failures.len()), (Some(Mode::Patch), 1));
    assert_eq!(object(&built, "CronJob", "orders-backup"), &json!({"spec": {"suspend": true}}));
}

#[test]
fn jobs_run_on_the_nodes_of_the_brokers_without_their_pod_affinity() {
    let term = json!({"matchExpressions": [{"key": "pool", "operator": "Exists"}]});
    let nodes = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    let pods = json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]});
    let mut spec = scheduled();
    spec["podTemplate"] = json!({"spec": {
        "nodeSelector": {"disk": "fast"},
        "tolerations": [{"key": "brokers", "operator": "Exists"}],
        "affinity": {"nodeAffinity": nodes, "podAffinity": pods, "podAntiAffinity": pods},
    }});
    let built = built(spec, &Observed::default());
    let pod = &object(&built, "CronJob", "orders-backup")["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(pod["affinity"], json!({"nodeAffinity": nodes}));
    assert_eq!(pod["nodeSelector"], json!({"disk": "fast"}));
    assert_eq!(pod["tolerations"], json!([{"key": "brokers", "operator": "Exists"}]));
}

fn restoring(source: &str, observed: &Observed) -> Built {
    built(json!({"restore": {"source": source}}), observed)
}

/// The reason why the StatefulSet waits, and what happens to the claim and the Job.
fn step(observed: &Observed) -> (Option<&'static str>, Option<Mode>, Option<Mode>) {
    let built = restoring("s3://b/", observed);
    let reason = built.restoring.as_ref().map(|problem| problem.reason);
    assert_eq!(mode(&built, "StatefulSet"), Some(if reason.is_some() { Mode::Leave } else { Mode::Apply }));
    (reason, mode(&built, "PersistentVolumeClaim"), mode(&built, "Job"))
}

/// The claim and the Job exist, and the Job has this condition.
fn with_job(source: &str, condition: &str) -> Observed {
    let mut observed = Observed::default();
    let claim = object(&restoring(source, &observed), "PersistentVolumeClaim", "data-orders-0").clone();
    observed.claims.push(serde_json::from_value(claim).unwrap());
    let mut job = object(&restoring(source, &observed), "Job", "orders-restore").clone();
    job["status"] = json!({"conditions": [{"type": condition, "status": "True"}]});
    observed.restore.job = serde_json::from_value(job).unwrap();
    observed
}

/// The Job is complete, and the claim has the operator's mark.
fn marked(source: &str) -> Observed {
    let mut observed = with_job(source, "Complete");
    let patch = object(&restoring(source, &observed), "PersistentVolumeClaim", "data-orders-0").clone();
    assert_eq!(patch["metadata"]["annotations"], json!({"understudy.dev/restored-from": source}));
    observed.claims[0]
        .metadata
        .annotations
        .as_mut()
        .unwrap()
        .insert("understudy.dev/restored-from".into(), source.into());
    observed
}

#[test]
fn no_broker_exists_until_the_restore_is_complete() {
    assert_eq!(step(&Observed::default()), (Some("Restoring"), Some(Mode::CreateOnly), None));
    assert_eq!(step(&with_job("s3://b/", "Suspended")), (Some("Restoring"), None, None));
    assert_eq!(step(&with_job("s3://b/", "Failed")), (Some("RestoreFailed"), None, None));
    assert_eq!(step(&with_job("s3://typo/", "Failed")), (Some("Restoring"), None, Some(Mode::Absent)));
    let mut complete = with_job("s3://b/", "Complete");
    assert_eq!(step(&complete), (Some("Restoring"), Some(Mode::Patch), None));
    assert_eq!(step(&marked("s3://b/")), (None, None, Some(Mode::Absent)));
    complete.claims.clear();
    assert_eq!(step(&complete), (Some("Restoring"), None, Some(Mode::Absent)), "the restored volume is gone");
}

#[test]
fn a_started_cluster_is_never_restored_again() {
    let set = object(&built(json!({}), &Observed::default()), "StatefulSet", "orders").clone();
    assert_eq!(
        object(&restoring("s3://b/", &with_job("s3://b/", "Complete")), "StatefulSet", "orders")["spec"],
        set["spec"]
    );
    let stateful_set = || serde_json::from_value(set.clone()).unwrap();
    let started = Observed { stateful_set: stateful_set(), ..with_job("s3://b/", "Complete") };
    assert_eq!(step(&started), (None, None, Some(Mode::Absent)));
    let without_volumes = Observed { stateful_set: stateful_set(), ..Observed::default() };
    assert_eq!(step(&without_volumes), (None, None, None));
    let being_recreated = Observed { pods: vec![Default::default()], ..Observed::default() };
    assert_eq!(step(&being_recreated), (None, None, None));
}

/// A group creates a deleted set again at once.
#[test]
fn the_last_pod_of_an_earlier_cluster_does_not_skip_the_restore() {
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "orders", "uid": "old", "controller": true});
    let pod = serde_json::from_value(json!({"metadata": {"name": "orders-0", "ownerReferences": [owner]}})).unwrap();
    let built = restoring("s3://b/one", &Observed { pods: vec![pod], ..Observed::default() });
    assert_eq!(built.restoring.map(|problem| problem.reason), Some("Restoring"));
}

#[test]
fn existing_volumes_are_never_restored_into() {
    for metadata in [
        json!({"name": "data-orders-0"}),
        json!({"name": "data-orders-2"}),
        json!({"name": "data-orders-0", "annotations": {"understudy.dev/restore-for": "an-earlier-cluster"}}),
    ] {
        let claims = vec![serde_json::from_value(json!({"metadata": metadata})).unwrap()];
        assert_eq!(step(&Observed { claims, ..Observed::default() }), (Some("RestoreRefused"), None, None));
    }
}

#[test]
fn a_restore_of_another_source_does_not_count() {
    assert_eq!(step(&with_job("s3://a/", "Complete")), (Some("Restoring"), None, Some(Mode::Absent)));
    assert_eq!(step(&marked("s3://a/")), (Some("RestoreRefused"), None, Some(Mode::Absent)));
}

#[test]
fn a_second_claim_does_not_complete_a_restore() {
    let mut observed = with_job("s3://b/", "Suspended");
    observed.claims.push(serde_json::from_value(json!({"metadata": {"name": "data-orders-1"}})).unwrap());
    assert_eq!(step(&observed), (Some("RestoreRefused"), None, None));
}

#[test]
fn the_lease_or_the_status_shows_that_a_cluster_has_started() {
    let with_lease = |uid: &str| {
        let owner =
            json!({"apiVersion": "v", "kind": "BrokerCluster", "name": "orders", "uid": uid, "controller": true});
        let lease = serde_json::from_value(json!({"metadata": {"ownerReferences": [owner]}})).unwrap();
        Observed { lease, ..Observed::default() }
    };
    assert_eq!(step(&with_lease("u-1")), (None, None, None));
    assert_eq!(step(&with_lease("an-earlier-cluster")), (Some("Restoring"), Some(Mode::CreateOnly), None));
    let claims = vec![serde_json::from_value(json!({"metadata": {"name": "data-orders-1"}})).unwrap()];
    assert_eq!(step(&Observed { has_epoch: true, claims, ..Observed::default() }), (None, None, None));
}

#[test]
fn removing_the_field_starts_no_broker_on_an_unfinished_claim() {
    let outcome = |observed: &Observed| {
        let built = built(json!({}), observed);
        (built.restoring.as_ref().map(|problem| problem.reason), mode(&built, "StatefulSet"))
    };
    let mut unfinished = with_job("s3://b/", "Suspended");
    assert_eq!(outcome(&unfinished), (Some("RestoreRefused"), Some(Mode::Leave)));
    unfinished.claims.clear();
    assert_eq!(outcome(&unfinished), (None, Some(Mode::Apply)));
    assert_eq!(outcome(&marked("s3://b/")), (None, Some(Mode::Apply)));
}
