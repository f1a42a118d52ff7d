//! Why a Lease's epoch began. It is written with the election itself, and no safety rule depends on it.

use crate::FailoverReason;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Cause {
    /// An index into [`KINDS`].
    kind: u8,
    paused_ms: u16,
}

/// Names and explanations. The switchovers come first, and the other names are those of [`FailoverReason::kind`].
const KINDS: [(&str, &str); 16] = [
    ("Switchover", "An administrator or the operator requested a switchover."),
    ("PrimaryRemoved", "The operator switched over before it restarted or removed the primary."),
    ("PrimaryShutdown", "The primary was told to shut down, and switched over first."),
    ("DiskStalled", "The primary could not write to its disk, and switched over."),
    ("DiskSlow", "The primary's disk was much slower than those of the backups, so it switched over."),
    ("NoHolder", "The primary was stopped and started again."),
    ("PrimaryGone", "The primary's process ended without a switchover."),
    ("PrimaryRestarted", "The primary's process was restarted."),
    ("PrimaryLost", "The primary stopped answering both the elector and a backup."),
    ("LeaseExpired", "The primary stopped answering, and its Lease expired."),
    ("JournalStalled", "The primary could not write to its disk, and was replaced."),
    ("PrimaryCutOff", "The primary could neither renew its Lease nor reach a backup."),
    ("PrimaryNotServing", "The elected primary answered, but did not serve."),
    ("Forced", "An administrator forced the election, which can lose confirmed messages."),
    ("NewCluster", "The cluster was created."),
    ("LeaseRecovered", "The Lease was rebuilt from the replicas' logs after a restore, a promotion or its loss."),
];

impl Cause {
    pub const REQUESTED: Self = Self { kind: 0, paused_ms: 0 };
    pub const REMOVAL: Self = Self { kind: 1, paused_ms: 0 };
    pub const SHUTDOWN: Self = Self { kind: 2, paused_ms: 0 };
    pub const STALL: Self = Self { kind: 3, paused_ms: 0 };
    pub const SLOW_DISK: Self = Self { kind: 4, paused_ms: 0 };

    /// `None` for a name that this release does not know.
    pub fn from_name(name: &str) -> Option<Self> {
        (0..).zip(KINDS).find(|(_, (known, _))| *known == name).map(|(kind, _)| Self { kind, paused_ms: 0 })
    }

    pub(crate) fn of(reason: &FailoverReason) -> Option<Self> {
        Self::from_name(reason.kind())
    }

    pub fn name(self) -> &'static str {
        KINDS[usize::from(self.kind)].0
    }

    /// After such a switchover, nothing moves the role back by itself.
    pub fn is_slow_disk(self) -> bool {
        self.kind == Self::SLOW_DISK.kind
    }

    pub fn explanation(self) -> &'static str {
        KINDS[usize::from(self.kind)].1
    }

    /// For a switchover, the time from its start until the Lease was written.
    pub fn paused_ms(self) -> Option<u16> {
        (self.kind <= Self::SLOW_DISK.kind).then_some(self.paused_ms)
    }

    #[must_use]
    pub fn with_paused_ms(self, paused_ms: u16) -> Self {
        Self { paused_ms, ..self }
    }
}
