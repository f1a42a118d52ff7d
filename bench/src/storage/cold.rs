//! Reads a large store with a cold page cache: for a backup file, for a full resync, and for the scrub beside a load.

mod disk;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::process::Command;
use understudy_loadgen::{LoadPlan, PublisherPlan, QueuePlan, run_load};

use super::catch_up::{empty, value_of};
use super::{StorageError, TIMEOUT, UNDERSTUDY, fill, ours, ours_failed, queues, ready, time_for};
use crate::figures::mebibytes;
use crate::peers::{DevCluster, DevPlan};

/// Relative to the lower of the disk's sequential rates.
const COPY_GOAL: f64 = 0.5;
const SCRUB_GOAL: f64 = 0.95;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MESSAGE_BYTES: usize = 4096;
/// Keeps the backlog on the disk.
const MEMORY_BUDGET: &str = "--memory-budget=67108864";
const NO_SCRUB: &str = "--scrub-interval-ms=0";

#[derive(Clone, Debug)]
pub struct ColdPlan {
    dev: DevPlan,
    bytes: u64,
    queues: usize,
    rounds: usize,
    duration: Duration,
}

impl ColdPlan {
    /// The backlog's `bytes` alternate between `queues`. Each of `rounds` has two loads of `duration`.
    pub fn new(mut dev: DevPlan, bytes: u64, queues: usize, rounds: usize, duration: Duration) -> Self {
        dev.broker_arguments.push(MEMORY_BUDGET.into());
        Self { dev, bytes, queues, rounds, duration }
    }

    async fn start(&self, dir: &Path, scrubs: bool) -> Result<DevCluster, StorageError> {
        let mut dev: DevPlan = self.dev.clone();
        dev.broker_arguments.extend((!scrubs).then(|| NO_SCRUB.into()));
        DevCluster::start_in(dir.to_owned(), &dev, &[], TIMEOUT).await.map_err(ours)
    }
}

/// The rates are in MiB/s.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ColdReport {
    disk_read_rate: f64,
    disk_write_rate: f64,
    backup_rate: f64,
    resync_rate: f64,
    /// What one replica has verified, in each round.
    scrub_rates: Vec<f64>,
    /// The throughput during a scrub relative to that without, in each round; ascending.
    scrub_ratios: Vec<f64>,
}

impl ColdReport {
    pub fn meets_goals(&self) -> bool {
        self.backup_rate.min(self.resync_rate) >= COPY_GOAL * self.disk_rate()
            && self.scrub_ratio().is_none_or(|ratio| ratio >= SCRUB_GOAL)
    }

    fn disk_rate(&self) -> f64 {
        self.disk_read_rate.min(self.disk_write_rate)
    }

    fn scrub_ratio(&self) -> Option<f64> {
        self.scrub_ratios.get(self.scrub_ratios.len().checked_sub(1)? / 2).copied()
    }
}

/// `progress` gets a line for each step. The cluster and its files are removed in any case.
///
/// # Errors
/// If the cluster does not start, or a step fails.
pub async fn cold(plan: &ColdPlan, mut progress: impl FnMut(String)) -> Result<ColdReport, StorageError> {
    let dir = tempfile::tempdir_in(&plan.dev.parent).map_err(io_failed)?;
    let measure = async {
        let mut report: ColdReport = copy(plan, dir.path(), &mut progress).await?;
        for round in 0..plan.rounds {
            let mut rates: [f64; 2] = [0.0; 2];
            for scrubs in [round % 2 == 0, round % 2 == 1] {
                let (rate, scrub_rate): (f64, f64) = load(plan, dir.path(), scrubs).await?;
                rates[usize::from(scrubs)] = rate;
                report.scrub_rates.extend(scrubs.then_some(scrub_rate));
            }
            progress(format!("{:.0} msg/s without a scrub, {:.0} with one", rates[0], rates[1]));
            report.scrub_ratios.push(rates[1] / rates[0]);
        }
        report.scrub_ratios.sort_by(f64::total_cmp);
        Ok(report)
    };
    tokio::select! {
        report = measure => report,
        _ = tokio::signal::ctrl_c() => Err(StorageError::Interrupted),
    }
}

/// Fills the store, and measures the disk and both copies without a load.
async fn copy(plan: &ColdPlan, dir: &Path, progress: &mut impl FnMut(String)) -> Result<ColdReport, StorageError> {
    let cluster: DevCluster = plan.start(dir, false).await?;
    let (standing, messages) = (queues::numbered("standing", plan.queues), plan.bytes / MESSAGE_BYTES as u64);
    queues::declare(&cluster.target(), &standing)
        .await
        .map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
    let publishing = PublisherPlan { message_bytes: MESSAGE_BYTES, ..PublisherPlan::default() };
    fill(UNDERSTUDY, &cluster.target(), &standing, messages, publishing).await?;
    progress(format!("queued {:.0} MiB in {} queues", mebibytes(plan.bytes), plan.queues));
    let (primary, _) = cluster.primary().ok_or_else(|| ours_failed("the cluster has no primary"))?;
    let backup: Option<String> = cluster.names().into_iter().find(|name| *name != primary);
    let backup: String = backup.ok_or_else(|| ours_failed("the cluster has no backup"))?;
    let (file, rate): (PathBuf, _) =
        (dir.join("copy"), |began: Instant| mebibytes(plan.bytes) / began.elapsed().as_secs_f64());

    disk::uncache(dir).map_err(io_failed)?;
    let disk_read_rate: f64 = disk::read_rate(&cluster.data_of(&primary)).map_err(io_failed)?;
    let disk_write_rate: f64 = disk::write_rate(&file, plan.bytes).map_err(io_failed)?;
    progress(format!("the disk reads {disk_read_rate:.0} MiB/s and writes {disk_write_rate:.0}"));

    disk::uncache(dir).map_err(io_failed)?;
    let (mut command, began): (Command, Instant) = (Command::new(&plan.dev.binary), Instant::now());
    command.args(["backup", "create"]).arg(&file).arg("--dir").arg(cluster.cluster_dir());
    if !command.stdout(Stdio::null()).kill_on_drop(true).status().await.map_err(io_failed)?.success() {
        return Err(ours_failed("`understudy backup create` failed"));
    }
    let backup_rate: f64 = rate(began);
    progress(format!("a backup file is written at {backup_rate:.0} MiB/s"));
    std::fs::remove_file(&file).map_err(io_failed)?;

    disk::uncache(dir).map_err(io_failed)?;
    let began: Instant = empty(&cluster, &backup).await?;
    let address: String = cluster.http_of(&backup).unwrap_or_default();
    let ready: Option<Instant> = ready::health_every(POLL_INTERVAL, &address, time_for(messages)).await;
    ready.ok_or_else(|| ours_failed(format!("{backup} has not caught up")))?;
    let resync_rate: f64 = rate(began);
    progress(format!("a full resync runs at {resync_rate:.0} MiB/s"));
    cluster.stop_keeping_files().await.map_err(ours)?;
    Ok(ColdReport { disk_read_rate, disk_write_rate, backup_rate, resync_rate, ..ColdReport::default() })
}

/// Returns the confirms per second, and the primary's scrub rate. A scrub begins when its broker starts.
async fn load(plan: &ColdPlan, dir: &Path, scrubs: bool) -> Result<(f64, f64), StorageError> {
    disk::uncache(dir).map_err(io_failed)?;
    let cluster: DevCluster = plan.start(dir, scrubs).await?;
    let address: String = cluster.primary().and_then(|(name, _)| cluster.http_of(&name)).unwrap_or_default();
    let verified = async || {
        let metrics: String = ready::get(&address, "/metrics").await.unwrap_or_default();
        value_of(&metrics, "understudy_disk_scrub_bytes_total").unwrap_or(0)
    };
    let (before, began): (u64, Instant) = (verified().await, Instant::now());
    let report = run_load(&cluster.target(), &LoadPlan::new(QueuePlan::durable("live"), plan.duration)).await;
    let report = report.map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
    let scrub_rate: f64 = mebibytes(verified().await.saturating_sub(before)) / began.elapsed().as_secs_f64();
    cluster.stop_keeping_files().await.map_err(ours)?;
    match report.account.is_clean() && scrubs == (scrub_rate > 0.0) {
        true => Ok((report.confirmed_rate, scrub_rate)),
        false => Err(ours_failed(format!("invalid load, with a scrub at {scrub_rate:.1} MiB/s: {}", report.account))),
    }
}

fn io_failed(error: std::io::Error) -> StorageError {
    ours(error.into())
}

impl fmt::Display for ColdReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "disk: reads {:.0} MiB/s, writes {:.0} MiB/s", self.disk_read_rate, self.disk_write_rate)?;
        for (name, rate) in [("backup file", self.backup_rate), ("full resync", self.resync_rate)] {
            writeln!(
                f,
                "{name}: {rate:.0} MiB/s; {:.2} of the lower rate; goal: {COPY_GOAL}",
                rate / self.disk_rate()
            )?;
        }
        if let Some(ratio) = self.scrub_ratio() {
            writeln!(f, "throughput during a scrub: {ratio:.2} of {:.2?}; goal: {SCRUB_GOAL}", self.scrub_ratios)?;
            writeln!(f, "scrubbed by one replica, MiB/s: {:.1?}", self.scrub_rates)?;
        }
        writeln!(f, "goals: {}", if self.meets_goals() { "met" } else { "MISSED" })
    }
}
