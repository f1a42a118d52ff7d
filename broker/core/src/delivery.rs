//! Handing messages to consumers: queues in turn, the consumers of a queue in turn, committed messages only. Only queues
//! that have both a message and a consumer that may take it are looked at. A message that is not in memory is read back first.

use std::collections::BTreeSet;
use std::sync::Arc;

use understudy_record::{Index, Message, QueueId};

use crate::client::Origin;
use crate::core::Core;
use crate::effect::{EffectKind, Outputs};
use crate::queue::Queue;
use crate::session::{ConsumerId, Turn, Unacked};
use crate::single_active::SingleActive;
use crate::{MAX_DELIVERED_BYTES_PER_STEP, MAX_DELIVERIES_PER_STEP, MAX_DELIVERIES_PER_TURN};

/// Why a queue's turn ended.
enum TurnEnd {
    /// It has had its share.
    Share,
    /// Its next message is not committed yet.
    Uncommitted(Index),
    /// No committed delivery mark covers its next message.
    Unmarked,
    /// Its next message is not in memory.
    Stored,
    /// No message, or nobody who may take it.
    Nothing,
}

impl Queue {
    /// Gives the queue a turn when `index` is committed, unless it has no consumer in turn or a turn is coming anyway.
    pub(crate) fn wake_at_commit(&mut self, index: Index, waiting: &mut BTreeSet<(Index, QueueId)>) {
        let session = &mut self.session;
        if !session.active.is_empty() && !session.dirty && !session.waiting {
            session.waiting = true;
            waiting.insert((index, self.id));
        }
    }
}

impl Core {
    /// Ends a step: writes what was acknowledged in it, and hands out messages. `true` if more could be handed out at once:
    /// call again without waiting.
    pub fn deliver(&mut self, out: &mut Outputs) -> bool {
        self.begin_marks(out);
        self.write_settled(out);
        self.hand_out_answers(out);
        let (mut messages, mut bytes) = (MAX_DELIVERIES_PER_STEP, MAX_DELIVERED_BYTES_PER_STEP);
        while messages > 0 && bytes > 0 {
            let Some(id) = self.dirty.pop_front() else { break };
            let before = messages;
            let end = self.take_turn(id, &mut messages, &mut bytes, out);
            if messages < before || matches!(end, TurnEnd::Stored) {
                self.ask_for_messages(id, out);
            }
            self.note_turn(id, before - messages, matches!(end, TurnEnd::Unmarked));
            let Some(queue) = self.state.queues.get_mut(&id) else { continue };
            queue.session.dirty = false;
            if !matches!(end, TurnEnd::Share | TurnEnd::Unmarked) {
                queue.session.fresh_above = None;
            }
            match end {
                TurnEnd::Share => self.mark_dirty(id),
                TurnEnd::Uncommitted(index) => self.expect_commit(id, index),
                // `handle_loaded` continues with a stored message, `renew_marks` with an unmarked one.
                TurnEnd::Stored | TurnEnd::Unmarked | TurnEnd::Nothing => {}
            }
        }
        self.resume_channels();
        self.write_settled(out);
        self.expire(out);
        let more_to_drop = self.drop_oldest(out);
        let more_dead = self.write_dead_letters(out);
        let more_unused = self.delete_unused(out);
        self.close_overdue(out);
        self.renew_marks(out);
        let more_to_deliver = !self.dirty.is_empty() || !self.resuming.is_empty();
        more_to_drop || more_dead || more_unused || more_to_deliver || self.expiries_are_due()
    }

    fn take_turn(&mut self, id: QueueId, messages: &mut usize, bytes: &mut u64, out: &mut Outputs) -> TurnEnd {
        let mut share = MAX_DELIVERIES_PER_TURN;
        while share > 0 && *messages > 0 && *bytes > 0 {
            let Some(queue) = self.state.queues.get(&id) else { return TurnEnd::Nothing };
            let Some((index, entry)) = queue.peek() else { return TurnEnd::Nothing };
            if index > self.committed {
                return TurnEnd::Uncommitted(index);
            }
            if self.is_expired(queue, index) {
                self.expire_next(id, index);
                (share, *messages) = (share - 1, *messages - 1);
                continue;
            }
            let (message, redelivery) = (entry.message().cloned(), self.redelivery(queue, index, entry.delivery_count));
            let is_marked = self.mark_gate(queue, index).is_some_and(|gate| gate <= self.committed);
            let weight = u64::from(entry.memory_bytes());
            let Some(message) = message else {
                return if self.next_consumer(id).is_some() { TurnEnd::Stored } else { TurnEnd::Nothing };
            };
            let Some(consumer) = self.next_consumer(id) else { return TurnEnd::Nothing };
            if !is_marked {
                return TurnEnd::Unmarked;
            }
            *bytes = bytes.saturating_sub(weight);
            (share, *messages) = (share - 1, *messages - 1);
            self.deliver_one(id, index, redelivery, message, consumer, out);
        }
        TurnEnd::Share
    }

    /// The first in turn, which may take a message. Those that may not leave the turn until they may.
    fn next_consumer(&mut self, id: QueueId) -> Option<ConsumerId> {
        loop {
            let first = self.state.queues.get(&id)?.session.active.first()?;
            if self.may_take(first) {
                return Some(first);
            }
            self.state.queues.get_mut(&id)?.session.active.pop_first();
            if let Some(consumer) = self.consumers.get_mut(&first) {
                consumer.turn = Turn::Parked;
            }
            self.wait_for_channel(first);
        }
    }

    fn may_take(&self, id: ConsumerId) -> bool {
        let Some(consumer) = self.consumers.get(&id) else { return false };
        let Some(connection) = self.connections.get(&consumer.connection) else { return false };
        let Some(channel) = connection.channels.get(&consumer.channel) else { return false };
        connection.writable && (consumer.no_ack || !(consumer.is_at_limit() || channel.is_at_limit()))
    }

    fn deliver_one(
        &mut self,
        queue: QueueId,
        index: Index,
        (redelivered, delivery_count): (bool, u32),
        message: Arc<Message>,
        id: ConsumerId,
        out: &mut Outputs,
    ) {
        let mut place = None;
        if let Some(queue) = self.state.queues.get_mut(&queue) {
            queue.hand_out(index);
            place = queue.session.active.pass();
            self.state.evictable.note(queue);
        }
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        if let Some(place) = place {
            consumer.turn = Turn::Active(place);
        }
        let (no_ack, consumer_tag) = (consumer.no_ack, consumer.tag.clone());
        let origin = Origin { connection: consumer.connection, channel: consumer.channel };
        if !no_ack {
            consumer.unacked += 1;
            let channel = self.channel_mut(origin);
            channel.consumer_unacked += 1;
            channel.last_served = id;
        }
        let delivery_tag = self.track(origin, Unacked { queue, index, consumer: Some(id) }, no_ack);
        let kind = EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered, delivery_count, message };
        self.emit(origin, kind, out);
    }

    // ---- who is in turn

    /// The queue may have something to deliver.
    pub(crate) fn mark_dirty(&mut self, id: QueueId) {
        let Some(queue) = self.state.queues.get_mut(&id) else { return };
        if queue.session.active.is_empty() {
            // No turn follows that would end the reprieve from expiry.
            queue.session.fresh_above = None;
        } else if !queue.session.dirty {
            queue.session.dirty = true;
            self.dirty.push_back(id);
        }
    }

    /// Its consume-ok is out: deliveries may follow.
    pub(crate) fn start_consumer(&mut self, id: ConsumerId) {
        self.enter_turn(id, Turn::NotStarted);
    }

    /// It may be able to take messages again.
    pub(crate) fn resume_consumer(&mut self, id: ConsumerId) {
        self.enter_turn(id, Turn::Parked);
    }

    fn enter_turn(&mut self, id: ConsumerId, from: Turn) {
        let Some(consumer) = self.consumers.get_mut(&id).filter(|consumer| consumer.turn == from) else { return };
        let Some(queue) = self.state.queues.get_mut(&consumer.queue) else { return };
        if queue.rules.single_active_consumer && queue.session.single_active != SingleActive::Active(id) {
            consumer.turn = Turn::Parked;
            return;
        }
        consumer.turn = Turn::Active(queue.session.active.enter(id, consumer.priority));
        let queue = consumer.queue;
        self.mark_dirty(queue);
    }
}
