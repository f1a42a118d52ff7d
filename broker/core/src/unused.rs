//! Queues that go when nobody has used them for some time (`x-expires`): without consumers, and neither declared again nor asked
//! for a message (`basic.get`) meanwhile. Publishing to them does not count (T6), as in RabbitMQ. The time begins anew with another
//! primary, and it is measured by a clock that nobody sets: a queue never goes because somebody has put the time right.
//!
//! Such a queue, or an auto-delete queue, is not deleted while it has pending or retained dead letters. The deletion follows the
//! last of them, unless the queue is used in the meantime.

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_record::QueueId;

use crate::DEAD_LETTER_RETRY_INTERVAL;
use crate::core::Core;
use crate::effect::Outputs;
use crate::queue::Queue;

/// Queues deleted in one step at most. After a change of primary, all abandoned queues are due at the same moment.
const MAX_DELETIONS_PER_STEP: usize = 256;

/// When to look at which queue; each at most once.
#[derive(Debug, Default)]
pub(crate) struct Unused {
    deadlines: BTreeSet<(Duration, QueueId)>,
    paused: bool,
}

impl Unused {
    /// Replaces the queue's deadline, and a deletion that waits.
    fn schedule(&mut self, queue: &mut Queue, until: Option<Duration>) {
        queue.session.deletion_waits = false;
        if let Some(earlier) = std::mem::replace(&mut queue.session.unused_until, until) {
            self.deadlines.remove(&(earlier, queue.id));
        }
        self.deadlines.extend(until.map(|until| (until, queue.id)));
    }
}

impl Core {
    /// No queue is deleted for being unused while clients cannot use it. The timers restart when they can again.
    pub fn set_serving(&mut self, serving: bool) {
        if std::mem::replace(&mut self.unused.paused, !serving) && serving {
            self.watch_all_unused();
        }
    }

    /// A policy has changed the queue's `expires`. That does not save an auto-delete queue whose deletion waits.
    pub(crate) fn note_expires_changed(&mut self, id: QueueId) {
        if !self.state.queues.get(&id).is_some_and(|queue| queue.session.deletion_waits && queue.session.was_left) {
            self.note_use(id);
        }
    }

    /// The queue is used now.
    pub(crate) fn note_use(&mut self, id: QueueId) {
        let Some(queue) = self.state.queues.get_mut(&id) else { return };
        let expires = queue.rules.expires.map(Duration::from_millis);
        let lives = expires.into_iter().chain(self.auto_delete_grace.of(queue)).min();
        self.unused.schedule(queue, lives.map(|lives| self.time.steady.saturating_add(lives)));
    }

    /// Deletes a queue that has no consumers, now or after its dead letters. `true`: it is deleted.
    pub(crate) fn delete_after_letters(&mut self, id: QueueId, out: &mut Outputs) -> bool {
        self.write_last_letters(id, out);
        let Some(queue) = self.state.queues.get_mut(&id) else { return false };
        if queue.has_dead_letters(self.time.wall_ms) {
            // Expired messages can also leave without a letter, by a purge, and then nothing would resume the deletion.
            self.unused.schedule(queue, Some(self.time.steady.saturating_add(DEAD_LETTER_RETRY_INTERVAL)));
            queue.session.deletion_waits = true;
            return false;
        }
        self.delete_queue(id, out);
        true
    }

    /// The queue has no pending dead letters left.
    pub(crate) fn resume_deletion(&mut self, id: QueueId) {
        let Some(queue) = self.state.queues.get_mut(&id) else { return };
        if queue.session.deletion_waits && !queue.has_dead_letters(self.time.wall_ms) {
            self.unused.schedule(queue, Some(self.time.steady));
        }
    }

    pub(crate) fn watch_all_unused(&mut self) {
        let expiring = self.state.queues.values().filter(|queue| queue.rules.expires.is_some() || queue.had_consumer);
        let expiring: Vec<QueueId> =
            expiring.filter(|queue| !queue.session.deletion_waits).map(|queue| queue.id).collect();
        expiring.into_iter().for_each(|queue| self.note_use(queue));
    }

    /// At the end of a step. `true` if more may be due.
    pub(crate) fn delete_unused(&mut self, out: &mut Outputs) -> bool {
        for _ in 0..MAX_DELETIONS_PER_STEP {
            let is_due = |(until, _): &(Duration, QueueId)| *until <= self.time.steady && !self.unused.paused;
            let Some((until, id)) = self.unused.deadlines.first().copied().filter(is_due) else { return false };
            self.unused.deadlines.remove(&(until, id));
            let Some(queue) = self.state.queues.get_mut(&id) else { continue };
            queue.session.unused_until = None;
            // With the last consumer the time begins.
            if queue.session.consumers.is_empty() {
                self.delete_after_letters(id, out);
            }
        }
        true
    }

    /// The queue is gone, or is looked at no more.
    pub(crate) fn forget_unused(&mut self, queue: QueueId, unused_until: Option<Duration>) {
        if let Some(until) = unused_until {
            self.unused.deadlines.remove(&(until, queue));
        }
    }
}
