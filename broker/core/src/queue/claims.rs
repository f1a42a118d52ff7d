//! What the primary keeps in a queue for resumable sessions: holds, claims, and the commits that deliveries wait for.

use std::cell::Cell;

use understudy_record::Index;

use crate::queue::Queue;

#[derive(Debug, Default)]
pub(super) struct Restraints {
    /// The absent sessions that may still claim messages.
    holds: usize,
    /// A request has had to wait for them.
    is_awaited: Cell<bool>,
    /// Nothing is delivered before this record is committed.
    gate: Index,
    /// The last record that ended the queue's tracking.
    untracked_at: Index,
}

impl Queue {
    pub(crate) fn holds(&self) -> usize {
        self.restraints.holds
    }

    pub(crate) fn is_held(&self) -> bool {
        self.holds() > 0
    }

    /// Like [`Self::is_held`], for a request that then waits. That limits the hold to the grace period.
    pub(crate) fn delays_request(&self) -> bool {
        self.restraints.is_awaited.set(self.is_held());
        self.is_held()
    }

    /// Whether its hold delays a request, or the enforcement of its length limit or TTL.
    pub(crate) fn is_hold_harmful(&self) -> bool {
        let has_limits = self.rules.limits.is_some() || self.rules.message_ttl.is_some();
        self.restraints.is_awaited.get() || has_limits && !self.is_exclusive()
    }

    pub(crate) fn hold(&mut self) {
        *self.restraints.is_awaited.get_mut() &= self.restraints.holds > 0;
        self.restraints.holds += 1;
    }

    /// Returns whether that was the last hold.
    pub(crate) fn lift_hold(&mut self) -> bool {
        self.restraints.holds -= 1;
        !self.is_held()
    }

    /// The record that must be committed before any message is delivered.
    pub(crate) fn delivery_gate(&self) -> Index {
        self.restraints.gate
    }

    pub(crate) fn deliver_after(&mut self, record: Index) {
        self.restraints.gate = self.restraints.gate.max(record);
    }

    pub(crate) fn note_untracked(&mut self, record: Index) {
        self.restraints.untracked_at = record;
    }

    /// An ordinary client is about to take messages, which no successor may regard as unseen.
    pub(crate) fn wait_until_untracked(&mut self) {
        self.deliver_after(self.restraints.untracked_at);
    }

    /// No message above this index has been delivered, by this primary or an earlier one.
    pub(crate) fn delivered_up_to(&self) -> Index {
        self.lanes().map(|lane| Index(lane.cursor).max(lane.mark.inherited())).max().unwrap_or_default()
    }

    /// Flags every message that this primary has handed out as redelivered, like those of an earlier primary.
    pub(crate) fn flag_up_to_cursor(&mut self) {
        self.lanes_mut().for_each(|lane| lane.mark.inherit_up_to(Index(lane.cursor)));
    }

    /// No client has received a ready message above this index, unless it has been requeued.
    pub(crate) fn unflag_above(&mut self, index: Index) {
        self.lanes_mut().for_each(|lane| lane.mark.disinherit_above(index));
    }

    /// Whether a ready message may have been delivered without a requeue in the log.
    pub(crate) fn has_inherited(&self) -> bool {
        self.lanes().any(|lane| lane.peek().is_some_and(|(index, _)| index <= lane.mark.inherited()))
    }

    /// Whether a message of any priority up to this index is ready.
    pub(crate) fn has_ready_up_to(&self, last: Index) -> bool {
        self.lanes().any(|lane| lane.peek().is_some_and(|(index, _)| index <= last))
    }

    /// Hands out any ready message. Returns the number of messages that it overtakes.
    pub(crate) fn claim(&mut self, index: Index) -> usize {
        self.note_key_taken(index);
        let lane = self.lane_of_mut(index);
        let before = lane.returned.len();
        if lane.cursor < index.0 {
            lane.forget_ahead();
        }
        lane.hand_out_early(index);
        lane.returned.len().saturating_sub(before)
    }

    /// Makes a message that was handed out ready again, without counting that as a requeue.
    pub(crate) fn take_back(&mut self, index: Index) {
        self.forget_requested_time(index);
        self.lane_of_mut(index).take_back(index);
        self.note_returned(index);
    }
}
