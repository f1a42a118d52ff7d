//! Channels that take messages out of queues: consumers that acknowledge, return, reject and hold, the purger, and the drainers.

use rand::Rng;
use understudy_core::{Command, DeliveryTag};
use understudy_record::ShortStr;

use super::publisher::Draft;
use super::{Action, Kind, PREFETCH, SessionKey};
use crate::ledger::{DEAD_LETTER_QUEUES, DUE, MARKS, MessageId, PILE, REFUSING, RING, WORK};
use crate::world::World;

/// A drainer's current batch of `basic.get`s.
#[derive(Default)]
pub(super) struct Gets {
    unanswered: usize,
    received: Vec<(DeliveryTag, MessageId)>,
    found_empty: bool,
}

impl World {
    pub(super) fn hear_delivery(&mut self, key: SessionKey, tag: u64, message: MessageId) {
        let (kind, holds) = (self.channel(key).kind, self.rng.random_bool(0.02));
        let Some(session) = self.session(key) else { return };
        session.outstanding.insert(tag, message);
        match kind {
            Kind::Transactor => {}
            _ if holds && session.held + 2 < PREFETCH.into() => session.held += 1,
            // Slow, so that these queues fill up while messages are unacknowledged.
            Kind::Consumer(RING | REFUSING) => self.later(key, Action::Settle(tag, message), 50..800),
            _ => self.later(key, Action::Settle(tag, message), 0..30),
        }
    }

    pub(super) fn settle_delivery(&mut self, key: SessionKey, tag: u64, message: MessageId) {
        let queue = self.channel(key).kind.queue();
        let returns = self.rng.random_bool(0.1);
        let rejects = queue == WORK[1] && self.rng.random_bool(0.1);
        let Some(session) = self.session(key) else { return };
        session.outstanding.remove(&tag);
        let delivery_tag = DeliveryTag(tag);
        if returns {
            self.ledger.return_it(message, queue);
            self.say(key, vec![Command::BasicReject { delivery_tag, requeue: true }]);
        } else if rejects {
            self.ledger.reject(message, self.epoch_of(key.client));
            self.say(key, vec![Command::BasicReject { delivery_tag, requeue: false }]);
        } else {
            session.acked.push(message);
            self.ledger.release(message, queue);
            self.say(key, vec![Command::BasicAck { delivery_tag, multiple: false }]);
        }
    }

    /// What was acknowledged so far is settled once a later publish of this channel is confirmed.
    pub(super) fn mark(&mut self, key: SessionKey) {
        let Some(session) = self.session(key) else { return };
        let acked = std::mem::take(&mut session.acked);
        if !acked.is_empty() {
            let message = self.ledger.publish(&[MARKS]);
            if let Some(tag) = self.send(key, Draft::to(MARKS, message))
                && let Some(session) = self.session(key)
            {
                session.marks.insert(tag, acked);
            }
        }
        self.later(key, Action::Mark, 50..300);
    }

    pub(super) fn purge(&mut self, key: SessionKey) {
        let sure = self.ledger.purge_begins();
        if let Some(session) = self.session(key) {
            session.purging = Some(sure);
        }
        self.say(key, vec![Command::QueuePurge { queue: ShortStr::from_static(PILE), no_wait: false }]);
    }

    pub(super) fn hear_purge_ok(&mut self, key: SessionKey) {
        let sure = self.session(key).and_then(|session| session.purging.take()).unwrap_or_default();
        self.ledger.purge_may_take_all();
        self.ledger.purged(&sure);
        self.later(key, Action::Purge, 200..1500);
    }

    /// Acknowledges a drainer's last batch and asks for one twice as large.
    pub(super) fn get(&mut self, key: SessionKey, received: Vec<(DeliveryTag, MessageId)>) {
        let queue = ShortStr::from_static(self.channel(key).kind.queue());
        let count = (2 * received.len()).clamp(1, self.plan.workload.most_gets);
        let mut commands = self.acknowledge(key, received);
        commands.extend((0..count).map(|_| Command::BasicGet { queue: queue.clone(), no_ack: false }));
        if let Some(session) = self.session(key) {
            session.gets = Gets { unanswered: count, ..Gets::default() };
        }
        self.say(key, commands);
    }

    /// `None`: the queue was empty.
    pub(super) fn hear_get(&mut self, key: SessionKey, answer: Option<(DeliveryTag, MessageId)>) {
        let Some(session) = self.session(key) else { return };
        let gets = &mut session.gets;
        gets.unanswered -= 1;
        gets.found_empty |= answer.is_none();
        gets.received.extend(answer);
        if gets.unanswered > 0 {
            return;
        }
        let Gets { received, found_empty, .. } = std::mem::take(gets);
        if !found_empty {
            return self.get(key, received);
        }
        let commands = self.acknowledge(key, received);
        self.say(key, commands);
        // Only dead letters and delayed messages can still arrive. Any other queue that was reported empty must be empty.
        let queue = self.channel(key).kind.queue();
        if DEAD_LETTER_QUEUES.contains(&queue) || queue == DUE {
            self.later(key, Action::Get, 100..400);
        }
    }

    fn acknowledge(&mut self, key: SessionKey, received: Vec<(DeliveryTag, MessageId)>) -> Vec<Command> {
        let queue = self.channel(key).kind.queue();
        received.iter().for_each(|(_, message)| self.ledger.release(*message, queue));
        received.into_iter().map(|(delivery_tag, _)| Command::BasicAck { delivery_tag, multiple: false }).collect()
    }
}
