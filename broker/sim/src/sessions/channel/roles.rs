//! The work of the channels that use the shared queues.

use std::collections::BTreeMap;

use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};
use understudy_protocol::{DeliveryTag, FieldTable, FieldValue, Properties, basic, confirm, queue, tx};
use understudy_record::ShortStr;

use super::{Answer, Channel, Context, Phase};
use crate::ledger::MessageId;
use crate::report::Situation;
use crate::sessions::ledger::{Fate, Queue, Receipt};

/// A channel with this many unconfirmed messages publishes no more.
const WINDOW: usize = 30;
const PREFETCH: u16 = 6;
const DRAINER_PREFETCH: u16 = 200;
/// Of [`Queue::Bounded`], in messages.
const MAX_LENGTH: i32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sessions) enum Role {
    Publisher,
    /// Also gets, requeues, rejects, recovers and cancels. It answers the messages of [`Queue::Requests`].
    Consumer(Queue),
    NoAckConsumer(Queue),
    /// Settles messages of the queue and publishes to [`Queue::Ordered`], in transactions.
    Transactor(Queue),
    /// Sends requests and receives direct replies.
    Caller,
    /// See `owner`.
    Owner,
    /// Consumes from an unreplicated queue of its own, so a change of primary must end its session.
    Unreplicated,
    /// Acknowledges what is left at the end of a run.
    Drainer(Queue),
}

#[derive(Debug, Default)]
pub(super) struct Transaction {
    published: Vec<MessageId>,
    /// Each with whether it was rejected. They stay held until the commit is sent.
    settled: BTreeMap<DeliveryTag, bool>,
    /// Those of the commit that has not been answered.
    committing: Vec<Receipt>,
}

impl Role {
    /// The shared queue that it takes messages from.
    pub(in crate::sessions) fn queue(self) -> Option<Queue> {
        match self {
            Self::Consumer(queue) | Self::NoAckConsumer(queue) | Self::Transactor(queue) | Self::Drainer(queue) => {
                Some(queue)
            }
            Self::Publisher | Self::Caller | Self::Owner | Self::Unreplicated => None,
        }
    }

    /// The shared queue that it may take messages from without acknowledging them.
    pub(in crate::sessions) fn no_ack_queue(self) -> Option<Queue> {
        match self {
            Self::NoAckConsumer(queue) => Some(queue),
            Self::Consumer(queue) => allows_gets(queue).then_some(queue),
            _ => None,
        }
    }
}

impl Channel {
    /// Where its deliveries come from.
    pub(super) fn source(&self) -> Queue {
        if self.role == Role::Caller {
            Queue::Replies(self.stream)
        } else {
            self.role.queue().unwrap_or(Queue::Private)
        }
    }

    pub(super) fn may_close(&self, cx: &Context<'_>) -> bool {
        let keeps_flags_exact = cx.plan.is_gentle && self.source() == Queue::SessionsOnly;
        !keeps_flags_exact && !matches!(self.role, Role::Drainer(_))
    }

    pub(super) fn set_up(&mut self, cx: &mut Context<'_>) {
        for queue in Queue::SHARED {
            let no_wait = cx.rng.random_bool(0.7);
            self.expected.extend((!no_wait).then_some(Answer::Any(queue::DeclareOk::ID)));
            let declare = queue::Declare { queue: name(queue), durable: true, no_wait, ..Default::default() };
            self.send(queue::Declare { arguments: arguments(queue), ..declare }, cx);
        }
        match self.role {
            Role::Transactor(_) => self.call(tx::Select {}, Answer::Any(tx::SelectOk::ID), cx),
            _ => self.call(confirm::Select { no_wait: false }, Answer::Any(confirm::SelectOk::ID), cx),
        }
        let prefetch_count = if matches!(self.role, Role::Drainer(_)) { DRAINER_PREFETCH } else { PREFETCH };
        self.call(basic::Qos { prefetch_count, ..Default::default() }, Answer::Any(basic::QosOk::ID), cx);
        if self.source() != Queue::Private {
            self.consume(name(self.source()), self.is_no_ack(), cx);
        }
    }

    pub(super) fn work(&mut self, cx: &mut Context<'_>) {
        match self.role {
            _ if self.unconfirmed.len() >= WINDOW => {}
            Role::Publisher => {
                (0..cx.rng.random_range(1..=4)).for_each(|_| self.publish_something(cx));
                if self.phase == Phase::Failing && cx.rng.random_bool(0.5) {
                    self.close_after_failure(cx);
                }
            }
            Role::Consumer(_) | Role::NoAckConsumer(_) => self.work_as_consumer(cx),
            Role::Transactor(_) if self.expected.is_empty() => self.work_in_transaction(cx),
            Role::Caller if cx.rng.random_bool(0.3) => self.publish_to(Queue::Requests, Fate::Unknown, cx),
            Role::Owner | Role::Unreplicated if self.expected.is_empty() => self.work_as_owner(cx),
            _ => {}
        }
    }

    pub(super) fn handle_delivery(
        &mut self,
        tag: DeliveryTag,
        receipt: Receipt,
        properties: &Properties,
        cx: &mut Context<'_>,
    ) -> Result<(), String> {
        self.keep(tag, receipt, (self.is_no_ack(), true), cx)?;
        let prefetched = self.held.values().filter(|(_, is_prefetched)| *is_prefetched).count();
        if prefetched > PREFETCH.into() {
            return Err(format!("a consumer with a prefetch of {PREFETCH} holds {prefetched} messages"));
        }
        match (self.role, properties.reply_to()) {
            (Role::Consumer(Queue::Requests), Some(reply_to)) => {
                let (caller, _) = cx.ledger.origin(receipt.id);
                let reply = cx.ledger.publish(self.stream, Queue::Replies(caller), Fate::Unknown);
                self.publish(reply, ("", reply_to), cx);
            }
            (Role::Consumer(Queue::Requests), None) => return Err(format!("request {} has no reply-to", receipt.id)),
            (Role::Consumer(Queue::Single), _) => cx.ledger.hold_alone(receipt.id, cx.client, self.stream)?,
            (Role::Caller, _) => self.note(Situation::SessionReply, cx),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn handle_commit_ok(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        if let Some(id) = self.unreturned.front().filter(|_| self.phase == Phase::Open) {
            return Err(format!("message {id} was committed and not returned"));
        }
        self.note(Situation::SessionCommit, cx);
        let Transaction { published, committing, .. } = std::mem::take(&mut self.transaction);
        published.into_iter().try_for_each(|id| cx.ledger.learn(id, Fate::Stored))?;
        committing.into_iter().try_for_each(|receipt| cx.ledger.settle(receipt))
    }

    pub(super) fn is_no_ack(&self) -> bool {
        matches!(self.role, Role::NoAckConsumer(_) | Role::Caller | Role::Unreplicated)
    }

    fn publish_to(&mut self, queue: Queue, fate: Fate, cx: &mut Context<'_>) {
        let id = cx.ledger.publish(self.stream, queue, fate);
        self.publish(id, ("", name(queue)), cx);
    }

    fn publish_something(&mut self, cx: &mut Context<'_>) {
        const TARGETS: [Queue; 5] = [Queue::Mixed, Queue::SessionsOnly, Queue::Bounded, Queue::Single, Queue::Ordered];
        // The broker must ignore what follows a channel error.
        let fate = if self.phase == Phase::Failing { Fate::Absent } else { Fate::Unknown };
        match cx.rng.random_range(0..200) {
            0 if self.phase == Phase::Open => {
                self.begin_end(Phase::Failing, cx);
                let id = cx.ledger.publish(self.stream, Queue::Private, Fate::Absent);
                self.publish(id, ("s-missing", ShortStr::EMPTY), cx);
                self.unconfirmed.remove(&self.published);
            }
            1..25 => self.publish_unroutable(("", name(Queue::Private)), cx),
            _ => self.publish_to(*TARGETS.choose(cx.rng).unwrap_or(&Queue::Mixed), fate, cx),
        }
    }

    fn work_as_consumer(&mut self, cx: &mut Context<'_>) {
        let (queue, is_idle) = (self.source(), self.expected.is_empty());
        match cx.rng.random_range(0..100) {
            0..20 if is_idle && self.consumer.is_none() => self.consume(name(queue), self.is_no_ack(), cx),
            20..22 if is_idle => self.cancel(cx),
            22..24 if is_idle => {
                self.release_all(cx);
                self.call(basic::Recover { requeue: true }, Answer::Recovered, cx);
            }
            24..34 if is_idle && allows_gets(queue) => {
                // An ordinary client loses such a message if its connection breaks.
                let no_ack = cx.is_session && cx.rng.random_bool(0.3);
                self.call(basic::Get { queue: name(queue), no_ack }, Answer::Got { no_ack }, cx);
            }
            _ => (0..cx.rng.random_range(1..=3)).for_each(|_| self.settle_something(cx)),
        }
    }

    fn settle_something(&mut self, cx: &mut Context<'_>) {
        let Some(delivery_tag) = self.held.keys().copied().choose(cx.rng) else { return };
        let multiple = cx.rng.random_bool(0.3);
        match cx.rng.random_range(0..10) {
            0 | 1 => {
                self.take_held(delivery_tag, multiple).into_iter().for_each(|receipt| cx.ledger.requeue(receipt));
                self.send(basic::Nack { delivery_tag, multiple, requeue: true }, cx);
            }
            2 if has_dead_letters(self.source()) => {
                let receipts = self.take_held(delivery_tag, false);
                receipts.iter().for_each(|receipt| cx.ledger.reject(*receipt));
                self.settled.extend(receipts);
                self.send(basic::Reject { delivery_tag, requeue: false }, cx);
            }
            _ => self.acknowledge(delivery_tag, multiple, cx),
        }
    }

    fn work_in_transaction(&mut self, cx: &mut Context<'_>) {
        for _ in 0..cx.rng.random_range(1..=3) {
            let unsettled = self.held.keys().copied().filter(|tag| !self.transaction.settled.contains_key(tag));
            match (unsettled.choose(cx.rng), cx.rng.random_range(0..10)) {
                (Some(delivery_tag), 0) => {
                    self.transaction.settled.insert(delivery_tag, true);
                    self.send(basic::Reject { delivery_tag, requeue: false }, cx);
                }
                (Some(delivery_tag), 1..5) => {
                    self.transaction.settled.insert(delivery_tag, false);
                    self.send(basic::Ack { delivery_tag, multiple: false }, cx);
                }
                (_, 5) => self.publish_unroutable(("", name(Queue::Private)), cx),
                _ => {
                    let id = cx.ledger.publish(self.stream, Queue::Ordered, Fate::Absent);
                    self.transaction.published.push(id);
                    self.publish(id, ("", name(Queue::Ordered)), cx);
                }
            }
        }
        match cx.rng.random_range(0..10) {
            0 => {
                self.transaction = Transaction::default();
                self.unreturned.clear();
                self.call(tx::Rollback {}, Answer::Any(tx::RollbackOk::ID), cx);
            }
            1..6 => self.commit(cx),
            _ => {}
        }
    }

    fn commit(&mut self, cx: &mut Context<'_>) {
        for (tag, is_rejected) in std::mem::take(&mut self.transaction.settled) {
            for receipt in self.take_held(tag, false) {
                if is_rejected {
                    cx.ledger.reject(receipt)
                } else {
                    cx.ledger.ack(receipt)
                }
                self.transaction.committing.push(receipt);
            }
        }
        cx.ledger.send_commit(self.transaction.published.clone(), self.transaction.committing.clone());
        self.call(tx::Commit {}, Answer::Committed, cx);
    }
}

fn name(queue: Queue) -> ShortStr {
    ShortStr::from_static(queue.name())
}

fn allows_gets(queue: Queue) -> bool {
    !matches!(queue, Queue::Requests | Queue::Single)
}

fn has_dead_letters(queue: Queue) -> bool {
    matches!(queue, Queue::Mixed | Queue::SessionsOnly)
}

fn arguments(queue: Queue) -> FieldTable {
    let table = FieldTable::new();
    match queue {
        Queue::Bounded => table.with("x-max-length", FieldValue::I32(MAX_LENGTH)).with("x-overflow", "reject-publish"),
        Queue::Single => table.with("x-single-active-consumer", true),
        _ if has_dead_letters(queue) => {
            table.with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", Queue::Dead.name())
        }
        _ => table,
    }
}
