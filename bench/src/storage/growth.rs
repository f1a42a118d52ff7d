//! How the cost of an operation grows with the number of queues, bindings, consumers or connections. Each workload runs at one
//! size and at ten times that size, on a fresh cluster of three.

mod meter;
mod report;
mod workloads;

use clap::ValueEnum;

pub use self::report::{GrowthReport, Measurement};
use super::{StorageError, on_cluster, ours};
use crate::peers::{DevCluster, DevPlan};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Publish a burst to a fanout exchange with 5,000 queues
    Fanout,
    /// Publish a burst to a headers exchange with 100,000 bindings, then delete the queue
    Headers,
    /// Delete an exchange with 100,000 bindings
    Exchange,
    /// Close a connection with 100,000 exclusive queues
    Exclusive,
    /// Import 100,000 queues, stay idle, apply 200 policies and resync a backup
    Queues,
    /// Run 10,000 consumers with a shared prefetch limit
    Prefetch,
    /// Measure the memory of 5,000 connections that have each published once
    Connections,
}

impl Workload {
    fn full_size(self) -> usize {
        match self {
            Self::Fanout | Self::Connections => 5000,
            Self::Prefetch => 10_000,
            Self::Headers | Self::Exchange | Self::Exclusive | Self::Queues => 100_000,
        }
    }
}

#[derive(Clone, Debug)]
pub struct GrowthPlan {
    pub dev: DevPlan,
    pub workloads: Vec<Workload>,
}

/// Runs the workloads; `progress` gets a line for each measurement.
///
/// # Errors
/// If a cluster does not start, or refuses the set-up of a workload.
pub async fn growth(plan: &GrowthPlan, mut progress: impl FnMut(String)) -> Result<GrowthReport, StorageError> {
    let mut measurements = Vec::new();
    for workload in &plan.workloads {
        for size in [workload.full_size() / 10, workload.full_size()] {
            let cluster = DevCluster::start(&plan.dev).await.map_err(ours)?;
            let run = async |cluster: &DevCluster| workloads::run(*workload, size, &plan.dev, cluster).await;
            for measurement in on_cluster(cluster, run).await? {
                progress(measurement.to_string());
                measurements.push(measurement);
            }
        }
    }
    Ok(GrowthReport::new(measurements))
}
