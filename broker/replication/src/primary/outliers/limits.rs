//! Bounds how often outliers change the in-sync set, and with that the Lease updates.

use std::time::Duration;

/// Removals in quick succession. After them, one is allowed in each interval.
const BURST: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(5);

/// The range of an exclusion. It doubles at each relapse, and starts over once it has been past for the longest.
const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(60);

/// The removals of all backups together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Removals {
    /// When the whole burst is available again.
    paid_at: Duration,
}

impl Removals {
    pub(super) fn allows_one(&self, now: Duration) -> bool {
        self.paid_at <= now + INTERVAL * (BURST - 1)
    }

    /// Returns whether removals have become frequent.
    pub(super) fn count_one(&mut self, now: Duration) -> bool {
        self.paid_at = self.paid_at.max(now) + INTERVAL;
        self.paid_at > now + INTERVAL * (BURST / 2)
    }
}

/// How long one backup stays outside the set although it keeps pace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Exclusion {
    length: Duration,
    until: Duration,
}

impl Exclusion {
    pub(super) fn lasts(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Begins an exclusion, or restarts the current one.
    pub(super) fn renew(&mut self, now: Duration) {
        if !self.lasts(now) {
            self.length =
                if now < self.until + LONGEST { (self.length * 2).clamp(SHORTEST, LONGEST) } else { SHORTEST };
        }
        self.until = now + self.length;
    }
}
