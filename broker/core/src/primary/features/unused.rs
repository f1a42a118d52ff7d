//! Schedules the deletion of unused queues, by the monotonic clock. The timers restart on a new primary.
//!
//! - `x-expires`: the queue has had no consumer, declaration or `basic.get` for that long. Publishing is no use, as in RabbitMQ.
//! - An auto-delete queue whose consumers were disconnected by a change of primary is deleted with its messages after a
//!   [grace period](crate::AutoDeleteGrace). One that never had a consumer stays.
//!
//! Neither kind is deleted while it has pending or retained dead letters. The deletion follows the last of them, unless the
//! queue is used in the meantime. Nor is a queue deleted while it is paused or a prepared branch uses it; its timer restarts then.
//! A link's source stays until that link is removed.
//!
//! A fragment's timer deletes nothing. It only *lapses*, and the group decides from the reports of all sets (rule 15).

use std::time::Duration;

use hashbrown::HashSet;
use understudy_record::QueueId;

use crate::bounds::DEAD_LETTER_RETRY_INTERVAL;
use crate::collections::timers::Timers;
use crate::context::Context;
use crate::primary::consumers::dispatch::Consumers;
use crate::primary::features::dead_letters::DeadLetters;
use crate::queue::Queue;
use crate::state::State;

/// Clients cannot declare names with this prefix.
pub(crate) const SERVER_NAMED: &str = "amq.gen-";

#[derive(Debug, Default)]
pub(crate) struct Unused {
    deadlines: Timers<QueueId, Duration>,
    /// Due for deletion, which waits for their dead letters.
    postponed: HashSet<QueueId>,
    /// Auto-delete queues whose last consumer left on this primary, and the internal queues of auto-delete exchanges that lost
    /// their last binding.
    left: HashSet<QueueId>,
    /// Fragments whose timer has run out.
    lapsed: HashSet<QueueId>,
    /// Fragments that the first set knows to be used here, until they lapse.
    claimed: HashSet<QueueId>,
}

impl Unused {
    /// Restarts the queue's timer.
    pub(crate) fn note_use(&mut self, queue: &Queue, consumers: &Consumers, cx: &Context) {
        let is_abandoned = queue.had_consumer && !self.left.contains(&queue.id) && consumers.count(queue.id) == 0;
        let grace = match queue.spec.name.as_bytes().starts_with(SERVER_NAMED.as_bytes()) {
            true => cx.auto_delete_grace.server_named,
            false => cx.auto_delete_grace.named,
        };
        let grace = (is_abandoned && !grace.is_zero()).then_some(grace);
        let lifetime = queue.rules.expires.map(Duration::from_millis).into_iter().chain(grace).min();
        self.schedule(queue.id, lifetime.map(|lifetime| cx.time.steady.saturating_add(lifetime)));
    }

    pub(crate) fn restart_all(&mut self, state: &State, consumers: &Consumers, cx: &Context) {
        for queue in state.queues().values().filter(|queue| queue.rules.expires.is_some() || queue.had_consumer) {
            if !self.postponed.contains(&queue.id) {
                self.note_use(queue, consumers, cx);
            }
        }
    }

    /// A policy has changed the queue's `expires`. That does not save an auto-delete queue whose deletion waits.
    pub(crate) fn note_expires_changed(&mut self, queue: &Queue, consumers: &Consumers, cx: &Context) {
        if !(self.postponed.contains(&queue.id) && self.left.contains(&queue.id)) {
            self.note_use(queue, consumers, cx);
        }
    }

    pub(crate) fn note_left(&mut self, id: QueueId) {
        self.left.insert(id);
    }

    /// A fragment has a consumer again, or a queue gets the grace period for one to return.
    pub(crate) fn note_returned(&mut self, id: QueueId) {
        self.left.remove(&id);
    }

    pub(crate) fn note_lapsed(&mut self, id: QueueId) {
        self.lapsed.insert(id);
        self.claimed.remove(&id);
    }

    pub(crate) fn note_claimed(&mut self, id: QueueId) {
        self.claimed.insert(id);
    }

    pub(crate) fn is_postponed(&self, id: QueueId) -> bool {
        self.postponed.contains(&id)
    }

    pub(crate) fn has_left(&self, id: QueueId) -> bool {
        self.left.contains(&id)
    }

    pub(crate) fn has_lapsed(&self, id: QueueId) -> bool {
        self.lapsed.contains(&id)
    }

    pub(crate) fn is_claimed(&self, id: QueueId) -> bool {
        self.claimed.contains(&id)
    }

    /// The deletion waits for dead letters. It is also retried, since a purge removes expired messages without a letter.
    pub(crate) fn postpone(&mut self, id: QueueId, cx: &Context) {
        self.deadlines.set(id, Some(cx.time.steady.saturating_add(DEAD_LETTER_RETRY_INTERVAL)));
        self.postponed.insert(id);
    }

    /// Makes a postponed deletion due if the queue has no dead letters left.
    pub(crate) fn resume(&mut self, queue: &Queue, dead_letters: &DeadLetters, cx: &Context) {
        if self.postponed.contains(&queue.id) && !dead_letters.has_any(queue, cx) {
            self.schedule(queue.id, Some(cx.time.steady));
        }
    }

    /// Nothing is due while clients cannot use the queues.
    pub(crate) fn pop_due(&mut self, cx: &Context) -> Option<QueueId> {
        if cx.is_serving { self.deadlines.pop_due(cx.time.steady) } else { None }
    }

    pub(crate) fn queue_ids(&self) -> impl Iterator<Item = &QueueId> {
        self.deadlines.keys().chain(&self.postponed).chain(&self.left).chain(&self.lapsed).chain(&self.claimed)
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.schedule(id, None);
        self.claimed.remove(&id);
        self.left.remove(&id);
    }

    fn schedule(&mut self, id: QueueId, deadline: Option<Duration>) {
        self.postponed.remove(&id);
        self.lapsed.remove(&id);
        self.deadlines.set(id, deadline);
    }
}
