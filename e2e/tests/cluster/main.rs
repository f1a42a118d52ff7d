//! Tests on a real Kubernetes cluster. Each applies a `BrokerCluster` in its own namespace, connects a client to the
//! failover Service, injects a fault, and checks the ledger: every confirmed message is delivered, and none twice
//! unless it was unacknowledged at the failure.
//!
//! `make e2e` runs them. Tests that disrupt a node or the operator run alone, and those that only send requests run in
//! parallel (`e2e/run`).

mod apply;
mod backup;
mod certificates;
mod clock_skew;
mod dns;
mod every_object;
mod everything;
mod gateway;
mod group;
mod killed;
mod kubectl;
mod lease_contended;
mod lease_deleted;
mod leaving;
mod link_credentials;
mod lost_node;
mod management;
mod manifests;
mod mistakes;
mod network;
mod network_policy;
mod node_pool;
mod operator_away;
mod orders;
mod platform;
mod probes;
mod recreated;
mod released;
mod rights;
mod rolling;
mod scaling;
mod settings;
mod shared_store;
mod sidecar;
mod standby;
mod stopped;
mod storage;
mod switchover;
mod tampering;
mod throttled;
mod topology;
mod twenty;
mod upgraded;
mod volume;

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use understudy_crds::BrokerClusterStatus;
use understudy_e2e::{Aftermath, Cluster, Space, with_temp_ns};

/// Three brokers with requests small enough for a machine with two cores.
fn small() -> Value {
    json!({
        "replicas": 3,
        "storage": { "size": "1Gi" },
        "resources": { "requests": { "cpu": "50m", "memory": "64Mi" } },
        // Half the default: tests wait for it to run out.
        "failover": { "leaseDuration": "5s" },
    })
}

/// Also gives the test a namespace for applications, as a handle without a BrokerCluster.
async fn with_two_ns<F>(name: &'static str, other: &'static str, test: impl FnOnce(Space, Cluster) -> F)
where
    F: Future<Output = Result<()>>,
{
    with_temp_ns(other, |applications| async move {
        Box::pin(with_temp_ns(name, |space| test(space, group::cluster(&applications, "none")))).await;
        Ok(())
    })
    .await;
}

/// Checks that the client got confirms, and that the cluster is ready in a later epoch with all replicas in sync.
async fn recovered(cluster: &Cluster, epoch_before: i64, aftermath: &Aftermath) -> Result<BrokerClusterStatus> {
    ensure!(aftermath.account.confirmed > 0, "nothing was confirmed");
    let status = cluster.ready_after(epoch_before).await?;
    ensure!(status.in_sync_replicas == 3, "{} replicas are in sync", status.in_sync_replicas);
    Ok(status)
}

/// A general timeout, long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
