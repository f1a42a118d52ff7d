//! Leaves an end whose virtual host is about to move to another set. The link's session there does not follow, so the messages in
//! transit would arrive twice.

use std::time::Duration;

use super::{End, Link, Side};
use crate::peer::Failure;
use crate::receipts::Receipts;

/// How long the link waits for its messages. The move waits a little longer.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the next connection, which is asked to leave too until the move has ended.
const RETURN_DELAY: Duration = Duration::from_millis(250);

/// For each end that has asked the link to leave, the latest time for it.
#[derive(Debug, Default)]
pub(super) struct Leaving([Option<Duration>; 2]);

impl Leaving {
    pub(super) fn begin(&mut self, now: Duration, end: End) {
        self.0[end as usize].get_or_insert(now + FINISH_TIMEOUT);
    }

    pub(super) fn forget(&mut self, end: End) {
        self.0[end as usize] = None;
    }

    /// The link publishes nothing while there is one.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.0.into_iter().flatten().min()
    }
}

impl Link {
    /// Call it after sending the acknowledgements that are due.
    pub(super) fn tend_leaving(&mut self, now: Duration) {
        let Some(deadline) = self.leaving.deadline() else { return };
        let is_in_doubt = |it: &Receipts| it.is_running() && !it.is_settled();
        if now < deadline && (self.window.unconfirmed() > 0 || self.receipts.as_ref().is_some_and(is_in_doubt)) {
            return;
        }
        for end in End::BOTH {
            if self.leaving.0[end as usize].take().is_some() && matches!(self.sides[end as usize], Side::Up(_)) {
                self.drop_end(now, end, &Failure::new(String::new()), Some(RETURN_DELAY));
            }
        }
    }
}
