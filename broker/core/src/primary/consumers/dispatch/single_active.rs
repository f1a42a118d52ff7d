//! Chooses the active consumer of a queue with `x-single-active-consumer`.
//!
//! The next consumer becomes active only when the previous one's deliveries are settled or requeued, so requeued messages keep
//! their order. It is the oldest one of the highest priority. On a quorum queue a consumer with a higher priority replaces the
//! active one in the same way, as in RabbitMQ 4.
//!
//! Sessions resume in any order, so the choice is made again from their [`ConsumerTicket`]s when the queue's hold ends. If the
//! consumer that the newest ticket names as active still exists, it has stayed active. Otherwise the active one was chosen later,
//! when all the remaining consumers were in line, so it is the first of them.

use understudy_protocol::ConsumerTicket;
use understudy_record::QueueId;

use super::{Consumer, Consumers, QueueConsumers, Turn};
use crate::primary::connections::origin::{ConsumerId, Origin};
use crate::queue::Queue;
use crate::queue::rules::QueueRules;

/// How a ticket names an active consumer that has none, because it subscribed on release 9e7eba4.
const WITHOUT_TICKET: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SingleActive {
    Vacant,
    Active(ConsumerId),
    /// A previous consumer still has unsettled deliveries.
    Draining,
}

impl Consumer {
    fn name_in_tickets(&self) -> u32 {
        if self.ticket.number() == 0 { WITHOUT_TICKET } else { self.ticket.number() }
    }
}

impl QueueConsumers {
    /// New consumers wait while the queue is held, so their numbers are above all restored ones.
    pub(super) fn take_ticket(&mut self, restored: Option<ConsumerTicket>) -> ConsumerTicket {
        let ticket = restored.unwrap_or(ConsumerTicket::new(self.last_ticket.saturating_add(1), 0));
        self.last_ticket = self.last_ticket.max(ticket.number());
        ticket
    }

    fn active(&self) -> Option<ConsumerId> {
        if let Some(SingleActive::Active(id)) = self.single_active { Some(id) } else { None }
    }
}

impl Consumers {
    /// The consumer's queue and ticket, if it has one.
    pub(crate) fn ticket(&self, id: ConsumerId) -> Option<(QueueId, ConsumerTicket)> {
        let consumer = self.by_id.get(&id).filter(|consumer| consumer.ticket.number() > 0)?;
        Some((consumer.spec.queue, consumer.ticket))
    }

    /// The channel has closed and its deliveries are requeued, so the successors of its single active consumers take over.
    pub(crate) fn end_draining(&mut self, origin: Origin) {
        let of_channel = (origin, ConsumerId(0))..=(origin, ConsumerId(u64::MAX));
        while let Some((&(_, id), &(queue, _))) = self.draining.range(of_channel.clone()).next() {
            self.drain(origin, id, queue, 0);
        }
    }

    /// The queue's hold has ended. Makes the consumer active that would be without the interruption.
    pub(crate) fn restore_active(&mut self, queue: &Queue) {
        let Some(line) = self.queues.get(&queue.id).filter(|line| line.single_active.is_some()) else { return };
        let consumers = || line.all.iter().filter_map(|id| Some((id, self.by_id.get(&id)?)));
        let find = |is_it: &dyn Fn(&Consumer) -> bool| consumers().find(|(_, it)| is_it(it)).map(|(id, _)| id);
        let tickets = consumers().map(|(_, it)| it.ticket).filter(|it| it.active() > 0);
        let named = tickets.max_by_key(|it| it.number()).map(ConsumerTicket::active);
        // Older clients report no tickets, but only the active consumer has deliveries.
        let kept = find(&|it| it.unacked > 0).or_else(|| find(&|it| Some(it.name_in_tickets()) == named));
        let priority = |id: ConsumerId| self.by_id.get(&id).map(|it| it.spec.priority);
        let highest = line.all.highest_priority().and_then(priority);
        let kept = kept.filter(|id| !queue.rules.is_quorum || priority(*id) == highest);
        let Some(active) = kept.or(line.all.highest_priority()) else { return };
        let is_displaced = |id: ConsumerId, it: &Consumer| {
            it.unacked > 0 && (id != active || self.draining.contains_key(&(it.spec.origin, id)))
        };
        let displaced = consumers().filter(|(id, it)| is_displaced(*id, it));
        let displaced: Vec<_> = displaced.map(|(id, it)| (it.spec.origin, id, it.unacked)).collect();
        if displaced.is_empty() && line.draining == 0 {
            return self.set_active(queue.id, SingleActive::Active(active));
        }
        self.queues.get_mut(&queue.id).into_iter().for_each(|line| line.successor = kept);
        displaced.into_iter().for_each(|(origin, id, unacked)| self.drain(origin, id, queue.id, unacked));
    }

    /// Returns whether the new consumer displaces the active one.
    pub(super) fn join_line(&mut self, id: ConsumerId, queue: QueueId, rules: &QueueRules) -> bool {
        match self.queues.get(&queue).and_then(|line| line.single_active) {
            None | Some(SingleActive::Vacant) => self.set_active(queue, SingleActive::Active(id)),
            Some(SingleActive::Active(current)) if rules.is_quorum => {
                let priority = self.by_id.get(&id).map_or(i64::MIN, |new| new.spec.priority);
                if let Some(displaced) = self.by_id.get(&current).filter(|it| it.spec.priority < priority) {
                    self.drain(displaced.spec.origin, current, queue, displaced.unacked);
                    return true;
                }
            }
            Some(SingleActive::Draining) if rules.is_quorum => {
                let priority = |id: ConsumerId| self.by_id.get(&id).map(|it| it.spec.priority);
                if let Some(line) = self.queues.get_mut(&queue) {
                    line.successor.take_if(|successor| priority(*successor) < priority(id));
                }
            }
            Some(SingleActive::Active(_) | SingleActive::Draining) => {}
        }
        false
    }

    /// A displaced consumer that is first in line again does not wait for its own deliveries.
    pub(super) fn reinstate(&mut self, queue: QueueId) {
        let first =
            self.queues.get(&queue).filter(|line| line.draining == 1).and_then(|line| line.all.highest_priority());
        let first = first.and_then(|id| Some((self.by_id.get(&id)?.spec.origin, id)));
        if let Some((origin, id)) = first.filter(|first| self.draining.contains_key(first)) {
            self.drain(origin, id, queue, 0);
        }
    }

    /// Names the active consumer in a new consumer's ticket.
    pub(super) fn complete_ticket(&mut self, id: ConsumerId, queue: QueueId) {
        let active = self.queues.get(&queue).and_then(QueueConsumers::active).and_then(|id| self.by_id.get(&id));
        let active = active.map_or(0, Consumer::name_in_tickets);
        self.by_id.get_mut(&id).into_iter().for_each(|it| it.ticket = ConsumerTicket::new(it.ticket.number(), active));
    }

    /// A formerly active consumer has `unacked` deliveries left. The next one becomes active once no such consumer has any.
    pub(super) fn drain(&mut self, origin: Origin, id: ConsumerId, queue: QueueId, unacked: u32) {
        let before = match unacked {
            0 => self.draining.remove(&(origin, id)),
            _ => self.draining.insert((origin, id), (queue, unacked)),
        };
        let Some(line) = self.queues.get_mut(&queue) else { return };
        line.draining = line.draining + usize::from(unacked > 0) - usize::from(before.is_some());
        let next = match line.draining {
            0 => {
                let successor = line.successor.take().filter(|id| self.by_id.contains_key(id));
                successor.or(line.all.highest_priority()).map_or(SingleActive::Vacant, SingleActive::Active)
            }
            _ => SingleActive::Draining,
        };
        self.set_active(queue, next);
    }

    fn set_active(&mut self, queue: QueueId, next: SingleActive) {
        let Some(line) = self.queues.get_mut(&queue) else { return };
        if let Some(previous) = line.active().and_then(|id| self.by_id.get_mut(&id)) {
            previous.leave_turn(line);
            line.fresh_above = None;
        }
        line.single_active = Some(next);
        // A consumer whose `consume-ok` has not been sent yet starts when it is.
        if let SingleActive::Active(id) = next {
            self.enter_turn(id, Turn::Parked);
        }
    }
}
