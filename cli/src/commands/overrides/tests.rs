use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::fake_api::{FakeApi, cluster_path};

const TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULTS: Settings = Settings { wait: Some(TIMEOUT), dry_run: false, yes: true };

fn pods(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn annotations(api: &FakeApi) -> Value {
    api.object(&cluster_path("orders")).unwrap()["metadata"]["annotations"].clone()
}

/// Simulates an operator that applies fencing and hibernation immediately.
fn operator(_: &str, cluster: &mut Value) {
    let requested =
        |annotation: &str| cluster["metadata"]["annotations"][annotation].as_str().unwrap_or_default().to_owned();
    let (fenced, hibernation) = (requested("understudy.dev/fenced"), requested("understudy.dev/hibernation"));
    let in_sync: Vec<String> =
        (0..3).map(|n| format!("orders-{n}")).filter(|pod| !fenced.split(',').any(|name| name == pod)).collect();
    cluster["status"]["primary"] = in_sync.first().cloned().into();
    cluster["status"]["inSync"] = in_sync.into();
    let asleep = hibernation == "on";
    cluster["status"]["conditions"] = json!([
        {"type": "Available", "status": if asleep { "False" } else { "True" }, "reason": "x", "message": "y"},
        {"type": "Ready", "status": "True", "reason": if asleep { "Hibernated" } else { "AsSpecified" }, "message": "y"},
    ]);
}

async fn run_command(api: &FakeApi, change: Override, settings: Settings) -> String {
    match apply(&api.kubernetes(), Some("orders"), &change, settings).await {
        Ok(text) => text,
        Err(error) => format!("error: {error:#}"),
    }
}

#[tokio::test]
async fn every_override_sets_its_annotation_and_is_idempotent() {
    let api = FakeApi::with_cluster("orders");
    api.react(operator);
    for (change, annotation, value, text) in [
        (Override::MaintenanceOn, "maintenance", Some("on"), "maintenance mode is on for orders"),
        (Override::MaintenanceOff, "maintenance", None, "maintenance mode is off for orders"),
        (Override::Pause, "reconcile", Some("paused"), "orders is paused"),
        (Override::Resume, "reconcile", None, "orders is not paused"),
        (Override::Hibernate, "hibernation", Some("on"), "orders is hibernated"),
        (Override::Wake, "hibernation", None, "orders is awake"),
        (Override::Fence(pods(&["orders-0"])), "fenced", Some("orders-0"), "orders-0 is fenced"),
        (Override::Unfence(pods(&["orders-0"])), "fenced", None, "orders-0 is unfenced and in sync"),
    ] {
        let first = run_command(&api, change.clone(), DEFAULTS).await;
        assert!(first.starts_with(text) && !first.contains("nothing to change"), "{first}");
        assert_eq!(annotations(&api)[format!("understudy.dev/{annotation}")].as_str(), value, "{change:?}");
        assert_eq!(api.first_not_granted(), None);
        assert_eq!(api.take_writes().len(), 1, "{change:?}");
        let second = run_command(&api, change.clone(), DEFAULTS).await;
        assert_eq!(second, format!("{first} (nothing to change)"));
        assert_eq!(api.take_writes(), Vec::<String>::new(), "{change:?}");
    }
}

#[tokio::test]
async fn pods_are_fenced_and_unfenced_independently() {
    let api = FakeApi::with_cluster("orders");
    api.react(operator);
    run_command(&api, Override::Fence(pods(&["orders-2"])), DEFAULTS).await;
    let text = run_command(&api, Override::Fence(pods(&["orders-0"])), DEFAULTS).await;
    assert_eq!(annotations(&api)["understudy.dev/fenced"], "orders-0,orders-2", "{text}");
    let text = run_command(&api, Override::Unfence(pods(&["orders-2"])), DEFAULTS).await;
    assert_eq!(annotations(&api)["understudy.dev/fenced"], "orders-0", "{text}");
}

#[tokio::test]
async fn a_concurrent_change_to_the_fenced_pods_is_not_overwritten() {
    let api = FakeApi::with_cluster("orders");
    api.react(operator);
    let kubernetes = api.kubernetes();
    let stale = kubernetes.cluster(Some("orders")).await.unwrap();
    run_command(&api, Override::Fence(pods(&["orders-2"])), DEFAULTS).await;
    let error = annotate(&kubernetes, &stale, &Override::Fence(pods(&["orders-0"])), false).await.unwrap_err();
    assert!(matches!(error, kube::Error::Api(refusal) if refusal.code == 409));
    assert_eq!(annotations(&api)["understudy.dev/fenced"], "orders-2");
}

#[tokio::test]
async fn the_last_in_sync_replica_cannot_be_fenced() {
    let api = FakeApi::with_cluster("orders");
    api.change(&cluster_path("orders"), |cluster| cluster["status"]["inSync"] = json!(["orders-0"]));
    let text = run_command(&api, Override::Fence(pods(&["orders-0"])), DEFAULTS).await;
    assert!(
        text.contains("not fenced: orders-0 is the only in-sync replica") && text.contains("status orders --watch"),
        "{text}"
    );
    let text = run_command(&api, Override::Fence(pods(&["orders-7"])), DEFAULTS).await;
    assert!(text.contains("orders-7 is not a pod of orders; its pods are orders-0, orders-1, orders-2"), "{text}");
    assert_eq!(api.take_writes(), Vec::<String>::new());
    api.change(&cluster_path("orders"), |cluster| cluster["status"]["inSync"] = json!(["orders-0", "orders-1"]));
    let text = run_command(&api, Override::Fence(pods(&["orders-0", "orders-1"])), DEFAULTS).await;
    assert!(text.contains("only orders-0, orders-1 are in sync"), "{text}");
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

/// Skipped on a terminal, where it would wait for an answer.
#[tokio::test]
async fn disruptive_overrides_require_confirmation() {
    if std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        return;
    }
    let api = FakeApi::with_cluster("orders");
    let unasked = Settings { yes: false, ..DEFAULTS };
    let text = run_command(&api, Override::Hibernate, unasked).await;
    assert!(text.contains("All 3 pods of orders will stop") && text.contains("--yes"), "{text}");
    let text = run_command(&api, Override::Fence(pods(&["orders-1", "orders-2"])), unasked).await;
    assert!(text.contains("1 replica stays in sync and minInSync is 2") && text.contains("--yes"), "{text}");
    assert_eq!(api.take_writes(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_timeout_reports_what_is_pending() {
    let api = FakeApi::with_cluster("orders");
    let text = run_command(&api, Override::Fence(pods(&["orders-0"])), DEFAULTS).await;
    for part in [
        "has not taken effect after 60 s",
        "orders-0 is still the primary",
        "The request stays in place",
        "understudy-operator",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
    let text = run_command(&api, Override::Hibernate, Settings { wait: None, ..DEFAULTS }).await;
    assert!(text.contains("cannot hibernate while pods are fenced (orders-0)"), "{text}");
    api.change(&cluster_path("orders"), |cluster| cluster["metadata"]["annotations"] = json!({}));
    let text = run_command(&api, Override::Hibernate, Settings { wait: None, ..DEFAULTS }).await;
    assert_eq!(text, "requested hibernation of orders; not waiting for the result");
}

#[tokio::test]
async fn a_dry_run_asks_the_api_server_and_changes_nothing() {
    let api = FakeApi::with_cluster("orders");
    let dry = Settings { dry_run: true, yes: false, ..DEFAULTS };
    let text = run_command(&api, Override::Hibernate, dry).await;
    assert!(text.starts_with("would set understudy.dev/hibernation=on on BrokerCluster orders"), "{text}");
    let writes = api.take_writes();
    assert!(writes.len() == 1 && writes[0].contains("dryRun=All"), "{writes:?}");
    assert_eq!(annotations(&api), json!({}));
    let text = run_command(&api, Override::Wake, dry).await;
    assert!(text.contains("nothing to change"), "{text}");
}

#[test]
fn the_cluster_name_is_derived_from_the_pod_names() {
    let of = |names: &[&str]| cluster_of(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
    assert_eq!(of(&["orders-0", "orders-2"]).unwrap(), "orders");
    assert_eq!(of(&["new-orders-1-0"]).unwrap(), "new-orders-1");
    assert!(of(&["orders-0", "payments-0"]).unwrap_err().to_string().contains("different clusters"));
    for name in ["orders", "-1", "orders-x", ""] {
        assert!(of(&[name]).unwrap_err().to_string().contains("not a broker pod"), "{name}");
    }
}
