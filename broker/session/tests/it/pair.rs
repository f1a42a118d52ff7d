//! Sessions and a primary, which can fail at any record or frame. Every record also goes to a replica that must stay equal.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use understudy_core::{AdminCommand, CloseOutcome, Command, ConnectionId, ConnectionInfo, Core, Outputs, Time};
use understudy_node::wire;
use understudy_protocol::extension::{Answer, EXTENSIONS_CAPABILITY};
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, End, Event, FieldTable, Method, MethodId, Output, ServerConfig,
    ServerConnection,
};
use understudy_record::{Identity, Index, ProcessId, Record, ReplicaName, ShortStr, StoreId};
use understudy_session::{Request, Session, SessionConfig, SessionEvent};

use crate::amqp10::peer::{Frame, Peer};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Failover,
    /// The link is lost, and the primary stays.
    Reconnect,
}

pub(crate) struct Client {
    pub(crate) session: Session,
    pub(crate) user: &'static str,
    /// The client does nothing, like a gateway that has crashed.
    pub(crate) is_away: bool,
    pub(crate) reply_to: ShortStr,
    /// Set for an AMQP 1.0 client.
    peer: Option<Peer>,
    link: Option<(ConnectionId, ServerConnection)>,
    commands: VecDeque<(ChannelId, Command)>,
    confirmed: BTreeMap<ChannelId, Vec<u64>>,
    lines: Vec<String>,
}

pub(crate) struct Pair {
    pub(crate) core: Core,
    pub(crate) clients: Vec<Client>,
    pub(crate) log: Vec<Record>,
    /// Faults, each with the number of opportunities to let pass first.
    pub(crate) faults: VecDeque<(usize, Fault)>,
    /// Every primary has the first one's store ID.
    pub(crate) has_cloned_stores: bool,
    pub(crate) may_commit: bool,
    pub(crate) may_confirm: bool,
    /// The primary reads nothing from a client's first publish on.
    pub(crate) blocks_publishers: bool,
    /// A client reads everything that has been sent at once, instead of frame by frame.
    pub(crate) joins_frames: bool,
    pub(crate) has_extensions: bool,
    /// The number of slices that long commands took, excluding the last slice of each.
    pub(crate) slices: usize,
    replica: Core,
    out: Outputs,
    now: Duration,
    connections: u64,
}

impl Pair {
    pub(crate) fn new(clients: u8) -> Self {
        let mut pair = Self {
            core: Core::new(0),
            clients: Vec::new(),
            log: Vec::new(),
            faults: VecDeque::new(),
            has_cloned_stores: false,
            may_commit: true,
            may_confirm: true,
            blocks_publishers: false,
            joins_frames: false,
            has_extensions: true,
            slices: 0,
            replica: Core::new(0),
            out: Outputs::default(),
            now: Duration::ZERO,
            connections: 0,
        };
        (0..clients).for_each(|_| pair.add_client());
        pair.fail_over(Index(0));
        pair
    }

    pub(crate) fn add_client(&mut self) {
        let secret = [self.clients.len() as u8; 32];
        self.clients.push(Client {
            session: Session::new(SessionConfig { secret, timeout: TIMEOUT, max_buffered_bytes: 1 << 20 }),
            user: "app",
            is_away: false,
            reply_to: ShortStr::EMPTY,
            peer: None,
            link: None,
            commands: VecDeque::new(),
            confirmed: BTreeMap::new(),
            lines: Vec::new(),
        });
    }

    pub(crate) fn add_translated_client(&mut self) {
        self.add_client();
        self.clients.last_mut().unwrap().peer = Some(Peer::new());
    }

    /// Returns what the client is told.
    pub(crate) fn add_jms_client(&mut self, user: &'static str, id: &str) -> String {
        self.add_client();
        let client = self.clients.last_mut().unwrap();
        (client.user, client.peer) = (user, Some(Peer::with_client_id(id)));
        self.tell(self.clients.len() - 1, [])
    }

    /// [`Self::say`] for an AMQP 1.0 client.
    pub(crate) fn tell(&mut self, client: usize, frames: impl IntoIterator<Item = Frame>) -> String {
        self.tell_on(client, 0, frames)
    }

    pub(crate) fn tell_on(&mut self, client: usize, session: u8, frames: impl IntoIterator<Item = Frame>) -> String {
        frames.into_iter().for_each(|frame| self.peer(client).send(session, frame));
        self.say(client, 0, [])
    }

    pub(crate) fn peer(&mut self, client: usize) -> &mut Peer {
        self.clients[client].peer.as_mut().unwrap()
    }

    /// Runs until nothing more happens, and returns what the client has seen, sorted.
    pub(crate) fn say(&mut self, client: usize, channel: u16, requests: impl IntoIterator<Item = Request>) -> String {
        requests.into_iter().for_each(|request| self.clients[client].session.submit(ChannelId(channel), request));
        self.run();
        let mut lines = std::mem::take(&mut self.clients[client].lines);
        lines.sort();
        lines.join("; ")
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        self.now += time;
        self.run();
    }

    /// A new primary with another store takes over the log. It may have lost committed records before `trusted_from`.
    pub(crate) fn fail_over(&mut self, trusted_from: Index) {
        (self.core, self.replica, self.out) = (Core::new(self.log.len() as u64), Core::new(0), Outputs::default());
        for (index, record) in (1..).map(Index).zip(&self.log) {
            let record = record.for_followers().unwrap_or_else(|| record.clone());
            [&mut self.core, &mut self.replica].into_iter().for_each(|core| core.apply(index, &record).unwrap());
        }
        self.core.set_time(self.time());
        self.core.trust_delivery_marks_from(trusted_from);
        let store = StoreId(if self.has_cloned_stores { 0 } else { self.log.len() as u128 });
        let primary = Identity { name: ReplicaName::new("b"), store, process: ProcessId(1) };
        self.core.append(Record::EpochStart { primary, in_sync: Vec::new() }, &mut self.out);
        self.core.promote(&mut self.out);
        self.clients.iter_mut().for_each(Client::drop_link);
    }

    /// Commits the log and delivers, before the primary reads anything more.
    pub(crate) fn commit(&mut self) {
        self.core.handle_committed(self.core.last_index(), self.core.last_index(), &mut self.out);
        self.core.deliver(&mut self.out);
    }

    pub(crate) fn administer(&mut self, command: AdminCommand) {
        self.core.administer(command, &mut self.out).unwrap();
        self.run();
    }

    pub(crate) fn connection_of(&self, client: usize) -> ConnectionId {
        self.clients[client].link.as_ref().unwrap().0
    }

    pub(crate) fn cut_link(&mut self, client: usize) {
        self.clients[client].link.iter().for_each(|(id, _)| _ = self.core.detach(*id));
        self.clients[client].drop_link();
    }

    /// Each queue's name, ready messages and unacknowledged messages.
    pub(crate) fn queues(&self) -> String {
        let queues = self.core.queue_stats().into_iter();
        queues.map(|it| format!("{} {}/{}", name(&it.name), it.ready, it.unacked)).collect::<Vec<_>>().join("; ")
    }

    fn time(&self) -> Time {
        Time { wall_ms: 1 + self.now.as_millis() as u64, steady: self.now }
    }

    fn run(&mut self) {
        let mut idle_rounds = 0;
        for round in 0.. {
            assert!(round < 1000, "the conversation does not end");
            self.core.set_time(self.time());
            let mut moved = (0..self.clients.len()).map(|at| self.send(at)).sum::<usize>();
            moved += self.step();
            moved += (0..self.clients.len()).map(|at| self.receive(at)).sum::<usize>();
            idle_rounds = if moved == 0 { idle_rounds + 1 } else { 0 };
            if idle_rounds > 2 {
                break;
            }
        }
        if self.core.queue_stats().iter().all(|queue| queue.name.as_bytes() != b"local") {
            assert_eq!(self.core.replicated_text(), self.replica.replicated_text());
        }
    }

    /// Returns whether a fault has happened.
    fn offer_fault(&mut self, kind: Option<Fault>) -> bool {
        let Some((left, fault)) = self.faults.front_mut().filter(|(_, fault)| kind.is_none_or(|kind| kind == *fault))
        else {
            return false;
        };
        let (fault, is_due) = (*fault, *left == 0);
        *left = left.saturating_sub(1);
        if is_due {
            self.faults.pop_front();
            match fault {
                Fault::Failover => self.fail_over(Index(0)),
                Fault::Reconnect => (0..self.clients.len()).for_each(|at| self.cut_link(at)),
            }
        }
        is_due
    }

    fn step(&mut self) -> usize {
        let more = self.core.deliver(&mut self.out);
        self.core.assert_consistent();
        let records = std::mem::take(&mut self.out.records);
        let moved = records.len() + usize::from(more);
        for (index, record) in records {
            if self.offer_fault(Some(Fault::Failover)) {
                return 1;
            }
            self.replica.apply(index, record.for_followers().as_ref().unwrap_or(&record)).unwrap();
            self.log.push(record);
        }
        let last = if self.may_commit { self.core.last_index() } else { Index(0) };
        self.core.handle_committed(last, if self.may_confirm { last } else { Index(0) }, &mut self.out);
        for load in std::mem::take(&mut self.out.loads) {
            let messages = load.indexes.iter().map(|index| match &self.log[index.0 as usize - 1] {
                Record::Publish { message, .. } | Record::Staged { message, .. } => (*index, message.clone()),
                other => panic!("{other:?} is no message"),
            });
            self.core.handle_loaded(load.queue, messages.collect(), &mut self.out);
        }
        self.dispatch();
        while let Some(outcome) = self.core.poll_close() {
            let CloseOutcome::Committed(id, channel) = outcome else { panic!("{outcome:?}") };
            match (server_of(&mut self.clients, id), channel) {
                (Some(server), ChannelId::CONNECTION) => server.connection_closed(),
                (Some(server), channel) => server.channel_closed(channel),
                (None, _) => {}
            }
        }
        moved
    }

    fn dispatch(&mut self) {
        for effect in self.out.effects.drain(..) {
            if let Some(server) = server_of(&mut self.clients, effect.connection) {
                assert!(wire::send(server, self.now, effect.channel, effect.kind).unwrap().is_none());
            }
        }
    }

    /// From the client to the core, frame by frame.
    fn send(&mut self, at: usize) -> usize {
        if self.clients[at].is_away {
            return 0;
        }
        if self.clients[at].link.is_none() {
            self.connect(at);
        }
        self.clients[at].poll(self.now);
        let frames = self.clients[at].session.link().map(|link| frames(link.output())).unwrap_or_default();
        let moved = frames.len();
        for mut frame in frames {
            if self.offer_fault(None) {
                return 1;
            }
            self.clients[at].link.as_mut().unwrap().1.handle_bytes(self.now, &mut frame);
            self.take_commands(at);
        }
        self.take_commands(at);
        moved
    }

    fn take_commands(&mut self, at: usize) {
        let Client { link: Some((id, server)), commands, .. } = &mut self.clients[at] else { return };
        let id = *id;
        while let Some(event) = server.poll_event() {
            match event {
                Event::ChannelOpen(channel) => commands.push_back((channel, Command::ChannelOpen)),
                Event::ChannelClose(channel) => commands.push_back((channel, Command::ChannelClose)),
                Event::Publish(channel, publish) => commands.push_back((channel, wire::publish(publish))),
                Event::Method(channel, method) => commands.push_back((channel, wire::command(method).unwrap())),
                Event::Ended(end) => {
                    if matches!(end, End::ByPeer { .. }) {
                        self.core.note_closed_by_client(id);
                    }
                    self.core.connection_closed(id, &mut self.out);
                    if matches!(end, End::ByPeer { .. }) {
                        self.core.await_close(id, ChannelId::CONNECTION);
                    }
                }
                other => panic!("{other:?}"),
            }
        }
        while let Some((channel, command)) = self.clients[at].commands.pop_front_if(|(channel, command)| {
            let is_blocked = self.blocks_publishers && matches!(command, Command::BasicPublish(_));
            !is_blocked && !self.core.must_wait(id, *channel, command)
        }) {
            let (opens, closes) = (command == Command::ChannelOpen, command == Command::ChannelClose);
            while self.core.prepare(id, channel, &command, &mut self.out) {
                self.slices += 1;
            }
            self.core.handle(id, channel, command, &mut self.out);
            self.dispatch();
            if opens {
                server_of(&mut self.clients, id).unwrap().open_channel(channel);
            } else if closes {
                self.core.await_close(id, channel);
            }
        }
    }

    /// From the primary to the client, frame by frame.
    fn receive(&mut self, at: usize) -> usize {
        let mut frames = self.clients[at].link.as_mut().map(|(_, server)| frames(server.output())).unwrap_or_default();
        if self.joins_frames && frames.len() > 1 {
            frames = vec![frames.into_iter().flatten().collect()];
        }
        let moved = frames.len();
        for mut frame in frames {
            if self.offer_fault(None) {
                return 1;
            }
            self.clients[at].session.link().into_iter().for_each(|link| link.handle_bytes(self.now, &mut frame));
            self.clients[at].poll(self.now);
        }
        moved
    }

    fn connect(&mut self, at: usize) {
        self.connections += 1;
        let offset = if self.clients[at].peer.is_some() {
            ConnectionId::FIRST_TRANSLATOR.0 + ConnectionId::FIRST_WITH_ROLLBACKS.0
        } else {
            0
        };
        let (id, now, mut config) = (ConnectionId(offset + self.connections), self.now, ServerConfig::default());
        if self.has_extensions {
            config.server_properties =
                FieldTable::new().with("capabilities", FieldTable::new().with(EXTENSIONS_CAPABILITY, true));
        }
        let mut server = ServerConnection::new(now, config);
        let mut link = ClientConnection::new(now, ClientConfig { heartbeat_seconds: 0, ..ClientConfig::default() });
        while link.poll_event().is_none() {
            server.handle_bytes(now, &mut bytes(link.output()));
            match server.poll_event() {
                Some(Event::Authenticate { .. }) => server.accept_authentication(now),
                Some(_) => server.open_connection(now),
                None => {}
            }
            link.handle_bytes(now, &mut bytes(server.output()));
        }
        let user = self.clients[at].user.to_owned();
        self.core
            .connection_opened(id, ConnectionInfo { user, consumer_cancel_notify: true, ..Default::default() })
            .unwrap();
        self.clients[at].session.connect(link);
        self.clients[at].link = Some((id, server));
    }
}

impl Client {
    fn drop_link(&mut self) {
        self.session.disconnect();
        self.link = None;
        self.commands.clear();
    }

    fn poll(&mut self, now: Duration) {
        if let Some(peer) = &mut self.peer {
            return peer.poll(&mut self.session, now, &mut self.lines);
        }
        while let Some(event) = self.session.poll_event(now) {
            let text = |body: &understudy_record::Body| String::from_utf8(body.to_contiguous().to_vec()).unwrap();
            let again = |redelivered| if redelivered { " again" } else { "" };
            let line = match event {
                SessionEvent::Attached { .. } | SessionEvent::ChannelOpened(_) => continue,
                SessionEvent::Method(channel, Method::BasicAck(ack)) => {
                    let (settled, last) = (self.confirmed.entry(channel).or_default(), ack.delivery_tag.0);
                    assert!(!settled.contains(&last), "publish {last} is confirmed twice");
                    for number in if ack.multiple { 1 } else { last }..=last {
                        self.lines.extend((!settled.contains(&number)).then(|| format!("ack {number}")));
                        settled.push(number);
                    }
                    continue;
                }
                SessionEvent::Method(channel, Method::BasicNack(nack)) => {
                    self.confirmed.entry(channel).or_default().push(nack.delivery_tag.0);
                    format!("nack {}", nack.delivery_tag.0)
                }
                SessionEvent::Method(_, Method::QueueDeclareOk(ok)) => {
                    format!("{} has {}", name(&ok.queue), ok.message_count)
                }
                SessionEvent::Method(_, Method::QueuePurgeOk(ok)) => format!("purged {}", ok.message_count),
                SessionEvent::Method(_, Method::QueueDeleteOk(ok)) => format!("deleted {}", ok.message_count),
                SessionEvent::Method(_, method) => method.name().to_owned(),
                SessionEvent::Delivery(_, it) => {
                    self.reply_to = it.properties.reply_to().unwrap_or_default();
                    format!("{} is {}{}", it.delivery_tag.0, text(&it.body), again(it.redelivered))
                }
                SessionEvent::GotMessage(_, it) => format!("got {}{}", text(&it.body), again(it.redelivered)),
                SessionEvent::Return(_, it) => match Answer::decode(&it) {
                    Some(Answer::Xa(answer)) => {
                        answer.recovered.iter().fold(format!("{:?}", answer.code), |line, xid| format!("{line} {xid}"))
                    }
                    _ if it.code == 313 => format!("no consumer for {}", text(&it.body)),
                    _ => format!("returned {}", text(&it.body)),
                },
                SessionEvent::ChannelFailed(_, fault) => format!("channel error {}", fault.code.number()),
                SessionEvent::ChannelClosed(_) => "channel closed".to_owned(),
                SessionEvent::Failed(fault) if fault.cause == MethodId::NONE => {
                    format!("failed {}", fault.code.number())
                }
                other => format!("{other:?}"),
            };
            self.lines.push(line);
        }
    }
}

/// The queue's name without the part that the broker generates.
fn name(queue: &ShortStr) -> String {
    let text = queue.to_text();
    ["amq.gen-", "amq.rabbitmq.reply-to."]
        .into_iter()
        .find(|prefix| text.starts_with(prefix))
        .unwrap_or(&text)
        .to_owned()
}

fn server_of(clients: &mut [Client], id: ConnectionId) -> Option<&mut ServerConnection> {
    clients.iter_mut().find_map(|client| client.link.as_mut().filter(|link| link.0 == id)).map(|link| &mut link.1)
}

fn bytes(output: &mut Output) -> BytesMut {
    BytesMut::from(output.copy_to_bytes(output.remaining()))
}

fn frames(output: &mut Output) -> Vec<BytesMut> {
    let mut rest = bytes(output);
    std::iter::from_fn(|| {
        let size = u32::from_be_bytes(rest.get(3..7)?.try_into().unwrap());
        Some(rest.split_to(size as usize + 8))
    })
    .collect()
}
