//! One channel of an application: its life cycle, and the check that every request gets exactly the answer it must get. The
//! application knows nothing of links or failovers. `roles` and `owner` decide what it asks for.

mod owner;
mod roles;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_protocol::{
    BasicProperties, ChannelId, DeliveryTag, FieldTable, Method, MethodId, Properties, Publish, ReplyCode, basic,
};
use understudy_record::{Body, ShortStr};
use understudy_session::{Request, SessionEvent};

use self::owner::PrivateQueue;
pub(super) use self::roles::Role;
use self::roles::Transaction;
use super::ClientId;
use super::ledger::{Fate, Ledger, Queue, Receipt, Stream};
use super::plan::SessionPlan;
use crate::bodies::Label;
use crate::ledger::MessageId;
use crate::report::{Situation, Situations};

/// What a channel works with during one step, and what it produces.
pub(super) struct Context<'a> {
    pub(super) now: Duration,
    pub(super) client: ClientId,
    pub(super) is_session: bool,
    /// A session answers every request before a channel's close, unless the session itself is closing.
    pub(super) may_skip_answers: bool,
    pub(super) plan: &'a SessionPlan,
    pub(super) rng: &'a mut StdRng,
    pub(super) ledger: &'a mut Ledger,
    pub(super) situations: &'a mut Situations,
    pub(super) requests: Vec<(ChannelId, Request)>,
    /// Messages in shared queues that have just been confirmed.
    pub(super) confirmed: Vec<MessageId>,
}

pub(super) struct Channel {
    id: ChannelId,
    role: Role,
    stream: Stream,
    phase: Phase,
    expected: VecDeque<Answer>,
    published: u64,
    unconfirmed: BTreeMap<u64, MessageId>,
    /// Mandatory messages without a queue, which must come back in this order.
    unreturned: VecDeque<MessageId>,
    /// The consumer's tag, from `consume-ok` to `cancel-ok`.
    consumer: Option<ShortStr>,
    last_delivery: DeliveryTag,
    /// Unsettled deliveries, each with whether it counts towards the consumer's prefetch.
    held: BTreeMap<DeliveryTag, (Receipt, bool)>,
    /// Acknowledged or rejected outside a transaction.
    settled: Vec<Receipt>,
    transaction: Transaction,
    private: Option<PrivateQueue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Closed,
    Opening,
    Open,
    Closing,
    /// It has made a request that must fail with 404.
    Failing,
    /// It has also closed the channel, which must not hide that error.
    FailingAndClosing,
    /// It has had that error, and its session owes it the answer to the close.
    Failed,
}

#[derive(Debug)]
enum Answer {
    /// A method whose arguments do not matter.
    Any(MethodId),
    Exactly(Method),
    Consumed,
    Cancelled,
    Recovered,
    Committed,
    /// The name of a new private queue.
    Declared,
    Got {
        no_ack: bool,
    },
}

impl Channel {
    pub(super) fn new(id: ChannelId, role: Role) -> Self {
        Self {
            id,
            role,
            stream: Stream::default(),
            phase: Phase::Closed,
            expected: VecDeque::new(),
            published: 0,
            unconfirmed: BTreeMap::new(),
            unreturned: VecDeque::new(),
            consumer: None,
            last_delivery: DeliveryTag(0),
            held: BTreeMap::new(),
            settled: Vec::new(),
            transaction: Transaction::default(),
            private: None,
        }
    }

    pub(super) fn role(&self) -> Role {
        self.role
    }

    /// What the broker still owes this channel, in words.
    pub(super) fn awaited(&self, ledger: &Ledger) -> Option<String> {
        let awaits_messages = ledger.owes_replies(self.stream) || self.awaits_own_messages();
        let is_busy = !self.expected.is_empty() || !self.unconfirmed.is_empty() || awaits_messages;
        let is_idle = self.phase == Phase::Closed || self.phase == Phase::Open && !is_busy;
        let Self { role, phase, expected, unconfirmed, .. } = self;
        (!is_idle).then(|| format!("{role:?} {phase:?}: {expected:?}, {unconfirmed:?}, messages {awaits_messages}"))
    }

    /// Makes the channel's next requests.
    pub(super) fn act(&mut self, cx: &mut Context<'_>) {
        match self.phase {
            Phase::Closed => {
                (self.phase, self.stream) = (Phase::Opening, cx.ledger.new_stream());
                cx.requests.push((self.id, Request::OpenChannel));
            }
            Phase::Open if self.may_close(cx) && cx.rng.random_bool(0.01) => {
                self.begin_end(Phase::Closing, cx);
                cx.requests.push((self.id, Request::CloseChannel));
            }
            Phase::Open => self.work(cx),
            Phase::Opening | Phase::Closing | Phase::Failing | Phase::FailingAndClosing | Phase::Failed => {}
        }
    }

    /// The application is about to close its connection.
    pub(super) fn begin_close(&mut self, cx: &mut Context<'_>) {
        if matches!(self.phase, Phase::Open | Phase::Opening) {
            self.begin_end(Phase::Closing, cx);
        }
    }

    /// The close of the channel or its connection has been answered, so everything before it is committed.
    pub(super) fn finish_close(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        self.settled.iter().try_for_each(|receipt| cx.ledger.settle(*receipt))?;
        for id in self.unconfirmed.values().filter(|_| self.phase == Phase::Closing) {
            if !matches!(cx.ledger.origin(*id).1, Queue::Bounded | Queue::Private) {
                cx.ledger.learn(*id, Fate::Stored)?;
            }
        }
        *self = Self::new(self.id, self.role);
        Ok(())
    }

    pub(super) fn handle(&mut self, event: SessionEvent, cx: &mut Context<'_>) -> Result<(), String> {
        match (self.phase, event) {
            (Phase::Opening, SessionEvent::ChannelOpened(_)) => {
                self.phase = Phase::Open;
                self.set_up(cx);
            }
            // The connection is being closed.
            (Phase::Closing, SessionEvent::ChannelOpened(_)) => {}
            (Phase::Closing, SessionEvent::ChannelClosed(_)) if self.expected.is_empty() || cx.may_skip_answers => {
                self.note(Situation::SessionChannelClosed, cx);
                self.finish_close(cx)?;
            }
            (phase @ (Phase::Failing | Phase::FailingAndClosing), SessionEvent::ChannelFailed(_, fault))
                if fault.code == ReplyCode::NotFound =>
            {
                self.note(Situation::SessionChannelFailed, cx);
                *self = Self::new(self.id, self.role);
                if phase == Phase::FailingAndClosing && cx.is_session {
                    self.phase = Phase::Failed;
                }
            }
            (Phase::Failed, SessionEvent::ChannelClosed(_)) => self.phase = Phase::Closed,
            (Phase::Closed | Phase::Opening, event) => return Err(format!("{event:?} on a channel that is not open")),
            (_, SessionEvent::Method(_, Method::BasicAck(ack))) => {
                self.handle_confirm(ack.delivery_tag, ack.multiple, Fate::Stored, cx)?;
            }
            (_, SessionEvent::Method(_, Method::BasicNack(nack))) => {
                self.handle_confirm(nack.delivery_tag, nack.multiple, Fate::Absent, cx)?;
            }
            (_, SessionEvent::Method(_, method)) => self.handle_answer(method, cx)?,
            (_, SessionEvent::Return(_, returned)) => {
                let id = Label::verify(&[], &returned.body)?.id;
                // A channel that is ending need not be told of every return.
                if self.unreturned.pop_front() != Some(id) && self.phase == Phase::Open {
                    return Err(format!("message {id} was returned twice, out of order or although it has a queue"));
                }
                self.note(Situation::SessionReturn, cx);
            }
            (_, SessionEvent::Delivery(_, it)) => {
                if self.consumer.as_ref() != Some(&it.consumer_tag) {
                    return Err(format!("delivery {} for consumer {} is unexpected", it.delivery_tag, it.consumer_tag));
                }
                self.check_tag_rises(it.delivery_tag)?;
                if let Some(receipt) = self.receive(&it.body, it.redelivered, self.is_no_ack(), cx)? {
                    self.handle_delivery(it.delivery_tag, receipt, &it.properties, cx)?;
                }
            }
            (_, SessionEvent::GotMessage(_, it)) => {
                let Some(Answer::Got { no_ack }) = self.expected.pop_front() else {
                    return Err("a message came that basic.get had not asked for".into());
                };
                self.check_tag_rises(it.delivery_tag)?;
                if let Some(receipt) = self.receive(&it.body, it.redelivered, no_ack, cx)? {
                    self.keep(it.delivery_tag, receipt, (no_ack, false), cx)?;
                }
            }
            (phase, event) => return Err(format!("{event:?} while {phase:?} and awaiting {:?}", self.expected)),
        }
        Ok(())
    }

    /// Otherwise an acknowledgement with `multiple` would cover a message that is still to come.
    fn check_tag_rises(&mut self, tag: DeliveryTag) -> Result<(), String> {
        match std::mem::replace(&mut self.last_delivery, tag) {
            last if last >= tag => Err(format!("delivery tag {tag} came after {last}")),
            _ => Ok(()),
        }
    }

    fn close_after_failure(&mut self, cx: &mut Context<'_>) {
        self.phase = Phase::FailingAndClosing;
        cx.requests.push((self.id, Request::CloseChannel));
    }

    fn handle_answer(&mut self, method: Method, cx: &mut Context<'_>) -> Result<(), String> {
        match (self.expected.pop_front(), method) {
            (Some(Answer::Any(id)), method) if id == method.id() => {}
            (Some(Answer::Exactly(expected)), method) if expected == method => self.note(Situation::SessionCount, cx),
            (Some(Answer::Consumed), Method::BasicConsumeOk(ok)) => self.consumer = Some(ok.consumer_tag),
            (Some(Answer::Cancelled), Method::BasicCancelOk(ok))
                if self.consumer.as_ref() == Some(&ok.consumer_tag) =>
            {
                self.consumer = None;
                self.held.values_mut().for_each(|(_, is_prefetched)| *is_prefetched = false);
            }
            (Some(Answer::Recovered), Method::BasicRecoverOk(_)) => {}
            (Some(Answer::Committed), Method::TxCommitOk(_)) => self.handle_commit_ok(cx)?,
            (Some(Answer::Declared), Method::QueueDeclareOk(ok)) => self.name_own_queue(ok.queue),
            (Some(Answer::Got { .. }), Method::BasicGetEmpty(_)) if self.role != Role::Owner => {}
            (expected, method) => return Err(format!("got {method:?}, and expected {expected:?}")),
        }
        Ok(())
    }

    fn handle_confirm(
        &mut self,
        tag: DeliveryTag,
        multiple: bool,
        fate: Fate,
        cx: &mut Context<'_>,
    ) -> Result<(), String> {
        if !self.unconfirmed.contains_key(&tag.0) {
            return Err(format!("publish {tag} was confirmed twice, or never sent"));
        }
        let first = if multiple { 0 } else { tag.0 };
        let ids: Vec<MessageId> = self.unconfirmed.extract_if(first..=tag.0, |_, _| true).map(|(_, id)| id).collect();
        for id in ids {
            match (fate, cx.ledger.origin(id).1) {
                _ if self.unreturned.contains(&id) => {
                    return Err(format!("message {id} was confirmed and not returned"));
                }
                (Fate::Stored, Queue::Private) => continue,
                (Fate::Stored, Queue::Replies(_)) => {}
                (Fate::Stored, _) => cx.confirmed.push(id),
                (_, Queue::Bounded) => self.note(Situation::SessionRefusal, cx),
                (_, queue) => return Err(format!("message {id} to {queue:?} was refused")),
            }
            cx.ledger.learn(id, fate)?;
        }
        Ok(())
    }

    /// `None` if a request that the channel has already made requeues the message.
    fn receive(
        &mut self,
        body: &Body,
        redelivered: bool,
        no_ack: bool,
        cx: &mut Context<'_>,
    ) -> Result<Option<Receipt>, String> {
        let (id, queue) = (Label::verify(&[], body)?.id, self.source());
        self.check_own_order(id)?;
        let is_recovering = self.expected.iter().any(|answer| matches!(answer, Answer::Recovered));
        if !no_ack && (self.phase != Phase::Open || is_recovering) {
            return cx.ledger.see(id, queue).map(|_| None);
        }
        cx.ledger.deliver(cx.now, cx.client, (id, queue), redelivered).map(Some)
    }

    fn keep(
        &mut self,
        tag: DeliveryTag,
        receipt: Receipt,
        (no_ack, is_prefetched): (bool, bool),
        cx: &mut Context<'_>,
    ) -> Result<(), String> {
        if no_ack {
            cx.ledger.ack(receipt);
            self.settled.push(receipt);
        } else if self.held.insert(tag, (receipt, is_prefetched)).is_some() {
            return Err(format!("delivery tag {tag} is used twice"));
        } else if matches!(self.role, Role::Owner | Role::Drainer(_)) {
            self.acknowledge(tag, false, cx);
        }
        Ok(())
    }

    /// The broker will requeue what the channel holds, and what is on its way to it.
    fn begin_end(&mut self, phase: Phase, cx: &mut Context<'_>) {
        self.phase = phase;
        self.release_all(cx);
        if self.source() == Queue::SessionsOnly {
            cx.ledger.allow_inexact_flags();
        }
    }

    fn release_all(&mut self, cx: &mut Context<'_>) {
        std::mem::take(&mut self.held).into_values().for_each(|(receipt, _)| cx.ledger.requeue(receipt));
    }

    /// Removes the deliveries that a settlement names.
    fn take_held(&mut self, tag: DeliveryTag, multiple: bool) -> Vec<Receipt> {
        let first = if multiple { DeliveryTag(0) } else { tag };
        self.held.extract_if(first..=tag, |_, _| true).map(|(_, (receipt, _))| receipt).collect()
    }

    fn acknowledge(&mut self, delivery_tag: DeliveryTag, multiple: bool, cx: &mut Context<'_>) {
        let receipts = self.take_held(delivery_tag, multiple);
        receipts.iter().for_each(|receipt| cx.ledger.ack(*receipt));
        self.settled.extend(receipts);
        self.send(basic::Ack { delivery_tag, multiple }, cx);
    }

    /// With an empty tag, so that the broker or the session chooses one.
    fn consume(&mut self, queue: ShortStr, no_ack: bool, cx: &mut Context<'_>) {
        let consume = basic::Consume { queue, no_ack, arguments: FieldTable::new(), ..Default::default() };
        self.call(consume, Answer::Consumed, cx);
    }

    fn cancel(&mut self, cx: &mut Context<'_>) {
        if let Some(consumer_tag) = self.consumer.clone() {
            self.call(basic::Cancel { consumer_tag, no_wait: false }, Answer::Cancelled, cx);
        }
    }

    /// Sends message `id`, which is mandatory half of the time, and always if it has to come back.
    fn publish(&mut self, id: MessageId, (exchange, routing_key): (&'static str, ShortStr), cx: &mut Context<'_>) {
        let reply_to = (self.role == Role::Caller).then(|| ShortStr::from_static(self.source().name()));
        let properties: Properties =
            BasicProperties { delivery_mode: Some(2), reply_to, ..Default::default() }.encode();
        let may_be_unroutable = matches!(cx.ledger.origin(id).1, Queue::Replies(_));
        let mandatory = self.unreturned.back() == Some(&id) || !may_be_unroutable && cx.rng.random_bool(0.5);
        let body = Label { id, attempt: 0 }.chunk(0, cx.plan.filler(cx.rng));
        if !matches!(self.role, Role::Transactor(_)) {
            self.published += 1;
            self.unconfirmed.insert(self.published, id);
        }
        let exchange = ShortStr::from_static(exchange);
        let publish = Publish { exchange, routing_key, mandatory, immediate: false, properties, body };
        cx.requests.push((self.id, Request::Publish(publish)));
    }

    fn publish_unroutable(&mut self, to: (&'static str, ShortStr), cx: &mut Context<'_>) {
        let id = cx.ledger.publish(self.stream, Queue::Private, Fate::Absent);
        self.unreturned.push_back(id);
        self.publish(id, to, cx);
    }

    fn call(&mut self, method: impl Into<Method>, answer: Answer, cx: &mut Context<'_>) {
        self.expected.push_back(answer);
        self.send(method, cx);
    }

    fn send(&self, method: impl Into<Method>, cx: &mut Context<'_>) {
        cx.requests.push((self.id, Request::Method(method.into())));
    }

    fn note(&self, situation: Situation, cx: &mut Context<'_>) {
        if cx.is_session {
            cx.situations.note(situation);
        }
    }
}
