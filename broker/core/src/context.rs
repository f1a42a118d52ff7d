//! Inputs from the caller: settings, the time, and how far the log is committed. None of it is replicated.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use understudy_record::{Index, Replicate, ShortStr};

/// A moment, as the caller reports it. The core has no clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Time {
    /// Milliseconds since 1970. The wall clock may jump.
    pub wall_ms: u64,
    /// A monotonic clock with an arbitrary origin.
    pub steady: Duration,
}

/// How long a new primary keeps an auto-delete queue for its consumers to return. Zero keeps it until they have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoDeleteGrace {
    /// For queues that the client named.
    pub named: Duration,
    /// For queues that the server named. Most clients return with a new one, while the old one keeps filling.
    pub server_named: Duration,
}

impl AutoDeleteGrace {
    pub const DEFAULT: Self = Self { named: Duration::from_secs(60), server_named: Duration::from_secs(5) };
}

/// The state of the fullest disk in the in-sync set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLevel {
    Normal,
    /// Streams are not packed, annotations are ignored, and other state may grow only a little.
    Alarm,
    /// Dead letters and delayed messages also wait while a target has a backlog.
    Critical,
}

/// The setters of [`crate::Core`] describe the fields.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) time: Time,
    pub(crate) committed: Index,
    pub(crate) confirmable: Index,
    /// The limit for confirms from memory, unless `confirmable` is higher.
    pub(crate) received: Index,
    pub(crate) confirms_from_memory: bool,
    pub(crate) default_replication: Replicate,
    pub(crate) replicates_transient: bool,
    pub(crate) reports_all_counts: bool,
    pub(crate) consumer_timeout: Option<Duration>,
    pub(crate) auto_delete_grace: AutoDeleteGrace,
    pub(crate) marks_trusted_from: Index,
    pub(crate) in_switchover: bool,
    pub(crate) is_serving: bool,
    pub(crate) state_allowance: u64,
    pub(crate) transaction_allowance: u64,
    pub(crate) has_memory_alarm: bool,
    /// The value of [`State::written_bytes`](crate::state::State::written_bytes) at which publishes wait.
    pub(crate) disk_limit: u64,
    /// The value that no transaction or dead letter may pass.
    pub(crate) disk_end: u64,
    pub(crate) disk_level: DiskLevel,
    pub(crate) disk_watermark: u64,
    pub(crate) disk_grants: u64,
    /// The source of generated names.
    pub(crate) rng: StdRng,
}

impl Context {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            time: Time::default(),
            committed: Index(0),
            confirmable: Index(0),
            received: Index(0),
            confirms_from_memory: false,
            default_replication: Replicate::All,
            replicates_transient: true,
            reports_all_counts: true,
            consumer_timeout: None,
            auto_delete_grace: AutoDeleteGrace::DEFAULT,
            marks_trusted_from: Index(0),
            in_switchover: false,
            is_serving: true,
            state_allowance: u64::MAX,
            transaction_allowance: u64::MAX,
            has_memory_alarm: false,
            disk_limit: u64::MAX,
            disk_end: u64::MAX,
            disk_level: DiskLevel::Normal,
            disk_watermark: 0,
            disk_grants: 0,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Neither position moves back, and nothing is confirmable before it is committed.
    pub(crate) fn advance_commit(&mut self, committed: Index, confirmable: Index) {
        self.committed = self.committed.max(committed);
        self.confirmable = self.confirmable.max(confirmable.min(committed));
    }

    /// `prefix` and 128 random bits in the URL-safe base 64 alphabet.
    pub(crate) fn random_name(&mut self, prefix: &str) -> ShortStr {
        let mut random = [0; 16];
        self.rng.fill_bytes(&mut random);
        let name = format!("{prefix}{}", URL_SAFE_NO_PAD.encode(random));
        ShortStr::try_from(name.as_str()).expect("a prefix and 22 characters are below 255 bytes")
    }
}
