//! What happens to claims and to `minInSync` when a cluster or its StatefulSet is scaled or deleted.

use serde_json::{Value, json};
use understudy_testkit::FakeApi;

use super::steps;
use super::tests::{CLUSTER, SET, object, operator, reason};
use crate::model::scene::identity;

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/shop/leases/orders";
const POD: &str = "/api/v1/namespaces/shop/pods/orders-2";
const CLAIM: &str = "/api/v1/namespaces/shop/persistentvolumeclaims/data-orders-2";
const SETTINGS: &str = "/api/v1/namespaces/shop/configmaps/orders-settings";

/// Each call is a new operator's first. Returns the reason of its problem.
async fn try_reconcile(api: &FakeApi, spec: &Value) -> Option<&'static str> {
    let cluster = object("u-1", json!({}), spec.clone());
    if api.get(CLUSTER).is_none() {
        api.put(CLUSTER, cluster.clone());
    }
    let operator = operator(api);
    let result = Box::pin(steps(&serde_json::from_value(cluster).unwrap(), &operator)).await;
    operator.supervisors.retain(&[]);
    reason(result)
}

async fn reconcile(api: &FakeApi, spec: &Value) {
    assert_eq!(try_reconcile(api, spec).await, None);
}

fn spec(replicas: u8, retention: &str) -> Value {
    json!({"replicas": replicas, "storage": {"retention": {"whenDeleted": retention, "whenScaled": retention}}})
}

fn put_claim(api: &FakeApi, owners: &[(&str, &str, &str)]) {
    let owners =
        owners.iter().map(|(kind, name, uid)| json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": uid}));
    let metadata = json!({"name": "data-orders-2", "resourceVersion": "1", "ownerReferences": Vec::from_iter(owners)});
    api.put(CLAIM, json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}));
}

fn owners(api: &FakeApi) -> Vec<Value> {
    api.get(CLAIM).unwrap()["metadata"]["ownerReferences"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["uid"].clone())
        .collect()
}

fn put_in_sync(api: &FakeApi, replicas: u64) {
    let members: Vec<String> = (0..replicas).map(|ordinal| identity(ordinal, 1).member(false).to_string()).collect();
    let annotations = json!({"understudy.dev/in-sync": members.join(",")});
    let metadata = json!({"name": "orders", "uid": "1", "resourceVersion": "1", "annotations": annotations});
    let spec = json!({"holderIdentity": identity(0, 1).to_string(), "leaseTransitions": 1, "leaseDurationSeconds": 5});
    api.put(LEASE, json!({"metadata": metadata, "spec": spec}));
}

#[tokio::test]
async fn claims_pass_from_the_stateful_set_to_the_cluster_and_are_released_again() {
    let api = FakeApi::default();
    reconcile(&api, &spec(3, "Delete")).await;
    let set = api.get(SET).unwrap();
    let uid = set["metadata"]["uid"].as_str().unwrap();
    put_claim(&api, &[("StatefulSet", "orders", uid), ("Pod", "orders-2", "p"), ("Team", "shop", "other")]);
    reconcile(&api, &spec(3, "Delete")).await;
    assert_eq!(owners(&api), ["other", "u-1"]);
    reconcile(&api, &spec(3, "Retain")).await;
    assert_eq!(owners(&api), ["other"]);
    api.change(CLUSTER, |cluster| cluster["metadata"]["generation"] = 3.into());
    reconcile(&api, &spec(3, "Delete")).await;
    assert_eq!(owners(&api), ["other"], "that spec came from a stale cache");
}

#[tokio::test]
async fn a_surplus_claim_is_deleted_only_when_its_replica_is_not_needed() {
    for (retention, has_pod, in_sync, is_deleted) in [
        ("Delete", false, 2, true),
        ("Retain", false, 2, false),
        ("Delete", true, 2, false),
        ("Delete", false, 3, false),
        ("Delete", false, 1, false),
    ] {
        let api = FakeApi::default();
        reconcile(&api, &spec(3, "Delete")).await;
        put_claim(&api, &[]);
        put_in_sync(&api, in_sync);
        reconcile(&api, &spec(2, "Delete")).await;
        reconcile(&api, &spec(2, "Delete")).await;
        assert!(api.get(CLAIM).is_some(), "the StatefulSet still has the replica");
        api.change(SET, |set| set["spec"]["replicas"] = 2.into());
        if has_pod {
            api.put(POD, json!({"metadata": {"name": "orders-2"}}));
        }
        reconcile(&api, &spec(2, retention)).await;
        assert_eq!(api.get(CLAIM).is_none(), is_deleted, "{retention} {has_pod} {in_sync}");
    }
}

#[tokio::test]
async fn a_surplus_claim_stays_if_it_was_retained_or_a_remaining_one_is_deleted() {
    for was_retained in [true, false] {
        let api = FakeApi::default();
        reconcile(&api, &spec(if was_retained { 2 } else { 3 }, "Delete")).await;
        put_claim(&api, &[]);
        put_in_sync(&api, 2);
        if !was_retained {
            let metadata =
                json!({"name": "data-orders-0", "resourceVersion": "1", "deletionTimestamp": "2027-01-01T00:00:00Z"});
            api.put(&CLAIM.replace("-2", "-0"), json!({"metadata": metadata}));
        }
        for scaled_by_hand in [3, 2, 2, 2] {
            reconcile(&api, &spec(2, "Delete")).await;
            api.change(SET, |set| set["spec"]["replicas"] = scaled_by_hand.into());
        }
        assert!(api.get(CLAIM).is_some(), "{was_retained}");
    }
}

#[tokio::test]
async fn a_retained_claim_survives_changes_that_the_operator_sees_together() {
    let api = FakeApi::default();
    put_claim(&api, &[]);
    for (retention, scaled_by_hand) in [("Retain", 3), ("Delete", 2), ("Delete", 2), ("Delete", 2)] {
        reconcile(&api, &spec(2, retention)).await;
        put_in_sync(&api, 2);
        api.change(SET, |set| set["spec"]["replicas"] = scaled_by_hand.into());
    }
    assert!(api.get(CLAIM).is_some());
}

#[tokio::test]
async fn the_claims_of_an_earlier_cluster_are_awaited_or_left_alone() {
    let api = FakeApi::default();
    put_claim(&api, &[("BrokerCluster", "orders", "u-0")]);
    assert_eq!(try_reconcile(&api, &spec(2, "Delete")).await, Some("EarlierCluster"));
    assert!(api.get(SET).is_none());
    put_claim(&api, &[]);
    for _ in 0..3 {
        reconcile(&api, &spec(2, "Delete")).await;
        put_in_sync(&api, 2);
    }
    assert!(owners(&api).is_empty());
}

#[tokio::test]
async fn a_default_minimum_rises_once_a_backup_is_in_sync_and_never_falls() {
    let (api, one, three) = (FakeApi::default(), json!({"replicas": 1}), json!({"replicas": 3}));
    let explicit = json!({"replicas": 3, "minInSync": 2});
    let minimum = async |spec, in_sync| {
        put_in_sync(&api, in_sync);
        reconcile(&api, spec).await;
        api.get(SETTINGS).unwrap()["data"]["settings"].as_str().unwrap().lines().nth(1).unwrap().to_owned()
    };
    for (spec, in_sync, expected) in
        [(&one, 1, 1), (&three, 1, 1), (&three, 2, 2), (&three, 1, 2), (&one, 1, 1), (&explicit, 1, 2)]
    {
        assert_eq!(minimum(spec, in_sync).await, format!("min-in-sync={expected}"), "{spec} {in_sync}");
    }
    let edited = "replicas=3\nmin-in-sync=1\nconsumer-timeout-ms=1800000\n";
    api.change(SETTINGS, |map| map["data"]["settings"] = edited.into());
    assert_eq!(minimum(&three, 1).await, "min-in-sync=2");
}
