//! The client of the `links` scenario. It declares the topology, publishes, consumes slowly, and now and then removes a binding
//! that a shovel needs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use understudy_protocol::{
    BasicProperties, ChannelId, ClientConnection, ClientEvent, DeliveryTag, FieldTable, Method, PublishRef, basic,
    confirm, exchange, queue,
};
use understudy_record::{Body, ShortStr};

use super::{COPIES, EAST, GATE, IN, OUT, WEST};

const CHANNEL: ChannelId = ChannelId(1);

/// Few enough that every run comes to rest soon.
const MAX_MESSAGES: u32 = 120;

#[derive(Default)]
pub(super) struct Application {
    /// Methods without an answer on this connection, or `None` before its channel is open.
    unanswered: Option<usize>,
    /// By sequence number on this connection.
    unconfirmed: BTreeMap<u64, u32>,
    sequence: u64,
    unacknowledged: VecDeque<DeliveryTag>,
    is_gate_closed: bool,
    /// It publishes no more messages to [`EAST`].
    has_ended_copies: bool,
    next_id: u32,
    confirmed: BTreeSet<u32>,
    received: BTreeMap<u32, u32>,
    /// On this connection, which requeues nothing.
    received_here: BTreeSet<u32>,
    /// The messages that one connection has received twice, so that two copies were queued.
    duplicated: BTreeSet<u32>,
    /// The messages up to this one may have been in transit when a session ended.
    may_repeat: u32,
}

impl Application {
    pub(super) fn is_set_up(&self) -> bool {
        self.unanswered == Some(0)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_set_up() && self.unconfirmed.is_empty() && self.unacknowledged.is_empty() && !self.is_gate_closed
    }

    /// Whether every message that will be confirmed for [`EAST`] has been.
    pub(super) fn is_done_with_copies(&self) -> bool {
        self.has_ended_copies && self.unconfirmed.is_empty()
    }

    pub(super) fn missing(&self) -> Vec<u32> {
        self.confirmed.iter().copied().filter(|id| !self.received.contains_key(id)).collect()
    }

    /// How often each message was received.
    pub(super) fn received(&self) -> &BTreeMap<u32, u32> {
        &self.received
    }

    pub(super) fn note_session_ended(&mut self) {
        self.may_repeat = self.next_id;
    }

    pub(super) fn repeated_by_link(&self) -> Option<u32> {
        self.duplicated.first().copied()
    }

    pub(super) fn forget_connection(&mut self) {
        let Self { has_ended_copies, next_id, confirmed, received, duplicated, may_repeat, .. } = std::mem::take(self);
        *self = Self { has_ended_copies, next_id, confirmed, received, duplicated, may_repeat, ..Self::default() };
    }

    /// `may_publish`: the links have their bindings, and the run is not ending.
    pub(super) fn act(
        &mut self,
        client: &mut ClientConnection,
        rng: &mut StdRng,
        may_publish: bool,
    ) -> Result<(), String> {
        while let Some(event) = client.poll_event() {
            self.handle(client, event)?;
        }
        if !self.is_set_up() {
            return Ok(());
        }
        if let Some(tag) = self.unacknowledged.pop_front_if(|_| rng.random_bool(0.3)) {
            client.send_ack(CHANNEL, tag, false);
        }
        if rng.random_bool(if self.is_gate_closed { 0.05 } else { 0.005 }) && (may_publish || self.is_gate_closed) {
            self.is_gate_closed = !self.is_gate_closed;
            let unbind = queue::Unbind { queue: name(OUT), exchange: name(GATE), ..Default::default() };
            self.call(client, if self.is_gate_closed { unbind.into() } else { bind(OUT, GATE) });
        }
        if may_publish && self.next_id < MAX_MESSAGES && rng.random_bool(0.05) {
            let is_copied = rng.random_bool(0.3) && !self.has_ended_copies;
            self.has_ended_copies |= is_copied && rng.random_bool(0.2);
            (0..rng.random_range(1..12)).try_for_each(|_| self.publish(client, is_copied))?;
        }
        Ok(())
    }

    fn handle(&mut self, client: &mut ClientConnection, event: ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::Connected { .. } => client.open_channel(CHANNEL),
            ClientEvent::ChannelOpened(_) => set_up().for_each(|method| self.call(client, method)),
            ClientEvent::Method(_, Method::BasicAck(basic::Ack { delivery_tag: DeliveryTag(last), multiple })) => {
                let first = if multiple { 0 } else { last };
                self.confirmed.extend(self.unconfirmed.extract_if(first..=last, |_, _| true).map(|(_, id)| id));
            }
            ClientEvent::Method(_, Method::BasicNack(_)) => {
                return Err("a queue without a limit refused a message".into());
            }
            ClientEvent::Method(..) => self.unanswered = self.unanswered.map(|count| count - 1),
            ClientEvent::Delivery(_, delivery) => {
                let id = std::str::from_utf8(&delivery.body.to_contiguous()).ok().and_then(|text| text.parse().ok());
                let id: u32 = id.ok_or("a link has changed a body")?;
                *self.received.entry(id).or_default() += 1;
                if !self.received_here.insert(id) && id > self.may_repeat {
                    self.duplicated.insert(id);
                }
                self.unacknowledged.push_back(delivery.delivery_tag);
            }
            ClientEvent::ChannelClosed { text, .. } => {
                return Err(format!("the application's channel was closed: {text}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn call(&mut self, client: &mut ClientConnection, method: Method) {
        *self.unanswered.get_or_insert(0) += 1;
        client.send_method(CHANNEL, &method);
    }

    fn publish(&mut self, client: &mut ClientConnection, is_copied: bool) -> Result<(), String> {
        (self.sequence, self.next_id) = (self.sequence + 1, self.next_id + 1);
        self.unconfirmed.insert(self.sequence, self.next_id);
        let (exchange, routing_key) = if is_copied { (EAST, "") } else { ("", IN) };
        let properties = BasicProperties { delivery_mode: Some(2), ..Default::default() }.encode();
        let message = PublishRef {
            exchange: exchange.as_bytes(),
            routing_key: routing_key.as_bytes(),
            mandatory: false,
            properties: properties.as_bytes(),
            body: &Body::new(Bytes::from(self.next_id.to_string())),
        };
        client.publish(CHANNEL, &message).map_err(|error| error.to_string())
    }
}

pub(super) fn name(text: &'static str) -> ShortStr {
    ShortStr::from_static(text)
}

fn bind(queue: &'static str, exchange: &'static str) -> Method {
    queue::Bind { queue: name(queue), exchange: name(exchange), ..Default::default() }.into()
}

fn set_up() -> impl Iterator<Item = Method> {
    let exchange =
        |it| exchange::Declare { exchange: name(it), kind: name("fanout"), durable: true, ..Default::default() };
    let queue = |it, arguments| queue::Declare { queue: name(it), durable: true, arguments, ..Default::default() };
    let consume = |it| basic::Consume { queue: name(it), consumer_tag: name(it), ..Default::default() };
    let limited = FieldTable::new().with("x-max-length", 4_i32).with("x-overflow", "reject-publish");
    let queues = [queue(IN, FieldTable::new()), queue(OUT, limited), queue(COPIES, FieldTable::new())];
    let settings = [confirm::Select::default().into(), basic::Qos { prefetch_count: 2, ..Default::default() }.into()];
    ([GATE, EAST, WEST].map(exchange).map(Method::from).into_iter())
        .chain(queues.map(Method::from))
        .chain([bind(OUT, GATE), bind(COPIES, WEST)])
        .chain(settings)
        .chain([OUT, COPIES].map(consume).map(Method::from))
}
