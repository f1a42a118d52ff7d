//! Acknowledgements, rejections and transactions.
//!
//! The library knows every unsettled delivery, so it never sends a tag that the broker would refuse, or that now
//! belongs to another message.

use std::collections::{BTreeMap, BTreeSet};

use understudy_protocol::extension::Extension;
use understudy_protocol::xa::{XaCode, XaRequest, Xid};
use understudy_protocol::{DeliveryTag, GotMessage, Method, basic, tx};

use super::channel::{Answer, ChannelState, Mode, Reply};
use super::outbox::Outbox;
use crate::error::{Error, Result};

/// Identifies a delivery. Tags restart in every session; the generation tells the sessions apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    generation: u64,
    tag: DeliveryTag,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settlement {
    Ack,
    Requeue,
    Discard,
}

/// The way in which a delivery arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Get,
    Consumer(u64),
}

#[derive(Debug, Default)]
pub(super) struct Unsettled {
    generation: u64,
    tags: BTreeMap<DeliveryTag, Source>,
    /// The sources whose deliveries the application held when a session ended.
    stale: BTreeSet<Source>,
}

/// The work since the last commit or rollback.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// The application has published or settled something.
    is_open: bool,
    /// A part of the work was lost with a session, so the rest must not be committed.
    is_interrupted: bool,
    /// Settled by the application.
    settled: Vec<(DeliveryTag, Source)>,
    /// Requeued by the library, because the application will never see them.
    abandoned: Vec<DeliveryTag>,
    /// Set while the application holds a [`Branch`](crate::Branch) for this transaction.
    branch: Option<BranchPhase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BranchPhase {
    Active,
    Ended,
}

impl Ticket {
    pub(crate) fn tag(self) -> DeliveryTag {
        self.tag
    }
}

impl Settlement {
    fn method(self, delivery_tag: DeliveryTag) -> Method {
        match self {
            Self::Ack => basic::Ack { delivery_tag, multiple: false }.into(),
            Self::Requeue => basic::Reject { delivery_tag, requeue: true }.into(),
            Self::Discard => basic::Reject { delivery_tag, requeue: false }.into(),
        }
    }
}

impl Unsettled {
    pub(super) fn ticket(&self, tag: DeliveryTag) -> Ticket {
        Ticket { generation: self.generation, tag }
    }

    /// The application now holds the delivery.
    pub(super) fn add(&mut self, tag: DeliveryTag, source: Source) -> Ticket {
        self.tags.insert(tag, source);
        self.ticket(tag)
    }

    pub(super) fn invalidate(&mut self) {
        self.generation += 1;
        self.stale.extend(std::mem::take(&mut self.tags).into_values());
    }
}

impl Transaction {
    pub(super) fn begin(&mut self) {
        self.is_open = true;
    }

    /// The session is lost, and with it the work so far.
    pub(super) fn interrupt(&mut self) {
        *self = Self { is_open: self.is_open, is_interrupted: self.is_open, branch: self.branch, ..Self::default() };
    }
}

impl ChannelState {
    /// Settles a delivery and, if `multiple`, the earlier unsettled ones from the same source.
    pub(crate) fn settle(&mut self, ticket: Ticket, how: Settlement, multiple: bool, out: &mut Outbox) -> Result<()> {
        self.check_takes_work()?;
        if ticket.generation != self.unsettled.generation {
            return self.settle_stale(how);
        }
        let source = *self.unsettled.tags.get(&ticket.tag).ok_or(Error::AlreadySettled)?;
        // The application means the deliveries from before the failover too, so its transaction may hold work for both copies.
        if multiple && self.unsettled.stale.remove(&source) && matches!(self.mode, Mode::Transactional(_)) {
            self.settle_stale(how)?;
        }
        let first = if multiple { DeliveryTag(0) } else { ticket.tag };
        for (tag, source) in self.unsettled.tags.extract_if(first..=ticket.tag, |_, it| *it == source) {
            out.push_method(self.id, how.method(tag));
            if let Mode::Transactional(transaction) = &mut self.mode {
                transaction.begin();
                transaction.settled.push((tag, source));
            }
        }
        Ok(())
    }

    /// Requeues the message of a `get` that was cancelled after its reply had arrived.
    pub(crate) fn abandon(&mut self, ticket: Ticket, out: &mut Outbox) {
        if ticket.generation == self.unsettled.generation && self.unsettled.tags.remove(&ticket.tag).is_some() {
            self.requeue(vec![ticket.tag], out);
        }
    }

    pub(crate) fn commit(&mut self, out: &mut Outbox) -> Result<Answer> {
        let transaction = self.take_transaction()?;
        if !transaction.is_interrupted {
            return Ok(self.call(tx::Commit {}, out));
        }
        Ok(self.discard_interrupted(transaction, Error::RolledBack, out))
    }

    pub(crate) fn rollback(&mut self, out: &mut Outbox) -> Result<Answer> {
        let transaction = self.take_transaction()?;
        let answer = self.call(tx::Rollback {}, out);
        self.unsettled.tags.extend(transaction.settled);
        self.requeue(transaction.abandoned, out);
        Ok(answer)
    }

    pub(crate) fn start_branch(&mut self, xid: Xid, timeout_s: u32, out: &mut Outbox) -> Result<()> {
        match &self.mode {
            Mode::Transactional(transaction) if transaction.branch.is_some() => return Err(branch_in_progress()),
            Mode::Transactional(transaction) if transaction.is_open => {
                return Err(Error::invalid(
                    "the channel has work outside a branch; call tx_commit or tx_rollback first",
                ));
            }
            Mode::Transactional(_) => {}
            _ => drop(self.select_transactions(out)?),
        }
        let branch = Some(BranchPhase::Active);
        self.mode = Mode::Transactional(Transaction { is_open: true, branch, ..Transaction::default() });
        out.push_method(self.id, Extension::Xa(XaRequest::Start { xid, timeout_s }));
        Ok(())
    }

    pub(crate) fn end_branch(&mut self) {
        if let Mode::Transactional(Transaction { branch: Some(phase), .. }) = &mut self.mode {
            *phase = BranchPhase::Ended;
        }
    }

    /// Sends the request that ends the branch's transaction.
    pub(crate) fn finish_branch(&mut self, request: XaRequest, out: &mut Outbox) -> Result<Answer> {
        if let Mode::Transactional(transaction) = &mut self.mode {
            transaction.branch = None;
        }
        let transaction = self.take_transaction()?;
        if !transaction.is_interrupted {
            return Ok(self.call(Extension::Xa(request), out));
        }
        let text = "a failover interrupted the branch; repeat the transaction".to_owned();
        Ok(self.discard_interrupted(transaction, Error::Xa { code: XaCode::RolledBack, text }, out))
    }

    /// Refuses publishes and settlements after the end of a branch.
    pub(crate) fn check_takes_work(&self) -> Result<()> {
        match self.mode {
            Mode::Transactional(Transaction { branch: Some(BranchPhase::Ended), .. }) => {
                Err(Error::invalid("the channel's XA branch has ended; prepare it or roll it back first"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn handle_got(&mut self, message: GotMessage, out: &mut Outbox) {
        let ticket = self.unsettled.add(message.delivery_tag, Source::Get);
        if !self.try_answer(Reply::Got(ticket, message)) {
            self.abandon(ticket, out);
        }
    }

    pub(super) fn acknowledge(&self, tag: DeliveryTag, out: &mut Outbox) {
        out.push_method(self.id, Settlement::Ack.method(tag));
    }

    /// Requeues deliveries that the application does not hold. In a local transaction, this takes effect at its end.
    pub(super) fn requeue(&mut self, tags: Vec<DeliveryTag>, out: &mut Outbox) {
        if tags.is_empty() || self.check_open().is_err() {
            return;
        }
        if matches!(self.mode, Mode::Transactional(Transaction { branch: Some(_), .. })) {
            // As a part of the branch, they would be withheld until its decision.
            return out.push_method(self.id, Extension::Release { tags });
        }
        tags.iter().for_each(|tag| out.push_method(self.id, Settlement::Requeue.method(*tag)));
        match &mut self.mode {
            Mode::Transactional(transaction) if transaction.is_open => transaction.abandoned.extend(tags),
            Mode::Transactional(_) => drop(self.call(tx::Commit {}, out)),
            _ => {}
        }
    }

    /// The work from before the failover is gone. Discards the later work, and lets its deliveries come again too.
    fn discard_interrupted(&mut self, transaction: Transaction, verdict: Error, out: &mut Outbox) -> Answer {
        let answer = self.call_with_verdict(tx::Rollback {}.into(), Some(verdict), out);
        let settled = transaction.settled.into_iter().map(|(tag, _)| tag);
        self.requeue(settled.chain(transaction.abandoned).collect(), out);
        answer
    }

    /// The broker requeued the message when its session ended.
    fn settle_stale(&mut self, how: Settlement) -> Result<()> {
        match (&mut self.mode, how) {
            (_, Settlement::Requeue) => Ok(()),
            (Mode::Transactional(transaction), _) => {
                (transaction.is_open, transaction.is_interrupted) = (true, true);
                Ok(())
            }
            _ => Err(Error::StaleDelivery),
        }
    }

    fn take_transaction(&mut self) -> Result<Transaction> {
        match &mut self.mode {
            Mode::Transactional(transaction) if transaction.branch.is_some() => Err(branch_in_progress()),
            Mode::Transactional(transaction) => Ok(std::mem::take(transaction)),
            _ => Err(Error::invalid("the channel is not transactional; call tx_select first")),
        }
    }
}

fn branch_in_progress() -> Error {
    Error::invalid("the channel has an XA branch; prepare, commit or roll back that branch first")
}
