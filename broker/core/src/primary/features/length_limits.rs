//! Drops the oldest messages of queues that are over `x-max-length` or `x-max-length-bytes` with the overflow `drop-head`.
//!
//! Only ready messages and waiting retries count, as in RabbitMQ, and the byte limit counts bodies only. Messages are dropped at the end of a step,
//! when no consumer would take them, so a message that is consumed at once displaces no other. An uncommitted message is
//! dropped only if no consumer waits for its commit. The drop is then replicated together with the publish.
//!
//! A change of primary, or a requeue that is not a consumer's failure, can put a queue over its limit. That alone drops nothing:
//! until the queue is within its limit again, it drops only as much as is published to it. Nor does it drop what the consumers of
//! a detached session would have taken.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeathReason as Reason, Index, QueueId};

use crate::balance::Departure;
use crate::bounds::MAX_DROPPED_PER_STEP;
use crate::context::Context;
use crate::effect::Outputs;
use crate::primary::features::dead_letters::DeadLetters;
use crate::queue::Queue;
use crate::queue::rules::Limits;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct LengthLimits {
    /// Queues that may be too long.
    watched: BTreeSet<QueueId>,
    excesses: HashMap<QueueId, Excess>,
    /// The drops of this step that became pending dead letters.
    displaced: Vec<(QueueId, Index)>,
}

/// What the consumers of a queue could take, although not in this step.
pub(crate) struct Demand {
    /// How many more messages would have been delivered but for a lost connection.
    pub(crate) detached_credit: usize,
    pub(crate) may_take_at_commit: bool,
}

/// A queue that returned messages have put over its limit.
#[derive(Debug)]
struct Excess {
    /// A different limit, set by a policy, is enforced in full.
    limits: Limits,
    /// Messages up to this index are inherited, or counted below.
    counted_up_to: Index,
    /// Messages that were added and for which none has been dropped yet.
    added_messages: u64,
    /// The same in bytes.
    added_bytes: u64,
    /// With this many messages handed out, consumers have taken all that a failure can have returned, and the excess ends.
    ends_at_unacked: usize,
}

impl Excess {
    fn count_added(&mut self, queue: &Queue) {
        for (index, entry) in queue.entries_from(self.counted_up_to.next()) {
            self.added_messages += 1;
            self.added_bytes += u64::from(entry.bytes() - queue.property_size(index));
            self.counted_up_to = self.counted_up_to.max(index);
        }
    }
}

impl LengthLimits {
    /// Called when messages have become ready in the queue, or its limit has changed.
    pub(crate) fn watch(&mut self, queue: &Queue) {
        if queue.drops_oldest() {
            self.watched.insert(queue.id);
        }
    }

    /// Those of the queues that are over their limit now keep their messages.
    pub(crate) fn keep_excess<'a>(&mut self, queues: impl Iterator<Item = &'a Queue>, state: &State) {
        for queue in queues.filter(|queue| queue.is_too_long()) {
            if is_broken(Variant::DropAtPromotion) {
                self.watched.insert(queue.id);
            } else if let Some(limits) = queue.rules.limits {
                let counted_up_to: Index = state.last_index();
                let excess =
                    Excess { limits, counted_up_to, added_messages: 0, added_bytes: 0, ends_at_unacked: usize::MAX };
                self.excesses.insert(queue.id, excess);
            }
        }
    }

    /// The same for a queue that has taken back a message. Drops that are due for earlier publishes stay due.
    pub(crate) fn keep_returned(&mut self, queue: &Queue, state: &State) {
        match self.excesses.get_mut(&queue.id) {
            Some(excess) => excess.ends_at_unacked = usize::MAX,
            None => self.keep_excess(std::iter::once(queue), state),
        }
    }

    /// Ends the excess if it consisted of messages that sessions have now claimed. `returned`: at most how many of the ready
    /// messages a failure has returned to the queue.
    pub(crate) fn review_excess(&mut self, queue: &Queue, returned: usize) {
        let Some(excess) = self.excesses.get_mut(&queue.id) else { return };
        excess.count_added(queue);
        excess.ends_at_unacked = queue.unacked().saturating_add(returned);
        let messages = (queue.length() as u64).saturating_sub(excess.added_messages);
        if returned == 0 || !excess.limits.are_passed(messages, queue.length_bytes().saturating_sub(excess.added_bytes))
        {
            self.forget_queue(queue.id);
        }
    }

    pub(crate) fn queue_ids(&self) -> impl Iterator<Item = &QueueId> {
        self.excesses.keys()
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.excesses.remove(&id);
    }

    /// Does one step's share, and returns whether more could be dropped at once. `may_deliver`: whether a consumer may still
    /// take the queue's messages.
    pub(crate) fn drop_oldest(
        &mut self,
        state: &mut State,
        may_deliver: impl Fn(QueueId) -> bool,
        demand: impl Fn(QueueId) -> Demand,
        dead_letters: &mut DeadLetters,
        cx: &Context,
        out: &mut Outputs,
    ) -> bool {
        let mut work = MAX_DROPPED_PER_STEP;
        let mut watched = std::mem::take(&mut self.watched);
        watched.retain(|&id| {
            if state
                .queue(id)
                .is_some_and(|queue| queue.is_held() || queue.delivery_gate() > cx.committed || may_deliver(id))
            {
                return true;
            }
            let Some(queue) = state.queue(id).filter(|queue| queue.is_too_long()) else {
                self.forget_queue(id);
                return false;
            };
            let Demand { detached_credit, may_take_at_commit } = demand(id);
            if detached_credit > 0 && queue.ready() <= detached_credit {
                self.keep_excess(std::iter::once(queue), state);
                return false;
            }
            let is_awaited: bool = (may_take_at_commit || detached_credit > 0) && !state.is_paused(id);
            let up_to: Index = if is_awaited { cx.committed } else { state.last_index() };
            let Some(queue) = state.queue_mut(id) else { return false };
            let mut dropped = self.take_oldest(queue, work, up_to);
            work -= dropped.len();
            let (is_still_too_long, dies) = (self.must_drop(queue), queue.rules.dead_letter.is_some());
            state.note_evictable(id);
            if dies {
                self.displaced.extend(dropped.iter().map(|index| (id, *index)));
                dropped.into_iter().for_each(|index| dead_letters.add(id, index, Reason::MaxLength));
            } else if !dropped.is_empty() {
                dropped.sort_unstable();
                state.write_dequeue(id, dropped, Departure::Dropped(Reason::MaxLength), out);
            }
            is_still_too_long
        });
        self.watched = watched;
        work == 0 && !self.watched.is_empty()
    }

    pub(crate) fn take_displaced(&mut self) -> Vec<(QueueId, Index)> {
        std::mem::take(&mut self.displaced)
    }

    fn take_oldest(&mut self, queue: &mut Queue, most: usize, up_to: Index) -> Vec<Index> {
        self.update_excess(queue);
        let mut dropped = Vec::new();
        while dropped.len() < most && self.must_drop(queue) {
            queue.prepare_drop();
            let Some((index, entry)) = queue.peek_least().filter(|(index, _)| *index <= up_to) else { break };
            if let Some(excess) = self.excesses.get_mut(&queue.id) {
                let bytes = u64::from(entry.bytes() - queue.property_size(index));
                excess.added_messages = excess.added_messages.saturating_sub(1);
                excess.ends_at_unacked = usize::MAX; // it counts as handed out too
                excess.added_bytes = excess.added_bytes.saturating_sub(bytes);
            }
            queue.hand_out(index);
            dropped.push(index);
        }
        self.update_excess(queue);
        dropped
    }

    fn must_drop(&self, queue: &Queue) -> bool {
        let Some(excess) = self.excesses.get(&queue.id) else { return queue.is_too_long() };
        let is_over = excess.added_messages > 0 && excess.limits.are_passed(queue.length() as u64, 0)
            || excess.added_bytes > 0 && excess.limits.are_passed(0, queue.length_bytes());
        is_over && !is_broken(Variant::UnboundedExcess)
    }

    /// Counts the messages added since the last call, or ends the excess.
    fn update_excess(&mut self, queue: &Queue) {
        let Some(excess) = self.excesses.get_mut(&queue.id) else { return };
        if queue.rules.limits != Some(excess.limits)
            || !queue.is_too_long()
            || queue.unacked() >= excess.ends_at_unacked
        {
            return self.forget_queue(queue.id);
        }
        excess.count_added(queue);
    }
}
