//! The publisher confirms of one channel: tracks the commit that each publish waits for, and merges consecutive
//! confirms into one ack.
//!
//! Publishes get ascending log indexes, so they become confirmable in order. An unroutable publish is confirmed at once
//! and individually, so a `multiple` ack never covers a publish that is still waiting.

use std::collections::VecDeque;

use understudy_protocol::DeliveryTag;
use understudy_record::Index;

/// The length of `waiting` is bounded by the number of uncommitted records, which the caller limits.
#[derive(Debug, Default)]
pub(crate) struct Confirms {
    published: u64,
    waiting: VecDeque<(DeliveryTag, Index)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ack {
    pub(crate) tag: DeliveryTag,
    pub(crate) multiple: bool,
}

impl Confirms {
    /// Adds a publish that became record `index`, or that the topology as of `index` routed nowhere. Returns whether it
    /// is the only one waiting. It is never confirmed before its predecessor, so confirms stay in order.
    pub(crate) fn routed(&mut self, index: Index) -> bool {
        self.published += 1;
        let index = self.waiting.back().map_or(index, |(_, last)| index.max(*last));
        self.waiting.push_back((DeliveryTag(self.published), index));
        self.waiting.len() == 1
    }

    /// Confirms at once a publish that reached no queue. The caller may merge consecutive ones into a `multiple` ack if
    /// no earlier publish waits.
    pub(crate) fn unroutable(&mut self) -> Ack {
        self.published += 1;
        Ack { tag: DeliveryTag(self.published), multiple: false }
    }

    /// Returns the tag of a publish that a queue rejected. It is nacked at once and individually.
    pub(crate) fn refused(&mut self) -> DeliveryTag {
        self.published += 1;
        DeliveryTag(self.published)
    }

    pub(crate) fn first_waiting(&self) -> Option<Index> {
        self.waiting.front().map(|(_, index)| *index)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Confirms the publishes up to `confirmable`. Returns the ack and the number of publishes that it covers.
    pub(crate) fn release(&mut self, confirmable: Index) -> Option<(Ack, usize)> {
        let mut released = 0;
        let mut last = None;
        while let Some((tag, _)) = self.waiting.front().filter(|(_, index)| *index <= confirmable).copied() {
            self.waiting.pop_front();
            released += 1;
            last = Some(tag);
        }
        last.map(|tag| (Ack { tag, multiple: released > 1 }, released))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_becomes_one_ack_and_never_speaks_for_what_waits() {
        let mut confirms = Confirms::default();
        assert!(confirms.routed(Index(10)));
        assert!(!confirms.routed(Index(11)));
        assert_eq!(confirms.unroutable(), Ack { tag: DeliveryTag(3), multiple: false });
        assert!(!confirms.routed(Index(12)));
        assert_eq!(confirms.release(Index(9)), None);
        assert_eq!(confirms.release(Index(11)), Some((Ack { tag: DeliveryTag(2), multiple: true }, 2)));
        assert_eq!(confirms.first_waiting(), Some(Index(12)));
        assert_eq!(confirms.release(Index(20)), Some((Ack { tag: DeliveryTag(4), multiple: false }, 1)));
        assert_eq!(confirms.waiting(), 0);
    }
}
