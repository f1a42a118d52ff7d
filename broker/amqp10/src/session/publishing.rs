//! Handles the client's transfers, and gives them their outcomes.

use bytes::Bytes;
use fe2o3_amqp_types::definitions::{AmqpError, Role};
use fe2o3_amqp_types::messaging::{DeliveryState, Rejected};
use fe2o3_amqp_types::performatives::Transfer;
use fe2o3_amqp_types::transaction::TransactionalState;
use understudy_protocol::extension::Extension;
use understudy_protocol::{ChannelId, Method, Publish};
use understudy_record::ShortStr;

use super::inlet::Incoming;
use super::publisher::Destination;
use super::settlements::Verdict;
use super::{Context, Link, Session, Sink, Then};
use crate::address::{Address, Name};
use crate::delay::Delay;
use crate::error::{Error, error, invalid, over_limit};
use crate::job::{Report, Step};
use crate::management::Request;
use crate::message::sections::Sections;
use crate::message::to_publish_from;

/// A message with a delivery delay. It does not pass the broker's checks of its target, so a job makes them each time.
pub(crate) struct Delayed {
    handle: u32,
    incoming: Incoming,
    address: Address,
    publish: Publish,
    /// `None` once it has been applied.
    delay: Option<Delay>,
}

impl Session {
    /// An error ends the session.
    pub(super) fn handle_transfer(
        &mut self,
        transfer: Transfer,
        payload: Bytes,
        cx: &mut Context,
    ) -> Result<(), Error> {
        self.window.note_received();
        let handle = transfer.handle.0;
        let transaction = match &transfer.state {
            Some(DeliveryState::TransactionalState(state)) => Some(state.txn_id.to_vec()),
            _ => None,
        };
        let result = match self.link(handle)? {
            Link::In(inlet, _) => inlet.handle_transfer(transfer, payload),
            _ => Err(error(AmqpError::IllegalState, "a message was sent on a detached or receiving link")),
        };
        match result {
            Ok(Some(incoming)) => self.take_message(handle, &incoming, cx),
            Ok(None) => self.continue_upload(handle, cx),
            Err(error) => self.refuse(handle, &Incoming { transaction, ..Incoming::default() }, error, cx),
        }
        Ok(())
    }

    /// `incoming` is `None` for a large message that is still arriving.
    pub(super) fn publish_resolved(
        &mut self,
        handle: u32,
        incoming: Option<Incoming>,
        name: Name,
        report: &Report,
        cx: &mut Context,
    ) {
        let Some(Link::In(inlet, Sink::Publisher(publisher))) = self.links.get_mut(&handle) else {
            return incoming.into_iter().for_each(|incoming| self.refuse(handle, &incoming, detached(), cx));
        };
        let (address, _) = name.resolve(report.name);
        publisher.note_resolved(name, address);
        inlet.reconsider_upload();
        match incoming {
            Some(incoming) => self.take_message(handle, &incoming, cx),
            None => self.continue_upload(handle, cx),
        }
    }

    pub(super) fn publish_checked(
        &mut self,
        handle: u32,
        incoming: &Incoming,
        address: Address,
        report: Report,
        cx: &mut Context,
    ) {
        match (self.links.get_mut(&handle), report.error) {
            (Some(Link::In(_, Sink::Publisher(publisher))), None) => {
                publisher.note_checked(address);
                self.take_message(handle, incoming, cx);
            }
            (_, None) => self.refuse(handle, incoming, detached(), cx),
            _ if report.was_missing && incoming.transaction.is_none() => {
                self.abandon_upload(handle, cx);
                self.answer(incoming.id, &Verdict::Release.state(), cx)
            }
            (_, Some(error)) => self.refuse(handle, incoming, error, cx),
        }
    }

    pub(super) fn continue_delayed(&mut self, mut delayed: Box<Delayed>, report: Report, cx: &mut Context) {
        let next = match (report.error, delayed.delay.take()) {
            (Some(error), _) => Err(error),
            (None, delay) => delay.map_or(Ok(None), |delay| delay.apply(&mut delayed.publish, report.wall_ms)),
        };
        if let Ok(Some(step)) = next {
            return self.start_job([step], Then::Delay(delayed), cx);
        }
        let Delayed { handle, incoming, address, publish, .. } = *delayed;
        if let Err(error) = next.and_then(|_| self.publish(handle, &incoming, &address, publish, cx)) {
            self.refuse(handle, &incoming, error, cx);
        }
    }

    /// This connection has deleted the queue. A sender is detached once its earlier messages have had their outcomes.
    pub(crate) fn detach_senders(&mut self, queue: &ShortStr, cx: &mut Context) {
        for handle in Vec::from_iter(self.publishers.values().copied()) {
            if let Some(Link::In(_, Sink::Publisher(publisher))) = self.links.get_mut(&handle)
                && matches!(publisher.address(), Some(Address::Queue { name, .. }) if name == queue)
            {
                publisher.note_returned();
                if publisher.is_finished() {
                    self.fail_link(handle, queue_deleted(), cx);
                }
            }
        }
    }

    pub(super) fn handle_confirm(&mut self, channel: ChannelId, confirm: &Method, cx: &mut Context) {
        let Some(&handle) = self.publishers.get(&channel) else { return };
        let Some(Link::In(_, Sink::Publisher(publisher))) = self.links.get_mut(&handle) else { return };
        let (tag, multiple, state) = match confirm {
            Method::BasicAck(ack) => (ack.delivery_tag, ack.multiple, Verdict::Accept.state()),
            Method::BasicNack(nack) if nack.requeue => {
                publisher.note_returned();
                (nack.delivery_tag, false, Verdict::Release.state())
            }
            Method::BasicNack(nack) => {
                (nack.delivery_tag, false, rejected(over_limit("a queue is at its length limit")))
            }
            _ => return,
        };
        self.window.settle(Role::Receiver, publisher.take(tag, multiple), &state, &mut cx.frames);
        self.changed.insert(handle);
        if publisher.is_finished() {
            self.fail_link(handle, queue_deleted(), cx);
        }
    }

    /// Settles a delivery from the client, unless the client has.
    pub(super) fn answer(&self, delivery: Option<u32>, state: &DeliveryState, cx: &mut Context) {
        self.window.settle(Role::Receiver, delivery, state, &mut cx.frames);
    }

    pub(super) fn accept_within(&self, transaction: &[u8], delivery: Option<u32>, cx: &mut Context) {
        let state =
            TransactionalState { txn_id: transaction.to_vec().into(), outcome: Some(Verdict::Accept.outcome()) };
        self.answer(delivery, &DeliveryState::TransactionalState(state), cx);
    }

    fn take_message(&mut self, handle: u32, incoming: &Incoming, cx: &mut Context) {
        if let Err(error) = self.try_take_message(handle, incoming, cx) {
            self.refuse(handle, incoming, error, cx);
        }
    }

    fn try_take_message(&mut self, handle: u32, incoming: &Incoming, cx: &mut Context) -> Result<(), Error> {
        let mut sections = Sections::parse(&incoming.message)?;
        incoming.rest.iter().for_each(|rest| rest.describe(&mut sections));
        let publisher = match self.links.get_mut(&handle) {
            Some(Link::In(_, Sink::Publisher(publisher))) => publisher,
            Some(Link::In(_, Sink::Coordinator)) => return self.coordinate(handle, incoming.id, sections.value, cx),
            Some(Link::In(_, Sink::Xa)) => {
                return self.handle_xa_request(incoming, sections.value.as_text().unwrap_or_default(), cx);
            }
            _ => return self.manage(incoming.id, &sections, cx),
        };
        let address: Address = match publisher.destination(&sections)? {
            Destination::Known(address) => address,
            Destination::Named(name) => {
                self.start_job([Step::describe(&name)], Then::Resolve(handle, Some(incoming.clone()), name), cx);
                return Ok(());
            }
        };
        if publisher.needs_check(&address) {
            let check: Step = Step::require_target(&address.to_check(incoming.transaction.is_some()));
            self.start_job([check], Then::Publish(handle, incoming.clone(), address), cx);
            return Ok(());
        }
        let mut publish = to_publish_from(cx.origin, &incoming.message, &sections, &address)?;
        incoming.rest.iter().for_each(|rest| publish.body = rest.body.clone());
        let delay @ Some(_) = Delay::of(&sections)? else {
            return self.publish(handle, incoming, &address, publish, cx);
        };
        let lookup =
            Extension::FindTarget { exchange: publish.exchange.clone(), key: Some(publish.routing_key.clone()) };
        let (check, incoming) = (Step::require(lookup, &address), incoming.clone());
        self.start_job([check], Then::Delay(Box::new(Delayed { handle, incoming, address, publish, delay })), cx);
        Ok(())
    }

    fn publish(
        &mut self,
        handle: u32,
        incoming: &Incoming,
        address: &Address,
        publish: Publish,
        cx: &mut Context,
    ) -> Result<(), Error> {
        let Some(Link::In(_, Sink::Publisher(publisher))) = self.links.get_mut(&handle) else { return Err(detached()) };
        if incoming.rest.is_some() && (incoming.transaction.is_some() || !publisher.complete_upload()) {
            return Err(invalid("a large message must name its transaction in its first transfer"));
        }
        if let Some(id) = &incoming.transaction {
            cx.transactions.add_message(id, address, publish)?;
            self.accept_within(id, incoming.id, cx);
        } else {
            publisher.publish(incoming.id, publish, &mut cx.broker);
        }
        Ok(())
    }

    fn manage(&mut self, delivery: Option<u32>, message: &Sections<'_>, cx: &mut Context) -> Result<(), Error> {
        if self.responses.is_none() {
            return Err(error(AmqpError::PreconditionFailed, "attach a receiver to /management in this session first"));
        }
        let (request, steps) = Request::parse(message);
        self.start_job(steps, Then::Respond(request), cx);
        self.answer(delivery, &Verdict::Accept.state(), cx);
        Ok(())
    }

    /// A settled delivery cannot be rejected, so its link reports the error. Its transaction must not commit without it.
    fn refuse(&mut self, handle: u32, incoming: &Incoming, error: Error, cx: &mut Context) {
        if let Some(Ok(transaction)) = incoming.transaction.as_ref().map(|id| cx.transactions.find(id)) {
            transaction.fail(&error);
        }
        self.abandon_upload(handle, cx);
        if incoming.id.is_some() {
            self.answer(incoming.id, &rejected(error), cx)
        } else {
            self.fail_link(handle, error, cx)
        }
    }
}

fn detached() -> Error {
    error(AmqpError::IllegalState, "the link has been detached")
}

fn queue_deleted() -> Error {
    error(AmqpError::ResourceDeleted, "the link's queue has been deleted")
}

pub(super) fn rejected(error: Error) -> DeliveryState {
    DeliveryState::Rejected(Rejected { error: Some(error) })
}
