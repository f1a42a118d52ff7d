//! A received message.

use std::borrow::Cow;

use bytes::Bytes;
use understudy_protocol::{self as protocol, BasicProperties, FieldValue, GotMessage};
use understudy_record::ShortStr;

use crate::channel::Channel;
use crate::error::Result;
use crate::state::{Settlement, Ticket};

/// A message from a [`Consumer`](crate::Consumer) or from [`Channel::get`].
///
/// Settle it once, with [`ack`](Self::ack), [`nack`](Self::nack) or [`reject`](Self::reject). These calls queue the
/// request and never wait, because AMQP does not answer them. A delivery that is dropped unsettled counts against the
/// prefetch limit until its channel closes, and is then requeued.
///
/// # Errors
/// Settling fails with [`Error::AlreadySettled`](crate::Error::AlreadySettled) the second time, and for direct replies
/// and `auto_ack` consumers. It fails with [`Error::StaleDelivery`](crate::Error::StaleDelivery) after an automatic
/// failover, except that a requeue succeeds, and a transaction reports the failover at its commit.
#[derive(Debug)]
pub struct Delivery {
    channel: Channel,
    ticket: Ticket,
    redelivered: bool,
    exchange: ShortStr,
    routing_key: ShortStr,
    properties: BasicProperties,
    body: Bytes,
}

impl Delivery {
    /// Tells the broker that the message has been processed.
    pub fn ack(&self) -> Result<()> {
        self.settle(Settlement::Ack, false)
    }

    /// Refuses the message. With `requeue` it is delivered again; otherwise it is dead-lettered or dropped.
    pub fn nack(&self, requeue: bool) -> Result<()> {
        self.settle(refusal(requeue), false)
    }

    /// The same as [`nack`](Self::nack).
    pub fn reject(&self, requeue: bool) -> Result<()> {
        self.nack(requeue)
    }

    /// Acknowledges this delivery and the earlier unsettled ones of the same consumer, or of the channel's `get` calls.
    /// Unlike AMQP's `multiple` flag, it leaves other consumers' deliveries alone.
    pub fn ack_multiple(&self) -> Result<()> {
        self.settle(Settlement::Ack, true)
    }

    /// Refuses the deliveries that [`ack_multiple`](Self::ack_multiple) would acknowledge.
    pub fn nack_multiple(&self, requeue: bool) -> Result<()> {
        self.settle(refusal(requeue), true)
    }

    /// The body. Cloning it does not copy the data.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// All properties.
    pub fn properties(&self) -> &BasicProperties {
        &self.properties
    }

    /// One header.
    pub fn header(&self, name: &str) -> Option<&FieldValue> {
        self.properties.headers.as_ref()?.get(name)
    }

    /// The `correlation-id` property, if it is set and is UTF-8.
    pub fn correlation_id(&self) -> Option<&str> {
        str::from_utf8(self.properties.correlation_id.as_ref()?.as_bytes()).ok()
    }

    /// The `reply-to` property, if it is set and is UTF-8.
    pub fn reply_to(&self) -> Option<&str> {
        str::from_utf8(self.properties.reply_to.as_ref()?.as_bytes()).ok()
    }

    /// The exchange that the message was published to. Invalid UTF-8 is replaced.
    pub fn exchange(&self) -> Cow<'_, str> {
        self.exchange.to_text()
    }

    /// The routing key that the message was published with. Invalid UTF-8 is replaced.
    pub fn routing_key(&self) -> Cow<'_, str> {
        self.routing_key.to_text()
    }

    /// Whether the message may have been delivered before.
    pub fn redelivered(&self) -> bool {
        self.redelivered
    }

    /// The delivery's number on its channel. The numbers restart after an automatic failover.
    pub fn delivery_tag(&self) -> u64 {
        self.ticket.tag().0
    }

    pub(crate) fn from_consumer(channel: Channel, ticket: Ticket, delivery: protocol::Delivery) -> Self {
        let protocol::Delivery { redelivered, exchange, routing_key, properties, body, .. } = delivery;
        let (properties, body) = (properties.decode(), body.to_contiguous());
        Self { channel, ticket, redelivered, exchange, routing_key, properties, body }
    }

    pub(crate) fn from_get(channel: Channel, ticket: Ticket, message: GotMessage) -> Self {
        let GotMessage { redelivered, exchange, routing_key, properties, body, .. } = message;
        let (properties, body) = (properties.decode(), body.to_contiguous());
        Self { channel, ticket, redelivered, exchange, routing_key, properties, body }
    }

    fn settle(&self, how: Settlement, multiple: bool) -> Result<()> {
        self.channel.update_open(|channel, out| channel.settle(self.ticket, how, multiple, out))?
    }
}

fn refusal(requeue: bool) -> Settlement {
    if requeue { Settlement::Requeue } else { Settlement::Discard }
}
