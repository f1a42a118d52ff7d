//! Checks that the removal of a slow backup made commits faster. Of volumes with equal limits, the first to reach its limit keeps
//! the others below theirs, so they show the same slowness only once commits stop waiting for it.

use std::time::Duration;

use super::limits::Backoff;

/// The remaining members have this long to use up their saved quota, and as long again to be faster once.
const SETTLING: Duration = Duration::from_secs(1);

/// A replica is clearly slower than another if its lag is this many times as long.
const GAIN: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Trial {
    running: Option<Removal>,
    /// The members' lag in the last trial that showed no gain, and how long that result holds: a minute to an hour.
    shared_lag: Duration,
    validity: Backoff<60, 3600>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Removal {
    at: Duration,
    lag: Duration,
}

impl Trial {
    /// A backup with this lag was removed.
    pub(super) fn begin(&mut self, now: Duration, lag: Duration) {
        self.running.get_or_insert(Removal { at: now, lag });
    }

    /// `lag` is that of the slowest member. Returns `true` once if the removal has gained nothing.
    pub(super) fn handle_tick(&mut self, now: Duration, lag: Duration) -> bool {
        let Some(removal) = self.running.filter(|removal| now >= removal.at + SETTLING) else { return false };
        let has_gained: bool = lag * GAIN < removal.lag;
        if !has_gained && now < removal.at + SETTLING * 2 {
            return false;
        }
        self.running = None;
        if !has_gained {
            self.shared_lag = lag;
            self.validity.renew(now);
        }
        !has_gained
    }

    /// Keeps the last result valid.
    pub(super) fn extend(&mut self, now: Duration) {
        if self.validity.lasts(now) {
            self.validity.renew(now);
        }
    }

    /// A replica with less lag than this is not slow.
    pub(super) fn tolerated_lag(&self, now: Duration) -> Duration {
        if self.validity.lasts(now) { self.shared_lag * GAIN } else { Duration::ZERO }
    }
}
