//! Drives the [`Translator`] of an AMQP 1.0 client. Its session uses an ordinary connection to this broker over a pipe.
//! That connection has the client's address and certificate, so the usual login, permissions and limits apply.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use tokio::io::DuplexStream;
use understudy_amqp10::Translator;
use understudy_net::memory::{Direction, Held, Share};
use understudy_net::pump::{Machine, Socket, Stream, TRANSFERS_PER_POLL};
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::socket::{Untaken, await_hang_up, part};
use understudy_net::timer::Timer;
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, ClientEnd, ClientEvent, End, Event, FieldTable, FieldValue, Output,
    ReplyCode, connection, sasl,
};
use understudy_record::ShortStr;
use understudy_session::{Request, Session, SessionConfig, SessionEvent};

use super::connection::{Connection, PIPE_BYTES};
use super::excuse::Excuse;
use super::relay_windows::RelayWindow;
use super::relocation::Relocation;
use super::stored_bodies::StoredBodies;
use super::{Amqp, Peer};
use crate::config::Users;
use crate::tunnel::RELAY_LOST;

/// Uncommitted requests above which the client is not read.
const SESSION_BYTES: usize = 4 << 20;

/// Bytes waiting for the client above which the session's link is not read.
const OUTPUT_BYTES: usize = 256 << 10;

/// A client that does not read may be stuck in a write. It is read until this much waits in either direction.
const CONGESTED_BYTES: usize = 16 << 20;

/// Room for other messages and requests beside one message of the largest size.
const PARTIAL_SLACK_BYTES: u64 = 1 << 20;

/// How long the last requests of a client that has gone may take.
const LINGER: Duration = Duration::from_secs(5);

/// The time between probes of a client that is not read, and until spare memory is freed.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

struct Driver {
    amqp: Arc<Amqp>,
    peer: Peer,
    relocation: Option<Relocation>,
    translator: Translator,
    client: Socket,
    /// From the client's login until the session has ended.
    pipe: Option<Socket<DuplexStream>>,
    /// The link, until the virtual host is open and the session takes it.
    login: Option<ClientConnection>,
    session: Session,
    is_blocked: bool,
    /// The translator or the session may have events.
    has_progressed: bool,
    to_broker: Share,
    to_client: Share,
    relay_window: RelayWindow,
    excuse: Excuse,
    untaken: Untaken,
    /// Set with `pipe`.
    bodies: Option<StoredBodies>,
    /// A part of a large message waits for the pipe. The session does not count it.
    has_unsent_part: bool,
    upkeep: Option<Instant>,
    /// When to give up on the last requests and the last output.
    linger: Option<Instant>,
    timer: Timer,
}

/// `buffer` begins with the client's protocol header.
pub(super) async fn serve(
    amqp: Arc<Amqp>,
    peer: Peer,
    stream: impl Stream + 'static,
    mut buffer: ReadBuffer,
    relocation: Option<Relocation>,
) {
    let now = amqp.started.elapsed();
    let mut translator = Translator::new(now, amqp.server_for(&peer), amqp.config.users == Users::OpenGuest);
    translator.stream_publishes();
    translator.announce_failover_hosts(&amqp.discovery.known_hosts(peer.tls), peer.tls);
    translator.handle_bytes(now, buffer.bytes());
    let config = SessionConfig { secret: rand::random(), timeout: Duration::ZERO, max_buffered_bytes: SESSION_BYTES };
    let mut driver = Driver {
        to_broker: Share::new(amqp.memory.unassigned(), Direction::ToBroker),
        to_client: Share::new(amqp.memory.unassigned(), Direction::ToClient),
        relay_window: RelayWindow::default(),
        excuse: Excuse::new(amqp.unread_timeout()),
        amqp,
        peer,
        relocation,
        translator,
        client: Socket::new(stream, buffer).of_client(),
        pipe: None,
        login: None,
        session: Session::new(config),
        is_blocked: false,
        has_progressed: true,
        untaken: Untaken::default(),
        bodies: None,
        has_unsent_part: false,
        upkeep: None,
        linger: None,
        timer: Timer::default(),
    };
    poll_fn(|context| driver.poll_run(context)).await;
    let is_closed_by_peer = driver.translator.is_closed_by_peer();
    drop((driver.pipe, driver.bodies, driver.translator, driver.session, driver.to_broker, driver.to_client));
    let (mut reading, mut writing) = tokio::io::split(driver.client.into_stream());
    if is_closed_by_peer {
        await_hang_up(&mut reading).await;
    }
    part(&mut reading, &mut writing).await;
}

impl Driver {
    fn poll_run(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for _ in 0..TRANSFERS_PER_POLL {
            if std::mem::take(&mut self.has_progressed) {
                self.handle_requests();
                while self.handle_replies() && self.handle_requests() {}
                if self.has_ended() {
                    return Poll::Ready(());
                }
            }
            ready!(self.poll_progress(context));
            self.has_progressed = true;
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn now(&self) -> Duration {
        self.amqp.started.elapsed()
    }

    fn has_ended(&mut self) -> bool {
        if !self.translator.is_closed() && self.client.error().is_none() {
            return false;
        }
        let is_done =
            self.pipe.is_none() && !self.client.has_output(&mut Client(&mut self.translator, self.amqp.started));
        is_done || *self.linger.get_or_insert_with(|| Instant::now() + LINGER) <= Instant::now()
    }

    /// Returns whether there was any event.
    fn handle_requests(&mut self) -> bool {
        let mut any = false;
        while let Some(event) = self.translator.poll_event() {
            any = true;
            match event {
                Event::Publish(channel, publish) => {
                    self.to_broker.note_complete();
                    self.session.submit(channel, Request::Publish(publish));
                }
                Event::Method(channel, method) => self.session.submit(channel, Request::Method(method)),
                Event::ChannelOpen(channel) => self.session.submit(channel, Request::OpenChannel),
                Event::ChannelClose(channel) => self.session.submit(channel, Request::CloseChannel),
                Event::Authenticate { mechanism, response, client_properties, .. } => {
                    self.log_in(&mechanism, &response, client_properties);
                }
                Event::Open { virtual_host } => {
                    let tenant = self.amqp.memory.tenant(&virtual_host.to_text());
                    self.to_broker = Share::new(tenant.clone(), Direction::ToBroker);
                    self.to_client = Share::new(tenant, Direction::ToClient);
                    self.login.iter_mut().for_each(|link| link.open_virtual_host(virtual_host.clone()))
                }
                Event::UpdateSecret { secret, reason } => {
                    let update = connection::UpdateSecret { new_secret: secret, reason }.into();
                    self.session.link().into_iter().for_each(|link| link.send_method(ChannelId::CONNECTION, &update));
                }
                Event::Ended(end) => self.handle_client_end(&end),
                Event::PublishBegin(channel, head) => {
                    if let Some(Err(error)) = self.session.link().map(|link| link.begin_upload(channel, &head)) {
                        self.fail(ReplyCode::FrameError, &error.to_string());
                    }
                }
                Event::PublishPart(channel, part) => {
                    self.to_broker.note_complete();
                    self.has_unsent_part = true;
                    self.session.link().into_iter().for_each(|link| link.continue_upload(channel, &part));
                }
                Event::ChannelFailed { .. } => {}
            }
        }
        any
    }

    /// Returns whether there was any event.
    fn handle_replies(&mut self) -> bool {
        let (now, mut any) = (self.now(), self.advance_login());
        while let Some(event) = self.session.poll_event(now) {
            any = true;
            match event {
                SessionEvent::Attached { .. } => {
                    self.relocation.take().into_iter().for_each(|it| it.request(&self.amqp.runtimes.links));
                    self.translator.open_connection(now);
                }
                SessionEvent::LinkLost(end) => self.handle_link_end(&end),
                SessionEvent::Failed(fault) => self.fail(fault.code, &fault.text),
                SessionEvent::Closed => {
                    self.pipe = None;
                    self.translator.connection_closed();
                }
                SessionEvent::Blocked { .. } | SessionEvent::Unblocked => {
                    self.is_blocked = event != SessionEvent::Unblocked;
                    self.translator.handle_session_event(event);
                }
                SessionEvent::Delivery(channel, ref delivery) => {
                    self.to_client.note_complete();
                    match self.bodies.as_mut().and_then(|bodies| bodies.claim(channel, delivery)) {
                        Some(body) => self.translator.handle_stored_delivery(channel, delivery, body),
                        None => self.translator.handle_session_event(event),
                    }
                }
                SessionEvent::ChannelClosed(channel) => {
                    self.bodies.iter_mut().for_each(|bodies| bodies.forget_channel(channel));
                    self.translator.handle_session_event(event);
                }
                SessionEvent::Return(..) => {
                    self.to_client.note_complete();
                    self.translator.handle_session_event(event);
                }
                event => self.translator.handle_session_event(event),
            }
        }
        any
    }

    fn log_in(&mut self, mechanism: &ShortStr, response: &Bytes, properties: FieldTable) {
        let mut config = ClientConfig { heartbeat_seconds: 0, ..ClientConfig::default() };
        config.external = mechanism.as_bytes() == sasl::EXTERNAL.as_bytes();
        if !config.external {
            let text = |bytes: Bytes| String::from_utf8(bytes.into()).ok();
            let credentials = sasl::parse(mechanism.as_bytes(), response).ok();
            let Some(credentials) = credentials.and_then(|it| text(it.user).zip(text(it.password))) else {
                return self.translator.refuse_authentication();
            };
            (config.user, config.password) = credentials;
        }
        let capabilities = config.client_properties.get("capabilities").and_then(FieldValue::as_table).cloned();
        config.client_properties =
            properties.with("capabilities", capabilities.unwrap_or_default().with(SESSIONS_CAPABILITY, true));
        self.login.insert(ClientConnection::new(self.amqp.started.elapsed(), config)).defer_open();
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        self.pipe = Some(Socket::unboxed(ours, ReadBuffer::default()));
        let (bodies, sender) = StoredBodies::new();
        self.bodies = Some(bodies);
        let connection = Connection::new(self.amqp.clone(), self.peer.clone())
            .behind_pipe(self.excuse.flag())
            .for_translator(sender);
        self.amqp.runtimes.spawn(|relocation| connection.relocating(relocation).run(theirs));
    }

    /// Returns whether the translator may have new work.
    fn advance_login(&mut self) -> bool {
        let Some(link) = &mut self.login else { return false };
        match link.poll_event() {
            Some(ClientEvent::Connected { .. }) => {
                self.login.take().into_iter().for_each(|link| self.session.connect(link))
            }
            Some(ClientEvent::Ended(end)) => self.handle_link_end(&end),
            _ if link.is_authenticated() => self.translator.accept_authentication(),
            _ => return false,
        }
        true
    }

    fn handle_link_end(&mut self, end: &ClientEnd) {
        let ClientEnd::ByServer { code, text } = end else {
            return self.fail(ReplyCode::ConnectionForced, "the broker has stopped serving this connection");
        };
        let code = ReplyCode::from_number(*code).unwrap_or(ReplyCode::InternalError);
        if code == ReplyCode::AccessRefused {
            self.translator.refuse_authentication();
        }
        self.fail(code, code.without_name(&text.to_text()));
    }

    /// The connection behind the pipe has logged the reason.
    fn fail(&mut self, code: ReplyCode, text: &str) {
        self.translator.close_connection(code, text);
        while self.translator.poll_event().is_some() {}
        (self.pipe, self.login) = (None, None);
    }

    fn handle_client_end(&mut self, end: &End) {
        if self.login.take().is_some() || self.pipe.is_none() {
            self.pipe = None;
            return self.amqp.early_failures.log(&self.peer, &format!("AMQP 1.0 connection ended before open: {end}"));
        }
        if !matches!(end, End::ByPeer { .. }) {
            tracing::info!(peer = %self.peer, "AMQP 1.0 connection ended: {end}");
        }
        // The loss of the backup that proxied this client must not count against delivery limits.
        let has_lost_relay = self.peer.via.is_some() && self.client.error() == Some(RELAY_LOST);
        if has_lost_relay { self.session.close_unasked() } else { self.session.close() }
    }

    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let (now, unsent) = (self.now(), self.translator.output().len());
        let reads_broker = self.admits_deliveries(context, unsent) || self.linger.is_some();
        // Without the broker's reports the session cannot empty.
        let has_room = !self.session.is_full() || !reads_broker && self.session.buffered_bytes() < CONGESTED_BYTES;
        let is_overfull = unsent as u64 > CONGESTED_BYTES as u64 + self.amqp.server.max_message_bytes;
        let is_congested = unsent >= OUTPUT_BYTES || !self.translator.wants_deliveries() || self.to_client.is_waiting();
        let has_memory = self.admits_requests(context, is_congested);
        let reads_client =
            has_room && has_memory && !self.has_unsent_part && !is_overfull && self.translator.wants_input();

        let mut progress =
            self.client.transfer(context, now, &mut Client(&mut self.translator, self.amqp.started), reads_client);
        if let Some((pipe, link)) = self.pipe.as_mut().zip(self.login.as_mut().or(self.session.link())) {
            progress |= pipe.transfer(context, now, link, reads_broker);
        }
        progress |= self.advance_bodies(context, unsent);
        if progress || !reads_client || !reads_broker {
            self.upkeep.get_or_insert_with(|| Instant::now() + UPKEEP_INTERVAL);
        }
        let is_excused: bool = self.is_blocked && !reads_client || self.linger.is_some();
        let is_stalled = unsent > 0 && self.translator.output().len() >= unsent && !is_excused;
        let send_deadline = self.untaken.since(is_stalled).map(|since| since + self.send_timeout());
        self.excuse.review(
            self.to_client.is_waiting(),
            unsent >= OUTPUT_BYTES,
            self.translator.output().len() < unsent,
        );
        let fills_window: bool = !reads_client && self.peer.via.is_some() && !self.translator.is_closed();
        let window = self.relay_window.note(!fills_window);
        let rechecks = [self.to_broker.recheck_at(), self.to_client.recheck_at(), window].into_iter().flatten().min();
        let timeout = self.translator.poll_timeout().map(|at| self.amqp.started + at);
        let buffers = [self.client.shrinks_at(), self.pipe.as_ref().and_then(Socket::shrinks_at)];
        let wake =
            [timeout, send_deadline, self.upkeep, self.linger, rechecks].into_iter().chain(buffers).flatten().min();
        if self.timer.poll_until(context, wake).is_ready() {
            self.handle_timeout(reads_client, send_deadline);
            progress = true;
        }
        if progress { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Returns whether the translator has new work.
    fn advance_bodies(&mut self, context: &mut Context<'_>, output: usize) -> bool {
        let Some(bodies) = self.bodies.as_mut().filter(|bodies| !bodies.is_empty()) else { return false };
        let has_room: bool = output < OUTPUT_BYTES && self.linger.is_none();
        let Poll::Ready(result) = bodies.poll_piece(context, &mut self.translator, &self.amqp, has_room) else {
            return false;
        };
        result.unwrap_or_else(|reason| self.fail(ReplyCode::InternalError, &reason));
        true
    }

    /// The connection behind the pipe cannot tell that a large delivery is unread, and keeps others waiting.
    fn send_timeout(&self) -> Duration {
        let usual: Duration = self.amqp.config.clients.send_timeout;
        let holds_up = self.bodies.as_ref().is_some_and(|it| !it.is_empty()) && self.to_client.tenant().is_short();
        if holds_up { self.amqp.unread_timeout().min(usual) } else { usual }
    }

    /// Charges what is on its way to the client, and returns whether the session's link may be read.
    fn admits_deliveries(&mut self, context: &mut Context<'_>, output: usize) -> bool {
        let (partial, awaited) = match self.session.link() {
            Some(link) if self.translator.is_closed() => {
                link.discard_incomplete_bodies();
                (0, 0)
            }
            link => link.map_or((0, 0), |link| link.incomplete_bytes()),
        };
        let unsent = self.translator.unsent_bytes();
        let is_stalled = output >= OUTPUT_BYTES || !self.translator.wants_deliveries();
        let held = Held::new(output + unsent, partial).awaiting(awaited).stalled(is_stalled);
        // The flow that would let unsent deliveries leave may be waiting for an answer from the broker.
        (self.to_client.admits(context, held) || unsent > 0 && self.translator.awaits_answer()) && !is_stalled
    }

    /// Charges what is on its way to the broker, and returns whether there is memory for more.
    fn admits_requests(&mut self, context: &mut Context<'_>, is_congested: bool) -> bool {
        let (partial, one_message) = (self.translator.assembling_bytes(), self.amqp.server.max_message_bytes);
        if partial as u64 > one_message + PARTIAL_SLACK_BYTES
            && partial > self.amqp.memory.limit()
            && !self.translator.is_closed()
        {
            let text = format!(
                "incomplete messages and open transactions use {partial} bytes, more than the client memory; commit more \
                 often, or raise the broker's memory limit"
            );
            self.translator.close_connection(ReplyCode::ResourceError, &text);
            context.waker().wake_by_ref();
        }
        let parts: usize = self.session.link().filter(|_| self.has_unsent_part).map_or(0, |link| link.output().len());
        self.has_unsent_part = parts > 0;
        let whole: usize = self.session.buffered_bytes() + parts;
        let is_short: bool = self.to_broker.tenant().is_short();
        let buffers: usize = self.peer.input_bytes(self.client.size_buffer(is_short))
            + self.pipe.as_mut().map_or(0, |pipe| pipe.size_buffer(is_short));
        // A client may read again only after it has written its message, so it may finish that one.
        self.to_broker.admits(
            context,
            Held::new(whole, partial).with_buffers(buffers).stalled(self.is_blocked || is_congested && whole > partial),
        )
    }

    fn close_for_memory(&mut self, text: &str) {
        self.amqp.metrics.memory_disconnects.inc();
        self.translator.close_connection(ReplyCode::ResourceError, text);
    }

    fn handle_timeout(&mut self, reads_client: bool, send_deadline: Option<Instant>) {
        let now = Instant::now();
        if send_deadline.is_some_and(|at| at <= now) {
            self.amqp.metrics.unread_connections.inc();
            let text = format!("the client has not read any data for {:?}", self.send_timeout());
            self.translator.close_connection(ReplyCode::ResourceError, &text);
        }
        let timeout = self.amqp.config.clients.send_timeout;
        if self.to_client.has_overstayed(timeout, false) || self.to_broker.has_overstayed(timeout, !reads_client) {
            let text = format!(
                "a message or transaction has held up others for {timeout:?}: {}; send and receive faster, or raise the \
                 broker's memory limit",
                self.to_client.tenant().describe()
            );
            self.close_for_memory(&text);
        }
        if let Err(text) = self.relay_window.review(&self.amqp.relay_windows, self.to_broker.tenant(), &self.peer) {
            self.close_for_memory(&text);
        }
        if let Some(text) = self.to_broker.reason_to_shed() {
            self.close_for_memory(&format!("{text}, or raise the broker's memory limit"));
        }
        if self.upkeep.take_if(|at| *at <= now).is_some() {
            self.bodies.iter_mut().for_each(|bodies| bodies.refund_waiting(&self.translator));
            self.session.shrink_to_fit();
            self.translator.shrink_to_fit();
            if !reads_client {
                self.translator.handle_unread(self.now());
                self.translator.probe();
            }
        }
        self.client.shrink(now);
        self.pipe.iter_mut().for_each(|pipe| pipe.shrink(now));
        self.translator.handle_timeout(self.now());
    }
}

/// The translator, and the origin of its clock.
struct Client<'a>(&'a mut Translator, Instant);

impl Machine for Client<'_> {
    fn output(&mut self) -> &mut Output {
        self.0.output()
    }

    fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
        self.0.wanted_bytes(buffer)
    }

    fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
        self.0.handle_bytes(now, buffer);
    }

    fn handle_eof(&mut self) {
        self.0.handle_eof(self.1.elapsed());
    }
}
