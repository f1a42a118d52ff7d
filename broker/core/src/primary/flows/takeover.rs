//! Passes a stream's stored offset from a reader that has left to one that waits for it.

use understudy_record::stream::StoredOffset;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{QueueId, ShortStr};

use crate::effect::Outputs;
use crate::primary::Primary;

impl Primary {
    /// Whether a reader has the offset or unsettled deliveries under it, or a session may still restore such a reader.
    pub(in crate::primary) fn is_offset_busy(&self, id: QueueId, name: &ShortStr) -> bool {
        let is_used = |owner| self.consumers.queue_of(owner).is_some() || self.offsets.has_unsettled(owner);
        let may_resume = || self.sessions.unrestored(&self.cx).any(|session| self.is_used_by(session, id));
        self.offsets.owner(id, name).is_some_and(is_used)
            || !is_broken(Variant::TakeOverFromAbsent) && (!self.cx.is_serving || may_resume())
    }

    pub(super) fn take_over_offsets(&mut self, out: &mut Outputs) {
        for (id, name) in self.successors.due_lines(|it| self.consumers.queue_of(it).is_some(), &self.cx) {
            self.state.work().add(1);
            if !self.is_offset_busy(id, &name) {
                self.take_over(id, name, out);
            }
        }
        while let Some((consumer, offset)) = self.successors.pop_started(self.cx.committed) {
            self.consumers.reader_mut(consumer).into_iter().for_each(|reader| reader.skip_to(offset));
            self.consumers.queue_of(consumer).into_iter().for_each(|id| self.consumers.wake(id));
        }
    }

    /// The reader gets nothing until its predecessor's end is committed, because that one could otherwise resume.
    fn take_over(&mut self, id: QueueId, name: ShortStr, out: &mut Outputs) {
        self.offsets.write(&mut self.state, out);
        let Some(stream) = self.state.queue(id).and_then(|queue| queue.stream()) else { return };
        let Some(consumer) = self.successors.pop_first(id, &name) else { return };
        // If the offset has been deleted meanwhile, the oldest message is the only safe start.
        let (next, generation): (u64, u32) = match stream.offsets().get(&name) {
            Some(stored) => (stored.next, stored.generation),
            None => (stream.first_offset(), self.new_generation()),
        };
        self.offsets.track(id, name, consumer, StoredOffset::at(next).in_generation(generation), next);
        self.offsets.write(&mut self.state, out);
        self.successors.start_after(self.state.last_index(), consumer, next);
    }
}
