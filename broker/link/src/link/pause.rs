//! Keeps a link's messages in place for a moment, without ending its connections or its consumer.

use super::{Link, Side};
use crate::receipts::Receipts;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pause {
    #[default]
    None,
    /// The link publishes nothing, and finishes the messages that it has published.
    Draining,
    /// It also acknowledges nothing, so no message leaves the source.
    Frozen,
}

impl Link {
    pub fn set_pause(&mut self, pause: Pause) {
        self.pause = pause;
    }

    pub(super) fn may_publish(&self) -> bool {
        self.pause == Pause::None && self.leaving.deadline().is_none()
    }

    /// Whether a message may be at two Understudy ends at once. Without sessions, the source does not report that it has taken an
    /// acknowledgement.
    pub fn has_messages_at_both_ends(&self) -> bool {
        let is_understudy = |side: &Side| matches!(side, Side::Up(peer) if peer.is_understudy());
        self.sides.iter().all(is_understudy)
            && (self.window.unconfirmed() > 0 || !self.receipts.as_ref().is_none_or(Receipts::is_settled))
    }
}
