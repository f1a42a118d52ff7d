//! One client's connection: a [`Server`] for the client, and an [`Upstream`] for its session.
//!
//! Each round handles all pending events of both sides and then writes and reads each socket once, so one read's worth of
//! messages leaves in one write. `requests` handles the client's events, `replies` the session's, `flow` decides what may be
//! read, `objects` what may be opened, `shutdown` closes it in a drain, `linger` ends the session afterwards, and `timeouts` holds
//! the deadlines.

mod flow;
mod linger;
mod objects;
mod replies;
mod requests;
mod shutdown;
mod timeouts;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use understudy_amqp10::Server;
use understudy_client::upstream::Upstream;
use understudy_net::memory::{Direction, Objects, Share};
use understudy_net::pump::TRANSFERS_PER_POLL;
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::socket::{Written, await_hang_up, part, write_some};
use understudy_net::timer::Timer;
use understudy_protocol::discovery::{NUMBERED_DECLARATIONS_CAPABILITY, SESSIONS_CAPABILITY};
use understudy_protocol::extension::EXTENSIONS_CAPABILITY;
use understudy_protocol::pull::LINK_RECEIPTS_CAPABILITY;
use understudy_protocol::sasl::SESSION_LOGIN_CAPABILITY;
use understudy_protocol::{ChannelId, FieldTable, FieldValue, MethodId, ReplyCode, ServerConfig};
use understudy_session::Fault;

use crate::drain::Drain;
use crate::logins::Admission;
use crate::metrics::Counted;
use crate::relay::{self, Relay};
use crate::shared::Shared;
use timeouts::Deadlines;

/// Server properties that describe one broker at one moment, would lead a client around the gateway, or are meant for it.
const HIDDEN_PROPERTIES: [&str; 6] = ["role", "epoch", "primary", "known_hosts", "open_guest", "group"];

const SHUTTING_DOWN: &str = "the gateway is shutting down";

struct Connection {
    shared: Arc<Shared>,
    peer: SocketAddr,
    origin: Instant,
    protocol: Server,
    step: Step,
    /// From the client's login until the session's last event.
    upstream: Option<Box<Upstream>>,
    /// Replaces this connection after a link's login.
    relay: Option<Box<Relay>>,
    offers_relay: bool,
    /// The upstream is not driven until its first login is admitted.
    admission: Admission,
    /// An error for the client's `connection.open`. Most clients cannot report one that comes earlier.
    refusal: Option<Box<Fault>>,
    /// The client's `connection.update-secret` methods that wait for the broker.
    secret_updates: u8,
    buffer: ReadBuffer,
    /// TLS may hold back bytes that it has accepted.
    unflushed: bool,
    /// The client's socket has failed or timed out, so nothing more is written.
    is_abandoned: bool,
    /// The broker blocks this connection's publishes.
    is_blocked: bool,
    /// The client has selected confirms or transactions.
    takes_confirms: bool,
    /// Channels that the gateway closed for an error. Their `ChannelClosed` is not the client's answer.
    failed_channels: Vec<ChannelId>,
    /// The most that incomplete messages and open transactions may hold, in bytes.
    max_partial_bytes: usize,
    to_broker: Share,
    to_client: Share,
    /// From `connection.open` until the session is released.
    objects: Option<Objects>,
    deadlines: Deadlines,
    timer: Timer,
    /// Completes when the gateway begins to shut down.
    draining: Option<Pin<Box<dyn Future<Output = Drain> + Send>>>,
    place: Option<OwnedSemaphorePermit>,
    paused: Option<Counted>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Waits for the client's login.
    Greeting,
    /// Waits for the broker to check it.
    Authenticating {
        amqplain: bool,
    },
    /// Waits for the client's `connection.open`.
    Tuning,
    /// Waits for the broker to open the virtual host and the session.
    Opening,
    Open,
    /// The client has sent `connection.close`, and the session is closing.
    Closing,
    /// The gateway is shutting down, and waits until the client holds no unsettled message.
    Settling,
    /// The client is no longer read, and gets its remaining confirms.
    Confirming,
    /// The client has time to read the last confirm.
    Parting,
    /// The last step of a shutdown: the session is closing.
    Draining,
    Ended,
}

/// Serves one client to its end. `socket` is its place among the gateway's sockets.
pub(crate) async fn serve<S>(shared: Arc<Shared>, mut stream: S, peer: SocketAddr, socket: OwnedSemaphorePermit)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let counted = Counted::new(&shared.metrics.connections);
    // The rare steps are boxed, so that an idle connection does not carry their futures.
    let properties = Box::pin(server_properties(&shared, peer)).await;
    let mut connection = Connection::new(shared, peer, properties);
    poll_fn(|context| connection.poll_run(context, &mut stream)).await;
    if let Some(relay) = connection.relay.take() {
        let shared: Arc<Shared> = connection.shared.clone();
        tokio::spawn(async move {
            relay.run(&shared, stream, peer).await;
            drop((counted, socket));
        });
        return;
    }
    connection.release_session();
    let (is_abandoned, is_closed_by_client) = (connection.is_abandoned, connection.protocol.is_closed_by_peer());
    drop(connection);
    if !is_abandoned {
        let (mut reading, mut writing) = tokio::io::split(stream);
        if is_closed_by_client {
            Box::pin(await_hang_up(&mut reading)).await;
        }
        Box::pin(part(&mut reading, &mut writing)).await;
    }
}

/// The broker's properties for `connection.start`, or why there are none. Only a new gateway has to wait for them.
async fn server_properties(shared: &Shared, peer: SocketAddr) -> Result<FieldTable, String> {
    let (router, timeout) = (&shared.router, shared.limits.resume_timeout);
    if router.server_properties().is_none() {
        tokio::select! {
            () = router.primary_found() => {}
            () = shared.closed_to_new_clients() => return Err(SHUTTING_DOWN.to_owned()),
            () = tokio::time::sleep(timeout) => {
                let problem = router.first().problem().unwrap_or_else(|| "no broker reports a primary".to_owned());
                return Err(format!("no primary was available for {} ms: {problem}", timeout.as_millis()));
            }
        }
    }
    let of_brokers: FieldTable = router.server_properties().unwrap_or_default();
    let mut properties: FieldTable = of_brokers.clone();
    HIDDEN_PROPERTIES.iter().for_each(|name| _ = properties.remove(name));
    let mut capabilities = properties.get("capabilities").and_then(FieldValue::as_table).cloned().unwrap_or_default();
    capabilities.remove(SESSIONS_CAPABILITY);
    capabilities.remove(SESSION_LOGIN_CAPABILITY);
    capabilities.remove(EXTENSIONS_CAPABILITY);
    capabilities.remove(LINK_RECEIPTS_CAPABILITY);
    capabilities.remove(NUMBERED_DECLARATIONS_CAPABILITY);
    Ok(relay::offer(shared, &of_brokers, peer, properties.with("capabilities", FieldValue::Table(capabilities))))
}

fn fault(code: ReplyCode, text: impl Into<String>) -> Fault {
    Fault { code, text: text.into(), cause: MethodId::NONE }
}

impl Connection {
    fn new(shared: Arc<Shared>, peer: SocketAddr, properties: Result<FieldTable, String>) -> Box<Self> {
        let (server_properties, refusal) = match properties {
            Ok(properties) => (properties, None),
            Err(text) => (FieldTable::new(), Some(Box::new(fault(ReplyCode::ConnectionForced, text)))),
        };
        let offers_relay: bool = relay::is_named(&server_properties);
        let config = ServerConfig {
            server_properties,
            whole_body_bytes: u64::MAX,
            // `Deadlines` limits the client's steps, and the upstream limits the broker's.
            handshake_timeout: 2 * (shared.limits.resume_timeout + timeouts::HANDSHAKE_TIMEOUT),
            ..ServerConfig::default()
        };
        let open_guest = shared.router.server_properties().is_some_and(|all| all.contains("open_guest"));
        Box::new(Self {
            peer,
            origin: Instant::now(),
            protocol: Server::new(Duration::ZERO, config, open_guest),
            step: Step::Greeting,
            upstream: None,
            relay: None,
            offers_relay,
            admission: Admission::Done,
            refusal,
            secret_updates: 0,
            buffer: ReadBuffer::default(),
            unflushed: false,
            is_abandoned: false,
            is_blocked: false,
            takes_confirms: false,
            failed_channels: Vec::new(),
            max_partial_bytes: shared.limits.max_buffer_bytes,
            to_broker: Share::new(shared.buffers.unassigned(), Direction::ToBroker),
            to_client: Share::new(shared.buffers.unassigned(), Direction::ToClient),
            objects: None,
            deadlines: Deadlines::new(),
            timer: Timer::default(),
            draining: Some(Box::pin(shared.draining())),
            place: None,
            paused: None,
            shared,
        })
    }

    /// Ready when the client's side has ended.
    fn poll_run<S: AsyncRead + AsyncWrite + Unpin>(&mut self, context: &mut Context<'_>, stream: &mut S) -> Poll<()> {
        for _ in 0..TRANSFERS_PER_POLL {
            // Answering the handshake releases what the client has sent ahead, so either side can give the other work.
            self.handle_requests();
            while self.handle_replies() && self.handle_requests() {}
            if self.continue_shutdown() {
                continue;
            }
            if self.is_abandoned || self.relay.is_some() || (self.protocol.is_closed() && !self.has_output()) {
                return Poll::Ready(());
            }
            ready!(self.poll_transfer(context, stream));
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Ready if anything has happened.
    fn poll_transfer<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<()> {
        let mut progress = false;
        if self.has_output()
            && let Poll::Ready(written) = pin!(write_some(stream, self.protocol.output())).poll(context)
        {
            self.is_abandoned = written.is_err();
            self.unflushed = matches!(written, Ok(Written::Some));
            self.deadlines.note_written();
            progress = true;
        }
        let flow = self.flow(context);
        if let Some(upstream) = &mut self.upstream
            && self.admission.poll_admitted(context)
        {
            progress |= upstream.poll_progress(context, flow.reads_broker).is_ready();
        }
        if flow.reads_client {
            progress |= self.poll_read(context, stream).is_ready();
        }
        if let Some(Poll::Ready(drain)) = self.draining.as_mut().map(|draining| draining.as_mut().poll(context)) {
            self.draining = None;
            self.deadlines.begin_drain(drain);
        }
        let deadline = self.next_timeout(flow);
        if self.timer.poll_until(context, deadline).is_ready() {
            self.handle_timeout(flow);
            progress = true;
        }
        if progress { Poll::Ready(()) } else { Poll::Pending }
    }

    fn poll_read<S: AsyncRead + Unpin>(&mut self, context: &mut Context<'_>, stream: &mut S) -> Poll<()> {
        let missing = self.protocol.wanted_bytes(self.buffer.bytes());
        let read = ready!(pin!(self.buffer.read(stream, missing)).poll(context));
        match read {
            Ok(0) | Err(_) => self.protocol.handle_eof(self.now()),
            Ok(_) => self.protocol.handle_bytes(self.origin.elapsed(), self.buffer.bytes()),
        }
        Poll::Ready(())
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn has_output(&mut self) -> bool {
        self.unflushed || !self.protocol.output().is_empty()
    }

    /// Ends the session, and closes the client's connection with an error as soon as the handshake allows.
    fn fail(&mut self, fault: Fault) {
        self.release_session();
        match self.step {
            Step::Greeting | Step::Tuning => self.refusal = Some(Box::new(fault)),
            Step::Authenticating { .. } => {
                self.refusal = Some(Box::new(fault));
                self.accept_login();
            }
            Step::Opening | Step::Open | Step::Settling | Step::Confirming | Step::Parting | Step::Draining => {
                if self.step == Step::Opening {
                    self.shared.metrics.refused_connections.inc();
                }
                self.protocol.close_connection(self.now(), fault.code, &fault.text, fault.cause);
                self.step = Step::Ended;
            }
            Step::Closing => {
                self.protocol.refuse_close(fault.code, &fault.text);
                self.step = Step::Ended;
            }
            Step::Ended => {}
        }
    }

    fn accept_login(&mut self) {
        self.step = Step::Tuning;
        self.deadlines.await_client();
        self.protocol.config_mut().server_properties = FieldTable::new();
        self.protocol.accept_authentication(self.now());
    }

    /// Hands the session to a task that ends it, so that the broker frees what it holds without waiting for the timeout.
    fn release_session(&mut self) {
        self.paused = None;
        self.admission.abandon();
        let Some(mut upstream) = self.upstream.take() else { return };
        let (is_blocked, charges) = (self.is_blocked, (self.to_broker.detach(), self.objects.take()));
        let resume_timeout: Duration = self.shared.limits.resume_timeout;
        self.shared.tasks.spawn(async move {
            linger::end_session(&mut upstream, is_blocked, resume_timeout).await;
            drop(charges);
        });
    }
}
