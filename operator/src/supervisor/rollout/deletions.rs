//! Tracks a rollout's pod deletions, so that each pod is deleted once and failures are retried with exponential
//! backoff.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::supervisor::job::RETRY_AFTER;

/// The backoff limit. An admission webhook may deny a deletion for days.
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// UIDs of deleted pods that the watch may still show.
    deleted: BTreeSet<String>,
    /// The update revision at the last deletion.
    revision: Option<String>,
    /// Consecutive failed deletions.
    refused: u32,
    after: Duration,
}

impl Deletions {
    pub(super) fn has_deleted(&self, uid: &str) -> bool {
        self.deleted.contains(uid)
    }

    /// Whether a pod has already been deleted for this revision.
    pub(super) fn has_tried(&self, revision: Option<&String>) -> bool {
        self.revision.is_some() && self.revision.as_ref() == revision
    }

    /// `existing` holds the UIDs of all pods that the watch shows.
    pub(super) fn forget_all_but(&mut self, existing: &BTreeSet<&String>) {
        self.deleted.retain(|uid| existing.contains(uid));
    }

    pub(super) fn wakes_at(&self) -> Duration {
        self.after
    }

    /// Records a deletion, or returns false during the backoff.
    pub(super) fn begin(&mut self, now: Duration, uid: &str, revision: Option<&String>) -> bool {
        if now < self.after {
            return false;
        }
        self.deleted.insert(uid.to_owned());
        self.revision = revision.cloned();
        true
    }

    pub(super) fn note_deleted(&mut self) {
        self.refused = 0;
    }

    /// Returns true if the previous deletion failed too.
    pub(super) fn note_refused(&mut self, now: Duration, uid: &str) -> bool {
        self.deleted.remove(uid);
        let pause = RETRY_AFTER.saturating_mul(2_u32.saturating_pow(self.refused));
        self.after = now + pause.min(MAX_PAUSE);
        self.refused = self.refused.saturating_add(1);
        self.refused > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_deletion_is_retried_with_backoff() {
        let mut deletions = Deletions::default();
        let (mut now, mut pauses) = (Duration::from_secs(10), Vec::new());
        for _ in 0..9 {
            assert!(deletions.begin(now, "a", None));
            assert!(deletions.has_deleted("a"));
            deletions.note_refused(now, "a");
            assert!(!deletions.has_deleted("a") && !deletions.begin(now, "a", None));
            pauses.push((deletions.wakes_at() - now).as_millis());
            now = deletions.wakes_at();
        }
        assert_eq!(pauses, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
        deletions.note_deleted();
        deletions.note_refused(now, "b");
        assert_eq!(deletions.wakes_at(), now + RETRY_AFTER);
    }
}
