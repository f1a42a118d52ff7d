//! Backs up a backlog while clients run at half load, restores it, and consumes every message from the restored cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::process::Command;
use understudy_loadgen::{Account, Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, QueuePlan};

use super::half_load::HalfLoad;
use super::{SILENCE_LIMIT, StorageError, UNDERSTUDY, on_cluster, ours, ours_failed, publish_all, queues, time_for};
use crate::figures::{count, mebibytes};
use crate::peers::{DevCluster, DevPlan};
use crate::sampler::{Peaks, resident_bytes};

/// For the primary and the command together.
const MEMORY_GOAL_BYTES: u64 = 256 << 20;
/// Keeps the backlog on the disk, and the brokers' memory steady.
const MEMORY_BUDGET_BYTES: u64 = 64 << 20;
const QUEUES: usize = 10;
const MESSAGE_BYTES: usize = 4096;
const SAMPLE_EVERY: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub struct BackupPlan {
    pub dev: DevPlan,
    /// The size of the backlog's bodies.
    pub bytes: u64,
    /// For the maximum throughput, and for the load before the backup.
    pub duration: Duration,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct BackupReport {
    pub backlog_messages: u64,
    pub file_bytes: u64,
    pub create_seconds: f64,
    /// Confirms per second before and during the backup.
    pub rate_before: f64,
    pub rate_during: f64,
    /// The growth of the primary's peak resident memory.
    pub primary_bytes: u64,
    /// The peak resident memory of `understudy backup create`.
    pub command_bytes: u64,
    /// Until one broker serves from the file.
    pub restore_seconds: f64,
    pub load: Account,
    /// The backlog, as consumed from the restored cluster.
    pub restored: Account,
}

impl BackupReport {
    pub fn meets_goals(&self) -> bool {
        let is_complete = self.restored.is_clean() && self.restored.delivered == self.backlog_messages;
        is_complete && self.load.is_clean() && self.primary_bytes + self.command_bytes < MEMORY_GOAL_BYTES
    }
}

/// `progress` gets a line for each step. The clusters and the file are removed in any case.
///
/// # Errors
/// If a cluster does not start, or the backup or the restore fails.
pub async fn backup(plan: &BackupPlan, mut progress: impl FnMut(String)) -> Result<BackupReport, StorageError> {
    let directory = tempfile::tempdir_in(&plan.dev.parent).map_err(|error| ours(error.into()))?;
    let (file, ledger, standing) =
        (directory.path().join("backup"), Ledger::new(), queues::numbered("standing", QUEUES));
    let mut dev = plan.dev.clone();
    dev.broker_arguments.push(format!("--memory-budget={MEMORY_BUDGET_BYTES}"));
    let source = DevCluster::start(&dev).await.map_err(ours)?;
    let mut report = on_cluster(source, async |source| {
        let backlog_messages = fill(source, &ledger, &standing, plan.bytes).await?;
        progress(format!("queued {} messages", count(backlog_messages)));
        Ok(BackupReport { backlog_messages, ..create(plan, source, &file).await? })
    })
    .await?;
    progress(format!("created the backup in {:.1} s", report.create_seconds));
    let (began, limit) = (Instant::now(), time_for(report.backlog_messages));
    let restore = [format!("--restore={}", file.display())];
    let restored = DevCluster::start_within(&DevPlan { replicas: 1, ..dev }, &restore, limit).await.map_err(ours)?;
    report.restore_seconds = began.elapsed().as_secs_f64();
    progress(format!("restored it in {:.1} s", report.restore_seconds));
    on_cluster(restored, async |restored| {
        let consume =
            |queue: &QueuePlan| Consumer::start(&ledger, restored.target(), queue.clone(), ConsumerPlan::default());
        let consumers: Vec<_> = standing.iter().map(consume).collect();
        ledger.drained(limit).await;
        for consumer in consumers {
            consumer.stop().await;
        }
        Ok(BackupReport { restored: ledger.account(), ..report })
    })
    .await
}

async fn fill(source: &DevCluster, ledger: &Ledger, standing: &[QueuePlan], bytes: u64) -> Result<u64, StorageError> {
    let (target, messages) = (source.target(), bytes / MESSAGE_BYTES as u64);
    queues::declare(&target, standing).await.map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
    let plan = PublisherPlan {
        message_bytes: MESSAGE_BYTES,
        limit: Some(messages),
        spread_over: standing.to_vec(),
        silence_limit: SILENCE_LIMIT,
        ..PublisherPlan::default()
    };
    publish_all(UNDERSTUDY, Publisher::start(ledger, target, standing[0].clone(), plan), messages).await?;
    Ok(messages)
}

async fn create(plan: &BackupPlan, source: &DevCluster, file: &Path) -> Result<BackupReport, StorageError> {
    let primary = source.primary().and_then(|(name, _)| source.pid_of(&name));
    let primary = watch_memory(primary.ok_or_else(|| ours_failed("the cluster has no primary"))?);
    let load = HalfLoad::start(&source.target(), plan.duration).await?;
    primary.lap();
    let (rate_before, ()) = load.rate_during(tokio::time::sleep(plan.duration)).await;
    let (resident_before, began) = (super::highest(&primary.lap()), Instant::now());
    let mut command = Command::new(&plan.dev.binary);
    command.args(["backup", "create"]).arg(file).arg("--dir").arg(source.cluster_dir());
    let mut child = command.stdout(Stdio::null()).kill_on_drop(true).spawn().map_err(|error| ours(error.into()))?;
    let memory = watch_memory(child.id().unwrap_or_default());
    let (rate_during, status) = load.rate_during(child.wait()).await;
    if !status.is_ok_and(|status| status.success()) {
        return Err(ours_failed("`understudy backup create` failed"));
    }
    Ok(BackupReport {
        file_bytes: file.metadata().map_err(|error| ours(error.into()))?.len(),
        create_seconds: began.elapsed().as_secs_f64(),
        rate_before,
        rate_during,
        primary_bytes: super::highest(&primary.lap()).saturating_sub(resident_before),
        command_bytes: super::highest(&memory.lap()),
        load: load.stop().await,
        ..BackupReport::default()
    })
}

fn watch_memory(pid: u32) -> Peaks {
    Peaks::start(SAMPLE_EVERY, move || BTreeMap::from_iter(resident_bytes(pid).map(|bytes| (String::new(), bytes))))
}

impl fmt::Display for BackupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { create_seconds, rate_before, rate_during, restore_seconds, load, restored, .. } = self;
        let (file, primary, command) =
            (mebibytes(self.file_bytes), mebibytes(self.primary_bytes), mebibytes(self.command_bytes));
        writeln!(f, "{} messages: a file of {file:.0} MiB in {create_seconds:.1} s", count(self.backlog_messages))?;
        writeln!(
            f,
            "load: {rate_before:.0} msg/s before, {rate_during:.0} during; ratio {:.2}",
            rate_during / rate_before
        )?;
        writeln!(
            f,
            "extra memory: primary {primary:.0} MiB, command {command:.0} MiB; goal: under {} MiB",
            MEMORY_GOAL_BYTES >> 20
        )?;
        writeln!(f, "restored and serving after {restore_seconds:.1} s")?;
        writeln!(f, "load: {load}\nrestored: {restored}\ngoals: {}", if self.meets_goals() { "met" } else { "MISSED" })
    }
}
