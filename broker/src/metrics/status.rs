//! The metrics that are copied from the core thread's published status at each scrape, so that it does no work for them.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use understudy_core::{MAX_BRANCH_MEMORY_BYTES, MAX_BRANCH_PART_BYTES, MAX_BRANCHES};
use understudy_node::{NodeStatus, RoleStatus, Shared, Usage};
use understudy_replication::CatchUpProgress;

use super::register;

/// A metric's name, help text and value.
type Row = (&'static str, &'static str, fn(&Reading<'_>) -> u64);

#[rustfmt::skip]
const GAUGES: &[Row] = &[
    ("primary", "1 if this replica is the primary, otherwise 0", |it| it.primary.is_primary.into()),
    ("epoch", "Highest epoch that this replica has stored on disk", |it| it.status.epoch.0),
    ("last_index", "Index of the last record in this replica's log", |it| it.status.last.index.0),
    ("durable_index", "Index of the last log record that this replica has synced to disk",
        |it| it.status.durable.index.0),
    ("committed_index", "Index of the last log record that this replica knows to be committed",
        |it| it.status.committed.0),
    ("in_sync_replicas", "Size of the in-sync set as known to this replica", |it| it.status.in_sync.len() as u64),
    ("cluster_version", "Cluster version as known to this replica", |it| it.status.cluster_version.0.into()),
    ("needs_upgrade", "1 while this broker's version is incompatible with the cluster, otherwise 0",
        |it| it.status.needs_upgrade.is_some().into()),
    ("confirms_held", "1 while the primary withholds publisher confirms; 0 on backups",
        |it| it.primary.holds_confirms.into()),
    ("publishers_blocked", "1 while the primary blocks publishers, in any virtual host; 0 on backups",
        |it| it.primary.blocks_publishers.into()),
    ("queues", "Queues in all virtual hosts; 0 on backups", |it| it.primary.queues),
    ("messages_ready", "Messages ready for delivery, except in streams; 0 on backups", |it| it.primary.ready),
    ("messages_unacknowledged", "Messages delivered but not yet acknowledged; 0 on backups",
        |it| it.primary.unacknowledged),
    ("message_resident_bytes", "Bytes of queued messages held in memory; 0 on backups", |it| it.primary.resident_bytes),
    ("deduplication_keys", "Deduplication keys stored by queues and exchanges; 0 on backups",
        |it| it.primary.remembered_keys),
    ("dead_letters_retained", "Dead letters waiting in their source queue for a target to accept them; 0 on backups",
        |it| it.shared.retained_letters()),
    ("sessions", "Resumable client sessions; 0 on backups", |it| it.shared.sessions()[0]),
    ("sessions_absent", "Sessions that have lost their connection and have not resumed; 0 on backups",
        |it| it.shared.sessions()[1]),
    ("xa_branches_in_doubt", "Prepared XA branches that wait for a decision; 0 on backups",
        |it| it.shared.branches().in_doubt as u64),
    ("xa_branches_heuristic", "XA branches that were decided by hand and are not forgotten; 0 on backups",
        |it| it.shared.branches().heuristic as u64),
    ("xa_branches_limit", "Limit on in-doubt and heuristic XA branches together", |_| MAX_BRANCHES as u64),
    ("xa_oldest_branch_age_seconds", "Age of the oldest in-doubt XA branch; 0 without one, and on backups",
        |it| it.shared.branches().oldest_prepared_ms.map_or(0, seconds_since)),
    ("xa_memory_bytes", "Bytes of memory that XA branches take on each replica; 0 on backups",
        |it| it.shared.branches().memory_bytes),
    ("xa_memory_limit_bytes", "Limit on the memory of XA branches in bytes", |_| MAX_BRANCH_MEMORY_BYTES),
    ("xa_large_message_bytes", "Bytes of large messages that XA branches keep on disk; 0 on backups",
        |it| it.shared.branches().part_bytes),
    ("xa_large_message_limit_bytes", "Limit on the large messages of XA branches in bytes", |_| MAX_BRANCH_PART_BYTES),
    ("memory_alarm", "1 while this broker's memory alarm is raised, otherwise 0",
        |it| it.usage.alarms.memory.is_some().into()),
    ("memory_resident_bytes", "Resident memory of this broker in bytes", |it| it.usage.resident),
    ("memory_limit_bytes", "Memory limit of this broker in bytes", |it| it.usage.limit),
    ("memory_budget_bytes", "Bytes of message bodies that this broker may keep in memory", |it| it.usage.budget),
    ("disk_alarm", "1 while this broker's disk alarm is raised, otherwise 0",
        |it| it.usage.alarms.disk.is_some().into()),
    ("disk_free_bytes", "Free bytes on the data volume", |it| it.usage.disk_free),
    ("disk_free_watermark_bytes", "Free bytes below which the disk alarm is raised", |it| it.usage.disk_free_watermark),
    ("catch_up_queues", "Total queues to copy in the current catch-up; 0 if none is running", |it| it.catch_up.queues),
    ("catch_up_queues_done", "Queues copied in the current catch-up", |it| it.catch_up.queues_done),
    ("catch_up_messages", "Total messages to copy in the current catch-up", |it| it.catch_up.messages),
    ("catch_up_messages_done", "Messages copied, or no longer needed, in the current catch-up",
        |it| it.catch_up.messages_done),
    ("catch_up_bytes", "Total message bytes to copy in the current catch-up", |it| it.catch_up.bytes),
    ("catch_up_bytes_done", "Message bytes copied, or no longer needed, in the current catch-up",
        |it| it.catch_up.bytes_done),
    ("catch_up_bytes_per_second", "Recent transfer rate of the current catch-up in bytes per second",
        |it| it.catch_up.bytes_per_second),
    ("catch_up_place", "Position of this replica among those waiting to catch up; 0 if it is not waiting",
        |it| it.catch_up.place),
];

#[rustfmt::skip]
const COUNTERS: &[Row] = &[
    ("checkpoints_total", "Checkpoints completed", |it| it.shared.checkpoints.count.load(Relaxed)),
    ("checkpoint_bytes_total", "Bytes written for completed checkpoints",
        |it| it.shared.checkpoints.bytes.load(Relaxed)),
    ("moved_bytes_total", "Bytes of messages copied by log compaction",
        |it| it.shared.checkpoints.moved_bytes.load(Relaxed)),
    ("inconsistencies_total", "Times that this replica diverged from its primary, including a divergence recorded before this start",
        |it| it.status.inconsistencies),
    ("unreadable_reads_total", "Times that this replica, as primary, failed to read data for a backup from its own disk",
        |it| it.status.unreadable_reads),
];

fn seconds_since(unix_ms: u64) -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(Duration::from_millis(unix_ms)).as_secs()
}

struct Reading<'a> {
    shared: &'a Shared,
    status: &'a NodeStatus,
    usage: Usage,
    primary: PrimaryValues,
    catch_up: CatchUpProgress,
}

/// All zero on a backup.
#[derive(Default)]
struct PrimaryValues {
    is_primary: bool,
    holds_confirms: bool,
    blocks_publishers: bool,
    queues: u64,
    ready: u64,
    unacknowledged: u64,
    resident_bytes: u64,
    remembered_keys: u64,
}

pub(super) struct StatusMetrics {
    gauges: Vec<IntGauge>,
    counters: Vec<IntCounter>,
    journal_stalled: Gauge,
    follower_inconsistencies: IntCounterVec,
    follower_slow: IntGaugeVec,
}

impl StatusMetrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let gauges = GAUGES.iter().map(|(name, help, _)| register(registry, IntGauge::new(*name, *help)));
        let counters = COUNTERS.iter().map(|(name, help, _)| register(registry, IntCounter::new(*name, *help)));
        let stalled = "Seconds that the current log write has been waiting for the disk";
        let diverged = "Times that a backup diverged from this primary and had to resync";
        let diverged = Opts::new("follower_inconsistencies_total", diverged);
        let slow = Opts::new("follower_slow", "1 while this primary considers the backup slow, otherwise 0");
        Ok(Self {
            gauges: gauges.collect::<Result<_, _>>()?,
            counters: counters.collect::<Result<_, _>>()?,
            journal_stalled: register(registry, Gauge::new("journal_stalled_seconds", stalled))?,
            follower_inconsistencies: register(registry, IntCounterVec::new(diverged, &["follower"]))?,
            follower_slow: register(registry, IntGaugeVec::new(slow, &["follower"]))?,
        })
    }

    pub(super) fn set(&mut self, shared: &Shared) {
        let (status, usage) = (&shared.status.borrow().clone(), *shared.usage.borrow());
        let mut reading = Reading { shared, status, usage, primary: Default::default(), catch_up: Default::default() };
        self.follower_slow.reset();
        match status.role {
            RoleStatus::Primary {
                ref held,
                ref blocked,
                ref followers,
                ref disagreed,
                queues,
                ready,
                unacknowledged,
                resident_bytes,
                remembered_keys,
                ..
            } => {
                let (is_primary, holds_confirms, blocks_publishers) = (true, held.is_some(), blocked.is_some());
                reading.primary = PrimaryValues {
                    is_primary,
                    holds_confirms,
                    blocks_publishers,
                    queues,
                    ready,
                    unacknowledged,
                    resident_bytes,
                    remembered_keys,
                };
                for (name, count) in disagreed {
                    raise(&self.follower_inconsistencies.with_label_values(&[name.as_str()]), *count);
                }
                let slow = shared.slow_backups();
                for name in followers.iter().map(|follower| &follower.identity.name).chain(&slow) {
                    self.follower_slow.with_label_values(&[name.as_str()]).set(slow.contains(name).into());
                }
            }
            RoleStatus::Backup { catch_up, .. } => reading.catch_up = catch_up.unwrap_or_default(),
            _ => {}
        }
        self.journal_stalled.set(Duration::from_millis(status.journal_stalled_ms).as_secs_f64());
        for (gauge, (.., value)) in self.gauges.iter().zip(GAUGES) {
            gauge.set(i64::try_from(value(&reading)).unwrap_or(i64::MAX));
        }
        self.counters.iter().zip(COUNTERS).for_each(|(counter, (.., value))| raise(counter, value(&reading)));
    }

    #[cfg(test)]
    pub(super) fn add_example(&self, backup: &str) {
        self.follower_inconsistencies.with_label_values(&[backup]).inc();
        self.follower_slow.with_label_values(&[backup]).set(0);
    }
}

fn raise(counter: &IntCounter, total: u64) {
    counter.inc_by(total.saturating_sub(counter.get()));
}
