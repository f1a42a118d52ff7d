//! The end of a step: delivers committed messages, queue by queue and consumer by consumer, and then does the timed work.

use std::sync::Arc;

use understudy_protocol::DeliveryId;
use understudy_record::{DeathReason as Reason, Index, Message, QueueId};

use crate::balance::Departure;
use crate::bounds::{MAX_DELIVERED_BYTES_PER_STEP, MAX_DELIVERIES_PER_STEP, MAX_DELIVERIES_PER_TURN};
use crate::command::ConnectionId;
use crate::effect::{EffectKind, Outputs, SessionEffect};
use crate::inspection::Handout;
use crate::primary::Primary;
use crate::primary::connections::deliveries::Unacked;
use crate::primary::connections::origin::ConsumerId;
use crate::primary::consumers::dispatch::Subscription;
use crate::primary::features::outstanding;
use crate::primary::features::pulled_ttl::with_remaining_ttl;
use crate::primary::flows::searching::{Found, Searched};
use crate::queue::Queue;

/// A step of a search counts as this many delivered bytes.
const BYTES_PER_SEARCH_STEP: u64 = 32;

/// Why a queue's turn ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TurnEnd {
    /// It has had its share.
    Share,
    /// Its next message is not committed yet.
    Uncommitted(Index),
    /// It delivers nothing before this record is committed.
    Gated(Index),
    /// It is held for a session.
    Held,
    /// No committed delivery mark covers its next message.
    Unmarked,
    /// Its next message is not in memory.
    Stored,
    /// It is paused, has no message, or has no consumer that can take one.
    Idle,
}

impl Primary {
    pub(crate) fn deliver(&mut self, out: &mut Outputs) -> bool {
        self.begin_marks(out);
        let more_to_revoke = self.admission.has_rechecks() && self.continue_revocation(out);
        let have_expired = self.expire_sessions(out);
        let more_to_release = self.continue_releases(out);
        self.end_overdue_pause();
        self.time_out_branches(out);
        self.write_settled(out);
        self.direct_replies.deliver(&mut self.connections, &self.cx, out);
        self.fragments.wake_due(&mut self.consumers, &self.cx);
        self.retry_unreadable(out);
        self.pack_streams(out);
        self.take_over_offsets(out);
        if self.unacked_limits.is_review_due() {
            self.review_unacked();
        }
        let more_retries = self.continue_deferrals(out);
        self.run_queues(out);
        let more_to_remove = self.retention.remove_due(&mut self.state, &self.cx, out);
        self.loads.drop_searched(&self.consumers, &self.cx);
        self.consumers.resume_channels(&mut self.connections);
        self.write_settled(out);
        self.expiries.expire(&mut self.state, &self.consumers, &mut self.dead_letters, &self.cx, out);
        let more_to_drop = self.drop_oldest(out);
        self.maintain_memory(out);
        let more_letters = self.write_dead_letters(out);
        self.write_displaced(out);
        let more_unused = self.delete_unused(out);
        self.end_overdue_deliveries(out);
        if let Some(wait) = self.long_waits.check(&self.connections, &self.loads, &self.state, &self.cx) {
            self.warnings.warn("slow request", &wait, &self.cx);
        }
        self.consumers.end_drains(&self.state, &self.connections, self.cx.committed, out);
        self.await_free_keys();
        self.review_client_ids();
        self.renew_marks(out);
        self.report_progress(out);
        have_expired
            || more_to_release
            || more_to_revoke
            || more_retries
            || more_to_drop
            || more_to_remove
            || self.may_pack()
            || more_letters
            || more_unused
            || self.consumers.have_work()
            || self.expiries.are_due(&self.cx)
    }

    pub(crate) fn limited_deliveries(&self) -> u64 {
        self.consumers.limited_deliveries()
    }

    pub(in crate::primary) fn begin_marks(&mut self, out: &mut Outputs) {
        if self.marks.begin(&mut self.state, &self.consumers, &self.cx, out) {
            self.follow_changed_rules();
        }
    }

    /// Expires the queue's next message if it is due.
    pub(in crate::primary) fn expire_next(&mut self, id: QueueId) -> bool {
        let Some(queue) = self.state.queue(id) else { return false };
        let is_expired =
            |index: &Index| self.expiries.is_expired(queue, *index, &self.consumers, &self.dead_letters, &self.cx);
        let Some(index) = queue.peek().map(|(index, _)| index).filter(is_expired) else { return false };
        self.note_expired(id, index);
        self.state.hand_out(id, index);
        true
    }

    /// The caller must hand the message out.
    pub(super) fn note_expired(&mut self, id: QueueId, index: Index) {
        match self.state.queue(id).is_some_and(|queue| queue.rules.dead_letter.is_some()) {
            true => self.dead_letters.add(id, index, Reason::Expired),
            false => self.settlements.remove(id, index, Departure::Dropped(Reason::Expired)),
        }
    }

    fn run_queues(&mut self, out: &mut Outputs) {
        let (mut messages, mut bytes) = (MAX_DELIVERIES_PER_STEP, MAX_DELIVERED_BYTES_PER_STEP);
        while messages > 0 && bytes > 0 {
            let Some(id) = self.consumers.begin_turn() else { break };
            let searched = &mut Searched::default();
            if self.state.queue(id).is_some_and(Queue::is_ordered) {
                searched.steps += self.prepare_keys(id);
            }
            let (taken, end) = self.take_turn(id, MAX_DELIVERIES_PER_TURN.min(messages), &mut bytes, searched, out);
            bytes = bytes.saturating_sub(searched.steps as u64 * BYTES_PER_SEARCH_STEP);
            messages -= taken;
            self.unacked_limits.note_delivered(taken);
            if taken > 0 || end == TurnEnd::Stored || searched.steps > 0 {
                self.load(id, out);
            }
            let Some(queue) = self.state.queue(id) else { continue };
            if !queue.is_stream() {
                let delivered = taken.saturating_sub(searched.browsed) + searched.overtaken;
                self.marks.note_delivered(queue, delivered, Some(end == TurnEnd::Unmarked), &self.cx);
                let is_limited: bool = end == TurnEnd::Idle && queue.peek().is_some();
                self.consumers.note_run(id, taken, (end != TurnEnd::Share).then_some(is_limited));
            }
            if searched.is_stalled {
                self.marks.note_search_stalled(id);
            }
            let is_interrupted = matches!(end, TurnEnd::Share | TurnEnd::Unmarked | TurnEnd::Gated(_) | TurnEnd::Held);
            self.consumers.end_turn(id, !is_interrupted && !searched.is_stalled);
            match end {
                TurnEnd::Share => self.consumers.wake(id),
                TurnEnd::Uncommitted(index) | TurnEnd::Gated(index) => self.note_published(id, index),
                // `handle_loaded` continues with a stored message, `renew_marks` with an unmarked one, `lift_holds` with a held one.
                TurnEnd::Held | TurnEnd::Stored | TurnEnd::Unmarked | TurnEnd::Idle => {}
            }
        }
    }

    /// Returns how many messages were delivered, examined or expired.
    fn take_turn(
        &mut self,
        id: QueueId,
        share: usize,
        bytes: &mut u64,
        searched: &mut Searched,
        out: &mut Outputs,
    ) -> (usize, TurnEnd) {
        for taken in 0..share {
            match self.deliver_next(id, searched, out) {
                Ok(delivered) => *bytes = bytes.saturating_sub(delivered.into()),
                Err(TurnEnd::Idle) => return (taken, searched.gate.map_or(TurnEnd::Idle, TurnEnd::Uncommitted)),
                Err(end) => return (taken, end),
            }
            if *bytes <= searched.steps as u64 * BYTES_PER_SEARCH_STEP {
                return (taken + 1, TurnEnd::Share);
            }
        }
        (share, TurnEnd::Share)
    }

    /// Delivers or expires the queue's next message. Returns the bytes delivered.
    fn deliver_next(&mut self, id: QueueId, searched: &mut Searched, out: &mut Outputs) -> Result<u32, TurnEnd> {
        let queue = self.state.queue(id).filter(|_| !self.state.is_paused(id)).ok_or(TurnEnd::Idle)?;
        if queue.is_stream() {
            return self.run_readers(id, searched, out).ok_or(TurnEnd::Idle);
        }
        let (index, entry) = queue.peek().ok_or(TurnEnd::Idle)?;
        if queue.is_held() {
            return Err(TurnEnd::Held);
        }
        if index > self.cx.committed {
            return Err(TurnEnd::Uncommitted(index));
        }
        if queue.delivery_gate() > self.cx.committed {
            return Err(TurnEnd::Gated(queue.delivery_gate()));
        }
        if self.expiries.is_expired(queue, index, &self.consumers, &self.dead_letters, &self.cx) {
            self.expire_next(id);
            return Ok(0);
        }
        let (consumer, searches) = self.consumers.next_ready(id, &mut self.connections).ok_or(TurnEnd::Idle)?;
        if outstanding::holds_back(queue, index, &self.shares, &self.state, &self.cx) {
            self.stop_for_memory(id);
            return Err(TurnEnd::Idle);
        }
        if searches || queue.is_ordered() {
            return self.run_searches(id, searched, out);
        }
        let message = entry.message().ok_or(TurnEnd::Stored)?.clone();
        if self.marks.gate(queue, index).is_none_or(|gate| gate > self.cx.committed) {
            return Err(TurnEnd::Unmarked);
        }
        if self.consumers.is_pull(consumer) && !self.fragments.try_give(queue, &self.connections, &self.cx) {
            return Err(TurnEnd::Idle);
        }
        let bytes: u32 = entry.memory_bytes();
        self.send(consumer, DeliveryId { queue: id, index, requeues: entry.delivery_count }, message, bytes, out)
    }

    /// Sets searches and the consumers of an ordered queue aside until one makes progress, or an ordinary consumer is next.
    #[inline(never)]
    fn run_searches(&mut self, id: QueueId, searched: &mut Searched, out: &mut Outputs) -> Result<u32, TurnEnd> {
        let is_ordered: bool = self.state.queue(id).is_some_and(Queue::is_ordered);
        loop {
            let (consumer, searches) = self.consumers.next_ready(id, &mut self.connections).ok_or(TurnEnd::Idle)?;
            let found: Option<Found> = match searches {
                true => self.search(id, consumer, searched, out),
                false if is_ordered => self.find_by_key(id, consumer, searched, out),
                false => break,
            };
            match found {
                None => self.consumers.set_aside(consumer),
                Some(Found::Progress(bytes)) => return Ok(bytes),
                Some(Found::Match(index, message)) => {
                    let entry = self.state.queue(id).and_then(|queue| queue.entry(index)).ok_or(TurnEnd::Idle)?;
                    let (requeues, bytes) = (entry.delivery_count, entry.memory_bytes());
                    return self.send(consumer, DeliveryId { queue: id, index, requeues }, message, bytes, out);
                }
            }
        }
        self.deliver_next(id, searched, out)
    }

    /// Returns the bytes delivered. A message's annotations can be a thousand times its `stored_bytes`.
    #[inline(always)]
    fn send(
        &mut self,
        consumer: ConsumerId,
        delivery: DeliveryId,
        message: Arc<Message>,
        stored_bytes: u32,
        out: &mut Outputs,
    ) -> Result<u32, TurnEnd> {
        let DeliveryId { queue: id, index, requeues } = delivery;
        let queue = self.state.queue(id).ok_or(TurnEnd::Idle)?;
        let (redelivered, delivery_count) = self.marks.redelivery(&self.state, queue, index, requeues);
        let Subscription { origin, tag, no_ack, in_session, .. } =
            self.consumers.note_delivered(consumer, self.cx.time.steady).ok_or(TurnEnd::Idle)?;
        let kind = if *no_ack { Handout::DeliverNoAck } else { Handout::Deliver };
        queue.traffic.note_handout(kind, redelivered);
        self.traffic.note_handout(kind, redelivered);
        // A pulled message keeps its count, and AMQP 1.0 has a field for it.
        let is_reported = self.cx.reports_all_counts
            || queue.rules.counts_deliveries()
            || origin.connection.rules().gets_delivery_counts;
        let delivery_count = if is_reported { delivery_count } else { 0 };
        let bytes: u32 = stored_bytes.saturating_add(queue.annotations_of(index).map_or(0, |it| it.len() as u32));
        let message: Arc<Message> = queue.annotated(index, message);
        let message: Arc<Message> = match origin.connection.rules().gets_remaining_ttl.then(|| queue.expires(index)) {
            Some(Some(deadline)) => with_remaining_ttl(&message, deadline.get().saturating_sub(self.cx.time.wall_ms)),
            _ => message,
        };
        self.state.hand_out(id, index);
        let is_kept: bool = *no_ack && (*in_session || self.connections.will_report(origin.connection, &message));
        let channel = self.connections.channel(*origin);
        let delivery_tag = match (no_ack, is_kept) {
            (true, true) => channel.deliveries.add_unreported(id, index),
            (true, false) => {
                self.settlements.remove(id, index, Departure::Acknowledged);
                channel.deliveries.add(None, self.cx.time.steady)
            }
            (false, _) => {
                channel.prefetch.note_delivered(consumer);
                channel
                    .deliveries
                    .add(Some(Unacked { queue: id, index, consumer: Some(consumer) }), self.cx.time.steady)
            }
        };
        if *in_session {
            origin.emit(EffectKind::Session(SessionEffect::Delivery { id: delivery, is_get: false }), out);
        }
        let consumer_tag = tag.clone();
        origin.emit(EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered, delivery_count, message }, out);
        Ok(bytes)
    }

    pub(crate) fn await_large_deliveries(&mut self, id: ConnectionId) {
        self.connections.get_mut(id).into_iter().for_each(|connection| connection.await_large_deliveries());
    }

    fn renew_marks(&mut self, out: &mut Outputs) {
        self.marks.follow_switchover(&self.state, &self.cx);
        while let Some(id) = self.marks.pop_after_switchover(&self.cx) {
            self.marks.raise_to_cursor(id, &mut self.state, &self.cx, out);
            self.loads.release_held_gets(id, self.state.last_index());
            self.load_committed(out);
            self.consumers.wake(id);
        }
        self.marks.renew(&mut self.state, &mut self.consumers, &self.connections, &self.cx, out);
    }
}
