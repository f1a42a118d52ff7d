//! Scheduled backups of a group, restores, and a first set that has forgotten the spec.

use expect_test::expect;
use serde_json::{Value, json};
use time::OffsetDateTime;
use understudy_group::{GroupSpec, GroupStatus, SetState, SetStatus};

use super::world::{World, cluster_path};
use crate::reconcile::build::{VerifiedCredentials, build};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::{Defaults, validate};

const CRON_JOB: &str = "/apis/batch/v1/namespaces/prod/cronjobs/shop-backup";
const SOURCE: &str = "s3://backups/shop/monday.backup";

fn scheduled(sets: u8) -> Value {
    json!({"sets": sets, "backup": {"schedule": "@daily", "destination": "s3://backups/shop", "keep": 7}})
}

fn backup_pod(world: &World) -> Value {
    world.api.get(CRON_JOB).unwrap()["spec"]["jobTemplate"]["spec"]["template"].take()
}

/// The sets whose BrokerCluster starts from the backup.
fn restored(world: &World) -> String {
    let is_restored = |set: &&str| world.cluster(set).is_some_and(|it| it["spec"]["restore"]["source"] == SOURCE);
    Vec::from_iter(["shop-0", "shop-1", "shop-2", "shop-3"].into_iter().filter(is_restored)).join(" ")
}

/// An object that the set's own reconciliation builds.
fn object_of(world: &World, set: &str, observed: &Observed, kind: &str) -> Value {
    let cluster = serde_json::from_value(world.cluster(set).unwrap()).unwrap();
    let mut target = validate(&cluster, &Defaults::default()).unwrap();
    target.operator_namespace = Some("understudy-system".into());
    let built = build(&target, observed, &VerifiedCredentials::default(), OffsetDateTime::UNIX_EPOCH).unwrap();
    built.objects.into_iter().find(|object| object.resource.kind == kind).unwrap().value
}

/// The first set starts with the catalog of a backup: its sets are active, but have no addresses.
fn restore_first_set(world: &World, sets: usize) {
    let set = |number| SetStatus { name: format!("shop-{number}"), state: SetState::Active, ..SetStatus::default() };
    let mut state = world.state();
    state.map = GroupStatus { sets: (0..sets).map(set).collect(), ..GroupStatus::default() };
    state.spec = Some(GroupSpec { name: "shop".into(), id: "shop".into(), sets: Vec::new(), rules: Vec::new() });
}

#[tokio::test]
async fn one_job_backs_up_all_sets_that_have_joined() {
    let mut world = World::new(scheduled(2));
    world.settle().await;
    assert_eq!(world.api.get(CRON_JOB), None, "the group is forming");
    world.activate().await;
    let pod = backup_pod(&world);
    expect![[r#"["backup","create","s3://backups/shop/","--brokers=shop-0=shop-0-nodes.prod.svc:7672,shop-1=shop-1-nodes.prod.svc:7672","--tls-dir=/etc/understudy/tls","--keep=7"]"#]].assert_eq(&pod["spec"]["containers"][0]["args"].to_string());
    expect![[r#"{"secret":{"items":[{"key":"ca.crt","path":"shop-1/ca.crt"},{"key":"tls.crt","path":"shop-1/tls.crt"},{"key":"tls.key","path":"shop-1/tls.key"}],"name":"shop-1-tls"}}"#]].assert_eq(&pod["spec"]["volumes"][0]["projected"]["sources"][1].to_string());
    assert_eq!(world.api.get(CRON_JOB).unwrap()["spec"]["suspend"], false);
    assert!(world.cluster("shop-1").unwrap()["spec"]["backup"].is_null());
    let policy = object_of(&world, "shop-1", &Observed::default(), "NetworkPolicy");
    let grpc = policy["spec"]["ingress"].as_array().unwrap().iter().find(|rule| rule["ports"][0]["port"] == 7672);
    let labels = json!({"app.kubernetes.io/name": "understudy-backup", "app.kubernetes.io/instance": "shop"});
    assert!(crate::reconcile::covers::covers(&pod["metadata"]["labels"], &labels));
    assert!(grpc.unwrap()["from"].as_array().unwrap().contains(&json!({"podSelector": {"matchLabels": labels}})));

    world.set_spec(scheduled(3));
    world.settle().await;
    assert_eq!(backup_pod(&world), pod, "a set that cannot start must not fail the backups");
    world.activate().await;
    assert!(backup_pod(&world).to_string().contains(",shop-2=shop-2-nodes.prod.svc:7672"));
    world.set_spec(json!({"sets": 3}));
    world.settle().await;
    assert_eq!((world.api.get(CRON_JOB), world.status().backup), (None, None));
}

#[tokio::test]
async fn a_failed_backup_is_reported() {
    let mut world = World::running(scheduled(1)).await;
    world.api.change(CRON_JOB, |job| job["status"] = json!({"lastScheduleTime": "2026-01-01T00:00:00Z"}));
    world.pass(30).await;
    assert!(world.condition("ScheduledBackupSucceeded").unwrap().contains("CronJob shop-backup"));
    world.api.change(CRON_JOB, |job| job["status"]["lastSuccessfulTime"] = "2026-01-01T00:00:10Z".into());
    world.pass(30).await;
    assert_eq!(world.condition("ScheduledBackupSucceeded"), None);
    assert!(world.status().backup.unwrap().last_success_time.is_some());
}

#[tokio::test]
async fn every_set_of_a_new_group_is_restored_whenever_the_operator_exits() {
    for writes in 1..16 {
        // The backup has one set more than the spec, which must be drained with its messages.
        let mut world = World::new(json!({"sets": 2, "restore": {"source": SOURCE}}));
        restore_first_set(&world, 3);
        world.restart(world.api.client_killed_after(writes));
        world.settle().await;
        world.restart(world.api.client());
        world.settle().await;
        assert_eq!((restored(&world), world.sent()), ("shop-0 shop-1 shop-2".into(), "shop-0 shop-1 shop-2-".into()));
        assert_eq!(world.state().spec.as_ref().unwrap().id, "shop");
    }
}

#[tokio::test]
async fn a_set_that_is_added_or_lost_later_is_restored_only_by_name() {
    let spec = |sets: &[&str]| json!({"sets": 3, "restore": {"source": SOURCE, "sets": sets}});
    let mut world = World::running(json!({"sets": 2, "restore": {"source": SOURCE}})).await;
    world.set_spec(spec(&[]));
    world.settle().await;
    assert_eq!((restored(&world), world.sent()), ("shop-0 shop-1".into(), "shop-0 shop-1 shop-2".into()));
    for set in ["shop-1", "shop-0"] {
        world.api.remove(&cluster_path(set));
        world.settle().await;
        assert!(world.cluster(set).unwrap()["spec"]["restore"].is_null(), "{set}");
    }

    world.set_spec(spec(&["shop-1"]));
    world.api.remove(&cluster_path("shop-1"));
    world.settle().await;
    assert_eq!(restored(&world), "shop-1");
    let claim = object_of(&world, "shop-1", &Observed::default(), "PersistentVolumeClaim");
    let observed = Observed { claims: vec![serde_json::from_value(claim).unwrap()], ..Observed::default() };
    let job = object_of(&world, "shop-1", &observed, "Job");
    let variables = &job["spec"]["template"]["spec"]["containers"][0]["env"];
    assert_eq!(*variables, json!([{"name": "UNDERSTUDY_RESTORE_SET", "value": "shop-1"}]));
}

#[tokio::test]
async fn an_empty_or_restored_first_set_gets_the_same_spec_at_once() {
    let mut world = World::running(json!({"sets": 2})).await;
    let spec = world.state().spec.clone();
    restore_first_set(&world, 2);
    world.pass(2).await;
    assert_eq!(world.state().spec, spec);

    world.state().map = GroupStatus::default();
    world.state().spec = None;
    world.pass(2).await;
    assert_eq!(world.state().spec, spec);
}
