//! Keeps the open transactions of all channels within their limits, and tracks those that are written but not committed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use understudy_protocol::DeliveryTag;
use understudy_record::branch::Xid;
use understudy_record::{Index, Quota, VhostId};

use crate::bounds::{
    MAX_OPEN_TRANSACTIONS_BYTES, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_COPIES, MAX_TRANSACTION_MESSAGES,
};
use crate::context::Context;
use crate::error::{self, Failure, precondition_failed};
use crate::memory::{ENTRY_BYTES, SHARE_FACTOR, is_within_share};
use crate::primary::connections::connection::{Channel, Charge, HeldPublish, OpenBranch, Transaction};
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::origin::Origin;
use crate::primary::connections::table::Connections;
use crate::queue::entry::message_bytes;
use crate::routing::batch::RoutedMessage;
use crate::state::parameters::QuotaTable;
use crate::state::parts::part_bytes;

/// Approximate memory of a held message beside its body and properties, in bytes.
const HELD_OVERHEAD_BYTES: u64 = 256;

/// Each queue after the first takes an ID now, and an entry at the commit, which never waits for memory.
const FURTHER_TARGET_BYTES: u64 = 8 + ENTRY_BYTES;

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// Channels in transactional mode.
    channels: usize,
    /// Memory charged for their messages, in total and by virtual host. No entry is 0.
    bytes: u64,
    by_vhost: BTreeMap<VhostId, Charge>,
    quotas: QuotaTable,
    /// The first record and the decision of each uncommitted transaction. The caller bounds the records in flight.
    uncommitted: VecDeque<(Index, Index)>,
    /// The deadlines of the branches that are not prepared.
    timeouts: BTreeSet<(Duration, Origin)>,
}

impl Transactions {
    /// Whether any channel is in transactional mode. Publishing then has to look at its own.
    pub(crate) fn are_in_use(&self) -> bool {
        self.channels > 0
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn bytes_of(&self, vhost: VhostId) -> u64 {
        self.by_vhost.get(&vhost).map_or(0, |charge| charge.memory)
    }

    pub(crate) fn set_quotas(&mut self, quotas: QuotaTable) {
        self.quotas = quotas;
    }

    pub(crate) fn select(&mut self, channel: &mut Channel) -> Result<(), Failure> {
        if channel.confirms.is_some() {
            return Err(precondition_failed("cannot switch from confirm to tx mode"));
        }
        self.channels += usize::from(channel.transaction.is_none());
        channel.transaction.get_or_insert_default();
        Ok(())
    }

    /// Holds a publish until the commit. Fails if that would exceed a limit.
    pub(crate) fn hold_publish(
        &mut self,
        channel: &mut Channel,
        vhost: VhostId,
        mut held: HeldPublish,
        cx: &Context,
    ) -> Result<(), Failure> {
        let Some(transaction) = &mut channel.transaction else { return Ok(()) };
        let RoutedMessage { message, targets, .. } = &held.routed;
        let parts = message.parts.as_deref().unwrap_or_default();
        let bytes = HELD_OVERHEAD_BYTES + (message.properties.len() + message.body.len() + size_of_val(parts)) as u64;
        if transaction.published.len() >= MAX_TRANSACTION_MESSAGES || transaction.bytes + bytes > MAX_TRANSACTION_BYTES
        {
            return Err(error::transaction_too_large(MAX_TRANSACTION_MESSAGES, MAX_TRANSACTION_BYTES));
        }
        if transaction.copies + targets.len() > MAX_TRANSACTION_COPIES {
            return Err(error::transaction_too_wide(MAX_TRANSACTION_COPIES));
        }
        let charge = bytes + targets.len().saturating_sub(1) as u64 * FURTHER_TARGET_BYTES;
        let alone = MAX_OPEN_TRANSACTIONS_BYTES.min(cx.transaction_allowance / (SHARE_FACTOR + 1) * SHARE_FACTOR);
        // Waiting would not help, because only a commit frees this memory.
        if !is_within_share(self.bytes_of(vhost) + charge, self.bytes + charge, alone) {
            return Err(error::too_many_transactions(self.bytes_of(vhost)));
        }
        let stored: u64 = u64::from(message_bytes(message)) * targets.len() as u64;
        if !self.quotas.is_empty() {
            self.check_quotas(vhost, Charge { memory: charge, stored })?;
        }
        self.bytes += charge;
        let (_, own) = transaction.charge.get_or_insert((vhost, Charge::default()));
        for total in [own, self.by_vhost.entry(vhost).or_default()] {
            total.memory += charge;
            total.stored += stored;
        }
        transaction.bytes += bytes;
        transaction.copies += targets.len();
        transaction.part_bytes += part_bytes(parts);
        held.routed.message = message.detached();
        transaction.published.push(held);
        Ok(())
    }

    /// A commit never waits, so the open transactions must fit each quota by themselves. The backlog does not count here, or a
    /// worker could not commit the acknowledgements that shrink it.
    fn check_quotas(&self, vhost: VhostId, added: Charge) -> Result<(), Failure> {
        let held: Charge = self.by_vhost.get(&vhost).copied().unwrap_or_default();
        for (quota, bytes) in
            [(Quota::Memory, held.memory + added.memory), (Quota::StoredBytes, held.stored + added.stored)]
        {
            if let Some(limit) = self.quotas.get(&(vhost, quota)).filter(|limit| bytes > **limit) {
                return Err(precondition_failed(format!(
                    "the open transactions of this vhost would exceed its {} quota of {limit} bytes; commit more often, \
                     or raise the quota",
                    quota.name()
                )));
            }
        }
        Ok(())
    }

    /// Ends the channel's transaction and begins the next.
    pub(crate) fn take(&mut self, channel: &mut Channel) -> Result<Transaction, Failure> {
        let transaction = channel.transaction.as_deref_mut().map(std::mem::take);
        let transaction = transaction.ok_or_else(|| precondition_failed("channel is not transactional"))?;
        self.forget(&transaction);
        Ok(transaction)
    }

    /// Takes the transaction of a channel that has closed.
    pub(crate) fn close(&mut self, channel: &mut Channel) -> Option<Box<Transaction>> {
        let transaction = channel.transaction.take()?;
        self.channels -= 1;
        self.forget(&transaction);
        Some(transaction)
    }

    fn forget(&mut self, transaction: &Transaction) {
        self.refund(transaction.charge);
        transaction.branch.iter().for_each(|branch| _ = self.timeouts.remove(&branch.timer));
    }

    fn refund(&mut self, charge: Option<(VhostId, Charge)>) {
        let Some((vhost, Charge { memory, stored })) = charge else { return };
        self.bytes -= memory;
        let total: &mut Charge = self.by_vhost.entry(vhost).or_default();
        total.memory -= memory;
        total.stored -= stored;
        if total.memory == 0 {
            self.by_vhost.remove(&vhost);
        }
    }

    pub(crate) fn start_branch(
        &mut self,
        channel: &mut Channel,
        origin: Origin,
        xid: Xid,
        deadline: Duration,
    ) -> Result<(), Failure> {
        let transaction = channel.transaction.as_deref_mut().filter(|it| it.branch.is_none());
        let transaction = transaction
            .ok_or_else(|| precondition_failed("an XA branch needs a transactional channel without another branch"))?;
        transaction.branch = Some(OpenBranch { xid, has_timed_out: false, timer: (deadline, origin) });
        self.timeouts.insert((deadline, origin));
        Ok(())
    }

    pub(crate) fn pop_overdue(&mut self, now: Duration) -> Option<Origin> {
        self.timeouts.first().filter(|(deadline, _)| *deadline <= now)?;
        self.timeouts.pop_first().map(|(_, origin)| origin)
    }

    /// Takes the publishes and deliveries of the channel's branch. Its delivery tags stay valid after a `tx.rollback`.
    pub(crate) fn time_out(&mut self, channel: &mut Channel) -> (Vec<HeldPublish>, Vec<Unacked>) {
        let Some(transaction) = channel.transaction.as_deref_mut() else { return Default::default() };
        transaction.branch.iter_mut().for_each(|branch| branch.has_timed_out = true);
        self.refund(transaction.charge.take());
        (transaction.bytes, transaction.part_bytes, transaction.copies) = (0, 0, 0);
        let deliveries =
            transaction.settled.iter_mut().map(|(_, unacked, _)| std::mem::replace(unacked, Unacked::VOID));
        (std::mem::take(&mut transaction.published), deliveries.collect())
    }

    pub(crate) fn note_written(&mut self, first: Index, decision: Index) {
        if first < decision {
            self.uncommitted.push_back((first, decision));
        }
    }

    /// The highest index up to `committed` that is not in the middle of a transaction.
    pub(crate) fn round_down(&mut self, committed: Index) -> Index {
        while self.uncommitted.pop_front_if(|(_, decision)| *decision <= committed).is_some() {}
        self.uncommitted.front().map_or(committed, |(first, _)| committed.min(first.previous()))
    }

    pub(crate) fn assert_consistent(&self, connections: &Connections) {
        let open = || connections.channels().filter_map(Channel::transaction);
        assert_eq!(self.channels, open().count(), "channels in transactional mode");
        let charged: u64 = open().filter_map(|transaction| transaction.charge).map(|(_, it)| it.memory).sum();
        assert_eq!(
            [self.bytes, self.by_vhost.values().map(|it| it.memory).sum()],
            [charged; 2],
            "bytes of transactions"
        );
    }
}

/// Holds an ack, nack or reject until the channel's transaction commits.
pub(crate) fn hold_settlement(
    channel: &mut Channel,
    tag: DeliveryTag,
    multiple: bool,
    settlement: Settlement,
) -> Result<(), Failure> {
    let Channel { transaction: Some(transaction), deliveries, .. } = channel else { return Ok(()) };
    let taken = if multiple { deliveries.take_up_to(tag)? } else { vec![(tag.0, deliveries.take_one(tag)?)] };
    transaction.settled.extend(taken.into_iter().map(|(tag, unacked)| (tag, unacked, settlement)));
    Ok(())
}
