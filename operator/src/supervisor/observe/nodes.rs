//! Watches the nodes. All clusters share one watch. A single-namespace operator may not read nodes, so its primaries switch
//! over only when they are evicted, and it knows no zones.

use std::collections::BTreeMap;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use kube::runtime::watcher;
use kube::{Client, ResourceExt};
use tokio::sync::watch;
use understudy_lease::api_error_text;

use crate::model::node::{NodeFacts, Nodes};
use crate::watch_retry::{retried, watch_config};

/// Knows no node.
pub(crate) fn unwatched() -> watch::Receiver<Nodes> {
    watch::channel(Nodes::default()).1
}

pub(crate) fn watch_nodes(client: Client) -> watch::Receiver<Nodes> {
    let (sender, receiver) = watch::channel(Nodes::default());
    tokio::spawn(async move {
        let mut events = retried(watcher(Api::<Node>::all(client), watch_config()));
        let mut listing = BTreeMap::new();
        let mut is_refused = false;
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => {
                    // `Init` precedes the list request, so it does not show that access was granted.
                    is_refused &= matches!(event, watcher::Event::Init);
                    sender.send_if_modified(|nodes| handle(nodes, &mut listing, event));
                }
                Err(error) if !is_refused => {
                    tracing::warn!(
                        error = api_error_text(&error),
                        "failed to watch nodes, so cordoning a node will not trigger a switchover; retrying"
                    );
                    is_refused = true;
                }
                Err(_) => {}
            }
            if sender.is_closed() {
                return;
            }
        }
    });
    receiver
}

/// `listing` collects a list that is in progress. Returns whether `nodes` may have changed.
fn handle(nodes: &mut Nodes, listing: &mut BTreeMap<String, NodeFacts>, event: watcher::Event<Node>) -> bool {
    match event {
        watcher::Event::Apply(node) => nodes.update(node.name_any(), Some(NodeFacts::of(&node))),
        watcher::Event::Delete(node) => nodes.update(node.name_any(), None),
        watcher::Event::Init => {
            listing.clear();
            false
        }
        watcher::Event::InitApply(node) => {
            listing.insert(node.name_any(), NodeFacts::of(&node));
            false
        }
        watcher::Event::InitDone => {
            *nodes = Nodes::listed(std::mem::take(listing));
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::node::DRAIN_TAINTS;

    /// Its Role cannot grant access to nodes. The cluster-wide operator starts later, so its request shows that the
    /// namespaced operator has had time to send one.
    #[tokio::test]
    async fn a_namespaced_operator_does_not_watch_nodes() {
        let (asked, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let client = |who: &'static str| {
            let asked = asked.clone();
            let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
                _ = asked.send((who, request.uri().path().to_owned()));
                std::future::pending::<Result<http::Response<kube::client::Body>, std::io::Error>>()
            });
            Client::new(service, "shop")
        };
        let _one = crate::supervisor::Supervisors::new(client("one"), Some("shop"));
        let _all = crate::supervisor::Supervisors::new(client("all"), None);
        let first = tokio::time::timeout(std::time::Duration::from_secs(10), requests.recv()).await.unwrap();
        assert_eq!(first, Some(("all", "/api/v1/nodes".to_owned())));
    }

    #[test]
    fn a_node_that_an_autoscaler_is_about_to_drain_counts_as_cordoned() {
        let tainted = |key: &str| {
            let taint = serde_json::json!({"key": key, "effect": "NoSchedule"});
            let json = serde_json::json!({"metadata": {"name": "a"}, "spec": {"taints": [taint]}});
            NodeFacts::of(&serde_json::from_value(json).unwrap()).cordoned
        };
        assert!(DRAIN_TAINTS.into_iter().all(tainted));
        for other in
            ["DeletionCandidateOfClusterAutoscaler", "node.kubernetes.io/memory-pressure", "team.example/batch"]
        {
            assert!(!tainted(other), "{other}");
        }
    }

    #[test]
    fn a_node_is_cordoned_until_it_is_schedulable_again_or_deleted() {
        let node = |name: &str, unschedulable: bool| {
            let json = serde_json::json!({"metadata": {"name": name}, "spec": {"unschedulable": unschedulable}});
            serde_json::from_value::<Node>(json).unwrap()
        };
        let (mut nodes, mut listing) = (Nodes::default(), BTreeMap::new());
        let mut cordoned_after = |event| {
            handle(&mut nodes, &mut listing, event);
            Vec::from_iter(["a", "b"].into_iter().filter(|name| nodes.is_cordoned(name)))
        };
        cordoned_after(watcher::Event::Init);
        cordoned_after(watcher::Event::InitApply(node("a", true)));
        assert_eq!(cordoned_after(watcher::Event::InitApply(node("b", false))), [""; 0], "the list is not whole");
        assert_eq!(cordoned_after(watcher::Event::InitDone), ["a"]);
        cordoned_after(watcher::Event::Apply(node("b", true)));
        assert_eq!(cordoned_after(watcher::Event::Apply(node("a", false))), ["b"]);
        assert_eq!(cordoned_after(watcher::Event::Delete(node("b", true))), [""; 0]);
    }

    #[test]
    fn a_node_is_lost_if_it_is_not_ready_or_deleted() {
        let node = |status: &str| {
            let json = serde_json::json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "east"}},
                "status": {"conditions": [{"type": "Ready", "status": status}]}});
            (status.to_owned(), NodeFacts::of(&serde_json::from_value(json).unwrap()))
        };
        let nodes = Nodes::listed(["True", "False", "Unknown"].map(node).into());
        let lost = ["True", "False", "Unknown", "deleted"].map(|name| nodes.is_lost(name));
        assert_eq!(lost, [false, true, true, true].map(Some));
        assert_eq!((Nodes::default().is_lost("True"), nodes.zone("True")), (None, Some("east")));
    }
}
