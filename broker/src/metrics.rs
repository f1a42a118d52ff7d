//! Prometheus metrics. Connection and replication tasks update their own counters. The core thread's values are copied
//! from its published status at each scrape, so it does no work for them.

mod remote;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use prometheus::{
    Encoder, Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};
use understudy_record::{Frame, ReplicaName};
use understudy_replication::{CatchUpProgress, PrimaryMessage};

use self::remote::RemoteMetrics;
use understudy_node::{CheckpointCounts, NodeStatus, RemoteStatus, RoleStatus, Usage};

pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) connections: IntGauge,
    pub(crate) relayed_connections: IntCounter,
    pub(crate) refused_logins: IntCounter,
    pub(crate) unread_connections: IntCounter,
    pub(crate) published: IntCounter,
    pub(crate) confirmed: IntCounter,
    pub(crate) delivered: IntCounter,
    pub(crate) confirm_seconds: Histogram,
    primary: IntGauge,
    epoch: IntGauge,
    last_index: IntGauge,
    durable_index: IntGauge,
    committed_index: IntGauge,
    in_sync: IntGauge,
    confirms_held: IntGauge,
    journal_stalled: Gauge,
    messages_ready: IntGauge,
    messages_unacknowledged: IntGauge,
    dead_letters_retained: IntGauge,
    remembered_keys: IntGauge,
    sessions: [IntGauge; 2],
    queues: IntGauge,
    publishers_blocked: IntGauge,
    memory_alarm: IntGauge,
    memory_resident: IntGauge,
    memory_limit: IntGauge,
    memory_budget: IntGauge,
    disk_alarm: IntGauge,
    disk_free: IntGauge,
    disk_free_watermark: IntGauge,
    message_resident: IntGauge,
    cluster_version: IntGauge,
    needs_upgrade: IntGauge,
    checkpoints: IntCounter,
    checkpoint_bytes: IntCounter,
    moved_bytes: IntCounter,
    inconsistencies: IntCounter,
    unreadable_reads: IntCounter,
    follower_inconsistencies: IntCounterVec,
    follower_slow: IntGaugeVec,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    catch_up: CatchUpGauges,
    remote: RemoteMetrics,
    started: Instant,
    /// Serializes the updates that concurrent scrapes make to copied counters and to labelled gauges.
    following: Mutex<()>,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new_custom(Some("understudy".into()), None)?;
        let gauge = |name: &str, help: &str| -> Result<IntGauge, prometheus::Error> {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok(gauge)
        };
        let counter = |name: &str, help: &str| -> Result<IntCounter, prometheus::Error> {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok(counter)
        };
        let follower_inconsistencies = IntCounterVec::new(
            Opts::new(
                "follower_inconsistencies_total",
                "Times that a backup diverged from this primary and had to resync",
            ),
            &["follower"],
        )?;
        registry.register(Box::new(follower_inconsistencies.clone()))?;
        let follower_slow = IntGaugeVec::new(
            Opts::new("follower_slow", "1 while this primary considers the backup slow, otherwise 0"),
            &["follower"],
        )?;
        registry.register(Box::new(follower_slow.clone()))?;
        let vector = |name: &str, help: &str, labels: &[&str]| -> Result<IntCounterVec, prometheus::Error> {
            let vector = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(vector.clone()))?;
            Ok(vector)
        };
        let journal_stalled =
            Gauge::new("journal_stalled_seconds", "Seconds that the current log write has been waiting for the disk")?;
        registry.register(Box::new(journal_stalled.clone()))?;
        // From a quarter of a millisecond to 16 s.
        let confirm_seconds = Histogram::with_opts(
            HistogramOpts::new(
                "confirm_seconds",
                "Seconds from publish to confirm, sampled one message at a time per channel",
            )
            .buckets(prometheus::exponential_buckets(0.00025, 2.0, 17)?),
        )?;
        registry.register(Box::new(confirm_seconds.clone()))?;
        Ok(Self {
            connections: gauge("connections", "Open AMQP connections served by this broker")?,
            relayed_connections: counter(
                "relayed_connections_total",
                "AMQP connections that this broker proxied to the primary",
            )?,
            refused_logins: counter("refused_logins_total", "Logins refused because authentication failed")?,
            unread_connections: counter(
                "unread_connections_total",
                "AMQP connections closed because the client stopped reading for the send timeout",
            )?,
            published: counter("messages_published_total", "Messages published by clients of this broker")?,
            confirmed: counter("messages_confirmed_total", "Messages confirmed to publishers")?,
            delivered: counter("messages_delivered_total", "Messages delivered to clients, including redeliveries")?,
            confirm_seconds,
            primary: gauge("primary", "1 if this replica is the primary, otherwise 0")?,
            epoch: gauge("epoch", "Highest epoch that this replica has stored on disk")?,
            last_index: gauge("last_index", "Index of the last record in this replica's log")?,
            durable_index: gauge("durable_index", "Index of the last log record that this replica has synced to disk")?,
            committed_index: gauge(
                "committed_index",
                "Index of the last log record that this replica knows to be committed",
            )?,
            in_sync: gauge("in_sync_replicas", "Size of the in-sync set as known to this replica")?,
            confirms_held: gauge("confirms_held", "1 while the primary withholds publisher confirms; 0 on backups")?,
            journal_stalled,
            messages_ready: gauge("messages_ready", "Messages ready for delivery in all queues; 0 on backups")?,
            messages_unacknowledged: gauge(
                "messages_unacknowledged",
                "Messages delivered but not yet acknowledged; 0 on backups",
            )?,
            dead_letters_retained: gauge(
                "dead_letters_retained",
                "Dead letters waiting in their source queue for a target to accept them; 0 on backups",
            )?,
            queues: gauge("queues", "Queues in all virtual hosts; 0 on backups")?,
            publishers_blocked: gauge("publishers_blocked", "1 while the primary blocks publishers; 0 on backups")?,
            memory_alarm: gauge("memory_alarm", "1 while this broker's memory alarm is raised, otherwise 0")?,
            sessions: [
                gauge("sessions", "Resumable client sessions; 0 on backups")?,
                gauge(
                    "sessions_absent",
                    "Sessions that have lost their connection and have not resumed; 0 on backups",
                )?,
            ],
            remembered_keys: gauge(
                "deduplication_keys",
                "Deduplication keys stored by queues and exchanges; 0 on backups",
            )?,
            memory_resident: gauge("memory_resident_bytes", "Resident memory of this broker in bytes")?,
            memory_limit: gauge("memory_limit_bytes", "Memory limit of this broker in bytes")?,
            memory_budget: gauge("memory_budget_bytes", "Bytes of message bodies that this broker may keep in memory")?,
            disk_alarm: gauge("disk_alarm", "1 while this broker's disk alarm is raised, otherwise 0")?,
            disk_free: gauge("disk_free_bytes", "Free bytes on the data volume")?,
            disk_free_watermark: gauge("disk_free_watermark_bytes", "Free bytes below which the disk alarm is raised")?,
            message_resident: gauge("message_resident_bytes", "Bytes of queued messages held in memory; 0 on backups")?,
            cluster_version: gauge("cluster_version", "Cluster version as known to this replica")?,
            needs_upgrade: gauge(
                "needs_upgrade",
                "1 while this broker's version is incompatible with the cluster, otherwise 0",
            )?,
            checkpoints: counter("checkpoints_total", "Checkpoints completed")?,
            checkpoint_bytes: counter("checkpoint_bytes_total", "Bytes written for completed checkpoints")?,
            moved_bytes: counter("moved_bytes_total", "Bytes of messages copied by log compaction")?,
            inconsistencies: counter(
                "inconsistencies_total",
                "Times that this replica diverged from its primary, including a divergence recorded before this start",
            )?,
            unreadable_reads: counter(
                "unreadable_reads_total",
                "Times that this replica, as primary, failed to read data for a backup from its own disk",
            )?,
            follower_inconsistencies,
            follower_slow,
            sent_bytes: vector(
                "replication_sent_bytes_total",
                "Bytes sent to each backup, by kind: log (records), backlog (snapshot messages) or base (snapshot metadata)",
                &["follower", "kind"],
            )?,
            received_bytes: vector(
                "replication_received_bytes_total",
                "Bytes received from the primary, by kind: log (records), backlog (snapshot messages) or base (snapshot metadata)",
                &["kind"],
            )?,
            catch_up: CatchUpGauges {
                queues: gauge("catch_up_queues", "Total queues to copy in the current catch-up; 0 if none is running")?,
                queues_done: gauge("catch_up_queues_done", "Queues copied in the current catch-up")?,
                messages: gauge("catch_up_messages", "Total messages to copy in the current catch-up")?,
                messages_done: gauge(
                    "catch_up_messages_done",
                    "Messages copied, or no longer needed, in the current catch-up",
                )?,
                bytes: gauge("catch_up_bytes", "Total message bytes to copy in the current catch-up")?,
                bytes_done: gauge(
                    "catch_up_bytes_done",
                    "Message bytes copied, or no longer needed, in the current catch-up",
                )?,
                bytes_per_second: gauge(
                    "catch_up_bytes_per_second",
                    "Recent transfer rate of the current catch-up in bytes per second",
                )?,
                place: gauge(
                    "catch_up_place",
                    "Position of this replica among those waiting to catch up; 0 if it is not waiting",
                )?,
            },
            remote: RemoteMetrics::register(&registry)?,
            started: Instant::now(),
            following: Mutex::new(()),
            registry,
        })
    }

    /// For the components that register their own metrics.
    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The counters of bytes sent to one backup or observer.
    pub(crate) fn sent_to(&self, follower: &ReplicaName) -> ReplicationBytes {
        let kind = |kind| self.sent_bytes.with_label_values(&[follower.as_str(), kind]);
        ReplicationBytes { log: kind("log"), backlog: kind("backlog"), base: kind("base") }
    }

    /// The counters of bytes received from the primary.
    pub(crate) fn received_bytes(&self) -> ReplicationBytes {
        let kind = |kind| self.received_bytes.with_label_values(&[kind]);
        ReplicationBytes { log: kind("log"), backlog: kind("backlog"), base: kind("base") }
    }

    pub(crate) fn set_sessions(&self, counts: [u64; 2]) {
        self.sessions.iter().zip(counts).for_each(|(gauge, count)| gauge.set(i64::try_from(count).unwrap_or(i64::MAX)));
    }

    /// Updates the copied values, and renders all metrics in the Prometheus text format.
    pub(crate) fn render(
        &self,
        status: &NodeStatus,
        usage: &Usage,
        checkpoints: &CheckpointCounts,
        slow_backups: &[ReplicaName],
        retained_letters: u64,
        remote: &RemoteStatus,
    ) -> Result<Vec<u8>, prometheus::Error> {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        self.epoch.set(number(status.epoch.0));
        self.last_index.set(number(status.last.index.0));
        self.durable_index.set(number(status.durable.index.0));
        self.committed_index.set(number(status.committed.0));
        self.in_sync.set(number(status.in_sync.len() as u64));
        self.journal_stalled.set(Duration::from_millis(status.journal_stalled_ms).as_secs_f64());
        self.cluster_version.set(status.cluster_version.0.into());
        self.needs_upgrade.set(status.needs_upgrade.is_some().into());
        self.dead_letters_retained.set(number(retained_letters));
        self.memory_alarm.set(usage.alarms.memory.is_some().into());
        self.memory_resident.set(number(usage.resident));
        self.memory_limit.set(number(usage.limit));
        self.memory_budget.set(number(usage.budget));
        self.disk_alarm.set(usage.alarms.disk.is_some().into());
        self.disk_free.set(number(usage.disk_free));
        self.disk_free_watermark.set(number(usage.disk_free_watermark));
        {
            let _alone = self.following.lock().unwrap_or_else(PoisonError::into_inner);
            follow(&self.checkpoints, &checkpoints.count);
            follow(&self.checkpoint_bytes, &checkpoints.bytes);
            follow(&self.moved_bytes, &checkpoints.moved_bytes);
            self.inconsistencies.inc_by(status.inconsistencies.saturating_sub(self.inconsistencies.get()));
            self.unreadable_reads.inc_by(status.unreadable_reads.saturating_sub(self.unreadable_reads.get()));
            if let RoleStatus::Primary { disagreed, .. } = &status.role {
                for (follower, count) in disagreed {
                    let counter = self.follower_inconsistencies.with_label_values(&[follower.as_str()]);
                    counter.inc_by(count.saturating_sub(counter.get()));
                }
            }
        }
        let is_primary = matches!(status.role, RoleStatus::Primary { .. });
        self.primary.set(is_primary.into());
        if let RoleStatus::Primary {
            held,
            blocked,
            queues,
            ready,
            unacknowledged,
            resident_bytes,
            remembered_keys,
            ..
        } = &status.role
        {
            self.confirms_held.set(held.is_some().into());
            self.publishers_blocked.set(blocked.is_some().into());
            self.queues.set(number(*queues));
            self.messages_ready.set(number(*ready));
            self.messages_unacknowledged.set(number(*unacknowledged));
            self.message_resident.set(number(*resident_bytes));
            self.remembered_keys.set(number(*remembered_keys));
        } else {
            [
                &self.confirms_held,
                &self.publishers_blocked,
                &self.queues,
                &self.messages_ready,
                &self.messages_unacknowledged,
                &self.remembered_keys,
                &self.message_resident,
            ]
            .into_iter()
            .for_each(|gauge| gauge.set(0));
        }
        self.catch_up.set(match &status.role {
            RoleStatus::Backup { catch_up, .. } => catch_up.unwrap_or_default(),
            _ => CatchUpProgress::default(),
        });
        // Another scrape must not gather between the reset and the new values.
        let _alone = self.following.lock().unwrap_or_else(PoisonError::into_inner);
        self.remote.set(remote, self.started.elapsed());
        self.follower_slow.reset();
        if let RoleStatus::Primary { followers, .. } = &status.role {
            for name in followers.iter().map(|follower| &follower.identity.name).chain(slow_backups) {
                self.follower_slow.with_label_values(&[name.as_str()]).set(slow_backups.contains(name).into());
            }
        }
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }
}

/// Bytes of replicated frames, by kind: log records, a snapshot's messages (`backlog`) and its metadata (`base`).
#[derive(Clone)]
pub(crate) struct ReplicationBytes {
    pub(crate) log: IntCounter,
    pub(crate) backlog: IntCounter,
    pub(crate) base: IntCounter,
}

impl ReplicationBytes {
    /// Counts one message of the replication stream. Backlogs are fetched and counted separately.
    pub(crate) fn count(&self, message: &PrimaryMessage) {
        let bytes = |frames: &[Frame]| frames.iter().map(Frame::len).sum::<usize>() as u64;
        match message {
            PrimaryMessage::Records(records) => self.log.inc_by(bytes(&records.frames)),
            PrimaryMessage::Base(base) => self.base.inc_by(bytes(&base.frames)),
            PrimaryMessage::Welcome(_)
            | PrimaryMessage::Version(_)
            | PrimaryMessage::LogId(_)
            | PrimaryMessage::Refusal(_)
            | PrimaryMessage::Lag(_)
            | PrimaryMessage::Waiting(_) => {}
        }
    }
}

struct CatchUpGauges {
    queues: IntGauge,
    queues_done: IntGauge,
    messages: IntGauge,
    messages_done: IntGauge,
    bytes: IntGauge,
    bytes_done: IntGauge,
    bytes_per_second: IntGauge,
    place: IntGauge,
}

impl CatchUpGauges {
    fn set(&self, progress: CatchUpProgress) {
        let pairs = [
            (&self.queues, progress.queues),
            (&self.queues_done, progress.queues_done),
            (&self.messages, progress.messages),
            (&self.messages_done, progress.messages_done),
            (&self.bytes, progress.bytes),
            (&self.bytes_done, progress.bytes_done),
            (&self.bytes_per_second, progress.bytes_per_second),
            (&self.place, progress.place),
        ];
        pairs.into_iter().for_each(|(gauge, value)| gauge.set(i64::try_from(value).unwrap_or(i64::MAX)));
    }
}

fn follow(counter: &IntCounter, count: &AtomicU64) {
    counter.inc_by(count.load(Ordering::Relaxed).saturating_sub(counter.get()));
}

#[cfg(test)]
impl Metrics {
    /// Metrics with one series in each labelled family, because a family without a series is not exported.
    pub(crate) fn example() -> Self {
        use understudy_record::{Identity, ProcessId, StoreId};
        use understudy_replication::{Lag, ObserverStatus};

        let metrics = Self::new().unwrap();
        metrics.sent_to(&ReplicaName::new("orders-1"));
        metrics.received_bytes();
        metrics.follower_inconsistencies.with_label_values(&["orders-1"]).inc();
        metrics.follower_slow.with_label_values(&["orders-1"]).set(0);
        let identity = Identity { name: ReplicaName::new("standby-0"), store: StoreId(1), process: ProcessId(1) };
        let observer = ObserverStatus { identity, is_connected: true, catching_up: false, lag: Lag::default() };
        let remote =
            RemoteStatus { observers: vec![observer], standby: Some(Default::default()), ..Default::default() };
        metrics.remote.set(&remote, Duration::ZERO);
        metrics
    }
}
