//! The transactional channel. Each transaction settles some deliveries from the inbox and publishes some messages, most of them
//! to the inbox again. It stays open for a moment and is then committed or rolled back. The checks are in `transactions`.

use rand::Rng;
use understudy_core::{Command, DeliveryTag};

use super::publisher::Draft;
use super::{Action, SessionKey};
use crate::ledger::{Delivery, INBOX, MessageId, OUTBOX};
use crate::transactions::{Part, TransactionId};
use crate::world::World;

/// Settlements, and as many publishes, in one transaction.
const MOST_PARTS: usize = 3;

pub(super) struct OpenTransaction {
    id: TransactionId,
    pub(super) published: Vec<MessageId>,
    /// By delivery tag. A rollback makes them outstanding again.
    settled: Vec<(u64, MessageId)>,
}

impl World {
    pub(super) fn begin_transaction(&mut self, key: SessionKey) {
        let (settles, publishes) = (self.rng.random_range(0..=MOST_PARTS), self.rng.random_range(0..=MOST_PARTS));
        let Some(session) = self.session(key) else { return };
        // The newest first, so that rejections overtake older deliveries.
        let settled: Vec<_> = std::iter::from_fn(|| session.outstanding.pop_last()).take(settles).collect();
        let (mut commands, mut parts, mut published) = (Vec::new(), Vec::new(), Vec::new());
        let epoch = self.epoch_of(key.client);
        for &(tag, message) in &settled {
            let delivery_tag = DeliveryTag(tag);
            let delivery = Delivery { epoch, number: self.ledger.deliveries(message, INBOX) };
            let (command, part) = match self.rng.random_range(0..10) {
                0 => (Command::BasicReject { delivery_tag, requeue: true }, None),
                1..=4 => {
                    (Command::BasicReject { delivery_tag, requeue: false }, Some(Part::Reject { message, delivery }))
                }
                _ => (Command::BasicAck { delivery_tag, multiple: false }, Some(Part::Ack { message, delivery })),
            };
            if part.is_some() {
                self.ledger.release(message, INBOX);
            }
            commands.push(command);
            parts.extend(part);
        }
        for _ in 0..publishes {
            let queue = if self.rng.random_bool(0.8) { INBOX } else { OUTBOX };
            let message = self.ledger.publish(&[queue]);
            commands.extend(self.commands_of(Draft::to(queue, message)));
            parts.push(Part::Publish { message, queue });
            published.push(message);
        }
        let id = self.transactions.begin(parts);
        if let Some(session) = self.session(key) {
            session.transaction = Some(OpenTransaction { id, published, settled });
        }
        self.say(key, commands);
        self.later(key, Action::EndTransaction, 0..30);
    }

    pub(super) fn end_transaction(&mut self, key: SessionKey) {
        let Some(id) = self.session(key).and_then(|session| Some(session.transaction.as_ref()?.id)) else { return };
        if self.rng.random_bool(0.1) {
            return self.say(key, vec![Command::TxRollback]);
        }
        self.transactions.send_commit(id);
        self.say(key, vec![Command::TxCommit]);
    }

    pub(super) fn hear_commit_ok(&mut self, key: SessionKey) {
        let Some(transaction) = self.session(key).and_then(|session| session.transaction.take()) else { return };
        self.transactions.confirm(transaction.id);
        transaction.published.into_iter().for_each(|message| self.ledger.confirm(message));
        self.counts.clients.committed += 1;
        self.later(key, Action::BeginTransaction, 0..80);
    }

    pub(super) fn hear_rollback_ok(&mut self, key: SessionKey) {
        let Some(session) = self.session(key) else { return };
        let Some(transaction) = session.transaction.take() else { return };
        session.outstanding.extend(transaction.settled);
        self.transactions.roll_back(transaction.id);
        self.counts.clients.rolled_back += 1;
        self.later(key, Action::BeginTransaction, 0..80);
    }
}
