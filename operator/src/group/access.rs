//! The group controller's view of BrokerClusters, nodes and brokers. Reading the first two sends no request.

use futures::future::BoxFuture;
use kube::ResourceExt;
use tokio::sync::watch;
use understudy_crds::BrokerCluster;

use crate::model::assignment::ClusterKey;
use crate::model::node::Nodes;
use crate::topology::{ClusterStore, Clusters, Request, Response};

/// Tests replace it.
pub(super) trait ClusterAccess: Send + Sync {
    /// The BrokerClusters of a namespace that `is_relevant` selects.
    fn list(&self, namespace: &str, is_relevant: &dyn Fn(&BrokerCluster) -> bool) -> Vec<BrokerCluster>;

    fn nodes(&self) -> Nodes;

    /// Sends a request to a cluster's primary. After an error, a write may or may not have been applied.
    fn call<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>>;
}

/// Answers from the watches of the BrokerCluster controller.
pub(crate) struct LiveClusters {
    store: ClusterStore,
    nodes: watch::Receiver<Nodes>,
    primaries: Clusters,
}

impl LiveClusters {
    pub(crate) fn new(store: ClusterStore, nodes: watch::Receiver<Nodes>, primaries: Clusters) -> Self {
        Self { store, nodes, primaries }
    }

    /// In a store that has not been listed, every set would seem to be deleted.
    pub(super) async fn wait_until_listed(&self) {
        if self.store.wait_until_ready().await.is_err() {
            std::future::pending::<()>().await; // the operator is shutting down
        }
    }
}

impl ClusterAccess for LiveClusters {
    fn list(&self, namespace: &str, is_relevant: &dyn Fn(&BrokerCluster) -> bool) -> Vec<BrokerCluster> {
        let stored = self.store.state();
        let decoded = stored.iter().filter_map(|stored| stored.0.as_ref().ok());
        decoded.filter(|it| it.namespace().as_deref() == Some(namespace) && is_relevant(it)).cloned().collect()
    }

    fn nodes(&self) -> Nodes {
        self.nodes.borrow().clone()
    }

    fn call<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>> {
        Box::pin(self.primaries.send(key, request))
    }
}
