//! Tracks what one elector has seen of the Lease. Expiry is measured on the elector's own clock, from the moment when
//! it saw the last change, so the clocks of two machines are never compared. Does not read the Lease itself.

use std::time::Duration;

use crate::{Lease, Stored, Version};

/// The Lease as an elector last saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Register {
    /// The Lease has not been read yet.
    #[default]
    Unread,
    /// The Lease does not exist. `last` is its content when this elector last saw it (rule 7).
    Absent { since: Duration, last: Option<Lease> },
    /// The Lease exists but is blank. `last` is as for [`Self::Absent`].
    Blank { version: Version, last: Option<Lease> },
    /// The Lease has an epoch and an in-sync set.
    Held(Observed),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub lease: Lease,
    pub version: Version,
    /// When the elector first saw this version, on its own clock.
    pub unchanged_since: Duration,
}

/// Maintains a [`Register`] from reads and watch events.
#[derive(Clone, Debug, Default)]
pub struct LeaseTracker {
    register: Register,
}

impl LeaseTracker {
    /// Records that the Lease was `seen` at `now`. The same version again changes nothing, because the holder has not
    /// renewed. Do not call this for a failed read.
    pub fn observe(&mut self, now: Duration, seen: Stored) {
        let before = std::mem::take(&mut self.register);
        self.register = match (before, seen) {
            (Register::Held(before), Stored::Held(_, version)) if before.version == version => Register::Held(before),
            (_, Stored::Held(lease, version)) => Register::Held(Observed { lease, version, unchanged_since: now }),
            (Register::Absent { since, last }, Stored::Absent) => Register::Absent { since, last },
            (before, Stored::Absent) => Register::Absent { since: now, last: before.into_last() },
            (before, Stored::Blank(version)) => Register::Blank { version, last: before.into_last() },
        };
    }

    pub fn register(&self) -> &Register {
        &self.register
    }
}

impl Register {
    /// The last content that the Lease was seen to have.
    fn into_last(self) -> Option<Lease> {
        match self {
            Self::Unread => None,
            Self::Absent { last, .. } | Self::Blank { last, .. } => last,
            Self::Held(observed) => Some(observed.lease),
        }
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::{Identity, ProcessId, ReplicaName, StoreId};

    use super::*;
    use crate::Incarnation;

    fn lease() -> Lease {
        let a = Identity { name: ReplicaName::new("a"), store: StoreId(1), process: ProcessId(1) };
        Lease::bootstrap(&a, [a.member(false)].into(), Duration::from_secs(5)).unwrap()
    }

    fn seen(version: &str) -> Stored {
        Stored::Held(lease(), version_of("1", version))
    }

    fn version_of(incarnation: &str, revision: &str) -> Version {
        Version::new(Incarnation::new(incarnation), revision)
    }

    fn unchanged_since(tracker: &LeaseTracker) -> Option<u64> {
        match tracker.register() {
            Register::Held(observed) => Some(observed.unchanged_since.as_secs()),
            _ => None,
        }
    }

    #[test]
    fn time_counts_from_the_moment_a_version_was_first_seen() {
        let mut tracker = LeaseTracker::default();
        for (now, version, since) in [(1, "7", 1), (4, "7", 1), (6, "8", 6), (9, "8", 6)] {
            tracker.observe(Duration::from_secs(now), seen(version));
            assert_eq!(unchanged_since(&tracker), Some(since), "at {now}");
        }
    }

    #[test]
    fn a_deleted_leases_content_is_remembered() {
        let mut tracker = LeaseTracker::default();
        assert_eq!(*tracker.register(), Register::Unread);
        tracker.observe(Duration::from_secs(1), seen("7"));
        for now in [2, 3] {
            tracker.observe(Duration::from_secs(now), Stored::Absent);
            let absent = Register::Absent { since: Duration::from_secs(2), last: Some(lease()) };
            assert_eq!(*tracker.register(), absent);
        }
        // Several blank Leases, of which one was deleted again.
        for (now, version) in [(4, version_of("1", "8")), (5, version_of("2", "10")), (6, version_of("2", "11"))] {
            tracker.observe(Duration::from_secs(now), Stored::Blank(version.clone()));
            assert_eq!(*tracker.register(), Register::Blank { version, last: Some(lease()) });
        }
        tracker.observe(Duration::from_secs(7), seen("12"));
        assert_eq!(unchanged_since(&tracker), Some(7));
        tracker.observe(Duration::from_secs(8), Stored::Blank(version_of("3", "14")));
        assert_eq!(*tracker.register(), Register::Blank { version: version_of("3", "14"), last: Some(lease()) });
    }

    #[test]
    fn a_blank_lease_is_not_remembered_as_content() {
        let mut tracker = LeaseTracker::default();
        tracker.observe(Duration::from_secs(1), Stored::Blank(version_of("1", "8")));
        assert_eq!(*tracker.register(), Register::Blank { version: version_of("1", "8"), last: None });
        tracker.observe(Duration::from_secs(2), Stored::Absent);
        assert_eq!(*tracker.register(), Register::Absent { since: Duration::from_secs(2), last: None });
    }
}
