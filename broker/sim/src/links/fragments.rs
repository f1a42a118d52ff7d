//! Two queues of a spread virtual host stand in for the fragments of one queue, with a link in each direction.
//!
//! A client publishes to both, and consumes from one of them or from neither. Every confirmed message must arrive, and only
//! once on a connection unless a link's session has ended. At the end the client leaves messages without a consumer, and the links
//! must not move them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use tokio::sync::oneshot;
use understudy_core::{AdminCommand, Assignment, ConnectionId, Core};
use understudy_link::{Demand, Link, LinkSpec, Reading};
use understudy_node::{AdminOutcomes, ControlEvent};
use understudy_protocol::{
    BasicProperties, ChannelId, ClientConfig, ClientConnection, ClientEvent, DeliveryTag, Method, PublishRef, basic,
    confirm,
};
use understudy_record::{Body, VhostSpec};

use super::application::name;
use super::pipe::{Pipe, config};
use super::{Runner, core_of};
use crate::report::Situation;
use crate::world::World;

const VHOST: &str = "spread";
const QUEUES: [&str; 2] = ["fragment-0", "fragment-1"];
const CHANNEL: ChannelId = ChannelId(1);

/// Apart from the numbers of the shovels' connections.
const FIRST_CONNECTION: u64 = 1 << 40;

/// Few enough that every run comes to rest soon.
const MAX_MESSAGES: u32 = 60;

/// Long enough for the links to notice a change of demand, and for a fragment to stop withholding its messages.
const QUIET: Duration = Duration::from_secs(1);

type Answer = oneshot::Receiver<Result<AdminOutcomes, String>>;

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Busy,
    /// The consumer empties both fragments.
    Draining,
    /// There is no consumer since then.
    Leaving(Duration),
    /// A message waits since then, when the links had moved this many.
    Unwanted(Duration, u64),
    Collecting,
}

pub(super) struct Fragments {
    /// Each pulls into the queue of its index.
    links: [(Runner, Demand); 2],
    stage: Stage,
    /// The request that creates the queues, until it has succeeded.
    creation: Option<Answer>,
    /// The fragment that the client should consume from.
    wanted: Option<usize>,
    client: Option<Client>,
    connections: u64,
    next_id: u32,
    confirmed: BTreeSet<u32>,
    received: BTreeSet<u32>,
    /// The messages up to this one may have been in transit when a session ended.
    may_repeat: u32,
}

struct Client {
    pipe: Pipe,
    protocol: ClientConnection,
    /// Methods without an answer, or `None` before the channel is open.
    unanswered: Option<usize>,
    consumes: Option<usize>,
    sequence: u64,
    unconfirmed: BTreeMap<u64, u32>,
    unacknowledged: VecDeque<DeliveryTag>,
    /// On this connection, which requeues nothing.
    received: BTreeSet<u32>,
}

impl Fragments {
    pub(super) fn new() -> Self {
        let link = |into: usize| Link::new(LinkSpec::between_fragments(name(QUEUES[1 - into]), name(QUEUES[into])));
        Self {
            links: [0, 1].map(|into| (Runner::new(link(into), spread_config()), Demand::default())),
            stage: Stage::Busy,
            creation: Some(oneshot::channel().1),
            wanted: None,
            client: None,
            connections: FIRST_CONNECTION,
            next_id: 0,
            confirmed: BTreeSet::new(),
            received: BTreeSet::new(),
            may_repeat: 0,
        }
    }

    pub(super) fn note_session_ended(&mut self) {
        self.may_repeat = self.next_id;
    }

    pub(super) fn finish(&mut self) {
        (self.stage, self.wanted) = (Stage::Draining, Some(1));
    }

    pub(super) fn is_at_rest(&self, world: &World) -> bool {
        self.stage == Stage::Collecting && self.is_drained(world)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let missing: Vec<_> = self.confirmed.difference(&self.received).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("fragments have lost the confirmed messages {missing:?}")) }
    }

    pub(super) fn step(&mut self, world: &mut World) -> Result<(), String> {
        if let Some(creation) = &mut self.creation {
            match creation.try_recv() {
                Ok(Ok(outcomes)) if outcomes.iter().all(Result::is_ok) => self.creation = None,
                Err(oneshot::error::TryRecvError::Empty) => {}
                _ => *creation = create(world),
            }
            return Ok(());
        }
        self.run_client(world)?;
        self.advance_stage(world)?;
        for (queue, (runner, demand)) in QUEUES.into_iter().zip(&mut self.links) {
            let before = runner.link.status().forwarded;
            let wanted =
                core_of(world).and_then(|core| reading(core, queue)).map_or(0, |reading| demand.wanted(reading));
            runner.link.set_allowance(before + wanted);
            runner.run(world, &mut || {
                self.connections += 1;
                ConnectionId::FIRST_PULL.0 + self.connections
            })?;
            (before..runner.link.status().forwarded)
                .for_each(|_| world.counts.situations.note(Situation::FragmentPulled));
        }
        Ok(())
    }

    fn advance_stage(&mut self, world: &mut World) -> Result<(), String> {
        let (now, moved) =
            (world.schedule.now, self.links.iter().map(|(runner, _)| runner.link.status().forwarded).sum());
        match self.stage {
            Stage::Busy if world.rng.random_bool(0.01) => {
                self.wanted = [None, Some(0), Some(1)][world.rng.random_range(0..3)]
            }
            Stage::Busy if self.next_id < MAX_MESSAGES && world.rng.random_bool(0.03) => {
                let queue = QUEUES[world.rng.random_range(0..2)];
                (0..world.rng.random_range(1..12)).try_for_each(|_| self.publish(queue))?;
            }
            Stage::Draining if self.is_drained(world) => (self.stage, self.wanted) = (Stage::Leaving(now), None),
            Stage::Leaving(_) if !self.is_idle() => self.stage = Stage::Leaving(now),
            Stage::Leaving(since) if now >= since + QUIET => {
                self.publish(QUEUES[0])?;
                self.stage = Stage::Unwanted(now, moved);
            }
            Stage::Unwanted(_, before) if moved > before => {
                return Err("a message moves between fragments without a consumer".into());
            }
            Stage::Unwanted(since, _) if now >= since + QUIET => {
                (self.stage, self.wanted) = (Stage::Collecting, Some(1))
            }
            _ => {}
        }
        Ok(())
    }

    fn is_idle(&self) -> bool {
        self.client.as_ref().is_some_and(|it| {
            it.unanswered == Some(0)
                && it.consumes == self.wanted
                && it.unconfirmed.is_empty()
                && it.unacknowledged.is_empty()
        })
    }

    fn is_drained(&self, world: &World) -> bool {
        let figures =
            |queue| core_of(world).and_then(|core| core.queue_figures(core.find_queue(&name(VHOST), &name(queue))?));
        let is_done = |(runner, _): &(Runner, Demand)| {
            runner.link.status().is_running && runner.link.status().unacknowledged == 0
        };
        self.is_idle()
            && self.links.iter().all(is_done)
            && QUEUES.into_iter().all(|queue| figures(queue).is_some_and(|it| it.ready + it.unacknowledged == 0))
    }

    fn run_client(&mut self, world: &mut World) -> Result<(), String> {
        let Some(client) = &mut self.client else {
            self.connections += 1;
            self.client = Pipe::open(world, self.connections).map(|pipe| Client::new(pipe, world.schedule.now));
            return Ok(());
        };
        client.pipe.transfer(world, &mut client.protocol)?;
        while let Some(event) = client.protocol.poll_event() {
            client.handle(event, &mut self.confirmed, &mut self.received, self.may_repeat)?;
        }
        if let Some(tag) = client.unacknowledged.pop_front_if(|_| world.rng.random_bool(0.5)) {
            client.protocol.send_ack(CHANNEL, tag, false);
        }
        if client.unanswered == Some(0) && client.consumes != self.wanted {
            client.consume(self.wanted);
        }
        self.client.take_if(|client| client.protocol.is_closed()).map_or(Ok(()), |client| client.pipe.close(world))
    }

    fn publish(&mut self, queue: &str) -> Result<(), String> {
        let Some(client) = self.client.as_mut().filter(|client| client.unanswered == Some(0)) else { return Ok(()) };
        (client.sequence, self.next_id) = (client.sequence + 1, self.next_id + 1);
        client.unconfirmed.insert(client.sequence, self.next_id);
        let properties = BasicProperties { delivery_mode: Some(2), ..Default::default() }.encode();
        let (properties, body) = (properties.as_bytes(), &Body::new(Bytes::from(self.next_id.to_string())));
        let message = PublishRef { exchange: b"", routing_key: queue.as_bytes(), mandatory: false, properties, body };
        client.protocol.publish(CHANNEL, &message).map_err(|error| error.to_string())
    }
}

impl Client {
    fn new(pipe: Pipe, now: Duration) -> Self {
        let (protocol, unconfirmed, unacknowledged) =
            (ClientConnection::new(now, spread_config()), BTreeMap::new(), VecDeque::new());
        Self {
            pipe,
            protocol,
            unanswered: None,
            consumes: None,
            sequence: 0,
            unconfirmed,
            unacknowledged,
            received: BTreeSet::new(),
        }
    }

    fn handle(
        &mut self,
        event: ClientEvent,
        confirmed: &mut BTreeSet<u32>,
        received: &mut BTreeSet<u32>,
        may_repeat: u32,
    ) -> Result<(), String> {
        match event {
            ClientEvent::Connected { .. } => self.protocol.open_channel(CHANNEL),
            ClientEvent::ChannelOpened(_) => {
                self.call(&confirm::Select::default().into());
                self.call(&basic::Qos { prefetch_count: 2, ..Default::default() }.into());
            }
            ClientEvent::Method(_, Method::BasicAck(basic::Ack { delivery_tag: DeliveryTag(last), multiple })) => {
                confirmed.extend(
                    self.unconfirmed.extract_if(if multiple { 0 } else { last }..=last, |_, _| true).map(|(_, id)| id),
                );
            }
            ClientEvent::Method(..) => self.unanswered = self.unanswered.map(|count| count.saturating_sub(1)),
            ClientEvent::Delivery(_, delivery) => {
                let id = std::str::from_utf8(&delivery.body.to_contiguous()).ok().and_then(|text| text.parse().ok());
                let id = id.ok_or("a fragment's link has changed a body")?;
                if !self.received.insert(id) && id > may_repeat {
                    return Err(format!("a pull has duplicated message {id}, although no session has ended"));
                }
                received.insert(id);
                self.unacknowledged.push_back(delivery.delivery_tag);
            }
            ClientEvent::ChannelClosed { text, .. } => {
                return Err(format!("the channel to the fragments was closed: {text}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn consume(&mut self, from: Option<usize>) {
        if let Some(old) = std::mem::replace(&mut self.consumes, from) {
            self.call(&basic::Cancel { consumer_tag: name(QUEUES[old]), no_wait: false }.into());
        }
        if let Some(queue) = from.map(|at| name(QUEUES[at])) {
            self.call(&basic::Consume { consumer_tag: queue.clone(), queue, ..Default::default() }.into());
        }
    }

    fn call(&mut self, method: &Method) {
        *self.unanswered.get_or_insert(0) += 1;
        self.protocol.send_method(CHANNEL, method);
    }
}

fn spread_config() -> ClientConfig {
    ClientConfig { virtual_host: VHOST.to_owned(), ..config() }
}

fn reading(core: &Core, queue: &'static str) -> Option<Reading> {
    let id = core.find_queue(&name(VHOST), &name(queue))?;
    let it = core.fragment_demands().into_iter().find(|demand| demand.queue == id)?;
    Some(Reading { ready: it.ready, credit: it.credit, taken: it.taken, is_receiving: it.is_receiving })
}

/// Without a primary the request is dropped.
fn create(world: &mut World) -> Answer {
    let (reply, answer) = oneshot::channel();
    let (vhost, Some(primary)) = (name(VHOST), world.primary()) else { return answer };
    let declare = |queue| AdminCommand::DeclareQueue {
        vhost: vhost.clone(),
        name: name(queue),
        durable: true,
        auto_delete: false,
        arguments: Bytes::new(),
    };
    let add = AdminCommand::AddVhost(VhostSpec { name: vhost.clone(), description: String::new(), tags: Vec::new() });
    let spread = AdminCommand::Assign { vhost: vhost.clone(), generation: 1, to: Assignment::Spread };
    let commands = [add, spread].into_iter().chain(QUEUES.map(declare)).collect();
    world.control(primary, ControlEvent::Administer(commands, reply));
    answer
}
