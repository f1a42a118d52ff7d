//! The objects for `spec.backup`, and the steps of `spec.restore`.

use serde_json::{Value, json};
use understudy_operator::build::{Built, Mode};
use understudy_operator::dereference::{Missing, Observed};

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
    assert_eq!((mode(&waiting, "CronJob"), mode(&waiting, "StatefulSet")), (None, Some(Mode::Apply)));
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

#[test]
fn no_broker_exists_until_the_restore_is_complete() {
    assert_eq!(step(&Observed::default()), (Some("Restoring"), Some(Mode::CreateOnly), None));
    assert_eq!(step(&with_job("s3://b/", "Suspended")), (Some("Restoring"), None, None));
    assert_eq!(step(&with_job("s3://b/", "Failed")), (Some("RestoreFailed"), None, None));
    assert_eq!(step(&with_job("s3://typo/", "Failed")), (Some("Restoring"), None, Some(Mode::Absent)));
    let mut complete = with_job("s3://b/", "Complete");
    assert_eq!(step(&complete), (None, None, None));
    complete.claims.clear();
    assert_eq!(step(&complete), (Some("Restoring"), None, Some(Mode::Absent)), "the restored volume is gone");
}

#[test]
fn a_started_cluster_is_never_restored_again() {
    let set = object(&built(json!({}), &Observed::default()), "StatefulSet", "orders").clone();
    assert_eq!(object(&restoring("s3://b/", &with_job("s3://b/", "Complete")), "StatefulSet", "orders"), &set);
    let stateful_set = || serde_json::from_value(set.clone()).unwrap();
    let started = Observed { stateful_set: stateful_set(), ..with_job("s3://b/", "Complete") };
    assert_eq!(step(&started), (None, None, Some(Mode::Absent)));
    let without_volumes = Observed { stateful_set: stateful_set(), ..Observed::default() };
    assert_eq!(step(&without_volumes), (None, None, None));
    let being_recreated = Observed { pods: vec![Default::default()], ..Observed::default() };
    assert_eq!(step(&being_recreated), (None, None, None));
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
