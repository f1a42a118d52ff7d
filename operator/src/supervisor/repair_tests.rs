//! What a supervisor repairs: the Service's slices, an orphaned Lease, a stale role label and a lost backup.

use http::Method;
use serde_json::{Value, json};
use understudy_election::Loss;
use understudy_lease::{KubernetesLease, LeaseStore};

use super::tests::{CLUSTER, LEASE, Stage, lease};
use super::*;
use crate::model::assignment::Claim;
use crate::model::pod::PodFacts;
use crate::model::scene::{identity, name, pod};

const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices";
const CLAIM: &str = "/api/v1/namespaces/shop/persistentvolumeclaims/data-orders-2";
const POD: &str = "/api/v1/namespaces/shop/pods/orders-2";

/// No pod is outdated.
fn stage(annotations: &Value, spec: &Value) -> Stage {
    let mut stage = Stage::new(annotations, spec);
    stage.task.cx.assignment.applied.workload.update_revision = None;
    stage
}

/// Runs turns until the status is written, and returns one condition as `Reason: message`.
async fn told(stage: &mut Stage, kind: &str) -> Option<String> {
    stage.turn().await;
    stage.after(2, &[0, 1]);
    stage.turn().await;
    let status = stage.api.get(&format!("{CLUSTER}/status")).unwrap();
    let condition = status["status"]["conditions"].as_array().unwrap().iter().find(|it| it["type"] == kind)?;
    Some(format!("{}: {}", condition["reason"].as_str().unwrap(), condition["message"].as_str().unwrap()))
}

#[tokio::test]
async fn a_refused_slice_makes_the_cluster_unavailable_until_it_is_written() {
    let mut stage = stage(&json!({}), &json!({}));
    stage.api.refuse(&Method::POST, SLICES, 403, "endpoint address 10.0.0.1 is not allowed");
    let available = told(&mut stage, "Available").await.unwrap();
    assert!(
        available.starts_with("EndpointRefused") && available.ends_with("is not allowed (HTTP 403)"),
        "{available}"
    );
    assert_eq!(told(&mut stage, "Stalled").await, Some(available));

    stage.task.cx.assignment.status = stage.task.status.written().cloned();
    assert!(Routing::new(&stage.task.cx).unrouted().is_some(), "the next operator starts with the finding");
    stage.api.refuse_nothing();
    stage.after(5, &[0, 1, 2]);
    assert!(told(&mut stage, "Available").await.unwrap().starts_with("PrimaryServing"));
}

#[tokio::test]
async fn there_is_one_slice_for_each_family_of_the_service() {
    let mut stage = stage(&json!({}), &json!({}));
    stage.see_pod(0, PodFacts { second_ip: Some("fd00::1".into()), ..pod("p0", "c0") });
    let table: [(&[&str], _); 2] = [
        (&["IPv6", "IPv4"], [Some("IPv6 fd00::1 p0"), Some("IPv4 10.0.0.1 p0")]),
        (&["IPv6"], [Some("IPv6 fd00::1 p0"), None]),
    ];
    for (families, expected) in table {
        stage.task.cx.assignment.applied.workload.ip_families = families.iter().map(|it| (*it).to_owned()).collect();
        stage.turn().await;
        let slices = ["orders-primary", "orders-primary-2"].map(|name| {
            let slice = stage.api.get(&format!("{SLICES}/{name}"))?;
            let fields = ["/addressType", "/endpoints/0/addresses/0", "/endpoints/0/targetRef/uid"];
            Some(fields.map(|field| slice.pointer(field).unwrap().as_str().unwrap()).join(" "))
        });
        assert_eq!(slices.each_ref().map(Option::as_deref), expected);
    }
}

#[tokio::test]
async fn an_orphaned_slice_and_lease_are_adopted() {
    let mut stage = stage(&json!({}), &json!({}));
    stage.turn().await;
    let slice = format!("{SLICES}/orders-primary");
    stage.api.change(&slice, |slice| slice["metadata"]["ownerReferences"] = Value::Null);
    stage.api.refuse_nothing();
    stage.task.adoption.reset();
    stage.task.routing.recheck();
    stage.turn().await;
    let owner = |path| stage.api.get(path).unwrap()["metadata"]["ownerReferences"][0]["uid"].clone();
    assert_eq!([owner(&slice), owner(LEASE)], [json!("u-1"), json!("u-1")]);
}

/// `orders-2` is out of the set and stuck terminating on a node that does not respond.
async fn with_lost_backup(annotations: &Value, spec: &Value) -> Stage {
    let mut stage = stage(annotations, spec);
    let members = [0, 1].map(|ordinal| identity(ordinal, 1).member(false).to_string()).join(",");
    stage.api.change(LEASE, |lease| lease["metadata"]["annotations"]["understudy.dev/in-sync"] = members.into());
    let store = KubernetesLease::new(stage.api.client(), "shop", "orders", Duration::from_secs(20));
    stage.task.handle_lease(store.read().await);
    stage.task.observer.handle_lost(&name(2), Loss::Silent, stage.task.cx.now());
    stage.see_pod(2, lost_pod());
    stage.api.put(POD, json!({"metadata": {"name": "orders-2", "uid": "p2"}}));
    stage.api.put(CLAIM, json!({"metadata": {"name": "data-orders-2", "uid": "v2"}}));
    let claim = Claim { uid: "v2".into(), is_bound: true, ..Claim::default() };
    stage.task.cx.assignment.applied.workload.claims.insert("data-orders-2".into(), claim);
    stage
}

fn lost_pod() -> PodFacts {
    PodFacts { node: Some("n2".into()), deleting: true, deletion_due: Some(0), ..pod("p2", "c2") }
}

fn replacing() -> Value {
    json!({"failover": {"replaceLostBackups": {"after": "60s"}}})
}

/// Lets time pass, and returns whether the claim and the pod still exist.
async fn exist_after(stage: &mut Stage, seconds: u64) -> [bool; 2] {
    stage.turn().await;
    stage.after(seconds, &[0, 1]);
    stage.turn().await;
    [CLAIM, POD].map(|path| stage.api.get(path).is_some())
}

#[tokio::test]
async fn a_former_primary_on_a_lost_node_loses_its_label() {
    let mut stage = with_lost_backup(&json!({}), &json!({})).await;
    stage.see_pod(2, PodFacts { role_label: Some("primary".into()), ..lost_pod() });
    assert_eq!(stage.turn().await, [""; 0]);
    stage.after(5, &[0, 1]);
    assert_eq!(stage.turn().await, ["PATCH orders-2"]);
    assert_eq!(stage.api.get(POD).unwrap()["metadata"]["labels"]["understudy.dev/role"], "unreachable");
}

#[tokio::test]
async fn an_edited_role_label_is_restored() {
    for (ordinal, edited, restored) in
        [(0, None, "primary"), (0, Some("idle"), "primary"), (1, Some("primary"), "backup")]
    {
        let mut stage = Stage::new(&json!({"understudy.dev/maintenance": "on"}), &json!({}));
        let path = format!("/api/v1/namespaces/shop/pods/orders-{ordinal}");
        stage.api.put(&path, json!({"apiVersion": "v1", "kind": "Pod", "metadata": {}}));
        let facts = pod(&format!("p{ordinal}"), &format!("c{ordinal}"));
        stage.see_pod(ordinal, PodFacts { role_label: edited.map(str::to_owned), ..facts });
        assert_eq!(stage.turn().await, [""; 0], "the broker may be about to write it");
        stage.after(5, &[0, 1, 2]);
        assert_eq!(stage.turn().await, [format!("PATCH orders-{ordinal}")]);
        assert_eq!(stage.api.get(&path).unwrap()["metadata"]["labels"]["understudy.dev/role"], restored);
    }
}

#[tokio::test]
async fn a_lost_backup_is_replaced_once_after_the_set_time() {
    let mut stage = with_lost_backup(&json!({}), &replacing()).await;
    assert!(told(&mut stage, "BackupReplaced").await.unwrap().starts_with("ReplacementPending: orders-2 is lost"));
    assert_eq!(told(&mut stage, "Stalled").await, None);
    stage.after(40, &[0, 1, 2]);
    assert_eq!(exist_after(&mut stage, 2).await, [true, true]);
    assert_eq!(exist_after(&mut stage, 40).await, [true, true], "it was reachable in between");
    assert_eq!(exist_after(&mut stage, 20).await, [false, false]);
    stage.api.put(CLAIM, json!({"metadata": {"uid": "v2"}}));
    assert_eq!(exist_after(&mut stage, 100).await, [true, false], "the watch still shows the deleted pod");
}

#[tokio::test]
async fn no_backup_is_replaced_by_default_or_under_an_override() {
    let table = [
        (json!({}), json!({})),
        (json!({"understudy.dev/reconcile": "paused"}), replacing()),
        (json!({"understudy.dev/maintenance": "on"}), replacing()),
        (json!({"understudy.dev/hibernation": "on"}), replacing()),
        (json!({"understudy.dev/fenced": "orders-2"}), replacing()),
    ];
    for (annotations, spec) in table {
        let mut stage = with_lost_backup(&annotations, &spec).await;
        assert_eq!(exist_after(&mut stage, 1_000).await, [true, true], "{annotations}");
    }
}

#[tokio::test]
async fn a_stale_view_of_the_lease_or_the_claim_deletes_nothing() {
    for (path, newer) in [(LEASE, lease(1, 0)), (CLAIM, json!({"metadata": {"uid": "v2-new"}}))] {
        let mut stage = with_lost_backup(&json!({}), &replacing()).await;
        stage.api.put(path, newer);
        assert_eq!(exist_after(&mut stage, 60).await, [true, true], "{path}");
        assert!(told(&mut stage, "BackupReplaced").await.unwrap().contains("the last attempt failed"));
    }
}

#[tokio::test]
async fn a_new_operator_finishes_an_interrupted_replacement() {
    let mut first = with_lost_backup(&json!({}), &replacing()).await;
    first.api.refuse(&Method::DELETE, POD, 503, "later");
    assert_eq!(exist_after(&mut first, 60).await, [false, true], "the claim is deleted first");

    let mut next = with_lost_backup(&json!({}), &replacing()).await;
    next.task.cx.assignment.applied.workload.claims.values_mut().for_each(|claim| claim.is_deleting = true);
    assert_eq!(exist_after(&mut next, 2).await, [false, false]);
}

#[tokio::test]
async fn a_returned_backup_is_not_replaced_during_a_rolling_update() {
    let mut stage = with_lost_backup(&json!({}), &replacing()).await;
    let workload = &mut stage.task.cx.assignment.applied.workload;
    workload.claims.values_mut().for_each(|claim| claim.is_deleting = true);
    workload.update_revision = Some("new".into());
    let updated = |uid, container| PodFacts { revision: Some("new".into()), ready: true, ..pod(uid, container) };
    stage.see_pod(1, updated("p1", "c1"));
    stage.see_pod(2, PodFacts { node: Some("n2".into()), ..updated("p2", "c2") });
    assert!(exist_after(&mut stage, 2).await[1]);
    let condition = told(&mut stage, "BackupReplaced").await.unwrap();
    assert!(condition.ends_with("while the cluster is being updated or switching over"), "{condition}");

    stage.see_pod(0, updated("p0", "c0"));
    assert!(!exist_after(&mut stage, 2).await[1]);
}

#[tokio::test]
async fn a_backup_that_returns_after_the_deletion_of_its_claim_is_replaced_if_enough_others_are_in_sync() {
    for (min_in_sync, is_kept) in [(2, false), (3, true)] {
        let mut spec = replacing();
        spec["minInSync"] = min_in_sync.into();
        let mut stage = with_lost_backup(&json!({}), &spec).await;
        stage.task.cx.assignment.applied.workload.claims.values_mut().for_each(|claim| claim.is_deleting = true);
        stage.see_pod(2, PodFacts { node: Some("n2".into()), ready: true, ..pod("p2", "c2") });
        assert_eq!(exist_after(&mut stage, 2).await[1], is_kept);
        if is_kept {
            let condition = told(&mut stage, "BackupReplaced").await.unwrap();
            assert!(
                condition.starts_with("ReplacementBlocked: orders-2 runs on node n2 with a deleted"),
                "{condition}"
            );
        }
    }
}
