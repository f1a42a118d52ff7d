//! Checks that the removal of an outlier made commits faster. Of volumes with equal limits, the first to reach its limit keeps
//! the others below theirs, so they show the same slowness only once commits stop waiting for it.
//!
//! The first round compares commits with the backup's slowness at its removal. The others may reach their limits much later, so
//! further rounds look for a backup that stays far behind at about the commits' rate.

use std::time::Duration;

use understudy_record::{Identity, Index};

use super::gauge::Slowness;
use super::limits::Backoff;

const ROUND: Duration = Duration::from_secs(2);

/// The others' limits may have changed, so a primary is tolerated for at most this long after a trial.
const LONGEST_EXTENSION: Duration = Duration::from_secs(3600);

/// One latency is clearly worse than another if it is this many times as long.
const GAIN: u32 = 2;

/// The same for an average beside one stall, which is likely to be among the longest waits.
const STALL_GAIN: u32 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Trial {
    running: Option<(Removal, Round)>,
    /// What the last trial that showed no gain has measured, and how long that result holds: a minute to an hour.
    shared: Slowness,
    validity: Backoff<60, 3600>,
    found_at: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Removal {
    pub(super) backup: Identity,
    /// Its recent latency, or the length of its stall so far.
    pub(super) latency: Duration,
    pub(super) is_stall: bool,
}

/// The last records of the removed backup, and of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Held {
    pub(super) backup: Index,
    pub(super) members: Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Round {
    began: Duration,
    held: Held,
    /// It is the first, and the load has not changed since the removal.
    is_comparable: bool,
    /// The longest commit in its second half. In the first, the members may use saved quota.
    longest_wait: Duration,
}

impl Trial {
    pub(super) fn begin(&mut self, now: Duration, removal: Removal, held: Held) {
        if self.running.as_ref().is_none_or(|(_, round)| !round.is_comparable) {
            self.running =
                Some((removal, Round { began: now, held, is_comparable: true, longest_wait: Duration::ZERO }));
        }
    }

    pub(super) fn backup(&self) -> Option<&Identity> {
        self.running.as_ref().map(|(removal, _)| &removal.backup)
    }

    /// After a single stall, a backup returns at once instead.
    pub(super) fn keeps_out(&self, backup: &Identity) -> bool {
        self.running.as_ref().is_some_and(|(it, round)| it.backup == *backup && !it.is_stall && round.is_comparable)
    }

    pub(super) fn end(&mut self) {
        self.running = None;
    }

    /// Returns `true` once if the removal has gained nothing.
    pub(super) fn handle_tick(&mut self, now: Duration, commits: Slowness, held: Held, is_far_behind: bool) -> bool {
        let Some((removal, round)) = &mut self.running else { return false };
        if now >= round.began + ROUND / 2 {
            round.longest_wait = round.longest_wait.max(commits.wait);
        }
        // A removal cannot make commits slower, so such a result is due to another load.
        round.is_comparable &= removal.is_stall || commits.latency <= removal.latency * GAIN;
        // A write of a backlog can outlast a round, whose rate would then be zero.
        let awaits_write: bool = !round.is_comparable && is_far_behind && held.backup == round.held.backup;
        if now < round.began + ROUND || awaits_write {
            return false;
        }
        let ended: Round =
            std::mem::replace(round, Round { began: now, held, is_comparable: false, longest_wait: Duration::ZERO });
        let is_faster: bool = commits.latency * if removal.is_stall { STALL_GAIN } else { GAIN } < removal.latency;
        let has_stopped_stalling: bool = removal.is_stall && ended.longest_wait < removal.latency;
        let [backup, members] = [(held.backup, ended.held.backup), (held.members, ended.held.members)]
            .map(|(now, before)| now.0.saturating_sub(before.0));
        // At a higher rate, it returns by itself.
        let has_equal_rate: bool = (members * 2 / 3..=members * 4 / 3).contains(&backup);
        let is_shared: bool = if is_far_behind { has_equal_rate } else { ended.is_comparable && !has_stopped_stalling };
        if is_faster || !is_shared {
            return false;
        }
        // A stall's length does not show whether the load has changed, so its trial excuses only further stalls.
        let excuses_slowness: bool = is_far_behind || !removal.is_stall;
        let latency: Duration = if excuses_slowness { commits.latency * GAIN } else { self.tolerance(now).latency };
        (self.shared, self.found_at, self.running) = (Slowness { latency, wait: ended.longest_wait }, now, None);
        self.validity.renew(now);
        true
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
