//! The operator: runs a broker cluster for each `BrokerCluster` and elects a new primary when the old one fails.
//!
//! The code is layered. Each folder imports only those listed before it:
//!
//! - `model`: shared types and pure functions.
//! - `reconcile`: [`validate`], [`dereference`], [`build`] and [`apply`] the cluster's Kubernetes objects.
//! - `status`: computes and writes the status.
//! - `supervisor`: one task per cluster for elections, switchovers, rollouts and routing.
//! - `topology`: reconciles queues, users and the other topology resources with the brokers.
//! - `group`: reconciles BrokerGroups, whose sets are ordinary clusters.
//!
//! `controller` passes each reconciliation's result to the cluster's supervisor.
//!
//! The operator stores no state of its own and can be restarted at any time. Failover does not depend on it: without
//! it the backups elect a primary themselves. The election rules are in `understudy-election`.

mod clients;
pub mod config;
mod controller;
mod group;
mod http;
mod leader;
mod metrics;
mod model;
mod reconcile;
mod status;
mod stop_after_writes;
mod supervisor;
mod topology;
mod watch_retry;

pub use reconcile::{apply, build, claim_metadata, dereference, validate};

use anyhow::Context as _;
use futures::FutureExt;

use crate::clients::Clients;

/// Runs until the process receives a termination signal.
///
/// # Errors
/// If the Kubernetes client cannot be configured, the HTTP address cannot be bound, or the leader Lease is lost.
pub async fn run(config: config::Config) -> anyhow::Result<()> {
    let connection = kube::Config::infer()
        .await
        .context("cannot configure the Kubernetes client: run in a pod, or set KUBECONFIG")?;
    tokio::select! {
        served = http::serve(config.http_listen) => served.with_context(|| format!("cannot listen on {}", config.http_listen)),
        ended = lead(&connection, &config) => ended,
    }
}

/// Runs the controller while this process is the leader. Outside Kubernetes it is always the leader, because it has no
/// namespace for a Lease.
async fn lead(connection: &kube::Config, config: &config::Config) -> anyhow::Result<()> {
    let clients = |limit| Clients::new(connection, limit).context("cannot create the Kubernetes client");
    // Only the active operator's work counts towards --stop-after-writes.
    let (working, standing) = (clients(config.stop_after_writes)?, clients(None)?);
    // One listener for both phases, so that a signal between them is not lost.
    let ending = told_to_end().boxed().shared();
    let (Some(namespace), Some(me)) = (&config.own_namespace, &config.own_name) else {
        controller::run(working, config, ending).await;
        return Ok(());
    };
    let mut leadership = tokio::select! {
        leadership = leader::stand(standing.direct.clone(), namespace, me) => leadership,
        () = controller::standby::run(standing, config) => anyhow::bail!("the watch of BrokerClusters has ended"),
        () = ending.clone() => return Ok(()),
    };
    metrics::LEADS.set(1);
    tokio::select! {
        why = leadership.lost() => anyhow::bail!("{why}; exiting so that another operator can take over"),
        () = controller::run(working, config, ending) => {}
    }
    leadership.release().await;
    Ok(())
}

async fn told_to_end() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminated) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = terminated.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
}
