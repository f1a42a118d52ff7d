//! The work of a connection's open transactions. The broker sees none of it before the commit.

use std::collections::{BTreeMap, BTreeSet};

use fe2o3_amqp_types::transaction::TransactionError;
use understudy_protocol::{ChannelId, Publish};

use super::coordinator::Discharge;
use super::settlements::{Ending, Settlements, Unsettled, Verdict};
use crate::address::{Address, topic_exchange};
use crate::broker::Broker;
use crate::error::{Error, error, invalid, over_limit};
use crate::limits::{MAX_BLOCKED_COMMIT_BYTES, MAX_OPEN_BYTES, MAX_TRANSACTION_BYTES, MAX_TRANSACTIONS};

#[derive(Default)]
pub(crate) struct Transactions {
    by_id: BTreeMap<Vec<u8>, Transaction>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Transaction {
    /// The session and the handle of the link that has declared it.
    coordinator: (u16, u32),
    /// The session whose deliveries it settles. The broker commits the work of only one channel at a time.
    receiver: Option<u16>,
    messages: Vec<Publish>,
    targets: BTreeSet<Address>,
    /// By delivery ID. The flag says whether the client has settled the delivery.
    verdicts: BTreeMap<u32, (Unsettled, Verdict, bool)>,
    bytes: usize,
    /// The bodies that the broker would keep in memory.
    whole_bytes: usize,
    ending: Ending,
    /// Why it can only be rolled back.
    failure: Option<Error>,
}

impl Transactions {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn declare(&mut self, serial: u64, coordinator: (u16, u32)) -> Result<Vec<u8>, Error> {
        if self.by_id.values().filter(|it| it.coordinator.0 == coordinator.0).count() >= MAX_TRANSACTIONS {
            return Err(over_limit(format!("a session may have {MAX_TRANSACTIONS} open transactions")));
        }
        self.by_id.insert(serial.to_be_bytes().into(), Transaction { coordinator, ..Transaction::default() });
        Ok(serial.to_be_bytes().into())
    }

    pub(super) fn find(&mut self, id: &[u8]) -> Result<&mut Transaction, Error> {
        self.by_id.get_mut(id).ok_or_else(unknown)
    }

    pub(super) fn add_message(&mut self, id: &[u8], address: &Address, publish: Publish) -> Result<(), Error> {
        let bytes: usize = size_of::<Publish>() + publish.properties.as_bytes().len() + publish.body.len();
        let is_full: bool = self.bytes > MAX_OPEN_BYTES;
        let transaction: &mut Transaction = self.by_id.get_mut(id).ok_or_else(unknown)?;
        if is_full || transaction.whole_bytes > MAX_TRANSACTION_BYTES {
            let text = format!(
                "a transaction may have {MAX_TRANSACTION_BYTES} bytes of messages up to 1 MiB, and those of a connection \
                 {MAX_OPEN_BYTES} bytes in all; commit more often"
            );
            transaction.fail(&over_limit(text));
        }
        if transaction.failure.is_some() {
            transaction.messages = Vec::new();
            self.bytes -= std::mem::take(&mut transaction.bytes);
        } else {
            transaction.add_message(address, publish, bytes);
            self.bytes += bytes;
        }
        Ok(())
    }

    pub(super) fn take(&mut self, id: &[u8]) -> Result<Transaction, Error> {
        self.by_id.remove(id).inspect(|it| self.bytes -= it.bytes).ok_or_else(unknown)
    }

    pub(super) fn take_of(&mut self, coordinator: (u16, u32)) -> Vec<Transaction> {
        let taken = self.by_id.extract_if(.., |_, it| it.coordinator == coordinator).map(|(_, it)| it);
        taken.inspect(|it| self.bytes -= it.bytes).collect()
    }

    /// The session's shared channel has ended, so the broker has requeued its deliveries.
    pub(super) fn forget_deliveries(&mut self, session: u16, cause: &Error) {
        for transaction in self.by_id.values_mut().filter(|it| it.receiver == Some(session)) {
            (transaction.receiver, transaction.verdicts) = (None, BTreeMap::new());
            transaction.fail(cause);
        }
    }
}

impl Transaction {
    /// The targets that may have to be declared again, or whose deletion would fail the shared channel. The broker refuses a
    /// branch with a missing queue without that.
    pub(super) fn targets_to_check(&self) -> impl Iterator<Item = &Address> {
        self.targets.iter().filter(|it| match it {
            _ if self.is_local() => true,
            Address::Exchange { name, .. } => *name != topic_exchange(),
            _ => matches!(it, Address::Queue { creates: Some(_), .. }),
        })
    }

    pub(super) fn is_local(&self) -> bool {
        self.ending == Ending::Local
    }

    pub(super) fn end_as(&mut self, ending: Ending) -> Result<(), Error> {
        if !self.is_local() {
            return Err(invalid("the transaction has an XID already"));
        }
        self.ending = ending;
        Ok(())
    }

    /// Why it cannot be committed now.
    pub(super) fn failure(&self, is_blocked: bool) -> Option<Error> {
        self.failure.clone().or_else(|| {
            (is_blocked && self.bytes > MAX_BLOCKED_COMMIT_BYTES).then(|| {
                over_limit(format!(
                    "publishers are blocked, and it has over {MAX_BLOCKED_COMMIT_BYTES} bytes; try again later"
                ))
            })
        })
    }

    pub(super) fn receiver(&self) -> Option<u16> {
        self.receiver
    }

    /// The requester of a reply may have gone with its temporary queue. That must not fail the worker's every attempt.
    fn add_message(&mut self, address: &Address, publish: Publish, bytes: usize) {
        let is_needed: bool = !address.is_temporary_queue();
        self.targets.insert(match address {
            Address::Queue { .. } if is_needed => address.clone(),
            _ => Address::Exchange { name: publish.exchange.clone(), key: None },
        });
        self.bytes += bytes;
        self.whole_bytes += Some(publish.body.len()).filter(|size| *size <= 1 << 20).unwrap_or(0);
        // A slice would keep the whole read buffer in memory.
        let body = bytes::Bytes::copy_from_slice(&publish.body.to_contiguous()).into();
        self.messages.push(Publish { mandatory: publish.mandatory && is_needed, body, ..publish });
    }

    /// Returns `false`, and fails the transaction, if it has the deliveries of another session.
    pub(super) fn admits(&mut self, session: u16) -> bool {
        let is_own: bool = *self.receiver.get_or_insert(session) == session;
        if !is_own {
            self.fail(&over_limit("a transaction can settle the deliveries of only one session"));
        }
        is_own
    }

    pub(super) fn add_verdict(&mut self, delivery: Unsettled, verdict: Verdict, is_settled: bool) {
        self.verdicts.insert(delivery.id(), (delivery, verdict, is_settled));
    }

    pub(super) fn has_verdict(&self, id: u32) -> bool {
        self.verdicts.contains_key(&id)
    }

    pub(super) fn fail(&mut self, cause: &Error) {
        self.failure.get_or_insert_with(|| cause.clone());
    }

    pub(super) fn commit(
        self,
        channel: ChannelId,
        discharge: Option<Discharge>,
        settlements: &mut Settlements,
        broker: &mut Broker,
    ) {
        settlements.flush(broker);
        self.verdicts
            .into_values()
            .for_each(|(delivery, verdict, is_settled)| settlements.apply(delivery, verdict, is_settled));
        settlements.commit(channel, self.messages, self.ending, discharge, broker);
    }

    /// Its deliveries count as failed.
    pub(super) fn roll_back(self, settlements: &mut Settlements) {
        self.verdicts
            .into_values()
            .for_each(|(delivery, _, is_settled)| settlements.apply(delivery, Verdict::Requeue, is_settled));
    }
}

fn unknown() -> Error {
    error(TransactionError::UnknownId, "this connection has no such transaction")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(body_bytes: usize, count: usize) -> (Transactions, Vec<u8>) {
        let mut all = Transactions::default();
        let id = all.declare(1, (0, 0)).unwrap();
        let (exchange, routing_key, properties) = Default::default();
        let body = bytes::Bytes::from(vec![0; body_bytes]).into();
        let publish = Publish { exchange, routing_key, mandatory: false, immediate: false, properties, body };
        (0..count).for_each(|_| all.add_message(&id, &Address::Topic(Default::default()), publish.clone()).unwrap());
        (all, id)
    }

    #[test]
    fn a_transaction_beyond_a_limit_fails_and_frees_its_messages() {
        for (body_bytes, count, fails) in
            [(1 << 20, 64, false), (1 << 20, 300, true), (8 << 20, 12, false), (8 << 20, 40, true)]
        {
            let (mut all, id) = filled(body_bytes, count);
            assert_eq!((all.bytes() == 0, all.take(&id).unwrap().failure(false).is_some()), (fails, fails));
        }
    }

    #[test]
    fn only_a_large_commit_fails_while_publishers_are_blocked() {
        let fails = |count| {
            let (mut all, id) = filled(1 << 20, count);
            all.take(&id).unwrap().failure(true).is_some()
        };
        assert_eq!([15, 17].map(fails), [false, true]);
    }
}
