//! Answers a publish with a nack, because a queue is full.

use understudy_record::{DeathReason as Reason, Message, OutcomeKind, QueueId, Record};

use crate::bounds::MAX_LETTER_WORK;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
use crate::queue::Queue;
use crate::routing::batch::{RoutedMessage, RoutingBatch};

impl Primary {
    pub(super) fn refuse_publish(
        &mut self,
        origin: Origin,
        message: Message,
        targets: Vec<QueueId>,
        full: &[QueueId],
        out: &mut Outputs,
    ) {
        self.arm_stamp(origin, || vec![OutcomeKind::Refused]);
        self.state.attached_mut().note_unlogged(&message);
        self.write_refused(message, targets, full, out);
        full.iter().for_each(|id| self.state.queue_mut(*id).into_iter().for_each(Queue::note_rejected));
        self.state.write_armed_stamp(out);
        self.connections.nack_now(origin, out);
    }

    /// The `full` queues reject the message and may dead-letter it; the others still take it. Letters beyond
    /// [`MAX_LETTER_WORK`] are dropped: the publisher gets a nack and still has the message.
    fn write_refused(&mut self, message: Message, targets: Vec<QueueId>, full: &[QueueId], out: &mut Outputs) {
        if message.parts.is_some()
            && targets.len() + full.len() > 1
            && let holders @ [_, ..] = &self.holders_of_refused(&message, full)[..]
        {
            return self.write_refused_large(message, targets, holders, out);
        }
        let mut parts = message.parts.clone();
        if !targets.is_empty() {
            parts = None;
            self.write_publish(RoutedMessage { message: message.clone(), targets, seen: Vec::new() }, out);
        }
        let end: usize = self.state.work().units().saturating_add(MAX_LETTER_WORK);
        for id in full {
            if self.state.work().units() > end {
                break;
            }
            let batch = RoutingBatch::at(self.cx.time.wall_ms);
            let letters = self.router().route_refused(*id, &message, &batch);
            self.state.write_seen(batch.orphans(), true, out);
            self.warnings.report_dropped(&batch, &self.state, &self.cx);
            for letter in letters {
                if letter.message.parts.is_none() || parts.take().is_some() {
                    self.write_publish(letter, out);
                }
            }
        }
        self.state.write_discard(parts.as_ref(), out);
    }

    /// The full queues whose dead letter has a target.
    fn holders_of_refused(&self, message: &Message, full: &[QueueId]) -> Vec<QueueId> {
        let end: usize = self.state.work().units().saturating_add(MAX_LETTER_WORK);
        let in_time = full.iter().copied().take_while(|_| self.state.work().units() <= end);
        let has_target =
            |id| !self.router().route_refused(id, message, &RoutingBatch::at(self.cx.time.wall_ms)).is_empty();
        in_time.filter(|id| self.state.queue(*id).is_some() && has_target(*id)).collect()
    }

    /// Parts belong to one message only, so each letter needs a copy of them. The `holders` retain the message until that is made.
    fn write_refused_large(
        &mut self,
        message: Message,
        mut targets: Vec<QueueId>,
        holders: &[QueueId],
        out: &mut Outputs,
    ) {
        targets.extend(holders);
        targets.sort_unstable();
        let routed: RoutedMessage = RoutedMessage { message, targets, seen: Vec::new() };
        let mut queues: Vec<QueueId> = holders.to_vec();
        queues.retain(|id| self.state.queue(*id).is_some_and(|queue| queue.keys.is_some()));
        if !queues.is_empty() {
            queues.sort_unstable();
            // The publish would otherwise log the time between the two records.
            self.state.write_time(std::slice::from_ref(&routed), &self.cx, out);
            self.state.write(Record::Refusers { queues }, out);
        }
        let index = self.write_publish(routed, out);
        for &queue in holders {
            self.state.write(Record::Retain { queue, messages: vec![(index, Reason::MaxLength)] }, out);
            self.retries.schedule(queue, [], self.cx.time.steady);
        }
    }
}
