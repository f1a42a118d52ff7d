//! The channel of a link on which the client publishes, and the deliveries that wait for their confirms.

use std::collections::VecDeque;

use bytes::Bytes;
use understudy_protocol::extension::Extension;
use understudy_protocol::{ChannelId, DeliveryTag, Event, Publish, confirm};
use understudy_record::Body;

use crate::address::{Address, Hint, Name};
use crate::broker::Broker;
use crate::error::{Error, invalid};
use crate::message::sections::Sections;

/// Unconfirmed messages above which the link gets no new credit.
const MAX_UNCONFIRMED: usize = 8192;

/// Checked addresses that a link without a target remembers. They are searched for each message.
const MAX_CHECKED: usize = 32;

pub(super) struct Publisher {
    channel: ChannelId,
    /// `None`: each message has its own.
    address: Option<Address>,
    checked: VecDeque<Address>,
    resolved: VecDeque<(Name, Address)>,
    published: u64,
    /// Publish numbers in ascending order, with the IDs of unsettled deliveries.
    unconfirmed: VecDeque<(u64, Option<u32>)>,
    has_lost_queue: bool,
    /// The head of the message whose parts the broker holds.
    upload: Option<Box<Publish>>,
}

/// Where a message goes.
pub(super) enum Destination {
    Known(Address),
    /// It has to be looked up first.
    Named(Name),
}

impl Publisher {
    pub(super) fn new(channel: ChannelId, address: Option<Address>, broker: &mut Broker) -> Self {
        broker.send(channel, confirm::Select { no_wait: true });
        broker.send(channel, Extension::NackReturns);
        Self {
            channel,
            address,
            checked: VecDeque::new(),
            resolved: VecDeque::new(),
            published: 0,
            unconfirmed: VecDeque::new(),
            has_lost_queue: false,
            upload: None,
        }
    }

    pub(super) fn channel(&self) -> ChannelId {
        self.channel
    }

    pub(super) fn address(&self) -> Option<&Address> {
        self.address.as_ref()
    }

    pub(super) fn destination(&self, message: &Sections<'_>) -> Result<Destination, Error> {
        if let Some(address) = &self.address {
            return Ok(Destination::Known(address.clone()));
        }
        let to: &str = message.to().ok_or_else(|| invalid("a message needs 'to' if its link has no target address"))?;
        let hint: Hint = Hint::of_annotation(message.annotations.get("x-opt-jms-dest").content);
        let Some(name) = Name::of(to, hint) else { return Address::parse(to, hint).map(Destination::Known) };
        let known: Option<&(Name, Address)> = self.resolved.iter().find(|(known, _)| *known == name);
        Ok(known.map_or(Destination::Named(name), |(_, address)| Destination::Known(address.clone())))
    }

    pub(super) fn note_resolved(&mut self, name: Name, address: Address) {
        self.resolved.truncate(MAX_CHECKED - 1);
        self.resolved.push_front((name, address));
    }

    pub(super) fn has_room(&self) -> bool {
        self.unconfirmed.len() < MAX_UNCONFIRMED && !self.has_lost_queue
    }

    /// Whether the link's queue is gone, and every delivery has had its outcome.
    pub(super) fn is_finished(&self) -> bool {
        self.has_lost_queue && self.unconfirmed.is_empty()
    }

    /// A missing exchange or permission would close the channel, and leave the link's other deliveries in doubt.
    pub(super) fn needs_check(&self, address: &Address) -> bool {
        let is_covered_by = |checked: &Address| match address {
            Address::Queue { creates: Some(_), .. } => checked == address,
            _ => checked.route().0 == address.route().0,
        };
        self.address.is_none() && !self.checked.iter().any(is_covered_by)
    }

    pub(super) fn note_checked(&mut self, address: Address) {
        self.checked.truncate(MAX_CHECKED - 1);
        self.checked.push_front(address);
    }

    pub(super) fn begin_upload(&mut self, head: Publish, broker: &mut Broker) {
        self.upload = Some(Box::new(Publish { body: Body::default(), ..head.clone() }));
        broker.push(Event::PublishBegin(self.channel, head));
    }

    pub(super) fn send_parts(&self, parts: Vec<Bytes>, broker: &mut Broker) {
        parts.into_iter().for_each(|part| broker.push(Event::PublishPart(self.channel, part.into())));
    }

    /// Starting again makes the broker discard the parts.
    pub(super) fn abandon_upload(&mut self, broker: &mut Broker) {
        if let Some(head) = self.upload.take() {
            broker.push(Event::PublishBegin(self.channel, *head));
        }
    }

    /// Lets the next publish have the parts. Returns `false` if they have been discarded.
    pub(super) fn complete_upload(&mut self) -> bool {
        self.upload.take().is_some()
    }

    pub(super) fn publish(&mut self, id: Option<u32>, publish: Publish, broker: &mut Broker) {
        self.abandon_upload(broker);
        self.published += 1;
        self.unconfirmed.push_back((self.published, id));
        broker.push(Event::Publish(self.channel, publish));
    }

    /// Removes the publishes that a confirm covers, and returns their unsettled deliveries.
    pub(super) fn take(&mut self, tag: DeliveryTag, multiple: bool) -> impl Iterator<Item = u32> {
        let start = if multiple { 0 } else { self.unconfirmed.partition_point(|(number, _)| *number < tag.0) };
        let end = self.unconfirmed.partition_point(|(number, _)| *number <= tag.0);
        self.unconfirmed.drain(start..end).filter_map(|(_, id)| id)
    }

    pub(super) fn note_returned(&mut self) {
        self.has_lost_queue = matches!(self.address, Some(Address::Queue { .. }));
        self.resolved.clear();
        self.checked.retain(|address| !matches!(address, Address::Queue { creates: Some(_), .. }));
    }
}
