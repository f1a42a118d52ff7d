//! The task of one client connection. It feeds the socket's bytes to the protocol state machine, passes the resulting
//! commands to the core thread in batches, and writes the core's replies.
//!
//! Backpressure works in both directions: the socket is not read while the core's inbox is full, and the core stops
//! delivering while the socket is full. [`FlowControl`] decides when to read and when to encode.

mod declaring;
mod in_process;
mod memory;
mod opening;
mod outgoing;
mod renewal;
mod resuming;
mod spread_request;
mod submitted;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use understudy_amqp10::Protocol;
use understudy_core::{Account, AdminCommand, Command, ConnectionId, SessionCommand};
use understudy_management::Registration;
use understudy_net::timer::Timer;
use understudy_protocol::extension::Extension;
use understudy_protocol::{ChannelId, DeliveryTag, End, Event, ReplyCode, ServerConfig, ServerConnection, channel};
use understudy_record::ShortStr;
use understudy_sockets::Disconnect;

use self::declaring::Declaring;
pub(super) use self::in_process::PIPE_BYTES;
use self::memory::{Allowance, Memory};
use self::outgoing::next_piece;
use super::flow_control::{Admission, Conditions, Decision, FlowControl, Notice, Wake};
use super::large::Streaming;
use super::read_buffer::ReadBuffer;
use super::relocation::Relocation;
use super::socket::{Untaken, Written, await_hang_up, part, sleep_until, write_some};
use super::stored_bodies::BodySender;
use super::traffic::Traffic;
use super::{Amqp, Peer};
use crate::auth::Proof;
use crate::config::Mechanism;
use crate::link_gate::RemoteLink;
use crate::links::Socket;
use crate::metrics::amqp10::CountedConnection;
use crate::tunnel::RELAY_LOST;
use understudy_node::{ClientEvent, Flow, Outbox, Outgoing, SharedMemory, Upload, wire};

/// The maximum number of outbox entries in one batch.
const OUTBOX_BATCH: usize = 64;

/// The time to spend on input before other tasks run. On the core thread this also ends a batch, and small batches cost more syncs.
const INPUT_SLICE: Duration = Duration::from_millis(1);

/// The time between probes of a blocked connection. The second write to a closed socket fails; a relay adds up to two.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Connection {
    amqp: Arc<Amqp>,
    peer: Peer,
    /// Set when the connection opens, if this process has the client's socket.
    disconnect: Option<Disconnect>,
    id: ConnectionId,
    protocol: ServerConnection,
    flow_control: FlowControl,
    declaring: Declaring,
    traffic: Traffic,
    memory: Memory,
    outbox: Outbox,
    inbox: mpsc::UnboundedReceiver<Outgoing>,
    /// The large message that is being sent. Later output waits in `held`.
    streaming: Option<Streaming>,
    /// Its delivery tag, unless it is a return.
    streaming_tag: Option<DeliveryTag>,
    held: VecDeque<Outgoing>,
    /// Set behind a translator, which sends large messages itself.
    bodies: Option<BodySender>,
    /// Whether the core knows this connection.
    registered: bool,
    /// This connection's permit under `--max-connections`.
    place: Option<OwnedSemaphorePermit>,
    /// Empty until the login succeeds.
    user: String,
    /// Empty until the connection opens.
    vhost: ShortStr,
    account: Account,
    proof: Proof,
    mechanism: Mechanism,
    /// The deadline for `session.attach`, if the login named an existing session.
    attach_by: Option<Instant>,
    /// Whether a link or a proxy in this process opened the connection, which then needs no login.
    is_in_process: bool,
    /// The virtual host that the client wants to open, if a proxy has to serve it.
    proxied: Option<ShortStr>,
    /// The connection's entry in the management API.
    listing: Option<Registration>,
    /// Set for an AMQP 1.0 client.
    translated: Option<CountedConnection>,
    /// Set for a link that runs elsewhere, and can be asked to leave before a move.
    remote_link: Option<Box<RemoteLink>>,
    /// Used when the connection opens.
    relocation: Option<Relocation>,
    /// The client has sent `connection.close`, and the reply waits for a commit.
    closing: bool,
    ended: bool,
}

impl Connection {
    pub(super) fn new(amqp: Arc<Amqp>, peer: Peer) -> Self {
        let config = amqp.server_for(&peer);
        Self::with_config(amqp, peer, config)
    }

    fn with_config(amqp: Arc<Amqp>, peer: Peer, config: ServerConfig) -> Self {
        let id = ConnectionId(amqp.next_connection.fetch_add(1, Ordering::Relaxed));
        let mut protocol = ServerConnection::new(amqp.started.elapsed(), config);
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
            memory: Memory::new(amqp.memory.unassigned()),
            amqp,
            peer,
            disconnect: None,
            id,
            protocol,
            flow_control: FlowControl::default(),
            declaring: Declaring::default(),
            outbox,
            inbox,
            streaming: None,
            streaming_tag: None,
            held: VecDeque::new(),
            bodies: None,
            registered: false,
            place: None,
            user: String::new(),
            vhost: ShortStr::EMPTY,
            account: Account::default(),
            proof: Proof::Lasting,
            mechanism: Mechanism::Plain,
            attach_by: None,
            is_in_process: false,
            proxied: None,
            listing: None,
            translated: None,
            remote_link: None,
            relocation: None,
            closing: false,
            ended: false,
        }
    }

    pub(super) fn relocating(self, relocation: Relocation) -> Self {
        Self { relocation: Some(relocation), ..self }
    }

    pub(super) async fn run<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(mut self, stream: S) {
        self.amqp.metrics.connections.inc();
        let (mut reading, mut writing) = tokio::io::split(stream);
        let mut flow = self.amqp.core.shared().flow.subscribe();
        let clients = self.amqp.clients.clone();
        let upload = self.outbox.upload.clone();
        let mut buffer = ReadBuffer::default();
        let mut outgoing = Vec::new();
        // TLS may buffer bytes that it has accepted.
        let mut unflushed = false;
        let mut untaken = Untaken::default();
        let mut next_probe = None;
        let mut timer = Timer::default();
        let mut input_time = Duration::ZERO;
        while !(self.protocol.is_closed() && self.protocol.output().is_empty()) {
            if let Some(vhost) = self.proxied.take() {
                return Box::pin(self.serve_by_proxy(Socket::new(reading.unsplit(writing), buffer).of_client(), vhost))
                    .await;
            }
            if input_time > INPUT_SLICE {
                input_time = Duration::ZERO;
                tokio::task::yield_now().await;
            }
            self.size_buffers(&mut buffer);
            let is_upload_full = self.registered && upload.is_full();
            let (decision, allowance) = self.control_flow(is_upload_full, buffer.spare_bytes());
            let Decision { sendable, may_read, may_encode, expects_client_to_read, probes, wake, .. } = decision;
            next_probe = probes.then(|| next_probe.unwrap_or_else(|| Instant::now() + PROBE_INTERVAL));
            if self.flow_control.is_empty() {
                self.declaring.start(&self.amqp.runtimes.listeners);
            }
            let (streams, declares) = (self.streaming.is_some(), self.declaring.is_waiting());
            let is_remote_link: bool = self.remote_link.is_some();
            let wanted = self.protocol.wanted_bytes(buffer.bytes());
            let has_output = unflushed || !self.protocol.output().is_empty();
            let send_deadline = untaken.since(has_output && expects_client_to_read);
            let send_deadline = send_deadline.map(|since| since + self.amqp.config.clients.send_timeout);
            let timeout = self.protocol.poll_timeout().map(|at| self.amqp.started + at);
            let deadlines = [
                timeout,
                send_deadline,
                buffer.shrinks_at(),
                self.expires(),
                self.attach_deadline(),
                allowance.deadline,
            ];
            let deadline = deadlines.into_iter().flatten().min();
            let output = self.protocol.output();
            tokio::select! {
                permit = clients.reserve(), if sendable > 0 => {
                    let Ok(permit) = permit else { return self.end().await };
                    let commands = self.take_commands(sendable);
                    permit.send(ClientEvent::Commands { id: self.id, commands });
                    self.drain_events().await; // events behind a held publish
                }
                // Also receive while a large message is being sent, because the core may close the connection.
                count = self.inbox.recv_many(&mut outgoing, OUTBOX_BATCH), if may_encode || streams => {
                    if count == 0 { return self.end().await }
                    self.take_all(&mut outgoing).await;
                }
                piece = next_piece(&mut self.streaming), if may_encode && streams => {
                    self.take_piece(piece).await;
                }
                finished = self.declaring.finish(), if declares => {
                    self.finish_declaration(finished);
                    self.drain_events().await;
                }
                () = must_leave(&mut self.remote_link), if is_remote_link => {
                    self.protocol.send_method(ChannelId::CONNECTION, &Extension::Leave.into());
                }
                () = disconnected(self.disconnect.as_ref()), if !may_read => return self.end().await,
                () = upload.shrunk(), if is_upload_full => {}
                () = poll_fn(|context| self.memory.poll_turn(context)), if !allowance.may_read => {}
                written = write_some(&mut writing, output), if has_output => {
                    untaken = Untaken::default();
                    self.memory.note_written();
                    match written {
                        Ok(written) => unflushed = written == Written::Some,
                        Err(error) => {
                            Box::pin(self.note_io_error(&error)).await;
                            return self.end().await;
                        }
                    }
                }
                read = buffer.read(&mut reading, wanted), if may_read => {
                    let began = self.now();
                    match read {
                        Ok(0) => self.protocol.handle_eof(),
                        Err(error) => {
                            Box::pin(self.note_io_error(&error)).await;
                            self.protocol.handle_eof();
                        }
                        Ok(_) if self.protocol.awaits_header() => match Protocol::detect(buffer.bytes()) {
                            Some(Protocol::Amqp10) => return Box::pin(self.translate(reading.unsplit(writing), buffer)).await,
                            Some(_) => self.protocol.handle_bytes(began, buffer.bytes()),
                            None => {}
                        },
                        Ok(_) => self.handle_input(began, buffer.bytes()),
                    }
                    self.drain_events().await;
                    input_time += self.now() - began;
                }
                () = poll_fn(|context| timer.poll_until(context, deadline)) => {
                    if buffer.shrink(Instant::now()) {
                        self.protocol.shrink_to_fit();
                    }
                    if self.handle_memory_timeout(may_read) { return self.end().await }
                    let is_late = send_deadline.is_some_and(|at| at <= Instant::now());
                    if is_late && self.is_excused() {
                        untaken = Untaken::default();
                    } else if is_late {
                        self.amqp.metrics.unread_connections.inc();
                        let timeout = self.amqp.config.clients.send_timeout;
                        tracing::warn!(peer = %self.peer, user = %self.user, "closing the connection: the client has not read any data for {timeout:?}");
                        return self.end().await;
                    }
                    let now = self.now();
                    if !may_read {
                        self.protocol.handle_unread(now); // the silence is not the client's fault
                    }
                    self.protocol.handle_timeout(now);
                    self.close_if_expired();
                    self.close_if_unattached();
                    self.drain_events().await;
                }
                () = sleep_until(next_probe), if probes => {
                    next_probe = None;
                    self.protocol.probe();
                    self.shed_if_needed();
                }
                changed = flow_change(&mut flow, wake, &self.amqp.core.shared().memory, &self.vhost), if wake != Wake::Never => {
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

    fn admission(&self) -> Admission {
        let shared = self.amqp.core.shared();
        let (flow, workers_may_publish) = (shared.flow.borrow(), shared.workers_may_publish());
        let admission: Admission = self.flow_control.admission(&flow, workers_may_publish);
        let has_margin: bool = workers_may_publish || matches!(*flow, Flow::Open);
        drop(flow);
        let admits_workers: Option<bool> = shared.memory.block_of(&self.vhost).map(|block| block.admits_workers);
        match admits_workers.map_or(admission, |admits| self.flow_control.admission_in_block(admission, admits)) {
            Admission::Blocked if self.flow_control.has_transit_room(has_margin) => Admission::Finishing,
            admission => admission,
        }
    }

    /// Makes the next flow control decision, and sends `connection.blocked` or `connection.unblocked` if it says so.
    fn control_flow(&mut self, is_upload_full: bool, buffer_bytes: usize) -> (Decision, Allowance) {
        let output_bytes = self.protocol.output().remaining();
        let deferred = self.streaming.as_ref().map_or(0, |streaming| self.protocol.deferred_bytes(streaming.channel));
        let unsent_bytes = self.outbox.pending_bytes.load(Ordering::Acquire) + deferred + output_bytes;
        let mut allowance = self.review_memory(unsent_bytes, buffer_bytes);
        let admission = self.admission();
        let decision = self.flow_control.decide(Conditions {
            admission,
            is_open: self.protocol.is_open(),
            is_over: self.closing || self.protocol.is_closed(),
            // This check visits every channel, and matters only while publishers are blocked.
            is_amid_publish: admission == Admission::Blocked && self.protocol.is_amid_publish(),
            is_declaring: self.declaring.is_waiting(),
            is_upload_full,
            output_bytes,
            unsent_bytes,
            lacks_memory: !allowance.may_read,
            has_waited_long: allowance.has_waited_long,
            is_overfull: allowance.is_overfull,
        });
        self.note_reading(decision.may_read, &mut allowance);
        if let Some(notice) = decision.notice {
            let reason =
                || self.amqp.core.shared().block_reason(&self.vhost).unwrap_or_else(|| self.memory.blocked_reason());
            match notice {
                Notice::Blocked => self.protocol.block(&reason()),
                Notice::Unblocked => self.protocol.unblock(),
            }
            let is_blocked: bool = notice == Notice::Blocked && self.flow_control.is_publisher();
            self.listing.iter().for_each(|listing| listing.set_blocked(is_blocked));
        }
        (decision, allowance)
    }

    /// Handles protocol events up to a held publish or a waiting declaration. Later events wait too, even a close.
    /// Otherwise a client could evade a block by publishing and closing at once.
    async fn drain_events(&mut self) {
        while !(self.declaring.is_waiting() || self.flow_control.holds_publish(|| self.admission()))
            && let Some(event) = self.protocol.poll_event()
        {
            match event {
                Event::Authenticate { mechanism, response, .. } => {
                    Box::pin(self.authenticate(&mechanism, response)).await
                }
                Event::Open { virtual_host } => Box::pin(self.open(&virtual_host)).await,
                Event::ChannelOpen(channel) => match self.memory.open_channel(channel) {
                    Ok(()) => self.push(channel, Command::ChannelOpen),
                    Err(refusal) => Box::pin(self.refuse_object(refusal, channel::Open::ID)).await,
                },
                Event::ChannelClose(channel) => {
                    self.memory.close_channel(channel);
                    self.push(channel, Command::ChannelClose);
                }
                Event::PublishBegin(channel, head) => self.push(channel, wire::publish_begin(head)),
                Event::PublishPart(channel, body) => {
                    self.outbox.upload.add(body.len());
                    self.push(channel, Command::PublishPart { body });
                }
                Event::Publish(channel, publish) => self.push(channel, wire::publish(publish)),
                Event::Method(channel, method) => {
                    if self.hold_route(channel, &method) {
                        continue;
                    }
                    self.note_identity(&method);
                    let (id, name) = (method.id(), method.name());
                    if let Err(refusal) = self.charge_method(channel, &method) {
                        return Box::pin(self.refuse_object(refusal, id)).await;
                    }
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
                    self.flush_commands().await;
                    self.flow_control.forget_channel(channel);
                    self.traffic.forget(channel);
                    self.memory.close_channel(channel);
                    _ = self.amqp.clients.send(ClientEvent::ChannelFailed { id: self.id, channel }).await;
                }
                Event::UpdateSecret { secret, .. } => Box::pin(self.update_secret(&secret)).await,
                Event::Ended(end) => self.handle_ended(&end).await,
            }
        }
    }

    #[inline(always)]
    fn push(&mut self, channel: ChannelId, command: Command) {
        self.traffic.note_read(channel, &command);
        self.memory.note_command();
        self.flow_control.push(channel, command);
    }

    /// Removes up to `count` commands for the core, and updates the upload accounting and the metrics.
    fn take_commands(&mut self, count: usize) -> Vec<(ChannelId, Command)> {
        let taken = self.flow_control.take(count, self.admission());
        self.outbox.upload.add_queued(taken.len());
        self.memory.note_submitted(taken.len(), self.flow_control.is_empty());
        self.traffic.add_up();
        taken
    }

    /// Sends all commands that have been read to the core, even held ones, ahead of an event that must follow them.
    async fn flush_commands(&mut self) {
        let commands = self.take_commands(usize::MAX);
        if !commands.is_empty() {
            _ = self.amqp.clients.send(ClientEvent::Commands { id: self.id, commands }).await;
        }
    }

    async fn handle_ended(&mut self, end: &End) {
        match end {
            End::ByPeer { .. } => tracing::debug!(peer = %self.peer, "closed by the client"),
            // The refusal has already been logged or counted.
            End::AuthenticationRefused => tracing::debug!(peer = %self.peer, "{end}"),
            end if self.user.is_empty() => {
                self.amqp.early_failures.log(&self.peer, &format!("connection ended before login: {end}"))
            }
            end => tracing::info!(peer = %self.peer, "connection ended: {end}"),
        }
        let is_forced = matches!(end, End::ByPeer { code, .. } if *code == ReplyCode::ConnectionForced.number());
        if is_forced && self.traffic.is_session() {
            self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
        }
        self.flush_commands().await;
        match end {
            // The proxy closed the connection, but its client has not failed. Nothing waits for a commit.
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

    /// If the backup that proxied this client has gone, closes the connection administratively, so that the requeues do
    /// not count against delivery limits. A session is left to resume.
    async fn note_io_error(&mut self, error: &std::io::Error) {
        if error.kind() == RELAY_LOST && self.peer.via.is_some() && self.registered && !self.traffic.is_numbered() {
            let reason = "the backup that proxied this connection has gone".to_owned();
            _ = self.amqp.core.administer(vec![AdminCommand::CloseConnection { id: self.id, reason }]).await;
        }
    }

    async fn deregister(&mut self) {
        (self.listing, self.translated, self.remote_link) = (None, None, None);
        if std::mem::take(&mut self.registered) {
            _ = self.amqp.clients.send(ClientEvent::Closed { id: self.id }).await;
        }
    }

    async fn end(&mut self) {
        // Acknowledgements that were read take effect, although no reply can be written. Held publishes do not.
        let commands = self.registered.then(|| self.take_commands(self.flow_control.sendable(self.admission())));
        self.memory.release(&self.outbox.upload);
        if let Some(commands) = commands.filter(|commands| !commands.is_empty()) {
            _ = self.amqp.clients.send(ClientEvent::Commands { id: self.id, commands }).await;
        }
        self.deregister().await;
        if !std::mem::replace(&mut self.ended, true) {
            self.amqp.metrics.connections.dec();
        }
    }
}

async fn disconnected(disconnect: Option<&Disconnect>) {
    match disconnect {
        Some(disconnect) => disconnect.wait().await,
        None => std::future::pending().await,
    }
}

async fn must_leave(link: &mut Option<Box<RemoteLink>>) {
    match link {
        Some(link) => Box::pin(link.must_leave()).await,
        None => std::future::pending().await,
    }
}

async fn flow_change(
    flow: &mut watch::Receiver<Flow>,
    wake: Wake,
    memory: &SharedMemory,
    vhost: &ShortStr,
) -> Result<(), watch::error::RecvError> {
    match wake {
        Wake::OnChange => flow.changed().await,
        _ => flow.wait_for(|flow| matches!(flow, Flow::Blocked(_)) || memory.block_of(vhost).is_some()).await.map(drop),
    }
}
