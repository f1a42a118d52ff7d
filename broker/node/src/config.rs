//! A node's configuration at startup, and the settings that may change while it runs.

use std::time::Duration;

use understudy_record::{ReplicaName, Replicate};

#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub settings: Settings,
    /// Seeds the core's generated queue names.
    pub seed: u64,
    /// `durability: Replicated`.
    pub replicated_only: bool,
    pub lease_duration: Duration,
    /// See [`PrimaryConfig`](understudy_replication::PrimaryConfig).
    pub automatic_promotion: bool,
    pub backup_timeout: Duration,
    pub stall_timeout: Duration,
    /// See [`PrimaryConfig`](understudy_replication::PrimaryConfig).
    pub resume_records: u64,
    /// The most backups that receive a snapshot at the same time.
    pub max_catch_ups: usize,
    /// Bytes of log between two checkpoints.
    pub checkpoint_bytes: u64,
    /// Bytes of message bodies to keep in memory.
    pub memory_budget: u64,
    /// The default for queues and exchanges.
    pub replicate: Replicate,
    /// The time between the starts of two scrub passes. Zero disables scrubbing.
    pub scrub_interval: Duration,
    /// An administrator has allowed this replica to serve even if it has diverged.
    pub accept_differences: bool,
}

/// Weaker guarantees for transient messages. By default they are treated like persistent ones. Replicas may have different
/// values: the primary's apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransientOptions {
    /// Replicate them only if their header or their queue asks for that.
    pub unreplicated: bool,
    /// Confirm them once every member of the in-sync set has received them. A backup without it delays these confirms until it
    /// has synced.
    pub confirm_from_memory: bool,
}

/// Settings that change at run time. Replicas may briefly have different values: none affects what is committed or who may be
/// elected from a Lease. If the Lease is gone, all `replicas` must answer before a recovery, which also waits for any other
/// member that a log names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Every replica of the cluster, this one included.
    pub replicas: Vec<ReplicaName>,
    /// Publishers get no confirms while fewer replicas than this are in sync.
    pub min_in_sync: usize,
    /// How long a channel may hold an unacknowledged delivery. Zero means no limit.
    pub consumer_timeout: Duration,
}
