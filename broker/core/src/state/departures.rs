//! Counts the messages that leave their queues. The counts are a primary's own: no record, snapshot or digest has them.

use understudy_record::{QueueId, VhostId};

use crate::balance::{Departure, Departures};
use crate::queue::Queue;
use crate::state::State;

impl State {
    pub(crate) fn departures(&self) -> &Departures {
        &self.departures
    }

    /// The number of direct replies that sessions' reply queues have dropped at their length limit.
    pub(crate) fn dropped_replies(&self) -> u64 {
        self.dropped_replies
    }

    /// Every message that a primary removes from a queue is counted here. The copy of a virtual host that is arriving or has
    /// moved away is not counted, because its owner counts the same messages.
    pub(crate) fn count_departures(&mut self, id: QueueId, departure: Departure, messages: u64) {
        let Some(queue) = self.queues.get_mut(&id).filter(|_| messages > 0) else { return };
        if self.vhosts.get(queue.vhost).is_some_and(|vhost| !vhost.is_copy()) {
            queue.note_departures(departure, messages);
            if matches!(departure, Departure::Dropped(_)) && queue.is_for_replies() {
                self.dropped_replies += messages;
            }
            self.departures.add(queue.rules.is_quorum, queue.rules.dead_letters_at_least_once(), departure, messages);
        }
    }

    /// The virtual host's messages have arrived from another set, and count as inherited.
    pub(super) fn open_ledgers(&mut self, vhost: VhostId) {
        for id in self.vhosts.get(vhost).into_iter().flat_map(|vhost| vhost.queue_ids()) {
            self.queues.get_mut(&id).into_iter().for_each(Queue::open_ledger);
        }
    }

    pub(crate) fn assert_balanced(&self) {
        for queue in self.queues.values().filter(|queue| !self.vhost(queue.vhost).is_copy()) {
            assert!(
                queue.balance().is_even(),
                "the messages of queue {} do not balance: {:?}",
                queue.id,
                queue.balance()
            );
        }
    }
}
