//! Checks that the removal of an outlier made commits faster. Of volumes with equal limits, the first to reach its limit keeps
//! the others below theirs, so they show the same slowness only once commits stop waiting for it.

use std::time::Duration;

use understudy_record::Identity;

use super::gauge::Slowness;
use super::limits::Backoff;

/// The remaining members have this long to use up their saved quota.
const SETTLING: Duration = Duration::from_secs(2);

/// How long a trial waits for the load to return to what it was at the removal.
const LONGEST_TRIAL: Duration = Duration::from_secs(10);

/// The others' limits may have changed, so a primary is tolerated for at most this long after a trial.
const LONGEST_EXTENSION: Duration = Duration::from_secs(3600);

/// One latency is clearly worse than another if it is this many times as long.
const GAIN: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Trial {
    running: Option<Removal>,
    ends_at: Duration,
    /// The longest commit in the second half of the settling time, or later.
    longest_wait: Duration,
    /// What the last trial that showed no gain has measured, and how long that result holds: a minute to an hour.
    shared: Slowness,
    validity: Backoff<60, 3600>,
    found_at: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Removal {
    pub(super) backup: Identity,
    pub(super) at: Duration,
    /// Its recent latency, or the length of its stall so far.
    pub(super) latency: Duration,
    pub(super) is_stall: bool,
}

impl Trial {
    pub(super) fn begin(&mut self, removal: Removal) {
        if self.running.is_none() {
            (self.ends_at, self.longest_wait) = (removal.at + SETTLING, Duration::ZERO);
            self.running = Some(removal);
        }
    }

    /// After a single stall, a backup returns at once instead.
    pub(super) fn keeps_out(&self, backup: &Identity) -> bool {
        self.running.as_ref().is_some_and(|removal| removal.backup == *backup && !removal.is_stall)
    }

    /// Ends the trial unless its backup `is_removed`.
    pub(super) fn retain(&mut self, is_removed: impl FnOnce(&Identity) -> bool) {
        self.running.take_if(|removal| !is_removed(&removal.backup));
    }

    /// Returns the backup once if its removal has gained nothing.
    pub(super) fn handle_tick(&mut self, now: Duration, commits: Slowness) -> Option<Identity> {
        let removal: &Removal = self.running.as_ref()?;
        if now >= removal.at + SETTLING / 2 {
            self.longest_wait = self.longest_wait.max(commits.wait);
        }
        // A removal cannot make commits slower, so such a result is due to another load, and says nothing about the backup.
        let is_comparable: bool = removal.is_stall || commits.latency <= removal.latency * GAIN;
        if !is_comparable {
            self.ends_at = removal.at + LONGEST_TRIAL;
        }
        let has_gained: bool = match removal.is_stall {
            true => self.longest_wait < removal.latency,
            false => commits.latency * GAIN < removal.latency,
        };
        if has_gained && now >= removal.at + SETTLING {
            self.running = None;
        }
        let removal: Removal = self.running.take_if(|_| now >= self.ends_at)?;
        if is_comparable {
            (self.shared, self.found_at) = (Slowness { latency: commits.latency * GAIN, wait: self.longest_wait }, now);
            self.validity.renew(now);
        }
        Some(removal.backup)
    }

    /// Keeps the last result valid.
    pub(super) fn extend(&mut self, now: Duration) {
        if self.validity.lasts(now) && now < self.found_at + LONGEST_EXTENSION {
            self.validity.renew(now);
        }
    }

    /// A replica that is less slow than this is no outlier.
    pub(super) fn tolerance(&self, now: Duration) -> Slowness {
        if self.validity.lasts(now) { self.shared } else { Slowness::default() }
    }
}
