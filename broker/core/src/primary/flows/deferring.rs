//! Delayed retry: withholds deferred messages, and makes them ready when they are due. That needs no record, because every
//! primary compares the logged time with its own clock.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Deferral, Index, QueueId};

use crate::balance::Departure;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::queue::deferred::DEFERRALS_PER_RECORD;

/// The messages that one step withholds or makes ready.
const MAX_PER_STEP: usize = DEFERRALS_PER_RECORD;

impl Primary {
    /// Lets those of the messages wait that are ready and not due. Their deferrals must be in the log.
    pub(super) fn withhold_deferred(&mut self, id: QueueId, deferrals: &[Deferral]) {
        let Some(queue) = self.state.queue_mut(id).filter(|_| !deferrals.is_empty()) else { return };
        let early = deferrals
            .iter()
            .filter(|it| it.due_ms > self.cx.time.wall_ms && !self.dead_letters.is_pending(id, it.message));
        let passed: usize = early.map(|it| queue.begin_wait(it.message)).sum();
        self.deferrals.watch(queue);
        self.state.work().add(passed);
        self.state.note_evictable(id);
    }

    /// Holds the queue until the deferrals of an earlier primary or another set are in effect.
    pub(in crate::primary) fn inherit_deferrals(&mut self, id: QueueId) {
        let has_any: bool = self.state.queue(id).is_some_and(|queue| queue.deferrals_after(Index(0)).next().is_some());
        if has_any && !self.deferrals.hold(id) && !is_broken(Variant::ForgetDeferrals) {
            self.state.queue_mut(id).into_iter().for_each(|queue| queue.hold());
            self.deferrals.inherit_after(id, Index(0));
        }
    }

    /// Does one step's share, and returns whether more could be done at once.
    pub(super) fn continue_deferrals(&mut self, out: &mut Outputs) -> bool {
        let (now_ms, mut left): (u64, usize) = (self.cx.time.wall_ms, MAX_PER_STEP);
        while left > 0
            && let Some((id, after)) = self.deferrals.pop_inherited()
        {
            left -= self.inherit_slice(id, after, left, out).max(1);
        }
        while left > 0
            && let Some(id) = self.deferrals.pop_due(now_ms)
        {
            let Some(queue) = self.state.queue_mut(id) else { continue };
            while left > 0
                && let Some((_, index)) = queue.next_retry().filter(|(due_ms, _)| *due_ms <= now_ms)
            {
                queue.end_wait(index);
                left -= 1;
            }
            self.deferrals.watch(queue);
            self.note_ready(id);
        }
        self.deferrals.have_work(now_ms)
    }

    /// Makes those of the messages ready that wait. The record keeps a successor from delaying them again.
    pub(in crate::primary) fn retry_now(&mut self, id: QueueId, messages: &[Index], out: &mut Outputs) {
        let Some(queue) = self.state.queue(id) else { return };
        let waiting =
            messages.iter().filter(|index| queue.is_waiting(**index)).filter_map(|index| queue.deferral(*index));
        let deferrals: Vec<Deferral> = waiting.map(|it| Deferral { due_ms: 0, ..it }).collect();
        self.state.work().add(messages.len());
        self.state.write_deferrals(id, &deferrals, false, out);
        // If the record were lost, a successor would let a message wait that has been delivered again.
        let record: Index = self.state.last_index();
        self.state.queue_mut(id).into_iter().for_each(|queue| queue.deliver_after(record));
        self.note_ready(id);
    }

    /// Returns the number of deferrals examined.
    fn inherit_slice(&mut self, id: QueueId, after: Index, most: usize, out: &mut Outputs) -> usize {
        let Some(queue) = self.state.queue(id) else { return 0 };
        let mut slice: Vec<Deferral> = queue.deferrals_after(after).take(most).collect();
        // These messages were unreplicated and are lost. The record removes their deferrals on every replica.
        let lost: Vec<Index> = slice.iter().map(|it| it.message).filter(|index| !queue.contains(*index)).collect();
        if let Some(retry) = queue.rules.retry.as_deref().filter(|_| is_broken(Variant::RestartDelays)) {
            let restart = |it: &Deferral| self.cx.time.wall_ms + retry.delay_ms(true, it.failures, 0).unwrap_or(0);
            slice.iter_mut().for_each(|it| it.due_ms = restart(it));
            self.state.write_deferrals(id, &slice, false, out);
        }
        if !lost.is_empty() {
            self.state.write_dequeue(id, lost, Departure::NotReplicated, out);
        }
        self.withhold_deferred(id, &slice);
        // The look-ahead covers only messages above the cursor, which may have passed ready ones.
        self.marks.raise_to_cursor(id, &mut self.state, &self.cx, out);
        match slice.last().filter(|_| slice.len() == most) {
            Some(last) => self.deferrals.inherit_after(id, last.message),
            None => {
                self.lift_holds(vec![id], out);
                self.continuations += 1;
            }
        }
        slice.len()
    }
}
