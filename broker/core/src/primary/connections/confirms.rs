//! The publisher confirms of one channel: tracks the commit that each publish waits for, and merges consecutive
//! confirms into one ack.
//!
//! Publishes are confirmed in order, so one that may be confirmed from memory waits for an earlier one that may not. A
//! returned publish is confirmed at once and individually. A `multiple` ack thus never covers a publish that is still waiting.

use std::collections::VecDeque;

use understudy_protocol::DeliveryTag;
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

/// The length of `waiting` is bounded by the number of uncommitted records, which the caller limits.
#[derive(Debug, Default)]
pub(crate) struct Confirms {
    published: u64,
    waiting: VecDeque<(DeliveryTag, ConfirmGate)>,
}

/// What one confirm waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConfirmGate {
    pub(crate) index: Index,
    /// It is enough that the in-sync set has received the record.
    pub(crate) from_memory: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ack {
    pub(crate) tag: DeliveryTag,
    pub(crate) multiple: bool,
}

impl Confirms {
    /// Adds a publish whose confirm waits for the gate's record. Returns whether it is the only one waiting.
    pub(crate) fn routed(&mut self, gate: ConfirmGate) -> bool {
        self.published += 1;
        self.waiting.push_back((DeliveryTag(self.published), gate));
        self.waiting.len() == 1
    }

    /// Confirms at once a returned publish or a direct reply. The caller may merge consecutive ones into a `multiple` ack if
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

    pub(crate) fn first_waiting(&self) -> Option<ConfirmGate> {
        self.waiting.front().map(|(_, gate)| *gate)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Confirms the publishes up to `confirmable`, and from memory up to `received`. Returns the ack and the number of
    /// publishes that it covers.
    pub(crate) fn release(&mut self, confirmable: Index, received: Index) -> Option<(Ack, usize)> {
        let ignores_kind =
            is_broken(Variant::MergePersistentConfirm) && self.first_waiting().is_some_and(|gate| gate.from_memory);
        let is_due = |gate: &ConfirmGate| {
            gate.index <= confirmable || (gate.from_memory || ignores_kind) && gate.index <= received
        };
        let mut released = 0;
        let mut last = None;
        while let Some((tag, _)) = self.waiting.pop_front_if(|(_, gate)| is_due(gate)) {
            released += 1;
            last = Some(tag);
        }
        last.map(|tag| (Ack { tag, multiple: released > 1 }, released))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn durable(index: u64) -> ConfirmGate {
        ConfirmGate { index: Index(index), from_memory: false }
    }

    #[test]
    fn a_run_becomes_one_ack_and_never_speaks_for_what_waits() {
        let mut confirms = Confirms::default();
        assert!(confirms.routed(durable(10)));
        assert!(!confirms.routed(durable(11)));
        assert_eq!(confirms.unroutable(), Ack { tag: DeliveryTag(3), multiple: false });
        assert!(!confirms.routed(durable(12)));
        assert_eq!(confirms.release(Index(9), Index(0)), None);
        assert_eq!(confirms.release(Index(11), Index(0)), Some((Ack { tag: DeliveryTag(2), multiple: true }, 2)));
        assert_eq!(confirms.first_waiting(), Some(durable(12)));
        assert_eq!(confirms.release(Index(20), Index(0)), Some((Ack { tag: DeliveryTag(4), multiple: false }, 1)));
        assert_eq!(confirms.waiting(), 0);
    }
}
