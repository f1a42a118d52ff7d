//! Delivery marks: how a new primary knows which messages to flag as `redelivered`.
//!
//! Deliveries are not logged. Instead each lane has a logged mark, and **a message is delivered only when a committed mark
//! covers it**. A new primary flags the messages up to the marks that it inherits. It lowers those marks only when
//! sessions have shown which of these messages they have.
//!
//! Marks run ahead of the deliveries (see `pace`), and the changes of one step share one record, which is appended
//! together with that step's publishes and acknowledgements. Steady flow therefore waits for no extra commit. A switchover
//! withdraws the look-ahead first, so the successor flags only what was delivered.
//!
//! Messages from before [`Record::MarksBegin`] have no reliable mark and are all flagged. Exclusive queues need no marks
//! unless a session owns them, because they end with the primary. `flows::tracking` lets sessions avoid the flag.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use hashbrown::HashMap;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeliveryMark, Index, QueueId, Record};

use crate::bounds::{LOOK_AHEAD_PERIOD, MARKS_PER_RECORD, MAX_LOOK_AHEAD};
use crate::context::Context;
use crate::effect::Outputs;
use crate::primary::connections::table::Connections;
use crate::primary::consumers::dispatch::Consumers;
use crate::primary::consumers::pace::Pace;
use crate::queue::Queue;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// Deliveries are subject to marks.
    in_use: bool,
    /// Every message up to this index is flagged.
    flag_up_to: Index,
    /// The record that must be committed before the marks count.
    valid_from: Index,
    /// The marks in the log are those for a switchover, without a look-ahead.
    withdrawn: bool,
    queues: HashMap<QueueId, QueueMarks>,
    /// Queues to look at when the step ends; each at most once.
    to_review: Vec<QueueId>,
    /// When each queue's period ends, earliest first; each queue at most once.
    periods: VecDeque<(Duration, QueueId)>,
    /// Queues with a `basic.get` or a selector that waits for the outcome of a switchover.
    after_switchover: BTreeSet<QueueId>,
}

#[derive(Debug, Default)]
struct QueueMarks {
    pace: Pace,
    in_review: bool,
    in_period: bool,
    /// The look-ahead may be longer than needed.
    may_shrink: bool,
    /// A consumer could take the next message, but no committed mark covers it.
    stalled: bool,
    /// The same for a message that a selector has found. Its search schedules the next turn itself.
    search_stalled: bool,
}

impl Marks {
    pub(crate) fn inherit(state: &mut State, cx: &Context) -> Self {
        let promoted_at = state.last_index();
        let unmarked_up_to = state.unmarked_up_to().filter(|begun| *begun >= cx.marks_trusted_from);
        state.queues_mut().values_mut().for_each(Queue::inherit_marks);
        let flag_up_to = unmarked_up_to.unwrap_or(promoted_at);
        Self { in_use: unmarked_up_to.is_some(), flag_up_to, valid_from: promoted_at, ..Self::default() }
    }

    /// The migration of a log without marks, which is new or from before cluster version 4. Returns whether this call made it.
    pub(crate) fn begin(&mut self, state: &mut State, consumers: &Consumers, cx: &Context, out: &mut Outputs) -> bool {
        if self.in_use {
            return false;
        }
        let mut changes = Vec::new();
        for id in state.queues().ids() {
            if consumers.has_any(id) {
                state.write_consumed(id, out);
            }
            if let Some(queue) = state.queue(id).filter(|queue| outlives_primary(queue)) {
                queue.plan_marks_to_cursor(&mut changes);
            }
        }
        write_marks(&changes, state, cx, out);
        self.valid_from = state.write(Record::MarksBegin { unmarked_up_to: self.flag_up_to }, out);
        self.in_use = true;
        true
    }

    // ---- delivering

    /// The `redelivered` flag and the delivery count to report for a message that has been requeued `returns` times.
    pub(crate) fn redelivery(&self, state: &State, queue: &Queue, index: Index, returns: u32) -> (bool, u32) {
        if returns > 0 {
            return (true, queue.failures(index, returns).max(queue.rules.is_quorum.into()));
        }
        let is_unseen = || state.session_table().tracked_above(queue.id).is_some_and(|above| index > above);
        let inherited = index <= self.flag_up_to || index <= queue.mark_of(index).inherited() && !is_unseen();
        // Clients of quorum queues expect a count with every redelivery. It does not count towards the delivery limit.
        (inherited, u32::from(inherited && queue.rules.is_quorum))
    }

    /// Every message up to this index is flagged, whatever the marks say.
    pub(crate) fn flag_up_to(&self) -> Index {
        self.flag_up_to
    }

    /// Whether this primary or an earlier one may have delivered the message.
    pub(crate) fn may_have_delivered(&self, queue: &Queue, index: Index) -> bool {
        !self.applies_to(queue) || index <= self.flag_up_to.max(queue.mark_of(index).logged())
    }

    /// The record that must be committed before the message is delivered. `None`: no mark covers it yet.
    pub(crate) fn gate(&self, queue: &Queue, index: Index) -> Option<Index> {
        if !self.applies_to(queue) || is_broken(Variant::DeliverBeforeMark) {
            return Some(Index(0));
        }
        queue.mark_of(index).gate(index).map(|gate| gate.max(self.valid_from))
    }

    /// The same for a message that a `basic.get` has just taken; writes the mark if necessary. `None`: the reply has to wait
    /// for the outcome of a switchover.
    pub(crate) fn gate_for_get(
        &mut self,
        id: QueueId,
        index: Index,
        state: &mut State,
        cx: &Context,
        out: &mut Outputs,
    ) -> Option<Index> {
        let queue = state.queue(id)?;
        self.note_delivered(queue, 1, None, cx);
        if let Some(gate) = self.gate(queue, index) {
            return Some(gate);
        }
        if cx.in_switchover {
            self.wait_for_switchover(id);
            return None;
        }
        write_marks(&[DeliveryMark { queue: id, priority: queue.priority_of(index), up_to: index }], state, cx, out);
        Some(state.last_index())
    }

    /// At the end of a queue's turn, `stalled` says whether it ended for lack of a committed mark.
    pub(crate) fn note_delivered(&mut self, queue: &Queue, messages: usize, stalled: Option<bool>, cx: &Context) {
        if !self.applies_to(queue) {
            return;
        }
        let marks = self.queues.entry(queue.id).or_default();
        marks.stalled = stalled.unwrap_or(marks.stalled);
        marks.search_stalled &= stalled.is_none();
        if messages > 0 {
            marks.pace.note_delivered(messages);
            marks.begin_period(queue.id, &mut self.periods, cx);
        }
        marks.review(queue.id, &mut self.to_review);
    }

    /// A message was added to the queue. If it will be delivered soon, its mark is committed together with it.
    pub(crate) fn note_added(&mut self, queue: &Queue, has_consumers: bool) {
        if has_consumers || self.queues.get(&queue.id).is_some_and(|marks| marks.pace.is_draining()) {
            // It may overtake a full look-ahead of lower priority.
            self.review(queue).may_shrink |= queue.has_priorities();
        }
    }

    /// The queue has lost its last consumer or its single active one, or its inherited marks have been lowered.
    pub(crate) fn withdraw(&mut self, queue: &Queue) {
        if queue.is_stream() {
            return;
        }
        let marks = self.review(queue);
        (marks.pace, marks.may_shrink, marks.stalled) = (Pace::default(), true, false);
    }

    /// It lasts until the end of the queue's next turn.
    pub(crate) fn note_search_stalled(&mut self, id: QueueId) {
        self.queues.entry(id).or_default().search_stalled = true;
    }

    pub(crate) fn is_stalled(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|marks| marks.stalled || marks.search_stalled)
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.queues.remove(&id);
        self.after_switchover.remove(&id);
    }

    // ---- moving the marks

    /// When a switchover begins or is aborted, every queue's look-ahead changes.
    pub(crate) fn follow_switchover(&mut self, state: &State, cx: &Context) {
        if self.in_use && std::mem::replace(&mut self.withdrawn, cx.in_switchover) != cx.in_switchover {
            self.queues.reserve(state.queues().len().saturating_sub(self.queues.len()));
            for queue in state.queues().oldest_first() {
                self.review(queue).may_shrink = true;
            }
        }
    }

    pub(crate) fn wait_for_switchover(&mut self, id: QueueId) {
        self.after_switchover.insert(id);
    }

    pub(crate) fn waits_for_switchover(&self, id: QueueId) -> bool {
        self.after_switchover.contains(&id)
    }

    /// The next queue with a `basic.get` or a selector that waited for a switchover, once that is aborted.
    pub(crate) fn pop_after_switchover(&mut self, cx: &Context) -> Option<QueueId> {
        if cx.in_switchover { None } else { self.after_switchover.pop_first() }
    }

    /// Writes marks that cover every message up to the queue's cursors.
    pub(crate) fn raise_to_cursor(&self, id: QueueId, state: &mut State, cx: &Context, out: &mut Outputs) {
        let Some(queue) = state.queue(id).filter(|queue| self.applies_to(queue)) else { return };
        let mut changes = Vec::new();
        queue.plan_marks_to_cursor(&mut changes);
        write_marks(&changes, state, cx, out);
    }

    /// Ends a step: writes the marks that have to move, and schedules the queues that wait for them.
    pub(crate) fn renew(
        &mut self,
        state: &mut State,
        consumers: &mut Consumers,
        connections: &Connections,
        cx: &Context,
        out: &mut Outputs,
    ) {
        self.end_periods(cx);
        let (mut changes, mut stalled) = (Vec::new(), Vec::new());
        for id in self.to_review.drain(..) {
            let (Some(queue), Some(marks)) = (state.queue(id), self.queues.get_mut(&id)) else { continue };
            let look_ahead = if cx.in_switchover { 0 } else { marks.look_ahead(queue, consumers, connections) };
            marks.in_review = false;
            if std::mem::take(&mut marks.may_shrink) || marks.pace.needs_renewal(look_ahead) || queue.is_next_unmarked()
            {
                let before = changes.len();
                marks.pace.note_marked(queue.plan_marks(look_ahead, &mut changes));
                if changes.len() > before {
                    marks.begin_period(id, &mut self.periods, cx);
                }
            }
            stalled.extend(marks.stalled.then_some(id));
        }
        write_marks(&changes, state, cx, out);
        for queue in stalled.into_iter().filter_map(|id| state.queue(id)) {
            match queue.peek().and_then(|(index, _)| self.gate(queue, index)) {
                Some(gate) if gate > cx.committed => consumers.wake_at_commit(queue.id, gate),
                // During a switchover there is no mark to wait for.
                None if cx.in_switchover => {}
                _ => consumers.wake(queue.id),
            }
        }
    }

    pub(crate) fn assert_consistent(&self, state: &State) {
        assert!(self.queues.keys().all(|id| state.queue(*id).is_some()), "the marks of a deleted queue are kept");
    }

    fn end_periods(&mut self, cx: &Context) {
        while let Some((_, id)) = self.periods.pop_front_if(|(end, _)| *end <= cx.time.steady) {
            let Some(marks) = self.queues.get_mut(&id) else { continue };
            (marks.in_period, marks.may_shrink) = (false, true);
            if marks.pace.end_period() {
                marks.begin_period(id, &mut self.periods, cx);
            }
            marks.review(id, &mut self.to_review);
        }
    }

    fn applies_to(&self, queue: &Queue) -> bool {
        self.in_use && outlives_primary(queue)
    }

    fn review(&mut self, queue: &Queue) -> &mut QueueMarks {
        let applies = self.applies_to(queue);
        let marks = self.queues.entry(queue.id).or_default();
        if applies {
            marks.review(queue.id, &mut self.to_review);
        }
        marks
    }
}

impl QueueMarks {
    fn review(&mut self, id: QueueId, to_review: &mut Vec<QueueId>) {
        if !std::mem::replace(&mut self.in_review, true) {
            to_review.push(id);
        }
    }

    fn begin_period(&mut self, id: QueueId, periods: &mut VecDeque<(Duration, QueueId)>, cx: &Context) {
        if !std::mem::replace(&mut self.in_period, true) {
            periods.push_back((cx.time.steady + LOOK_AHEAD_PERIOD, id));
        }
    }

    /// The number of undelivered messages that the queue's marks should cover.
    fn look_ahead(&self, queue: &Queue, consumers: &Consumers, connections: &Connections) -> usize {
        let mut messages = self.pace.look_ahead(consumers.has_any(queue.id));
        // There may be thousands of consumers: stop as soon as more credit would change nothing.
        let enough = MAX_LOOK_AHEAD.min(2 * queue.ready());
        let mut credits = consumers.credits(queue.id, connections);
        while messages < enough
            && let Some(credit) = credits.next()
        {
            messages += credit;
        }
        messages.min(MAX_LOOK_AHEAD)
    }
}

fn outlives_primary(queue: &Queue) -> bool {
    !queue.spec.exclusive || queue.is_replicated()
}

fn write_marks(changes: &[DeliveryMark], state: &mut State, cx: &Context, out: &mut Outputs) {
    for marks in changes.chunks(MARKS_PER_RECORD) {
        let record = state.write(Record::Marks { marks: marks.to_vec() }, out);
        for mark in marks {
            if let Some(queue) = state.queue_mut(mark.queue) {
                queue.note_mark_written(mark.priority, record, cx.committed);
            }
        }
    }
}
