//! Checks that each transaction took effect completely or not at all, and as its client was told.
//!
//! The evidence is complete once the queues are drained: a publish took effect if its message arrived, and a settlement took
//! effect if the settled delivery was the message's last.

use std::collections::BTreeSet;

use crate::ledger::{Delivery, INBOX, INBOX_DEAD, Ledger, MessageId};
use crate::report::ClientCounts;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionId(usize);

/// `delivery` is the settled one, from the inbox. A requeue is no part: it leaves no evidence.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Publish { message: MessageId, queue: &'static str },
    Ack { message: MessageId, delivery: Delivery },
    Reject { message: MessageId, delivery: Delivery },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NotCommitted,
    /// `tx.commit` was sent and not answered.
    InDoubt,
    Confirmed,
}

#[derive(Debug, Default)]
pub(crate) struct Transactions(Vec<(Stage, Vec<Part>)>);

impl Part {
    fn took_effect(self, ledger: &Ledger) -> bool {
        match self {
            Self::Publish { message, queue } => ledger.deliveries(message, queue) > 0,
            Self::Ack { message, delivery } | Self::Reject { message, delivery } => {
                ledger.last_delivery(message, INBOX) == Some(delivery)
            }
        }
    }
}

impl Transactions {
    pub(crate) fn begin(&mut self, parts: Vec<Part>) -> TransactionId {
        self.0.push((Stage::NotCommitted, parts));
        TransactionId(self.0.len() - 1)
    }

    pub(crate) fn send_commit(&mut self, id: TransactionId) {
        self.0[id.0].0 = Stage::InDoubt;
    }

    pub(crate) fn confirm(&mut self, id: TransactionId) {
        self.0[id.0].0 = Stage::Confirmed;
    }

    /// A later transaction may settle the same deliveries, so only the publishes remain as evidence.
    pub(crate) fn roll_back(&mut self, id: TransactionId) {
        self.0[id.0].1.retain(|part| matches!(part, Part::Publish { .. }));
    }

    /// After the queues were drained.
    ///
    /// # Errors
    /// If a transaction took effect in part, or contrary to what its client knows.
    pub(crate) fn check(&self, ledger: &Ledger, counts: &mut ClientCounts) -> Result<(), String> {
        let mut rejected = BTreeSet::new();
        for (number, (stage, parts)) in self.0.iter().enumerate().filter(|(_, (_, parts))| !parts.is_empty()) {
            let (done, undone): (Vec<Part>, Vec<Part>) = parts.iter().partition(|part| part.took_effect(ledger));
            match (stage, done.is_empty(), undone.is_empty()) {
                (_, false, false) => {
                    return Err(format!("transaction {number} took effect in part: {done:?} did, {undone:?} did not"));
                }
                (Stage::Confirmed, true, _) => return Err(format!("transaction {number} got commit-ok and is lost")),
                (Stage::NotCommitted, false, _) => {
                    return Err(format!("transaction {number} took effect without a commit"));
                }
                (Stage::InDoubt, true, _) => counts.in_doubt_undone += 1,
                (Stage::InDoubt, false, _) => counts.in_doubt_kept += 1,
                _ => {}
            }
            rejected.extend(done.into_iter().filter_map(|part| match part {
                Part::Reject { message, .. } => Some(message),
                Part::Publish { .. } | Part::Ack { .. } => None,
            }));
        }
        match rejected.symmetric_difference(&ledger.delivered_from(INBOX_DEAD)).next() {
            Some(id) if rejected.contains(id) => Err(format!("a transaction rejected message {id}, and it is lost")),
            Some(id) => Err(format!("message {id} was dead-lettered, and no transaction that took effect rejected it")),
            None => Ok(()),
        }
    }
}
