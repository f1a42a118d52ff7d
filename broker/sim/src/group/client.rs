//! The applications of the `group` scenario. They connect to any set, and follow only some redirects.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use understudy_protocol::discovery::redirected_set;
use understudy_protocol::{
    BasicProperties, ChannelId, ClientConfig, ClientConnection, ClientEnd, ClientEvent, Delivery, DeliveryTag,
    FieldTable, Method, PublishRef, basic, confirm, exchange, queue,
};
use understudy_record::Body;

use super::ledger::{Ledger, Tenure};
use super::{VHOST, name, set_named};
use crate::links::pipe::{Pipe, config};
use crate::world::World;

const CHANNEL: ChannelId = ChannelId(1);

const WORK: &str = "work";
/// Its messages expire into [`LATE`], and it caches their deduplication keys.
pub(super) const TIMED: &str = "timed";
/// They get copies of some messages of [`WORK`], which share their deadline only with each other.
pub(super) const COPIES: [&str; 2] = ["copy-1", "copy-2"];
const FANOUT: &str = "amq.fanout";
/// Delays messages for [`LATE`].
const DELAYS: &str = "delays";
const LATE: &str = "late";
/// Declared and deleted again and again.
const SCRATCH: &str = "scratch";

/// A body of this size has several parts.
const LARGE_BODY_BYTES: usize = 1500;
const MAX_UNCONFIRMED: usize = 16;

pub(super) struct Client {
    consumes: bool,
    /// The set of the last redirect.
    hint: Option<usize>,
    connection: Option<Connection>,
}

struct Connection {
    number: u64,
    tenure: Tenure,
    pipe: Pipe,
    protocol: ClientConnection,
    /// Methods without an answer, or `None` before the channel is open.
    unanswered: Option<usize>,
    sequence: u64,
    /// By sequence number.
    unconfirmed: BTreeMap<u64, usize>,
    unacknowledged: VecDeque<DeliveryTag>,
}

impl Client {
    pub(super) fn publisher() -> Self {
        Self { consumes: false, hint: None, connection: None }
    }

    pub(super) fn consumer() -> Self {
        Self { consumes: true, ..Self::publisher() }
    }

    pub(super) fn is_idle(&self) -> bool {
        let is_idle =
            |it: &Connection| it.unanswered == Some(0) && it.unconfirmed.is_empty() && it.unacknowledged.is_empty();
        self.connection.as_ref().is_some_and(is_idle)
    }

    pub(super) fn step(
        &mut self,
        sets: &mut [World],
        ledger: &mut Ledger,
        rng: &mut StdRng,
        is_busy: bool,
    ) -> Result<(), String> {
        let Some(connection) = &mut self.connection else {
            let set =
                self.hint.take().filter(|_| rng.random_bool(0.7)).unwrap_or_else(|| rng.random_range(0..sets.len()));
            self.connection = Connection::open(&sets[set], set, ledger.next_connection());
            return Ok(());
        };
        let set = &mut sets[connection.tenure.set];
        connection.pipe.transfer(set, &mut connection.protocol)?;
        while let Some(event) = connection.protocol.poll_event() {
            match event {
                ClientEvent::Ended(ClientEnd::ByServer { text, .. }) => {
                    self.hint = redirected_set(&text.to_text()).and_then(|set| set_named(set.as_bytes()));
                }
                event => connection.handle(event, self.consumes, set, ledger)?,
            }
        }
        if connection.unanswered == Some(0) && !connection.protocol.is_closed() {
            connection.act(is_busy && !self.consumes, ledger, rng)?;
        }
        // Ordinary applications reconnect too, and may then reach a set that should refuse them.
        let hangs_up = is_busy && rng.random_bool(0.01);
        self.connection.take_if(|it| it.protocol.is_closed() || hangs_up).map_or(Ok(()), |it| it.pipe.close(set))
    }
}

impl Connection {
    fn open(world: &World, set: usize, number: u64) -> Option<Self> {
        let config = ClientConfig { virtual_host: VHOST.to_owned(), ..config() };
        Some(Self {
            number,
            tenure: Tenure { set, generation: 0 },
            pipe: Pipe::open(world, number)?,
            protocol: ClientConnection::new(world.schedule.now, config),
            unanswered: None,
            sequence: 0,
            unconfirmed: BTreeMap::new(),
            unacknowledged: VecDeque::new(),
        })
    }

    fn handle(
        &mut self,
        event: ClientEvent,
        consumes: bool,
        set: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), String> {
        match event {
            ClientEvent::Connected { .. } => {
                let placement =
                    set.process_at(self.pipe.place()).and_then(|it| it.node.core().placement(&name(VHOST)).cloned());
                self.tenure.generation = placement.map_or(0, |placement| placement.generation);
                self.protocol.open_channel(CHANNEL);
            }
            ClientEvent::ChannelOpened(_) => set_up(consumes).into_iter().for_each(|method| self.call(method)),
            ClientEvent::Method(_, Method::BasicAck(basic::Ack { delivery_tag: DeliveryTag(last), multiple })) => {
                let confirmed = self.unconfirmed.extract_if(if multiple { 0 } else { last }..=last, |_, _| true);
                confirmed.map(|(_, id)| id).try_for_each(|id| ledger.note_confirmed(id, self.tenure))?;
            }
            ClientEvent::Method(_, Method::BasicNack(_)) => {
                return Err("a queue without a limit refused a message".into());
            }
            ClientEvent::Method(..) => self.unanswered = self.unanswered.map(|count| count.saturating_sub(1)),
            ClientEvent::Delivery(_, delivery) => self.receive(&delivery, ledger)?,
            ClientEvent::ChannelClosed { text, .. } => {
                return Err(format!("an application's channel was closed: {text}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn receive(&mut self, delivery: &Delivery, ledger: &mut Ledger) -> Result<(), String> {
        let text = String::from_utf8_lossy(&delivery.body.to_contiguous()).into_owned();
        let id = text.split(' ').next().and_then(|id| id.parse().ok()).filter(|id| body(*id) == text);
        let ordered_in = Some(delivery.consumer_tag.as_bytes()).filter(|queue| *queue == WORK.as_bytes());
        self.unacknowledged.push_back(delivery.delivery_tag);
        ledger.note_received(id.ok_or("a move has changed a body")?, delivery.redelivered, ordered_in)
    }

    fn act(&mut self, publishes: bool, ledger: &mut Ledger, rng: &mut StdRng) -> Result<(), String> {
        while let Some(tag) = self.unacknowledged.pop_front_if(|_| rng.random_bool(0.45)) {
            self.protocol.send_ack(CHANNEL, tag, false);
        }
        if publishes && rng.random_bool(0.02) {
            let delete = queue::Delete { queue: name(SCRATCH), ..Default::default() };
            self.call(if rng.random_bool(0.5) { delete.into() } else { declare(SCRATCH, FieldTable::new()) });
        }
        while publishes && self.unconfirmed.len() < MAX_UNCONFIRMED && rng.random_bool(0.3) {
            self.publish(ledger.note_published(self.number), rng)?;
        }
        Ok(())
    }

    fn publish(&mut self, id: usize, rng: &mut StdRng) -> Result<(), String> {
        self.sequence += 1;
        self.unconfirmed.insert(self.sequence, id);
        let (exchange, routing_key, headers) = match rng.random_range(0..10) {
            0 => ("", TIMED, Some(FieldTable::new().with("x-deduplication-header", id as i64))),
            1 => (DELAYS, LATE, Some(FieldTable::new().with("x-delay", 150_i32))),
            2 | 3 => (FANOUT, WORK, None),
            _ => ("", WORK, None),
        };
        let properties = BasicProperties { delivery_mode: Some(2), headers, ..Default::default() }.encode();
        let message = PublishRef {
            exchange: exchange.as_bytes(),
            routing_key: routing_key.as_bytes(),
            mandatory: false,
            properties: properties.as_bytes(),
            body: &Body::new(Bytes::from(body(id))),
        };
        self.protocol.publish(CHANNEL, &message).map_err(|error| error.to_string())
    }

    fn call(&mut self, method: Method) {
        *self.unanswered.get_or_insert(0) += 1;
        self.protocol.send_method(CHANNEL, &method);
    }
}

fn body(id: usize) -> String {
    let word = format!("{id} ");
    word.repeat(if id.is_multiple_of(7) { LARGE_BODY_BYTES / word.len() } else { 1 })
}

fn declare(queue: &'static str, arguments: FieldTable) -> Method {
    queue::Declare { queue: name(queue), durable: true, arguments, ..Default::default() }.into()
}

fn set_up(consumes: bool) -> Vec<Method> {
    let expires = FieldTable::new()
        .with("x-message-ttl", 150_i32)
        .with("x-message-deduplication", true)
        .with("x-cache-size", 8_i32)
        .with("x-cache-ttl", 86_400_000_i32)
        .with("x-dead-letter-exchange", "")
        .with("x-dead-letter-routing-key", LATE);
    let (kind, arguments) = (name("x-delayed-message"), FieldTable::new().with("x-delayed-type", "fanout"));
    let mut methods = vec![
        declare(WORK, FieldTable::new()),
        declare(LATE, FieldTable::new()),
        declare(TIMED, expires),
        exchange::Declare { exchange: name(DELAYS), kind, durable: true, arguments, ..Default::default() }.into(),
        queue::Bind { queue: name(LATE), exchange: name(DELAYS), ..Default::default() }.into(),
        confirm::Select::default().into(),
        basic::Qos { prefetch_count: 4, ..Default::default() }.into(),
    ];
    let brief = FieldTable::new().with("x-message-ttl", 400_i32);
    methods.extend(COPIES.map(|it| declare(it, brief.clone())));
    let bind = |it| Method::from(queue::Bind { queue: name(it), exchange: name(FANOUT), ..Default::default() });
    methods.extend([WORK].into_iter().chain(COPIES).map(bind));
    let consume = |it| basic::Consume { queue: name(it), consumer_tag: name(it), ..Default::default() }.into();
    methods.extend([WORK, LATE].into_iter().filter(|_| consumes).map(consume));
    methods
}
