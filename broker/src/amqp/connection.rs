//! One client's connection: its task reads, lets the protocol machine make sense of it, hands commands to the core
//! thread in batches, and writes what the core answers. Fullness goes both ways: while the core's inbox is full, the socket
//! is not read; while the socket is full, the core gets to know and delivers no more.
//!
//! Where publishers must wait, a connection goes on being read until it publishes: acknowledgements and all else that stands
//! before its first publish take effect, the publish and what stands behind it wait, and nothing more is read, so that what
//! waits is bounded by one read. Deliveries to it go on. A connection that does not publish notices nothing.
//! During a disk alarm a worker may be exempt: see `worker_credit`.
//! A blocked connection is probed with heartbeats, since the end of its stream is behind the data that is not read.

mod declaring;
mod in_process;
mod opening;
mod outgoing;
mod renewal;
mod resuming;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use understudy_core::{Account, AdminCommand, Command, ConnectionId, SessionCommand};
use understudy_management::Registration;
use understudy_protocol::{ChannelId, End, Event, MethodId, ReplyCode, ServerConnection};
use understudy_record::ShortStr;

use self::declaring::Declaring;
use self::outgoing::next_piece;
use super::credentials::Proof;
use super::gets::Gets;
use super::large::Streaming;
use super::read_buffer::ReadBuffer;
use super::socket::{Untaken, Written, await_hang_up, part, sleep_until, write_some};
use super::traffic::Traffic;
use super::worker_credit::WorkerCredit;
use super::{Amqp, Peer, RELAY_LOST};
use crate::config::Mechanism;
use crate::links::Socket;
use understudy_node::{ClientEvent, Flow, Outbox, Outgoing, Upload, wire};

/// Encoded bytes waiting for the socket above which no more effects are taken from the outbox.
const OUTPUT_BYTES: usize = 256 << 10;

/// Outbox entries taken in one go.
const OUTBOX_BATCH: usize = 64;

/// Above this many bytes on their way to the client, in the outbox and behind it, it is not read either. Deliveries stop long
/// before: these are answers to what it asks for and does not read.
const OVERFULL_BYTES: usize = 16 << 20;

/// Messages that have begun to come and are not whole, on all channels of a connection: each costs up to a mebibyte before its
/// parts go to the log. A client that sends one message after the other has one.
const MAX_ASSEMBLING_BYTES: usize = 64 << 20;

/// Between two probes of a blocked connection. The second write to a closed socket fails; a relay adds up to two more.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Connection {
    amqp: Arc<Amqp>,
    peer: Peer,
    id: ConnectionId,
    protocol: ServerConnection,
    /// Commands not handed over yet; the socket is not read meanwhile.
    commands: Vec<(understudy_core::ChannelId, Command)>,
    /// Where among them the first publish is.
    first_publish: Option<usize>,
    gets: Gets,
    declaring: Declaring,
    traffic: Traffic,
    credit: WorkerCredit,
    /// It has ever published, or begun to: it is told when publishers must wait.
    is_publisher: bool,
    outbox: Outbox,
    inbox: mpsc::UnboundedReceiver<Outgoing>,
    /// A large message is on its way out; what stands behind it waits in `held`.
    streaming: Option<Streaming>,
    held: VecDeque<Outgoing>,
    /// The core knows this connection.
    registered: bool,
    /// The right to be open.
    place: Option<OwnedSemaphorePermit>,
    /// Who has logged in.
    user: String,
    account: Account,
    proof: Proof,
    mechanism: Mechanism,
    /// Set if the login named a session.
    attach_by: Option<Instant>,
    /// It comes from a link or a proxy, and needs no login.
    is_in_process: bool,
    /// The virtual host that the client wants to open, if a proxy has to serve it.
    proxied: Option<ShortStr>,
    /// Its entry in the management API.
    listing: Option<Registration>,
    blocked: bool,
    /// The client has sent `connection.close`, and the answer waits for a commit.
    closing: bool,
    ended: bool,
}

impl Connection {
    pub(super) fn new(amqp: Arc<Amqp>, peer: Peer) -> Self {
        let id = ConnectionId(amqp.next_connection.fetch_add(1, Ordering::Relaxed));
        let mut protocol = ServerConnection::new(amqp.started.elapsed(), amqp.server_for(&peer));
        protocol.announce_parts();
        let (sender, inbox) = mpsc::unbounded_channel();
        let outbox = Outbox {
            sender,
            pending_bytes: Arc::new(AtomicUsize::new(0)),
            congested: Arc::new(AtomicBool::new(false)),
            upload: Arc::new(Upload::beside(&amqp.uploads)),
        };
        Self {
            traffic: Traffic::new(amqp.metrics.clone()),
            amqp,
            peer,
            id,
            protocol,
            commands: Vec::new(),
            first_publish: None,
            gets: Gets::default(),
            declaring: Declaring::default(),
            credit: WorkerCredit::default(),
            is_publisher: false,
            outbox,
            inbox,
            streaming: None,
            held: VecDeque::new(),
            registered: false,
            place: None,
            user: String::new(),
            account: Account::default(),
            proof: Proof::Lasting,
            mechanism: Mechanism::Plain,
            attach_by: None,
            is_in_process: false,
            proxied: None,
            listing: None,
            blocked: false,
            closing: false,
            ended: false,
        }
    }

    pub(super) async fn run<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(mut self, stream: S) {
        self.amqp.metrics.connections.inc();
        let (mut reading, mut writing) = tokio::io::split(stream);
        let mut flow = self.amqp.flow.clone();
        let clients = self.amqp.clients.clone();
        let upload = self.outbox.upload.clone();
        let mut buffer = ReadBuffer::default();
        let mut outgoing = Vec::new();
        // TLS may hold back what it was given.
        let mut unflushed = false;
        let mut untaken = Untaken::default();
        // Octets since unfinished messages were looked at.
        let mut unlooked = 0;
        let mut next_probe = None;
        while !(self.protocol.is_closed() && self.protocol.output().is_empty()) {
            if let Some(vhost) = self.proxied.take() {
                return Box::pin(self.serve_by_proxy(Socket::new(reading.unsplit(writing), buffer), vhost)).await;
            }
            let begun = self.has_begun_to_publish();
            self.show_flow();
            let wake = self.protocol.poll_timeout().map(|at| self.amqp.started + at);
            let expires = self.expires().into_iter().chain(self.attach_deadline()).min();
            let sendable = self.sendable();
            let has_commands = !self.commands.is_empty();
            let uploads = self.registered && upload.is_full();
            let overfull = self.untaken_bytes() > OVERFULL_BYTES;
            let is_over = self.closing || self.protocol.is_closed();
            let declares = self.declaring.is_waiting();
            let may_read = !has_commands && !declares && !begun && !uploads && !overfull && !is_over;
            let excused = begun || uploads || (self.first_publish.is_some() && self.publishers_must_wait());
            let waits = self.blocked || begun || sendable < self.commands.len() || self.is_exempt();
            let is_held = begun || (self.first_publish.is_some() && self.is_flow_blocked());
            next_probe = is_held.then(|| next_probe.unwrap_or_else(|| Instant::now() + PROBE_INTERVAL));
            let may_wait = self.is_publisher && self.protocol.is_open();
            let has_room = self.protocol.output().remaining() < OUTPUT_BYTES;
            let streams = self.streaming.is_some();
            let wanted = self.protocol.wanted_bytes(buffer.bytes());
            let shrinks_at = buffer.shrinks_at();
            let output = self.protocol.output();
            let has_output = !output.is_empty() || unflushed;
            let give_up = untaken.since(has_output && !excused).map(|since| since + self.amqp.options.send_timeout);
            tokio::select! {
                permit = clients.reserve(), if sendable > 0 => {
                    let Ok(permit) = permit else { return self.end().await };
                    let commands = self.take_commands(sendable);
                    permit.send(ClientEvent::Commands { id: self.id, commands });
                    self.drain_events().await; // what stood behind a publish that had to wait
                }
                // While a large message goes out too, since its connection may be closed meanwhile.
                count = self.inbox.recv_many(&mut outgoing, OUTBOX_BATCH), if has_room || streams => {
                    if count == 0 { return self.end().await }
                    self.take_all(&mut outgoing).await;
                }
                piece = next_piece(&mut self.streaming), if has_room && streams => {
                    self.take_piece(piece).await;
                }
                Some((channel, command)) = self.declaring.finish(), if declares => {
                    self.push(channel, command);
                    self.drain_events().await;
                }
                () = upload.shrunk(), if uploads => {}
                written = write_some(&mut writing, output), if has_output => {
                    untaken = Untaken::default();
                    match written {
                        Ok(written) => unflushed = written == Written::Some,
                        Err(error) => {
                            Box::pin(self.note_io_error(&error)).await;
                            return self.end().await;
                        }
                    }
                }
                read = buffer.read(&mut reading, wanted), if may_read => {
                    match read {
                        Ok(0) => self.protocol.handle_eof(),
                        Err(error) => {
                            Box::pin(self.note_io_error(&error)).await;
                            self.protocol.handle_eof();
                        }
                        Ok(count) => {
                            self.protocol.handle_bytes(self.now(), buffer.bytes());
                            unlooked += count;
                        }
                    }
                    if unlooked > OUTPUT_BYTES {
                        unlooked = 0;
                        self.bound_assembling();
                    }
                    self.drain_events().await;
                }
                () = sleep_until(wake.into_iter().chain(give_up).chain(shrinks_at).chain(expires).min()) => {
                    if buffer.shrink(Instant::now()) {
                        self.protocol.shrink_to_fit();
                    }
                    if give_up.is_some_and(|at| at <= Instant::now()) {
                        self.amqp.metrics.unread_connections.inc();
                        let patience = self.amqp.options.send_timeout;
                        tracing::warn!(peer = %self.peer, user = %self.user, "closing the connection: the client has not read any data for {patience:?}");
                        return self.end().await;
                    }
                    let now = self.now();
                    if !may_read {
                        self.protocol.handle_unread(now); // it is this side that does not listen
                    }
                    self.protocol.handle_timeout(now);
                    self.close_if_expired();
                    self.close_if_unattached();
                    self.drain_events().await;
                }
                () = sleep_until(next_probe), if is_held => {
                    next_probe = None;
                    self.protocol.probe();
                }
                changed = flow_turns(&mut flow, waits), if waits || may_wait => {
                    if changed.is_err() { return self.end().await }
                }
            }
        }
        self.end().await;
        if self.protocol.is_closed_by_peer() {
            await_hang_up(&mut reading).await;
        }
        part(&mut reading, &mut writing).await;
    }

    fn now(&self) -> Duration {
        self.amqp.started.elapsed()
    }

    fn publishers_must_wait(&self) -> bool {
        !self.is_exempt() && *self.amqp.flow.borrow() != Flow::Open
    }

    /// This connection may publish although others are blocked.
    fn is_exempt(&self) -> bool {
        self.credit.is_left() && self.amqp.shared.workers_may_publish()
    }

    /// Publishers must wait for long: an alarm, or too few replicas in sync.
    fn is_flow_blocked(&self) -> bool {
        !self.is_exempt() && matches!(&*self.amqp.flow.borrow(), Flow::Blocked(_))
    }

    /// How many of the commands may go to the core: while publishers must wait, those before the first publish; and not more
    /// gets than may be unanswered.
    fn sendable(&self) -> usize {
        let before = match self.first_publish {
            Some(before) if self.publishers_must_wait() => before,
            _ => self.commands.len(),
        };
        before.min(self.gets.sendable(&self.commands))
    }

    /// On their way to the client: what the core says, what is answered without it, and what waits for its socket.
    fn untaken_bytes(&mut self) -> usize {
        let deferred = self.streaming.as_ref().map_or(0, |streaming| self.protocol.deferred_bytes(streaming.channel));
        self.outbox.pending_bytes.load(Ordering::Acquire) + deferred + self.protocol.output().remaining()
    }

    /// The protocol's own memory, for a client that begins messages and does not end them.
    fn bound_assembling(&mut self) {
        let held = self.protocol.assembling_bytes();
        if held > MAX_ASSEMBLING_BYTES {
            let text = format!("incomplete messages use {held} bytes, more than the limit of {MAX_ASSEMBLING_BYTES}");
            self.protocol.close_connection(self.now(), ReplyCode::ResourceError, &text, MethodId::NONE);
        }
    }

    /// Publishers must wait for long, and part of a message has been read: the rest of it, which may be large, stays in the
    /// socket.
    fn has_begun_to_publish(&mut self) -> bool {
        let begun = self.is_flow_blocked() && self.protocol.is_amid_publish();
        self.is_publisher |= begun;
        begun
    }

    /// Tells a publisher that publishes are held for long, and when they are not any more.
    fn show_flow(&mut self) {
        let is_exempt = self.is_exempt();
        let flow = self.amqp.flow.borrow();
        match if is_exempt { &Flow::Open } else { &*flow } {
            Flow::Blocked(reason) if !self.blocked && self.is_publisher && self.protocol.is_open() => {
                self.protocol.block(reason);
                self.blocked = true;
            }
            Flow::Open if self.blocked => {
                self.protocol.unblock();
                self.blocked = false;
            }
            _ => return,
        }
        self.listing.iter().for_each(|listing| listing.set_blocked(self.blocked));
    }

    /// What has been read, up to a publish that must wait. What stands behind it, a close included, stays where it is: else
    /// whoever publishes and closes at once would never have to wait.
    async fn drain_events(&mut self) {
        while !(self.declaring.is_waiting() || self.first_publish.is_some() && self.publishers_must_wait())
            && let Some(event) = self.protocol.poll_event()
        {
            match event {
                Event::Authenticate { mechanism, response, .. } => {
                    Box::pin(self.authenticate(&mechanism, response)).await
                }
                Event::Open { virtual_host } => Box::pin(self.open(&virtual_host)).await,
                Event::ChannelOpen(channel) => {
                    self.declaring.forget_channel(channel);
                    self.push(channel, Command::ChannelOpen);
                }
                Event::ChannelClose(channel) => self.push(channel, Command::ChannelClose),
                Event::PublishBegin(channel, head) => self.push(channel, wire::publish_begin(head)),
                Event::PublishPart(channel, body) => {
                    self.is_publisher = true;
                    self.outbox.upload.add(body.len());
                    self.first_publish.get_or_insert(self.commands.len());
                    self.push(channel, Command::PublishPart { body });
                }
                Event::Publish(channel, publish) => {
                    self.is_publisher = true;
                    self.first_publish.get_or_insert(self.commands.len());
                    self.push(channel, wire::publish(publish));
                }
                Event::Method(channel, method) => {
                    let (id, name) = (method.id(), method.name());
                    match wire::command(method) {
                        Some(command) => self.submit(channel, command),
                        None => {
                            if self.traffic.is_session() {
                                self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
                            }
                            let text = format!("a client must not send {name}");
                            self.protocol.close_connection(self.now(), ReplyCode::CommandInvalid, &text, id);
                        }
                    }
                }
                Event::ChannelFailed { .. } if self.traffic.is_session() => {
                    self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
                }
                Event::ChannelFailed { channel, code, text } => {
                    tracing::info!(peer = %self.peer, channel = channel.0, code = code.number(), "channel closed: {text}");
                    self.hand_over().await;
                    let channel = understudy_core::ChannelId(channel.0);
                    self.gets.forget(channel);
                    self.traffic.forget(channel);
                    _ = self.amqp.clients.send(ClientEvent::ChannelFailed { id: self.id, channel }).await;
                }
                Event::UpdateSecret { secret, .. } => Box::pin(self.update_secret(&secret)).await,
                Event::Ended(end) => self.handle_ended(&end).await,
            }
        }
    }

    fn push(&mut self, channel: ChannelId, command: Command) {
        let channel = understudy_core::ChannelId(channel.0);
        self.gets.note_read(&command);
        self.traffic.note_read(channel, &command);
        self.commands.push((channel, command));
    }

    /// The first `count` of the commands.
    fn take_commands(&mut self, count: usize) -> Vec<(understudy_core::ChannelId, Command)> {
        let taken = self.take_first(count);
        if self.is_exempt() {
            self.credit.spend(&taken);
        }
        self.gets.note_sent(&taken);
        self.outbox.upload.add_queued(taken.len());
        self.traffic.add_up();
        taken
    }

    fn take_first(&mut self, count: usize) -> Vec<(understudy_core::ChannelId, Command)> {
        if count >= self.commands.len() {
            self.first_publish = None;
            return std::mem::take(&mut self.commands);
        }
        let rest = self.commands.split_off(count);
        self.first_publish = self.first_publish.and_then(|at| at.checked_sub(count));
        std::mem::replace(&mut self.commands, rest)
    }

    /// What has been read goes to the core before something that must come after it.
    async fn hand_over(&mut self) {
        if !self.commands.is_empty() {
            let commands = self.take_commands(usize::MAX);
            _ = self.amqp.clients.send(ClientEvent::Commands { id: self.id, commands }).await;
        }
    }

    async fn handle_ended(&mut self, end: &End) {
        match end {
            End::ByPeer { .. } => tracing::debug!(peer = %self.peer, "closed by the client"),
            // That has been told already, or counted.
            End::AuthenticationRefused => tracing::debug!(peer = %self.peer, "{end}"),
            end if self.user.is_empty() => {
                self.amqp.strangers.tell(&self.peer, &format!("connection ended before login: {end}"))
            }
            end => tracing::info!(peer = %self.peer, "connection ended: {end}"),
        }
        let is_forced = matches!(end, End::ByPeer { code, .. } if *code == ReplyCode::ConnectionForced.number());
        if is_forced && self.traffic.is_session() {
            self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
        }
        self.hand_over().await;
        match end {
            // The proxy's client has not failed, and waits for no commit.
            End::ByPeer { .. } if is_forced && self.is_of_proxy() => {
                self.deregister().await;
                self.protocol.connection_closed();
            }
            End::ByPeer { .. } if self.registered => {
                self.closing = true;
                _ = self.amqp.clients.send(ClientEvent::Closing { id: self.id }).await;
            }
            End::ByPeer { .. } => self.protocol.connection_closed(),
            _ => self.deregister().await,
        }
    }

    /// If the backup that proxies the client has gone, the requeues must not count against delivery limits. A session resumes.
    async fn note_io_error(&mut self, error: &std::io::Error) {
        if error.kind() == RELAY_LOST && self.peer.via.is_some() && self.registered && !self.traffic.is_session() {
            let reason = "the backup that proxied this connection has gone".to_owned();
            self.amqp.administer(vec![AdminCommand::CloseConnection { id: self.id, reason }]).await;
        }
    }

    async fn deregister(&mut self) {
        self.listing = None;
        if std::mem::take(&mut self.registered) {
            _ = self.amqp.clients.send(ClientEvent::Closed { id: self.id }).await;
        }
    }

    async fn end(&mut self) {
        if self.registered {
            // Acknowledgements that were read count, though nothing can be written any more; publishes that had to wait do not.
            let commands = self.take_commands(self.sendable());
            if !commands.is_empty() {
                _ = self.amqp.clients.send(ClientEvent::Commands { id: self.id, commands }).await;
            }
        }
        self.deregister().await;
        if !std::mem::replace(&mut self.ended, true) {
            self.amqp.metrics.connections.dec();
        }
    }
}

/// Whatever change there is to one that waits for it; to other publishers only that publishes are held for long: whoever has
/// published just before wonders where the confirm is.
async fn flow_turns(flow: &mut watch::Receiver<Flow>, waits: bool) -> Result<(), watch::error::RecvError> {
    if waits {
        return flow.changed().await;
    }
    flow.wait_for(|flow| matches!(flow, Flow::Blocked(_))).await.map(|_| ())
}
