//! The link from a source. A message that cannot be converted is *held*: it stays unsettled while the others pass. Giving it
//! back would repeat its delivery until the source drops it.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use fe2o3_amqp_types::definitions::SenderSettleMode;
use fe2o3_amqp_types::messaging::{Accepted, DeliveryState, Released};
use fe2o3_amqp_types::performatives::{Attach, Transfer};
use understudy_protocol::{ChannelId, DeliverRef, DeliveryTag, ServerConnection, basic, stream};
use understudy_record::ShortStr;

use super::AdapterFailure;
use super::transport::Transport;
use crate::address::Address;
use crate::codec::fields::to_short;
use crate::error::{Error, description, invalid, over_limit, unsupported};
use crate::message::sections::Sections;
use crate::message::to_publish;

/// The default of `--max-message-size`. A message is assembled in memory.
pub(super) const MAX_MESSAGE_BYTES: usize = 128 << 20;

#[derive(Default)]
pub(super) struct Receiver {
    channel: u16,
    /// Limits the unsettled, held and partial deliveries together.
    prefetch: u16,
    is_consuming: bool,
    delivery_count: u32,
    credit: u32,
    /// The delivery that is arriving: its ID, and its bytes or the reason to hold it.
    partial: Option<(u32, Result<BytesMut, Error>)>,
    last_tag: u64,
    /// Delivery IDs by the shovel's tag.
    unsettled: BTreeMap<u64, u32>,
    held: Vec<u32>,
    /// The link has no start, so it would skip messages of a stream.
    refuses_streams: bool,
    problem: Option<String>,
}

impl Receiver {
    pub(super) fn assembling_bytes(&self) -> usize {
        if let Some((_, Ok(bytes))) = &self.partial { bytes.len() } else { 0 }
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    pub(super) fn set_prefetch(&mut self, channel: ChannelId, prefetch: u16) {
        (self.channel, self.prefetch) = (channel.0, prefetch);
    }

    pub(super) fn set_consuming(&mut self, is_consuming: bool) {
        self.is_consuming = is_consuming;
    }

    pub(super) fn handle_attach(&mut self, attach: &Attach, refuses_streams: bool) -> Result<(), AdapterFailure> {
        if attach.snd_settle_mode == SenderSettleMode::Settled {
            return Err(AdapterFailure::new(
                "the broker would send its messages settled, so a failure could lose them",
            ));
        }
        self.refuses_streams = refuses_streams;
        self.delivery_count = attach.initial_delivery_count.unwrap_or(0);
        Ok(())
    }

    pub(super) fn handle_transfer(
        &mut self,
        transfer: &Transfer,
        payload: &[u8],
        shovel: &mut ServerConnection,
    ) -> Result<(), AdapterFailure> {
        let (id, mut message) = match self.partial.take() {
            Some(partial) => partial,
            None => (self.begin_delivery(transfer)?, Ok(BytesMut::new())),
        };
        if transfer.delivery_id.is_some_and(|this| this != id) {
            return Err(AdapterFailure::violation("a delivery has begun before the previous one was complete"));
        }
        match &mut message {
            _ if transfer.aborted => return Ok(()),
            _ if transfer.message_format.is_some_and(|format| format != 0) => {
                message = Err(unsupported("message formats other than 0"));
            }
            Ok(bytes) if bytes.len() + payload.len() <= MAX_MESSAGE_BYTES => bytes.extend_from_slice(payload),
            Ok(_) => message = Err(over_limit(format!("a message may have {MAX_MESSAGE_BYTES} bytes"))),
            Err(_) => {}
        }
        if transfer.more {
            self.partial = Some((id, message));
        } else if let Err(error) = message.and_then(|bytes| self.deliver(id, &bytes.freeze(), shovel)) {
            self.held.push(id);
            let (count, why) = (self.held.len(), description(&error));
            self.problem = Some(format!("cannot move {count} of its messages, which stay there: {why}"));
        }
        Ok(())
    }

    pub(super) fn accept(&mut self, ack: &basic::Ack, transport: &mut Transport) {
        let (first, last) = (if ack.multiple { 0 } else { ack.delivery_tag.0 }, ack.delivery_tag.0);
        let ids = self.unsettled.extract_if(first..=last, |_, _| true).map(|(_, id)| id);
        transport.settle(ids, Some(&DeliveryState::Accepted(Accepted {})));
    }

    /// Gives the unsettled messages back before a close, which would count as their failed delivery.
    pub(super) fn release_all(&mut self, transport: &mut Transport) {
        if transport.is_attached() {
            transport.send_flow(self.delivery_count, 0, false);
            let ids = self.held.drain(..).chain(std::mem::take(&mut self.unsettled).into_values());
            transport.settle(ids, Some(&DeliveryState::Released(Released {})));
        }
    }

    /// Withdraws the credit, or renews it once that would double it.
    pub(super) fn flush(&mut self, transport: &mut Transport) {
        let wanted = if self.is_consuming { self.room() } else { 0 };
        let is_due = wanted < self.credit || wanted > 0 && wanted >= 2 * self.credit;
        if (is_due || transport.owes_echo()) && transport.may_write() {
            self.credit = wanted;
            transport.send_flow(self.delivery_count, wanted, false);
        }
    }

    fn room(&self) -> u32 {
        let taken = self.unsettled.len() + self.held.len() + usize::from(self.partial.is_some());
        usize::from(self.prefetch).saturating_sub(taken) as u32
    }

    fn begin_delivery(&mut self, transfer: &Transfer) -> Result<u32, AdapterFailure> {
        // The credit itself may have been withdrawn while this delivery was in transit.
        if self.room() == 0 {
            return Err(AdapterFailure::violation("a delivery exceeds the link's credit"));
        }
        (self.credit, self.delivery_count) = (self.credit.saturating_sub(1), self.delivery_count.wrapping_add(1));
        transfer.delivery_id.ok_or_else(|| AdapterFailure::violation("a delivery has no delivery-id"))
    }

    fn deliver(&mut self, id: u32, message: &Bytes, shovel: &mut ServerConnection) -> Result<(), Error> {
        let sections = Sections::parse(message)?;
        let ([_, _, _, _, failures], [_, _, _, subject]) = (sections.header.fields(), sections.properties.fields());
        let address = Address::Exchange { name: ShortStr::EMPTY, key: Some(to_short(subject).unwrap_or_default()) };
        let publish = to_publish(message, &sections, &address)?;
        if self.refuses_streams && publish.properties.headers().is_some_and(|it| it.contains(stream::OFFSET)) {
            return Err(invalid("a stream of RabbitMQ 3 would skip messages over AMQP 1.0; use src-protocol amqp091"));
        }
        self.last_tag += 1;
        let delivery = DeliverRef {
            consumer_tag: &ShortStr::EMPTY,
            delivery_tag: DeliveryTag(self.last_tag),
            redelivered: failures.as_unsigned().is_some_and(|count| count > 0),
            exchange: &publish.exchange,
            routing_key: &publish.routing_key,
            properties: publish.properties.as_bytes(),
            body: &publish.body,
        };
        shovel.send_deliver(ChannelId(self.channel), &delivery).map_err(|error| over_limit(error.to_string()))?;
        self.unsettled.insert(self.last_tag, id);
        Ok(())
    }
}
