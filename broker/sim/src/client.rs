//! Clients: connections, their channels, and the routing of what they hear. Each channel has one [`Kind`] of work, which is in a
//! submodule. Clients reconnect when they are closed, and know only what they were told.

mod consumer;
mod outboxes;
mod publisher;
mod topology;
mod transactor;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use rand::Rng;
use rand::seq::SliceRandom;
use tokio::sync::{mpsc, oneshot};
use understudy_core::{ChannelId, Command, ConnectionId, ConnectionInfo, Effect, EffectKind};
use understudy_node::{ClientEvent, ClientRoute, Outbox, Outgoing, Upload};
use understudy_record::{Body, Epoch};

use self::consumer::Gets;
use self::transactor::OpenTransaction;
use crate::bodies::Label;
use crate::ledger::{DEAD_LETTER_QUEUES, DUE, INBOX, MessageId, PILE, REFUSING, RING, TIMED, WORK};
use crate::machine::ClientEnd;
use crate::network::Place;
use crate::scenario::Scenario;
use crate::world::{ForProcess, Happening, World};

/// Of every consumer.
pub(crate) const PREFETCH: u16 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Publisher,
    Consumer(&'static str),
    Transactor,
    Purger,
    /// Takes what is left at the end of a run.
    Drainer(&'static str),
}

#[derive(Debug)]
pub(crate) enum ClientStep {
    Connect,
    /// Opens the channel with this position in the client's list again.
    Reopen(ConnectionId, usize),
    Act(SessionKey, Action),
    /// What the broker said reaches the client.
    Hears(ConnectionId, Outgoing),
    /// The parts of a large delivery may be in the log by now.
    ReadOn(ConnectionId),
    /// The connection broke.
    Lost(ConnectionId),
}

/// What a channel does when its timer fires.
#[derive(Debug)]
pub(crate) enum Action {
    Publish,
    Settle(u64, MessageId),
    Mark,
    Purge,
    Get,
    BeginTransaction,
    EndTransaction,
    Close,
}

/// Names one channel between its opening and its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionKey {
    client: usize,
    channel: usize,
    number: u64,
}

pub(crate) struct Client {
    channels: Vec<Channel>,
    connection: Option<Connection>,
    stopped: bool,
}

struct Connection {
    id: ConnectionId,
    place: Place,
    /// Of the primary that serves it, once that has sent something.
    epoch: Epoch,
    up_at: Duration,
    down_at: Duration,
    /// Waits behind a large delivery whose parts are not in the broker's log yet.
    unread: VecDeque<Outgoing>,
}

struct Channel {
    kind: Kind,
    session: Option<Session>,
    /// Sent, not confirmed, and to be sent again: deduplication makes that safe.
    to_send_again: Vec<MessageId>,
    /// Acknowledged messages that count as settled when `close-ok` comes.
    closing: Vec<MessageId>,
    /// A confirm has come since the calm began.
    is_served: bool,
}

#[derive(Default)]
struct Session {
    number: u64,
    last_tag: u64,
    unconfirmed: BTreeMap<u64, MessageId>,
    /// For each epoch, the tag of the first publish that was sent after one of its records had been committed.
    first_tags: BTreeMap<Epoch, u64>,
    /// The rest of a large message that is being sent.
    uploading: VecDeque<Command>,
    /// Acknowledged since the last mark.
    acked: Vec<MessageId>,
    marks: BTreeMap<u64, Vec<MessageId>>,
    purging: Option<Vec<MessageId>>,
    /// Delivered and not acknowledged or returned.
    outstanding: BTreeMap<u64, MessageId>,
    /// Of those, how many are held for as long as the channel lives.
    held: usize,
    transaction: Option<OpenTransaction>,
    gets: Gets,
    /// When each unanswered get, purge, commit or rollback was sent.
    requests: VecDeque<Duration>,
}

impl Kind {
    /// The queue that it takes messages from.
    fn queue(self) -> &'static str {
        match self {
            Self::Consumer(queue) | Self::Drainer(queue) => queue,
            Self::Transactor => INBOX,
            Self::Publisher | Self::Purger => PILE,
        }
    }
}

impl World {
    pub(crate) fn start_clients(&mut self) {
        let workload = self.plan.workload;
        let bounded = [RING, REFUSING].into_iter().zip(workload.bounded_consumers);
        let mut kinds: Vec<Kind> = std::iter::repeat_n(Kind::Publisher, self.plan.publishers)
            .chain((0..self.plan.consumers).map(|n| Kind::Consumer(WORK[n % WORK.len()])))
            .chain(bounded.filter(|(_, is_consumed)| *is_consumed).map(|(queue, _)| Kind::Consumer(queue)))
            .chain(workload.transactions.then_some(Kind::Transactor))
            .chain(workload.delays.then_some(Kind::Consumer(DUE)))
            .chain([Kind::Purger])
            .collect();
        kinds.shuffle(&mut self.rng);
        self.add_clients(&kinds, Duration::from_millis(200));
    }

    pub(crate) fn start_drainers(&mut self) {
        let queues = self.plan.workload.queues().into_iter().filter(|queue| *queue != TIMED);
        self.add_clients(&queues.map(Kind::Drainer).collect::<Vec<_>>(), Duration::ZERO);
    }

    fn add_clients(&mut self, kinds: &[Kind], after: Duration) {
        let channel = |kind: &Kind| Channel {
            kind: *kind,
            session: None,
            to_send_again: Vec::new(),
            closing: Vec::new(),
            is_served: false,
        };
        for kinds in kinds.chunks(self.plan.workload.channels_per_connection) {
            self.schedule.after(after, Happening::Client(self.clients.len(), ClientStep::Connect));
            let channels = kinds.iter().map(channel).collect();
            self.clients.push(Client { channels, connection: None, stopped: false });
        }
    }

    /// Closes all connections for good.
    pub(crate) fn stop_clients(&mut self) {
        for client in 0..self.clients.len() {
            self.clients[client].stopped = true;
            if let Some(connection) = &self.clients[client].connection {
                self.client_lost(client, connection.id);
            }
        }
    }

    /// Breaks the client's connection if it has a publish that is not confirmed or committed. Returns whether it did.
    pub(crate) fn disconnect_if_publishing(&mut self, client: usize) -> bool {
        let Client { channels, connection, .. } = &self.clients[client];
        let is_publishing = channels.iter().flat_map(|channel| &channel.session).any(|session| {
            !session.unconfirmed.is_empty() || session.transaction.as_ref().is_some_and(|it| !it.published.is_empty())
        });
        let Some(id) = connection.as_ref().filter(|_| is_publishing).map(|it| it.id) else { return false };
        self.client_lost(client, id);
        true
    }

    /// Every publisher has had a confirm since the calm began.
    pub(crate) fn publishers_are_served(&self) -> bool {
        let mut channels = self.clients.iter().flat_map(|client| &client.channels);
        channels.all(|channel| channel.is_served || channel.kind != Kind::Publisher)
    }

    /// Whether every request up to this time has been answered, or has ended with its channel.
    pub(crate) fn are_requests_answered(&self, up_to: Duration) -> bool {
        let sessions = self.clients.iter().flat_map(|client| &client.channels).flat_map(|channel| &channel.session);
        sessions.filter_map(|session| session.requests.front()).all(|sent| *sent > up_to)
    }

    pub(crate) fn client_step(&mut self, client: usize, step: ClientStep) -> Result<(), String> {
        match step {
            ClientStep::Connect => self.connect_client(client),
            ClientStep::Reopen(id, channel) if self.connection(client, id).is_some() => self.open(client, channel),
            ClientStep::Act(key, action) if self.session(key).is_some() => self.act(key, action),
            ClientStep::Reopen(..) | ClientStep::Act(..) => {}
            ClientStep::Hears(id, outgoing) => return self.client_hears(client, id, outgoing),
            ClientStep::ReadOn(id) => return self.read_on(client, id),
            ClientStep::Lost(id) => self.client_lost(client, id),
        }
        Ok(())
    }

    fn act(&mut self, key: SessionKey, action: Action) {
        match action {
            Action::Publish => self.publish(key),
            Action::Settle(tag, message) => self.settle_delivery(key, tag, message),
            Action::Mark => self.mark(key),
            Action::Purge => self.purge(key),
            Action::Get => self.get(key, Vec::new()),
            Action::BeginTransaction => self.begin_transaction(key),
            Action::EndTransaction => self.end_transaction(key),
            Action::Close => self.close(key),
        }
    }

    // ---- opening and closing

    fn connect_client(&mut self, client: usize) {
        if self.clients[client].connection.is_some() || self.clients[client].stopped {
            return;
        }
        let now = self.schedule.now;
        let serving = (0..self.machines.len()).find(|&machine| {
            let process = self.machines[machine].process.as_ref();
            process.is_some_and(|process| *process.shared.door.borrow() == ClientRoute::Here)
        });
        let anyone = self.rng.random_range(0..self.machines.len());
        let machine = serving.filter(|_| self.rng.random_bool(0.9)).unwrap_or(anyone);
        let Some(process) = self.machines[machine].process.as_mut().filter(|_| self.volumes.takes_clients(machine))
        else {
            return self.later_client(client, ClientStep::Connect, 5..150);
        };
        let id = ConnectionId(self.network.number());
        let (sender, outgoing) = mpsc::unbounded_channel();
        let pending_bytes = Arc::new(AtomicUsize::new(0));
        let congested = Arc::new(AtomicBool::new(false));
        let upload = Arc::new(Upload::beside(&Arc::default()));
        let outbox = Outbox { sender, pending_bytes: pending_bytes.clone(), congested: congested.clone(), upload };
        process.outboxes.insert(id, ClientEnd { client, outgoing, pending_bytes, congested });
        let place = Place { machine, process: process.key };
        let connection = Connection { id, place, epoch: Epoch(0), up_at: now, down_at: now, unread: VecDeque::new() };
        self.clients[client].connection = Some(connection);
        let info = ConnectionInfo { consumer_cancel_notify: true, ..ConnectionInfo::default() };
        let (answer, _) = oneshot::channel(); // it may do everything
        self.client_event(client, ClientEvent::Opened { id, info, outbox, answer });
        let channels = self.clients[client].channels.len();
        self.counts.clients.shared_connections += u64::from(channels > 1);
        let is_early = self.schedule.now < self.plan.stormy / 2;
        let declares = std::iter::once(Command::ChannelOpen).chain(topology::declares(self.plan.workload, is_early));
        self.say_on(client, channels, declares.collect());
        (0..channels).for_each(|channel| self.open(client, channel));
    }

    fn open(&mut self, client: usize, channel: usize) {
        let key = SessionKey { client, channel, number: self.network.number() };
        self.channel(key).session = Some(Session { number: key.number, ..Session::default() });
        let kind = self.channel(key).kind;
        let mode = if kind == Kind::Transactor { Command::TxSelect } else { Command::ConfirmSelect { no_wait: true } };
        self.say(key, vec![Command::ChannelOpen, mode]);
        match kind {
            Kind::Publisher => self.start_publishing(key),
            Kind::Consumer(queue) => {
                self.say(key, topology::consume(queue));
                self.later(key, Action::Mark, 100..300);
            }
            Kind::Transactor => {
                self.say(key, topology::consume(INBOX));
                self.later(key, Action::BeginTransaction, 1..20);
            }
            Kind::Purger => return self.later(key, Action::Purge, 200..1500),
            Kind::Drainer(_) => return self.get(key, Vec::new()),
        }
        if self.plan.workload.closes_channels {
            self.later(key, Action::Close, 50..1500);
        }
    }

    /// Closes the channel, whatever it is doing.
    fn close(&mut self, key: SessionKey) {
        if self.is_calm {
            return;
        }
        self.say(key, vec![Command::ChannelClose]);
        self.channel(key).closing = self.end_session(key.client, key.channel);
    }

    fn hear_close_ok(&mut self, client: usize, id: ConnectionId, number: ChannelId) {
        let position = position_of(number);
        let channel = &mut self.clients[client].channels[position];
        let queue = channel.kind.queue();
        std::mem::take(&mut channel.closing).into_iter().for_each(|message| self.ledger.settle(message, queue));
        self.counts.clients.channels_closed += 1;
        self.later_client(client, ClientStep::Reopen(id, position), 0..200);
    }

    /// Returns the acknowledged messages that are not known to be settled.
    fn end_session(&mut self, client: usize, channel: usize) -> Vec<MessageId> {
        let channel = &mut self.clients[client].channels[channel];
        let Some(session) = channel.session.take() else { return Vec::new() };
        let unconfirmed = session.unconfirmed.into_values();
        channel.to_send_again.extend(unconfirmed.filter(|message| self.ledger.is_insisted_on(*message)));
        session.outstanding.into_values().for_each(|message| self.ledger.return_it(message, channel.kind.queue()));
        if session.purging.is_some() {
            self.ledger.purge_may_take_all();
        }
        self.counts.clients.uploads_cut_off += u64::from(!session.uploading.is_empty());
        session.marks.into_values().flatten().chain(session.acked).collect()
    }

    fn client_lost(&mut self, client: usize, id: ConnectionId) {
        let Some(connection) = self.connection(client, id) else { return };
        let place = connection.place;
        (0..self.clients[client].channels.len()).for_each(|channel| _ = self.end_session(client, channel));
        self.client_event(client, ClientEvent::Closed { id });
        self.clients[client].connection = None;
        if let Some(process) = self.process_at(place) {
            process.outboxes.remove(&id);
        }
        self.later_client(client, ClientStep::Connect, 5..150);
    }

    // ---- hearing

    /// `parts`: those of the effect's message.
    fn hear_effect(&mut self, client: usize, effect: Effect, parts: &[Body]) -> Result<(), String> {
        // A set of a group closes its clients if its Lease has been deleted (rule 12).
        let may_have_lost_data: bool = self.counts.leases_deleted > 0
            && matches!(self.plan.scenario, Scenario::Group | Scenario::Links)
            && matches!(&effect.kind, EffectKind::CloseConnection { error } if error.text.contains("this set may have lost data"));
        if may_have_lost_data || self.is_refusal_for_space(&effect.kind) {
            let id = self.clients[client].connection.as_ref().map(|connection| connection.id);
            id.into_iter().for_each(|id| self.client_lost(client, id));
            return Ok(());
        }
        if let EffectKind::CloseChannel { error } | EffectKind::CloseConnection { error } = effect.kind {
            return Err(format!("a client was closed for an error of its own: {error:?}"));
        }
        // A channel that is closing ignores what still comes.
        let Some(key) = self.key_of(client, effect.channel) else { return Ok(()) };
        if is_answer(&effect.kind) && self.session(key).and_then(|session| session.requests.pop_front()).is_none() {
            return Err(format!("a client got an answer that it did not ask for: {:?}", effect.kind));
        }
        match effect.kind {
            EffectKind::PublisherAck { delivery_tag, multiple } => self.hear_confirm(key, delivery_tag.0, multiple),
            EffectKind::PublisherNack { delivery_tag, .. } => return self.hear_refusal(key, delivery_tag.0),
            EffectKind::BasicDeliver { delivery_tag, redelivered, message, .. } => {
                let message = self.receive(key, parts, &message.body, redelivered)?;
                self.hear_delivery(key, delivery_tag.0, message);
            }
            EffectKind::BasicGetOk { delivery_tag, redelivered, message, .. } => {
                let message = self.receive(key, parts, &message.body, redelivered)?;
                self.hear_get(key, Some((delivery_tag, message)));
            }
            EffectKind::BasicGetEmpty => self.hear_get(key, None),
            EffectKind::QueuePurgeOk { .. } => self.hear_purge_ok(key),
            EffectKind::TxCommitOk => self.hear_commit_ok(key),
            EffectKind::TxRollbackOk => self.hear_rollback_ok(key),
            _ => {}
        }
        Ok(())
    }

    fn receive(
        &mut self,
        key: SessionKey,
        parts: &[Body],
        last: &Body,
        redelivered: bool,
    ) -> Result<MessageId, String> {
        let Label { id, attempt } = Label::verify(parts, last)?;
        let queue = self.channel(key).kind.queue();
        if DEAD_LETTER_QUEUES.contains(&queue) && self.ledger.is_letter_redelivered(id, key.number, redelivered) {
            return Ok(id);
        }
        self.ledger.deliver(id, queue, redelivered, self.epoch_of(key.client), self.schedule.now)?;
        self.ledger.came_of(id, attempt)?;
        self.counts.clients.delayed_delivered += u64::from(queue == DUE);
        self.counts.clients.large_delivered += u64::from(!parts.is_empty());
        Ok(id)
    }

    // ---- timers, sending and look-ups

    fn later(&mut self, key: SessionKey, action: Action, millis: Range<u64>) {
        self.later_client(key.client, ClientStep::Act(key, action), millis);
    }

    fn later_client(&mut self, client: usize, step: ClientStep, millis: Range<u64>) {
        let delay = Duration::from_micros(self.rng.random_range(millis.start * 1000..millis.end * 1000));
        self.schedule.after(delay, Happening::Client(client, step));
    }

    /// Towards the broker, in order.
    fn client_event(&mut self, client: usize, event: ClientEvent) {
        let delay = self.delay();
        let now = self.schedule.now;
        let Some(connection) = &mut self.clients[client].connection else { return };
        connection.up_at = connection.up_at.max(now + delay);
        let (at, place) = (connection.up_at, connection.place);
        self.schedule.at(at, Happening::To(place, ForProcess::Client(event)));
    }

    fn say(&mut self, key: SessionKey, commands: Vec<Command>) {
        let sent = std::iter::repeat_n(self.schedule.now, commands.iter().filter(|it| is_request(it)).count());
        if let Some(session) = self.session(key) {
            session.requests.extend(sent);
        }
        self.say_on(key.client, key.channel, commands);
    }

    fn say_on(&mut self, client: usize, channel: usize, commands: Vec<Command>) {
        let Some(connection) = &self.clients[client].connection else { return };
        let channel = ChannelId(channel as u16 + 1);
        let commands = commands.into_iter().map(|command| (channel, command)).collect();
        self.client_event(client, ClientEvent::Commands { id: connection.id, commands });
    }

    fn epoch_of(&self, client: usize) -> Epoch {
        self.clients[client].connection.as_ref().map_or(Epoch(0), |connection| connection.epoch)
    }

    /// The client's connection, if it is still that one.
    fn connection(&mut self, client: usize, id: ConnectionId) -> Option<&mut Connection> {
        self.clients[client].connection.as_mut().filter(|connection| connection.id == id)
    }

    fn channel(&mut self, key: SessionKey) -> &mut Channel {
        &mut self.clients[key.client].channels[key.channel]
    }

    /// `None` if the session has ended.
    fn session(&mut self, key: SessionKey) -> Option<&mut Session> {
        self.channel(key).session.as_mut().filter(|session| session.number == key.number)
    }

    fn key_of(&self, client: usize, number: ChannelId) -> Option<SessionKey> {
        let channel = (number != ChannelId::CONNECTION).then(|| position_of(number))?;
        let session = self.clients[client].channels.get(channel)?.session.as_ref()?;
        Some(SessionKey { client, channel, number: session.number })
    }
}

/// The channel's position in its client's list.
fn position_of(number: ChannelId) -> usize {
    usize::from(number.0) - 1
}

fn is_request(command: &Command) -> bool {
    matches!(command, Command::BasicGet { .. } | Command::QueuePurge { .. } | Command::TxCommit | Command::TxRollback)
}

fn is_answer(effect: &EffectKind) -> bool {
    use EffectKind::{BasicGetEmpty, BasicGetOk, QueuePurgeOk, TxCommitOk, TxRollbackOk};
    matches!(effect, BasicGetOk { .. } | BasicGetEmpty | QueuePurgeOk { .. } | TxCommitOk | TxRollbackOk)
}
