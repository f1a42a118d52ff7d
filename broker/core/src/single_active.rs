//! Queues with `x-single-active-consumer`: which consumer gets the messages, and when the next one takes over.
//!
//! The next consumer becomes active only when the previous one's deliveries are settled or requeued, so requeued messages keep
//! their order. On a quorum queue a consumer with a higher priority replaces the active one in the same way, as in RabbitMQ 4.

use std::collections::BTreeMap;

use understudy_record::QueueId;

use crate::client::Origin;
use crate::core::Core;
use crate::session::{Consumer, ConsumerId, Turn};

/// The state of one queue. Only queues with a single active consumer leave [`Self::Vacant`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SingleActive {
    #[default]
    Vacant,
    Active(ConsumerId),
    /// The previous consumer still has unsettled deliveries.
    Draining,
}

/// Formerly active consumers, each with its queue and the number of its unsettled deliveries.
#[derive(Debug, Default)]
pub(crate) struct Draining(BTreeMap<(Origin, ConsumerId), (QueueId, u32)>);

impl Core {
    /// Consumer `id` has been added to the queue.
    pub(crate) fn offer_single_active(&mut self, queue_id: QueueId, id: ConsumerId, priority: i64) {
        let Some(queue) = self.state.queues.get_mut(&queue_id) else { return };
        match queue.session.single_active {
            _ if !queue.rules.single_active_consumer => {}
            SingleActive::Vacant => queue.session.single_active = SingleActive::Active(id),
            SingleActive::Active(current) if queue.rules.is_quorum => {
                let Some(consumer) = self.consumers.get_mut(&current).filter(|it| it.priority < priority) else {
                    return;
                };
                if let Turn::Active(place) = consumer.turn {
                    queue.session.active.leave(place);
                    consumer.turn = Turn::Parked;
                }
                queue.session.fresh_above = None;
                self.marks.withdraw(queue);
                let (origin, unacked) = (origin_of(consumer), consumer.unacked);
                self.drain(origin, current, queue_id, unacked);
            }
            SingleActive::Active(_) | SingleActive::Draining => {}
        }
    }

    /// Consumer `id` has been removed from its queue.
    pub(crate) fn withdraw_single_active(&mut self, id: ConsumerId, consumer: &Consumer) {
        let Some(queue) = self.state.queues.get_mut(&consumer.queue) else { return };
        if queue.session.single_active == SingleActive::Active(id) {
            queue.session.fresh_above = None;
            self.marks.withdraw(queue);
            self.drain(origin_of(consumer), id, consumer.queue, consumer.unacked);
        }
    }

    /// One delivery to consumer `id` is settled or requeued.
    pub(crate) fn note_drained(&mut self, origin: Origin, id: ConsumerId) {
        if self.draining.0.is_empty() {
            return;
        }
        if let Some((queue, unacked)) = self.draining.0.remove(&(origin, id)) {
            self.drain(origin, id, queue, unacked - 1);
        }
    }

    /// The channel has closed, and its deliveries are requeued.
    pub(crate) fn end_draining(&mut self, origin: Origin) {
        let of_channel = (origin, ConsumerId(0))..=(origin, ConsumerId(u64::MAX));
        while let Some((key, (queue, _))) = self.draining.0.range(of_channel.clone()).next().map(|(k, v)| (*k, *v)) {
            self.draining.0.remove(&key);
            self.activate_next(queue);
        }
    }

    fn drain(&mut self, origin: Origin, id: ConsumerId, queue: QueueId, unacked: u32) {
        if unacked == 0 {
            return self.activate_next(queue);
        }
        self.draining.0.insert((origin, id), (queue, unacked));
        if let Some(queue) = self.state.queues.get_mut(&queue) {
            queue.session.single_active = SingleActive::Draining;
        }
    }

    fn activate_next(&mut self, id: QueueId) {
        let Some(queue) = self.state.queues.get_mut(&id) else { return };
        let next = queue.session.consumers.most_urgent();
        queue.session.single_active = next.map_or(SingleActive::Vacant, SingleActive::Active);
        // A consumer whose consume-ok has not been sent yet starts when it is.
        next.into_iter().for_each(|next| self.resume_consumer(next));
    }
}

fn origin_of(consumer: &Consumer) -> Origin {
    Origin { connection: consumer.connection, channel: consumer.channel }
}
