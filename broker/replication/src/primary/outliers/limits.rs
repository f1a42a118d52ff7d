//! Bounds how often outliers change the in-sync set, and with that the Lease updates.

use std::time::Duration;

/// Removals in quick succession. After them, one is allowed in each interval.
const BURST: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(5);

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
pub(super) type Exclusion = Backoff<1, 60>;

/// A period in this range of seconds. It doubles each time it begins, and starts over once it has been past for the longest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backoff<const SHORTEST: u64, const LONGEST: u64> {
    length: Duration,
    until: Duration,
}

impl<const SHORTEST: u64, const LONGEST: u64> Backoff<SHORTEST, LONGEST> {
    pub(super) fn lasts(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Prolongs the current period, at most as far as restarting it would.
    pub(super) fn prolong(&mut self, now: Duration, by: Duration) {
        if self.lasts(now) {
            self.until = (self.until + by).min(now + self.length);
        }
    }

    /// Begins a period, or restarts the current one.
    pub(super) fn renew(&mut self, now: Duration) {
        if !self.lasts(now) {
            let (shortest, longest): (Duration, Duration) =
                (Duration::from_secs(SHORTEST), Duration::from_secs(LONGEST));
            self.length =
                if now < self.until + longest { (self.length * 2).clamp(shortest, longest) } else { shortest };
        }
        self.until = now + self.length;
    }
}
