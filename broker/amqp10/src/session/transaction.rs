//! The work of a session's open transactions. The broker sees none of it before the commit.

use std::collections::{BTreeMap, BTreeSet};

use fe2o3_amqp_types::transaction::TransactionError;
use understudy_protocol::{ChannelId, Publish};

use super::settlements::{Ending, Settlements, Unsettled, Verdict};
use crate::address::{Address, topic_exchange};
use crate::broker::Broker;
use crate::error::{Error, error, invalid, over_limit};
use crate::limits::MAX_TRANSACTIONS;

#[derive(Default)]
pub(super) struct Transactions(BTreeMap<Vec<u8>, Transaction>);

#[derive(Default)]
pub(super) struct Transaction {
    /// The handle of the link that has declared it.
    coordinator: u32,
    messages: Vec<Publish>,
    targets: BTreeSet<Address>,
    /// By delivery ID. The flag says whether the client has settled the delivery.
    verdicts: BTreeMap<u32, (Unsettled, Verdict, bool)>,
    bytes: usize,
    ending: Ending,
    /// Why it can only be rolled back.
    failure: Option<Error>,
}

impl Transactions {
    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|transaction| transaction.bytes).sum()
    }

    pub(super) fn declare(&mut self, serial: u64, coordinator: u32) -> Result<Vec<u8>, Error> {
        if self.0.len() >= MAX_TRANSACTIONS {
            return Err(over_limit(format!("a session may have {MAX_TRANSACTIONS} open transactions")));
        }
        self.0.insert(serial.to_be_bytes().into(), Transaction { coordinator, ..Transaction::default() });
        Ok(serial.to_be_bytes().into())
    }

    pub(super) fn find(&mut self, id: &[u8]) -> Result<&mut Transaction, Error> {
        self.0.get_mut(id).ok_or_else(unknown)
    }

    pub(super) fn take(&mut self, id: &[u8]) -> Result<Transaction, Error> {
        self.0.remove(id).ok_or_else(unknown)
    }

    pub(super) fn roll_back_link(&mut self, coordinator: u32, settlements: &mut Settlements) {
        self.0.extract_if(.., |_, it| it.coordinator == coordinator).for_each(|(_, it)| it.roll_back(settlements));
    }

    /// The shared channel has failed, so the broker has requeued its deliveries.
    pub(super) fn forget_deliveries(&mut self, cause: &Error) {
        for transaction in self.0.values_mut().filter(|transaction| !transaction.verdicts.is_empty()) {
            transaction.verdicts.clear();
            transaction.fail(cause);
        }
    }
}

impl Transaction {
    /// The targets whose deletion would fail the shared channel. The broker refuses a branch with a missing queue without that.
    pub(super) fn targets_to_check(&self) -> impl Iterator<Item = &Address> {
        self.targets
            .iter()
            .filter(|it| self.is_local() || matches!(it, Address::Exchange { name, .. } if *name != topic_exchange()))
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

    pub(super) fn failure(&self) -> Option<Error> {
        self.failure.clone()
    }

    pub(super) fn add_message(&mut self, address: &Address, publish: Publish) {
        self.targets.insert(match address {
            Address::Queue { name, .. } => Address::Queue { name: name.clone(), creates: None },
            _ => Address::Exchange { name: publish.exchange.clone(), key: None },
        });
        self.bytes += size_of::<Publish>() + publish.properties.as_bytes().len() + publish.body.len();
        // A slice would keep the whole read buffer in memory.
        let body = bytes::Bytes::copy_from_slice(&publish.body.to_contiguous()).into();
        self.messages.push(Publish { mandatory: publish.exchange.is_empty(), body, ..publish });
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
        discharge: Option<u32>,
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
    error(TransactionError::UnknownId, "this session has no such transaction; a transaction cannot span sessions")
}
