//! When to take a checkpoint for the sake of a damaged store. A repair can need several, and may have to wait for a peer.

use std::time::Duration;

use understudy_journal::DamageReport;

const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// The pause reaches this after about 13 s of attempts, in which a restarted backup can return.
const OVERDUE_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Repairs {
    damage: DamageReport,
    last_attempt: Duration,
    /// Doubles with each attempt, until something changes.
    pause: Duration,
}

impl Repairs {
    pub(crate) fn observe(&mut self, damage: DamageReport) {
        if damage.found_total > self.damage.found_total || damage.files < self.damage.files {
            self.pause = MIN_PAUSE;
        }
        self.damage = damage;
    }

    pub(crate) fn are_pending(&self) -> bool {
        self.damage.files > 0
    }

    /// Whether attempts have long changed nothing, so that the log is no longer kept for any absent replica.
    pub(crate) fn are_overdue(&self) -> bool {
        self.are_pending() && self.pause >= OVERDUE_PAUSE
    }

    pub(crate) fn is_due(&self, now: Duration) -> bool {
        self.are_pending() && now >= self.last_attempt + self.pause
    }

    pub(crate) fn note_attempt(&mut self, now: Duration) {
        (self.last_attempt, self.pause) = (now, MAX_PAUSE.min(self.pause * 2));
    }
}
