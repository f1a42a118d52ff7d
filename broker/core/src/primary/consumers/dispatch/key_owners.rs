//! The consumers that can own ordering keys.

use understudy_record::QueueId;
use understudy_record::variant::{Variant, is_broken};

use super::Consumers;
use crate::queue::ordering::Taker;

impl Consumers {
    /// Changes whenever the queue gains or loses a consumer.
    pub(crate) fn version(&self, id: QueueId) -> u64 {
        self.queues.get(&id).map_or(0, |queue| queue.version)
    }

    /// Those of the highest priority that have no selector, each with a seed. A ticket gives the same seed after a resume.
    pub(crate) fn key_owners(&self, id: QueueId) -> Vec<(Taker, u64)> {
        let all = self.of_queue(id).filter_map(|id| Some((id, self.by_id.get(&id)?)));
        let mut plain = all.filter(|(_, consumer)| consumer.search.is_none()).peekable();
        let highest: Option<i64> = plain.peek().map(|(_, consumer)| consumer.spec.priority);
        let candidates = plain.take_while(|(_, consumer)| Some(consumer.spec.priority) == highest);
        let seeded = candidates.map(|(id, consumer)| match consumer.ticket.number() {
            number if number == 0 || is_broken(Variant::OwnersWithoutTickets) => (Taker(id.0), !id.0),
            number => (Taker(id.0), number.into()),
        });
        seeded.collect()
    }
}
