//! Enforces `drop-head` length limits, so that a change of primary neither undoes nor repeats a drop.
//!
//! A drop is logged in the step that decides it. If its dead letter has to wait, the decision itself is logged.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeathReason as Reason, Index, QueueId, Record};

use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::features::length_limits::Demand;

impl Primary {
    /// Does one step's share, and returns whether more could be dropped at once.
    pub(super) fn drop_oldest(&mut self, out: &mut Outputs) -> bool {
        let may_deliver = |id| {
            self.consumers.is_runnable(id)
                || (self.loads.is_loading(id) || self.marks.is_stalled(id)) && self.consumers.has_ready(id)
        };
        let has_absent: bool = self.sessions.absent() > 0;
        let demand = |id| Demand {
            detached_credit: if has_absent { self.consumers.detached_credit(id, &self.connections) } else { 0 },
            may_take_at_commit: self.consumers.may_take_at_commit(id, &self.connections),
        };
        self.length_limits.drop_oldest(&mut self.state, may_deliver, demand, &mut self.dead_letters, &self.cx, out)
    }

    /// Logs this step's drops whose dead letters it could not write.
    pub(super) fn write_displaced(&mut self, out: &mut Outputs) {
        let mut messages: Vec<(QueueId, Index)> = self.length_limits.take_displaced();
        messages.retain(|(id, index)| self.dead_letters.is_pending(*id, *index));
        if !messages.is_empty() {
            self.state.write(Record::Displaced { messages }, out);
        }
    }

    /// Withholds the messages that an earlier primary has displaced, and dead-letters them.
    pub(super) fn resume_displaced(&mut self, out: &mut Outputs) {
        let mut queues: Vec<QueueId> = Vec::new();
        for (id, index) in self.state.displaced().into_iter().filter(|_| !is_broken(Variant::ForgetDisplaced)) {
            if self.state.queue_mut(id).is_some_and(|queue| queue.is_ready(index) && queue.hand_out_early(index)) {
                self.dead_letters.add(id, index, Reason::MaxLength);
                queues.push(id);
            }
        }
        // The look-ahead covers only messages above the cursor, which has now passed ready ones.
        queues.into_iter().for_each(|id| self.marks.raise_to_cursor(id, &mut self.state, &self.cx, out));
    }
}
