//! Delivery marks: how a new primary knows which messages to flag as `redelivered`.
//!
//! Deliveries are not logged. Instead each lane has a logged mark, and **a message is delivered only when a committed mark
//! covers it**. A new primary flags the messages up to the marks that it inherits, and never lowers those marks.
//!
//! Marks run ahead of the deliveries (see `look_ahead`), and the changes of one step share one record, which is appended
//! together with that step's publishes and acknowledgements. Steady flow therefore waits for no extra commit. A switchover
//! withdraws the look-ahead first, so the successor flags only what was delivered.
//!
//! Messages from before [`Record::MarksBegin`] have no reliable mark and are all flagged. Exclusive queues need no marks,
//! because they end with the primary.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeliveryMark, Index, QueueId, Record};

use crate::core::{Core, Role};
use crate::effect::Outputs;
use crate::look_ahead::Pace;
use crate::queue::Queue;
use crate::session::ConsumerId;
use crate::state::{ApplyError, State};
use crate::{DELIVERY_MARKS_SINCE, LOOK_AHEAD_PERIOD, MARKS_PER_RECORD, MAX_LOOK_AHEAD};

/// The primary's bookkeeping for all queues.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// Deliveries are subject to marks.
    in_use: bool,
    /// Marks that began before this record may be incomplete.
    trusted_from: Index,
    /// Every message up to this index is flagged.
    flag_up_to: Index,
    /// The record that must be committed before the marks count.
    valid_from: Index,
    /// A switchover is under way, so no mark is raised.
    paused: bool,
    /// The value of `paused` that the marks in the log reflect.
    was_paused: bool,
    /// Queues to look at when the step ends; each at most once.
    to_review: Vec<QueueId>,
    /// When each queue's period ends, earliest first; each queue at most once.
    periods: VecDeque<(Duration, QueueId)>,
    /// Queues with a `basic.get` that waits for the outcome of a switchover.
    held_gets: BTreeSet<QueueId>,
}

/// The primary's bookkeeping for one queue.
#[derive(Debug, Default)]
pub(crate) struct QueueMarks {
    in_review: bool,
    in_period: bool,
    /// The look-ahead may be longer than needed.
    may_shrink: bool,
    /// A consumer could take the next message, but no committed mark covers it.
    stalled: bool,
}

impl QueueMarks {
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled
    }
}

impl Core {
    /// To be called before [`Self::promote`]. The log may have lost committed records before `index`, as in a forced promotion.
    /// Unless a primary has restarted the marks since then, all messages are flagged as redelivered.
    pub fn trust_delivery_marks_from(&mut self, index: Index) {
        self.marks.trusted_from = index;
    }

    /// While a switchover is under way, no mark is raised, and the next [`Self::deliver`] withdraws
    /// the look-ahead. No effect below cluster version [`DELIVERY_MARKS_SINCE`].
    pub fn set_switchover(&mut self, under_way: bool) {
        self.marks.paused = under_way;
    }

    pub(crate) fn inherit_marks(&mut self) {
        let promoted_at = self.state.last_index;
        let unmarked_up_to = self.state.unmarked_up_to.filter(|begun| *begun >= self.marks.trusted_from);
        self.marks.in_use = unmarked_up_to.is_some();
        self.marks.flag_up_to = unmarked_up_to.unwrap_or(promoted_at);
        self.marks.valid_from = promoted_at;
        self.state.queues.values_mut().flat_map(Queue::lanes_mut).for_each(|lane| lane.mark.inherit());
    }

    /// Starts using marks once the cluster's version allows it, beginning with what this primary has delivered so far.
    pub(crate) fn begin_marks(&mut self, out: &mut Outputs) {
        if self.marks.in_use || self.cluster_version < DELIVERY_MARKS_SINCE || self.role == Role::Replica {
            return;
        }
        let mut changes = Vec::new();
        for id in self.state.queues.ids() {
            self.note_consumed(id, out);
            if let Some(queue) = self.state.queues.get(&id).filter(|queue| !queue.spec.exclusive) {
                queue.plan_marks_to_cursor(&mut changes);
            }
        }
        self.write_marks(&changes, out);
        self.marks.valid_from = self.write(Record::MarksBegin { unmarked_up_to: self.marks.flag_up_to }, out);
        self.marks.in_use = true;
        self.follow_changed_rules();
    }

    // ---- delivering

    /// The `redelivered` flag and the delivery count to report for a message that has come back `returns` times.
    pub(crate) fn redelivery(&self, queue: &Queue, index: Index, returns: u32) -> (bool, u32) {
        if returns > 0 {
            return (true, returns);
        }
        let inherited = index <= self.marks.flag_up_to || index <= queue.mark_of(index).inherited();
        // Clients of quorum queues expect a count with every redelivery. It does not count towards the delivery limit.
        (inherited, u32::from(inherited && queue.rules.is_quorum))
    }

    /// The record that must be committed before the message is delivered. `None`: no mark covers it yet.
    pub(crate) fn mark_gate(&self, queue: &Queue, index: Index) -> Option<Index> {
        if !self.marks.in_use || queue.spec.exclusive || is_broken(Variant::DeliverBeforeMark) {
            return Some(Index(0));
        }
        queue.mark_of(index).gate(index).map(|gate| gate.max(self.marks.valid_from))
    }

    /// The same for a message that a `basic.get` has just taken; writes the mark if necessary. `None`: the reply has to wait
    /// for the outcome of a switchover.
    pub(crate) fn mark_for_get(&mut self, id: QueueId, index: Index, out: &mut Outputs) -> Option<Index> {
        self.note_delivered(id, 1);
        let queue = self.state.queues.get(&id)?;
        if let Some(gate) = self.mark_gate(queue, index) {
            return Some(gate);
        }
        if self.marks.paused {
            self.marks.held_gets.insert(id);
            return None;
        }
        self.write_marks(&[DeliveryMark { queue: id, priority: queue.priority_of(index), up_to: index }], out);
        Some(self.state.last_index)
    }

    /// The queue's turn has ended. `stalled`: for want of a committed mark.
    pub(crate) fn note_turn(&mut self, id: QueueId, delivered: usize, stalled: bool) {
        if let Some(queue) = self.state.queues.get_mut(&id) {
            queue.session.marks.stalled = stalled;
        }
        self.note_delivered(id, delivered);
    }

    fn note_delivered(&mut self, id: QueueId, messages: usize) {
        let Some(queue) = self.state.queues.get_mut(&id).filter(|queue| self.marks.applies_to(queue)) else { return };
        if messages > 0 {
            queue.session.pace.note_delivered(messages);
            self.marks.begin_period(queue, self.time.steady);
        }
        self.marks.review(queue);
    }

    // ---- moving the marks

    /// Ends a step: writes the marks that have to move.
    pub(crate) fn renew_marks(&mut self, out: &mut Outputs) {
        if !self.marks.in_use {
            return;
        }
        self.follow_switchover(out);
        self.end_periods();
        let (mut changes, mut stalled) = (Vec::new(), Vec::new());
        let mut to_review = std::mem::take(&mut self.marks.to_review);
        for id in to_review.drain(..) {
            let look_ahead = self.look_ahead_of(id);
            let Some(queue) = self.state.queues.get_mut(&id) else { continue };
            queue.session.marks.in_review = false;
            if std::mem::take(&mut queue.session.marks.may_shrink) || queue.needs_renewal(look_ahead) {
                let before = changes.len();
                queue.plan_marks(look_ahead, &mut changes);
                if changes.len() > before {
                    self.marks.begin_period(queue, self.time.steady);
                }
            }
            if queue.session.marks.stalled {
                stalled.push(id);
            }
        }
        self.marks.to_review = to_review;
        self.write_marks(&changes, out);
        stalled.into_iter().for_each(|id| self.wait_for_mark(id));
    }

    /// Gives a stalled queue its next turn when the mark is committed. During a switchover there is no mark to wait for.
    fn wait_for_mark(&mut self, id: QueueId) {
        let Some(queue) = self.state.queues.get(&id) else { return };
        match queue.peek().and_then(|(index, _)| self.mark_gate(queue, index)) {
            Some(gate) if gate > self.committed => {
                self.state
                    .queues
                    .get_mut(&id)
                    .into_iter()
                    .for_each(|queue| queue.wake_at_commit(gate, &mut self.waiting));
            }
            None if self.marks.paused => {}
            _ => self.mark_dirty(id),
        }
    }

    /// When a switchover begins or is given up, every queue's look-ahead changes.
    fn follow_switchover(&mut self, out: &mut Outputs) {
        if std::mem::replace(&mut self.marks.was_paused, self.marks.paused) != self.marks.paused {
            for id in self.state.queues.ids() {
                let Some(queue) = self.state.queues.get_mut(&id) else { continue };
                queue.session.marks.may_shrink = true;
                self.marks.review(queue);
            }
        }
        while !self.marks.paused
            && let Some(id) = self.marks.held_gets.pop_first()
        {
            self.raise_marks_to_cursor(id, out);
            self.release_held_gets(id, out);
        }
    }

    /// Writes marks that cover every message up to the queue's cursors.
    pub(crate) fn raise_marks_to_cursor(&mut self, id: QueueId, out: &mut Outputs) {
        let Some(queue) = self.state.queues.get(&id).filter(|queue| self.marks.applies_to(queue)) else { return };
        let mut changes = Vec::new();
        queue.plan_marks_to_cursor(&mut changes);
        self.write_marks(&changes, out);
    }

    fn end_periods(&mut self) {
        let now = self.time.steady;
        while let Some((_, id)) = self.marks.periods.pop_front_if(|(end, _)| *end <= now) {
            let Some(queue) = self.state.queues.get_mut(&id) else { continue };
            (queue.session.marks.in_period, queue.session.marks.may_shrink) = (false, true);
            if queue.session.pace.end_period() {
                self.marks.begin_period(queue, now);
            }
            self.marks.review(queue);
        }
    }

    /// The number of undelivered messages that the queue's marks should cover.
    fn look_ahead_of(&self, id: QueueId) -> usize {
        let Some(queue) = self.state.queues.get(&id).filter(|_| !self.marks.paused) else { return 0 };
        let mut messages = queue.look_ahead_by_pace();
        // There may be thousands of consumers: stop as soon as more credit would change nothing.
        let enough = MAX_LOOK_AHEAD.min(2 * queue.ready());
        for consumer in queue.session.active.iter() {
            if messages >= enough {
                break;
            }
            messages += self.credit_of(consumer);
        }
        messages.min(MAX_LOOK_AHEAD)
    }

    /// How many messages the consumer could take now, up to [`MAX_LOOK_AHEAD`].
    pub(crate) fn credit_of(&self, id: ConsumerId) -> usize {
        let Some(consumer) = self.consumers.get(&id) else { return 0 };
        let connection = self.connections.get(&consumer.connection).filter(|connection| connection.writable);
        let Some(channel) = connection.and_then(|connection| connection.channels.get(&consumer.channel)) else {
            return 0;
        };
        let free = |prefetch: u16, used: usize| match prefetch {
            _ if prefetch == 0 || consumer.no_ack => MAX_LOOK_AHEAD,
            _ => usize::from(prefetch).saturating_sub(used).min(MAX_LOOK_AHEAD),
        };
        free(consumer.prefetch, consumer.unacked as usize).min(free(channel.channel_prefetch, channel.consumer_unacked))
    }

    fn write_marks(&mut self, changes: &[DeliveryMark], out: &mut Outputs) {
        for marks in changes.chunks(MARKS_PER_RECORD) {
            let record = self.write(Record::Marks { marks: marks.to_vec() }, out);
            for mark in marks {
                if let Some(queue) = self.state.queues.get_mut(&mark.queue) {
                    queue.lane_for(mark.priority).mark.note_written(record, self.committed);
                }
            }
        }
    }
}

impl Marks {
    /// A message was added to the queue. If it will be delivered soon, its mark is committed together with it.
    pub(crate) fn note_added(&mut self, queue: &mut Queue) {
        if !queue.session.consumers.is_empty() || queue.session.pace.is_draining() {
            // It may overtake a full look-ahead of lower priority.
            let has_priorities = queue.lanes_by_priority().nth(1).is_some();
            queue.session.marks.may_shrink |= has_priorities;
            self.review(queue);
        }
    }

    /// The queue has lost its last consumer.
    pub(crate) fn withdraw(&mut self, queue: &mut Queue) {
        queue.session.pace = Pace::default();
        (queue.session.marks.may_shrink, queue.session.marks.stalled) = (true, false);
        self.review(queue);
    }

    fn applies_to(&self, queue: &Queue) -> bool {
        self.in_use && !queue.spec.exclusive
    }

    fn review(&mut self, queue: &mut Queue) {
        if self.applies_to(queue) && !std::mem::replace(&mut queue.session.marks.in_review, true) {
            self.to_review.push(queue.id);
        }
    }

    fn begin_period(&mut self, queue: &mut Queue, now: Duration) {
        if !std::mem::replace(&mut queue.session.marks.in_period, true) {
            self.periods.push_back((now + LOOK_AHEAD_PERIOD, queue.id));
        }
    }
}

impl State {
    /// Applies the marks of the record or snapshot at `index`. On an error nothing has changed.
    pub(crate) fn set_marks(&mut self, index: Index, marks: &[DeliveryMark]) -> Result<(), ApplyError> {
        if let Some(unknown) = marks.iter().find(|mark| !self.queues.contains_key(&mark.queue)) {
            return Err(ApplyError::UnknownQueue { index, queue: unknown.queue });
        }
        for mark in marks {
            if let Some(queue) = self.queues.get_mut(&mark.queue) {
                queue.lane_for(mark.priority).mark.set(mark.up_to);
            }
        }
        Ok(())
    }
}

impl Queue {
    /// The logged marks above zero, highest priority first.
    pub(crate) fn marks(&self) -> impl Iterator<Item = DeliveryMark> {
        let lanes = self.lanes_by_priority().filter(|(_, lane)| lane.mark.logged() > Index(0));
        lanes.map(|(priority, lane)| DeliveryMark { queue: self.id, priority, up_to: lane.mark.logged() })
    }
}
