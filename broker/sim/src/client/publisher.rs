//! Publishing with confirms: plain, unroutable, expiring, delayed, deduplicated and large messages, and bursts to bounded queues.

use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use understudy_core::{Command, Publish};
use understudy_record::{Body, ShortStr};

use super::topology::{delayed, expiring, keyed, persistent, replace_queue};
use super::{Action, SessionKey};
use crate::bodies::Label;
use crate::ledger::{DELAYING, DUE, FANOUT, MARKS, MessageId, ONCE, ONCE_EXCHANGE, PILE, REFUSING, RING, TIMED, WORK};
use crate::report::Situation;
use crate::world::World;

/// A publisher with this many unconfirmed messages sends only unroutable ones.
const WINDOW: usize = 40;

/// Of what expires or is delayed, in ms: long enough for another primary to come meanwhile.
const LONGEST_LIFE_MS: u64 = 3_000;

const MOST_PARTS: u8 = 4;
const LONGEST_BURST: usize = 10;

/// A message that is about to be sent.
pub(super) struct Draft {
    exchange: &'static str,
    routing_key: &'static str,
    label: Label,
    properties: Bytes,
}

impl Draft {
    /// A persistent message straight to a queue.
    pub(super) fn to(queue: &'static str, id: MessageId) -> Self {
        Self { exchange: "", routing_key: queue, label: Label { id, attempt: 0 }, properties: persistent() }
    }
}

impl World {
    pub(super) fn start_publishing(&mut self, key: SessionKey) {
        for message in std::mem::take(&mut self.channel(key).to_send_again) {
            if let Some(draft) = self.next_attempt(message) {
                self.send(key, draft);
            }
        }
        self.later(key, Action::Publish, 1..20);
    }

    /// Sends one command of a large message at a time, so that faults and other channels come between its parts.
    pub(super) fn publish(&mut self, key: SessionKey) {
        let Some(session) = self.session(key) else { return };
        if session.uploading.is_empty() && session.unconfirmed.len() < WINDOW {
            if self.plan.workload.bounded_queues && self.rng.random_bool(0.05) {
                self.send_burst(key);
            } else if self.plan.workload.changes_topology && self.rng.random_bool(0.2) {
                self.say(key, replace_queue(key.number));
            } else if let Some(draft) = self.next_draft() {
                self.expect_confirm(key, draft.label.id);
                let commands = self.commands_of(draft);
                if let Some(session) = self.session(key) {
                    session.uploading.extend(commands);
                }
            }
        } else if session.uploading.is_empty() && session.unconfirmed.len() < 2 * WINDOW {
            // The primary may have been replaced, and needs no backup to drop this message.
            let draft = self.unroutable();
            self.send(key, draft);
        }
        if let Some(command) = self.session(key).and_then(|session| session.uploading.pop_front()) {
            self.say(key, vec![command]);
        }
        let every = self.plan.publish_every.as_millis() as u64;
        self.later(key, Action::Publish, every / 2..every * 3 / 2 + 1);
    }

    fn send_burst(&mut self, key: SessionKey) {
        let queue = if self.rng.random_bool(0.6) { RING } else { REFUSING };
        for _ in 0..self.rng.random_range(1..=LONGEST_BURST) {
            let message = self.ledger.publish(&[queue]);
            self.send(key, Draft::to(queue, message));
        }
    }

    fn next_draft(&mut self) -> Option<Draft> {
        if self.plan.workload.delays && self.rng.random_bool(0.2) {
            let delay = Duration::from_millis(self.rng.random_range(1..LONGEST_LIFE_MS));
            let message = self.ledger.publish_timed(DUE, self.schedule.now + delay);
            return Some(Draft { exchange: DELAYING, properties: delayed(delay), ..Draft::to(DUE, message) });
        }
        if self.rng.random_bool(0.1) {
            let lives = Duration::from_millis(self.rng.random_range(0..LONGEST_LIFE_MS));
            let message = self.ledger.publish_timed(TIMED, self.schedule.now + lives);
            return Some(Draft { properties: expiring(lives), ..Draft::to(TIMED, message) });
        }
        if self.rng.random_bool(0.05) {
            return Some(self.unroutable());
        }
        if self.rng.random_bool(0.1) {
            let message = self.ledger.publish_once();
            return self.next_attempt(message);
        }
        let queue = match self.rng.random_range(0..10) {
            0 | 1 => return Some(Draft { exchange: FANOUT, ..Draft::to("", self.ledger.publish(&WORK)) }),
            2 | 3 => PILE,
            n => WORK[n % 2],
        };
        Some(Draft::to(queue, self.ledger.publish(&[queue])))
    }

    fn unroutable(&mut self) -> Draft {
        Draft::to("nowhere", self.ledger.publish(&[]))
    }

    /// Of a message that is sent until it is confirmed.
    fn next_attempt(&mut self, id: MessageId) -> Option<Draft> {
        let (queue, attempt) = self.ledger.attempt(id)?;
        let (exchange, routing_key) = if queue == ONCE[0] { ("", queue) } else { (ONCE_EXCHANGE, "") };
        Some(Draft { exchange, routing_key, label: Label { id, attempt }, properties: keyed(id) })
    }

    /// Sends the whole message at once. Returns the tag of its confirm.
    pub(super) fn send(&mut self, key: SessionKey, draft: Draft) -> Option<u64> {
        let tag = self.expect_confirm(key, draft.label.id);
        let commands = self.commands_of(draft);
        self.say(key, commands);
        tag
    }

    fn expect_confirm(&mut self, key: SessionKey, message: MessageId) -> Option<u64> {
        let epoch = self.witness.committed_epoch();
        let session = self.session(key)?;
        session.last_tag += 1;
        session.first_tags.entry(epoch).or_insert(session.last_tag);
        session.unconfirmed.insert(session.last_tag, message);
        Some(session.last_tag)
    }

    /// One publish, which the commands of a large message precede now and then.
    pub(super) fn commands_of(&mut self, draft: Draft) -> Vec<Command> {
        // A mark's confirm has to show that the acknowledgements before it are committed.
        let is_mark = draft.routing_key == MARKS;
        let properties = if is_mark { draft.properties } else { self.choose_mode(draft.label.id, draft.properties) };
        let head = Publish {
            exchange: ShortStr::from_static(draft.exchange),
            routing_key: ShortStr::from_static(draft.routing_key),
            mandatory: false,
            immediate: false,
            properties,
            body: Body::default(),
        };
        let is_large = self.rng.random_bool(self.plan.workload.large_share);
        let parts = if is_large { self.rng.random_range(1..=MOST_PARTS) } else { 0 };
        let mut chunk = |number| draft.label.chunk(number, self.rng.random_range(0..self.plan.largest_body) as u16);
        let mut commands = Vec::from_iter(is_large.then(|| Command::PublishBegin(head.clone())));
        commands.extend((0..parts).map(|number| Command::PublishPart { body: chunk(number) }));
        commands.push(Command::BasicPublish(Publish { body: chunk(parts), ..head }));
        commands
    }

    pub(super) fn hear_confirm(&mut self, key: SessionKey, tag: u64, multiple: bool) {
        let (queue, is_calm) = (self.channel(key).kind.queue(), self.is_calm);
        self.channel(key).is_served |= is_calm;
        for (tag, message) in self.confirmed_by(key, tag, multiple) {
            let Some(session) = self.session(key) else { return };
            session.unconfirmed.remove(&tag);
            let settled = session.marks.remove(&tag).unwrap_or_default();
            self.ledger.confirm(message);
            self.note_if_mixed(Situation::MixedConfirm);
            settled.into_iter().for_each(|message| self.ledger.settle(message, queue));
        }
    }

    /// The unconfirmed publishes that a confirm covers, with their tags.
    pub(super) fn confirmed_by(&mut self, key: SessionKey, tag: u64, multiple: bool) -> Vec<(u64, MessageId)> {
        let Some(session) = self.session(key) else { return Vec::new() };
        let first = if multiple { 0 } else { tag };
        session.unconfirmed.range(first..=tag).map(|(tag, message)| (*tag, *message)).collect()
    }

    pub(super) fn hear_refusal(&mut self, key: SessionKey, tag: u64) -> Result<(), String> {
        let message = self.session(key).and_then(|session| session.unconfirmed.remove(&tag));
        self.counts.clients.refused += 1;
        self.ledger.refuse(message.ok_or("a publish was refused that was not waiting for its confirm")?)
    }
}
