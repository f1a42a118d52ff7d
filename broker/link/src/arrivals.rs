//! The messages that the destination has confirmed after the source's connection ended. The source delivers them again, and the
//! link then only acknowledges them.
//!
//! Messages are recognised by their content. Each arrival stands for one redelivery, so mistaking a message for an equal one
//! loses neither.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use understudy_protocol::BasicProperties;
use understudy_record::ShortStr;

use crate::window::Message;

/// The headers in which two deliveries of one message can differ.
const OF_DELIVERY: [&str; 5] =
    ["x-delivery-count", "x-acquired-count", "x-received-from", "x-shovelled", "x-shovelled-timestamp"];

/// Exchange, routing key, properties and body.
type Content = (ShortStr, ShortStr, Bytes, Bytes);

/// It holds at most one window's worth of messages.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(BTreeMap<Content, usize>);

impl Arrivals {
    pub(crate) fn add(&mut self, message: &Message) {
        *self.0.entry(content(message)).or_default() += 1;
    }

    /// Returns whether the message has arrived already.
    pub(crate) fn take(&mut self, message: &Message, is_redelivered: bool) -> bool {
        if self.0.is_empty() {
            return false;
        }
        // Requeued messages come first, so other consumers have taken the rest.
        if !is_redelivered {
            self.0.clear();
            return false;
        }
        let Entry::Occupied(mut count) = self.0.entry(content(message)) else { return false };
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
        true
    }
}

fn content(message: &Message) -> Content {
    let properties = message.properties.decode();
    let lasting = properties.headers.iter().flat_map(|headers| headers.iter());
    let lasting = lasting.filter(|(name, _)| !OF_DELIVERY.iter().any(|it| it.as_bytes() == name.as_bytes()));
    let sorted: BTreeMap<_, _> = lasting.map(|(name, value)| (name.clone(), value.clone())).collect();
    let properties = BasicProperties { headers: Some(sorted.into_iter().collect()), ..properties }.encode();
    (message.exchange.clone(), message.routing_key.clone(), properties.as_bytes().clone(), message.body.to_contiguous())
}
