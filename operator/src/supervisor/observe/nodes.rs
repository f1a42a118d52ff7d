//! Watches for nodes that are about to be drained: cordoned, or tainted by an autoscaler. All clusters share one watch.
//! A single-namespace operator may not read nodes, so its primaries switch over only when they are evicted.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use kube::runtime::watcher;
use kube::{Client, ResourceExt};
use tokio::sync::watch;

/// Taints set before a node's pods are evicted, by the Cluster Autoscaler, Karpenter (v1 and earlier) and Kubernetes
/// itself. `DeletionCandidateOfClusterAutoscaler` is omitted because such a node may stay.
const DRAIN_TAINTS: [&str; 4] = [
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupted",
    "karpenter.sh/disruption",
    "node.kubernetes.io/unschedulable",
];

/// Reports no node as cordoned.
pub(crate) fn unwatched() -> watch::Receiver<BTreeSet<String>> {
    watch::channel(BTreeSet::new()).1
}

pub(crate) fn watch_cordoned(client: Client) -> watch::Receiver<BTreeSet<String>> {
    let (sender, receiver) = watch::channel(BTreeSet::new());
    tokio::spawn(async move {
        let api: Api<Node> = Api::all(client);
        let mut events = crate::watch_retry::retried(watcher(api, watcher::Config::default()));
        let mut cordons = Cordons::default();
        let mut is_refused = false;
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => {
                    // `Init` precedes the list request, so it does not show that access was granted.
                    is_refused &= matches!(event, watcher::Event::Init);
                    cordons.handle(event);
                    sender.send_if_modified(|known| {
                        let now = cordons.cordoned();
                        let changed = *known != now;
                        *known = now;
                        changed
                    });
                }
                Err(error) if !is_refused => {
                    tracing::warn!(%error,
                        "failed to watch nodes, so cordoning a node will not trigger a switchover; retrying");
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

#[derive(Debug, Default)]
struct Cordons {
    /// Whether each node is cordoned, by name.
    nodes: BTreeMap<String, bool>,
    listing: Option<BTreeMap<String, bool>>,
}

impl Cordons {
    fn handle(&mut self, event: watcher::Event<Node>) {
        match event {
            watcher::Event::Apply(node) => {
                self.nodes.insert(node.name_any(), is_cordoned(&node));
            }
            watcher::Event::Delete(node) => {
                self.nodes.remove(&node.name_any());
            }
            watcher::Event::Init => self.listing = Some(BTreeMap::new()),
            watcher::Event::InitApply(node) => {
                self.listing.get_or_insert_default().insert(node.name_any(), is_cordoned(&node));
            }
            watcher::Event::InitDone => self.nodes = self.listing.take().unwrap_or_default(),
        }
    }

    fn cordoned(&self) -> BTreeSet<String> {
        self.nodes.iter().filter(|(_, cordoned)| **cordoned).map(|(name, _)| name.clone()).collect()
    }
}

fn is_cordoned(node: &Node) -> bool {
    let Some(spec) = &node.spec else { return false };
    let is_drained = spec.taints.iter().flatten().any(|taint| DRAIN_TAINTS.contains(&taint.key.as_str()));
    spec.unschedulable == Some(true) || is_drained
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its Role has none to give. The other one, which begins later, shows that it would have asked by then.
    #[tokio::test]
    async fn an_operator_of_one_namespace_asks_for_no_nodes() {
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
    fn what_is_about_to_be_drained_by_an_autoscaler_counts_as_cordoned() {
        let tainted = |key: &str| {
            let taint = serde_json::json!({"key": key, "effect": "NoSchedule"});
            let json = serde_json::json!({"metadata": {"name": "a"}, "spec": {"taints": [taint]}});
            is_cordoned(&serde_json::from_value(json).unwrap())
        };
        assert!(DRAIN_TAINTS.into_iter().all(tainted));
        for other in
            ["DeletionCandidateOfClusterAutoscaler", "node.kubernetes.io/memory-pressure", "team.example/batch"]
        {
            assert!(!tainted(other), "{other}");
        }
    }

    #[test]
    fn a_node_is_cordoned_until_it_takes_pods_again_or_is_gone() {
        let node = |name: &str, unschedulable: bool| {
            let json = serde_json::json!({"metadata": {"name": name}, "spec": {"unschedulable": unschedulable}});
            serde_json::from_value::<Node>(json).unwrap()
        };
        let mut cordons = Cordons::default();
        cordons.handle(watcher::Event::Init);
        cordons.handle(watcher::Event::InitApply(node("a", true)));
        cordons.handle(watcher::Event::InitApply(node("b", false)));
        assert!(cordons.cordoned().is_empty(), "the list is not whole");
        cordons.handle(watcher::Event::InitDone);
        assert_eq!(cordons.cordoned(), ["a".to_owned()].into());
        cordons.handle(watcher::Event::Apply(node("b", true)));
        cordons.handle(watcher::Event::Apply(node("a", false)));
        assert_eq!(cordons.cordoned(), ["b".to_owned()].into());
        cordons.handle(watcher::Event::Delete(node("b", true)));
        assert!(cordons.cordoned().is_empty());
    }
}
