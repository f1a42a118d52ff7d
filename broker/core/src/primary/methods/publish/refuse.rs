//! Answers a publish with a nack, because a queue is full.

use understudy_record::{Message, OutcomeKind, QueueId};

use crate::bounds::MAX_LETTER_WORK;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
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
        self.state.write_armed_stamp(out);
        self.connections.nack_now(origin, out);
    }

    /// The `full` queues reject the message and may dead-letter it; the others still take it. The parts of a large message go
    /// to the first message written, and the other copies are dropped: the publisher gets a nack and still has it. So are
    /// the letters beyond [`MAX_LETTER_WORK`].
    fn write_refused(&mut self, message: Message, targets: Vec<QueueId>, full: &[QueueId], out: &mut Outputs) {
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
}
