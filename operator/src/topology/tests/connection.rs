//! Finding a cluster and its primary. No test here opens a socket: the primary's pod has no address.

use http::Method;
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;
use tokio::time::Instant;
use understudy_testkit::{Access, Fault};

use super::*;
use crate::model::assignment::{Applied, Assignment, ClusterKey, TlsMaterial, Workload};
use crate::reconcile::validate::{Defaults, validate};
use crate::topology::broker::{Brokers, Request};
use crate::topology::clusters::Clusters;
use crate::topology::status::Reason;

fn key() -> ClusterKey {
    ("shop".into(), "orders".into())
}

fn cluster(spec: Value, primary: &str) -> Value {
    json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "spec": spec, "status": {"primary": primary},
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"},
    })
}

/// The supervisor's assignment allows the namespace `team`. The function stores a version of the BrokerCluster.
fn clusters(api: &FakeApi) -> (Clusters, impl FnMut(Value) + use<>) {
    let assigned = serde_json::from_value(cluster(json!({"topology": {"allowedNamespaces": ["team"]}}), "")).unwrap();
    let target = validate(&assigned, &Defaults::default()).unwrap();
    let tls = TlsMaterial { authorities: String::new(), certificate: String::new(), key: String::new() };
    let applied =
        Applied { tls, certificates_end: BTreeMap::new(), workload: Workload::default(), slice_version: None };
    let assignment = Assignment::new(target, applied);
    let mut writer = Writer::default();
    let clusters = Clusters::new(api.client(), writer.as_reader(), Box::new(move |_| Some(assignment.clone())));
    (clusters, move |object| writer.apply_watcher_event(&Event::Apply(serde_json::from_value(object).unwrap())))
}

#[tokio::test]
async fn resources_wait_while_the_clusters_group_is_forming() {
    let (clusters, mut store) = clusters(&FakeApi::default());
    let mut forming = cluster(json!({}), "");
    forming["metadata"]["annotations"] = json!({"understudy.dev/group-forming": "true"});
    store(forming);
    assert_eq!(clusters.cluster(&key()).unwrap_err().reason(), Reason::ClusterUnavailable);
}

#[tokio::test]
async fn consent_needs_the_last_valid_spec_and_the_current_one() {
    let (clusters, mut store) = clusters(&FakeApi::default());
    let allows = || clusters.cluster(&key()).map(|it| it.allows_topology_from("team")).map_err(|it| it.reason());
    assert_eq!(allows(), Err(Reason::ClusterNotFound));
    store(cluster(json!({}), ""));
    assert_eq!(allows(), Ok(false));
    store(cluster(json!({"replicas": 100}), ""));
    assert_eq!(allows(), Ok(false));
    store(cluster(json!({"replicas": 100, "topology": {"allowedNamespaces": ["team"]}}), ""));
    assert_eq!(allows(), Ok(true));
    let mut deleting = cluster(json!({}), "");
    deleting["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    store(deleting);
    assert_eq!(allows(), Err(Reason::ClusterNotFound));
}

#[tokio::test(start_paused = true)]
async fn after_a_timeout_requests_fail_at_once_until_the_primary_changes() {
    let api = FakeApi::default();
    let (clusters, mut store) = clusters(&api);
    let call = async || {
        let request = Request { method: Method::GET, path: "/api/vhosts/v".into(), body: None, caller: String::new() };
        let start = Instant::now();
        (clusters.call(&key(), request).await.err().unwrap(), start.elapsed().as_secs())
    };
    store(cluster(json!({}), "orders-0"));
    api.fail_next(Access::Read, Fault::Silence);
    assert_eq!(call().await, ("orders-0 did not answer within 10s".into(), 10));
    assert_eq!(call().await, ("orders-0 did not answer within 10s".into(), 0));
    store(cluster(json!({}), "orders-1"));
    assert_eq!(call().await, ("the pod orders-1 has no IP address".into(), 0));
    sleep(Duration::from_secs(1)).await;
    call().await;
    assert_eq!(api.requests().len(), 3);
}
