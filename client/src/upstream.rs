//! [`Upstream`] drives one [`Session`] over the network: it logs in, moves bytes, and resumes on the current primary when
//! the link is lost or a higher epoch appears. It spawns no task. In a virtual host with proxies, `proxies` adds one
//! such session for each upstream broker that the client uses.
//!
//! The caller repeats these steps until it sees `Closed` or `Failed`, and then awaits [`Upstream::finish`]:
//!
//! 1. give commands: [`Upstream::open`], [`Upstream::submit`], [`Upstream::close`];
//! 2. call [`Upstream::poll_event`] until it returns `None`, also after any command;
//! 3. await [`Upstream::progress`], usually in a `select!`.

mod link;
mod outage;
mod proxies;
mod routing;
mod secret;
mod socket;
mod suspend;
mod types;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use rand::TryRngCore;
use tokio::sync::watch;
use understudy_net::timer::Timer;
use understudy_protocol::{ChannelId, ClientConnection, connection, sasl};
use understudy_record::ShortStr;
use understudy_session::{Request, Session, SessionConfig};
use understudy_text::escape;

use crate::locator::{Locator, Primary};
use crate::router::{Router, Set};
use crate::transport::Stream;
use outage::Outage;
use proxies::Proxies;
use routing::Routing;
use secret::Renewal;
use socket::Socket;
pub use types::{Failure, FailureKind, Offer, UpstreamConfig, UpstreamEvent};

/// How long [`Upstream::finish`] waits for the broker to acknowledge the end.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// See the module's documentation.
pub struct Upstream {
    locator: Locator,
    /// `Some` while a new session looks for its set in a group, or an open one follows a move.
    routing: Option<Box<Routing>>,
    /// The set on which the session was last attached, if it can follow a move.
    home: Option<(Router, Set)>,
    config: UpstreamConfig,
    /// The first secret was a token.
    uses_token: bool,
    renewal: Renewal,
    virtual_host: Option<ShortStr>,
    session: Session,
    /// `Some` if the virtual host has proxies.
    proxies: Option<Box<Proxies>>,
    /// The session is at an upstream broker, through a tunnel in the primary.
    is_tunnelled: bool,
    /// Replaces the password in a login. For a tunnel, it is the secret of the client's own session.
    session_secret: [u8; 32],
    /// The last link's limits. One attempt may assume them, and send its whole handshake at once.
    last_offer: Option<connection::Tune>,
    stage: Stage,
    state: State,
    /// Completes when the locator reports a higher epoch than that of the current link or attempt.
    newer_epoch: Boxed<u64>,
    /// `Some` while the session is not attached.
    outage: Option<Box<Outage>>,
    /// When the current attempt began.
    attempted: Instant,
    /// Consecutive attempts that failed, or whose link did not last.
    failures: u32,
    events: VecDeque<UpstreamEvent>,
    origin: Instant,
    timer: Timer,
}

/// What the caller has been told.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    New,
    Authenticated,
    Opened,
    Ended,
}

/// How far the current attempt has come.
enum State {
    Waiting {
        until: Instant,
    },
    Dialing(Boxed<io::Result<(Stream, u64)>>),
    LoggingIn {
        socket: Socket,
        link: Box<ClientConnection>,
        open_sent: bool,
    },
    /// The session owns the link, and is attached or attaching.
    Linked(Socket),
}

impl Upstream {
    /// Starts to log in once it is driven. Call [`Self::open`] at once, or after [`UpstreamEvent::Authenticated`].
    ///
    /// # Errors
    /// If the operating system provides no random bytes for the session's secret.
    pub fn new(locator: Locator, config: UpstreamConfig) -> io::Result<Self> {
        let mut secret = [0; 32];
        rand::rngs::OsRng.try_fill_bytes(&mut secret).map_err(|error| io::Error::other(error.to_string()))?;
        let (timeout, max_buffered_bytes) = (config.session_timeout, config.max_buffered_bytes);
        let epoch = locator.epoch();
        let now = Instant::now();
        Ok(Self {
            session: Session::new(SessionConfig { secret, timeout, max_buffered_bytes }),
            proxies: None,
            is_tunnelled: false,
            session_secret: secret,
            uses_token: sasl::is_token(config.password.as_bytes()),
            renewal: Renewal::default(),
            virtual_host: None,
            last_offer: None,
            stage: Stage::New,
            state: State::dial(&locator),
            newer_epoch: newer_epoch(locator.primary(), epoch),
            outage: Some(Outage::begin(config.resume_timeout, None)),
            attempted: now,
            failures: 0,
            events: VecDeque::new(),
            origin: now,
            timer: Timer::default(),
            routing: None,
            home: None,
            locator,
            config,
        })
    }

    /// Like [`Self::new`], but logs in at any set of a group and follows redirects, also after a move of the virtual host.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn routed(router: &Router, config: UpstreamConfig) -> io::Result<Self> {
        if !router.is_routing() {
            return Self::new(router.first().clone(), config);
        }
        let set = router.next_for_login(None).unwrap_or_else(|| router.first_set());
        let upstream = Self::new(set.locator().clone(), config)?;
        Ok(Self { routing: Some(Routing::new(router.clone(), set)), ..upstream })
    }

    /// Chooses the virtual host. Answered by [`UpstreamEvent::Opened`]. Only the first call counts.
    pub fn open(&mut self, virtual_host: &ShortStr) {
        self.virtual_host.get_or_insert_with(|| virtual_host.detached());
    }

    /// Queues a request, with or without a link. Stop while [`Self::is_full`].
    pub fn submit(&mut self, channel: ChannelId, request: Request) {
        match &mut self.proxies {
            _ if self.stage == Stage::Ended => {}
            Some(proxies) => proxies.submit(channel, request),
            None => self.session.submit(channel, request),
        }
    }

    /// Ends the session after everything submitted has taken effect. Before `Opened` it ends at once and discards
    /// submitted requests. Answered by [`UpstreamEvent::Closed`], unless the session fails first.
    pub fn close(&mut self) {
        match (self.stage, &self.state) {
            (Stage::Ended, _) => {}
            _ if self.proxies.as_mut().map(|proxies| proxies.close(false)).is_some() => {}
            (Stage::Opened, _) | (_, State::Linked(_)) => self.session.close(),
            _ => self.end(UpstreamEvent::Closed),
        }
    }

    /// Like [`Self::close`], when the application has not asked for it. The broker does not count the unacknowledged messages
    /// against a delivery limit.
    pub fn close_unasked(&mut self) {
        match &mut self.proxies {
            Some(proxies) => proxies.close(true),
            None if self.stage == Stage::Opened => self.session.close_unasked(),
            None => {}
        }
        self.close();
    }

    /// See [`Session::stop_deliveries`].
    pub fn stop_deliveries(&mut self) {
        self.session.stop_deliveries();
        self.proxies.iter_mut().for_each(|proxies| proxies.stop_deliveries());
    }

    /// See [`Session::awaits_settlements`].
    pub fn awaits_settlements(&self) -> bool {
        self.session.awaits_settlements() || self.proxies.as_deref().is_some_and(Proxies::awaits_settlements)
    }

    /// See [`Session::awaits_confirms`].
    pub fn awaits_confirms(&self) -> bool {
        self.session.awaits_confirms() || self.proxies.as_deref().is_some_and(Proxies::awaits_confirms)
    }

    /// The next event. This also does the pending work, so call it until `None` before [`Self::progress`].
    pub fn poll_event(&mut self) -> Option<UpstreamEvent> {
        if self.proxies.is_some() { self.poll_switched_event() } else { self.poll_own_event() }
    }

    #[inline]
    fn poll_own_event(&mut self) -> Option<UpstreamEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            if self.stage == Stage::Ended {
                return None;
            }
            self.route_login();
            self.advance_login();
            if !self.events.is_empty() {
                continue;
            }
            let event = self.session.poll_event(self.origin.elapsed())?;
            if let Some(event) = self.handle_session_event(event) {
                return Some(UpstreamEvent::Session(event));
            }
        }
    }

    /// Waits until something was read, written or timed out. Cancel-safe. It never completes after the last event.
    ///
    /// With `may_read` false an attached link is not read, which slows the broker down and also delays confirms.
    /// Heartbeats and resuming continue.
    pub async fn progress(&mut self, may_read: bool) {
        poll_fn(|context| self.poll_progress(context, may_read)).await;
    }

    /// [`Self::progress`] for callers that poll.
    pub fn poll_progress(&mut self, context: &mut Context<'_>, may_read: bool) -> Poll<()> {
        if self.stage == Stage::Ended {
            return Poll::Pending;
        }
        let (reads_own, reads_tunnels): (bool, bool) =
            self.proxies.as_mut().map_or((may_read, may_read), |proxies| proxies.choose_reads(may_read));
        let mut progress: Poll<()> = self.poll_own_progress(context, reads_own);
        for tunnel in self.tunnels() {
            if tunnel.poll_progress(context, reads_tunnels).is_ready() {
                progress = Poll::Ready(());
            }
        }
        progress
    }

    #[inline]
    fn poll_own_progress(&mut self, context: &mut Context<'_>, may_read: bool) -> Poll<()> {
        if let Poll::Ready(epoch) = self.newer_epoch.as_mut().poll(context) {
            self.handle_newer_epoch(epoch);
            return Poll::Ready(());
        }
        if let State::Dialing(dial) = &mut self.state
            && let Poll::Ready(dialed) = dial.as_mut().poll(context)
        {
            self.handle_dialed(dialed);
            return Poll::Ready(());
        }
        let (origin, may_read) = (self.origin, may_read || self.outage.is_some());
        let (mut progress, mut link_timeout) = (Poll::Pending, None);
        if let Some((socket, link)) = self.link() {
            progress = socket.poll_transfer(context, link, origin, may_read);
            link_timeout = socket.next_timeout(link, origin);
        }
        let routing_timeout = self.routing.as_deref().map(Routing::check_at);
        let deadline = [link_timeout, self.outage_timeout(), routing_timeout].into_iter().flatten().min();
        if self.timer.poll_until(context, deadline).is_ready() {
            if let Some((socket, link)) = self.link() {
                socket.handle_timeout(link, origin.elapsed(), !may_read);
            }
            self.handle_outage_timeout();
            self.handle_routing_timeout();
            return Poll::Ready(());
        }
        progress
    }

    /// After the last event: lets the broker learn of the end, for two seconds at most.
    pub async fn finish(&mut self) {
        self.tunnels().for_each(|tunnel| tunnel.session.close_unasked());
        let finished = poll_fn(|context| {
            let unfinished: usize = self.tunnels().map(|it| it.poll_finish(context)).filter(Poll::is_pending).count();
            if self.poll_finish(context).is_ready() && unfinished == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        _ = tokio::time::timeout(FINISH_TIMEOUT, finished).await;
        (self.state, self.proxies) = (State::Waiting { until: self.origin }, None);
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let origin = self.origin;
        if let State::LoggingIn { link, .. } = &mut self.state
            && link.is_authenticated()
        {
            link.close(origin.elapsed(), "");
        }
        loop {
            while self.session.poll_event(origin.elapsed()).is_some() {}
            let logging_in = matches!(self.state, State::LoggingIn { .. });
            let Some((socket, link)) = self.link() else { return Poll::Ready(()) };
            let is_over = link.is_closed() || (logging_in && !link.is_authenticated());
            if is_over && !socket.has_output(link) {
                return Poll::Ready(());
            }
            std::task::ready!(socket.poll_transfer(context, link, origin, true));
        }
    }

    /// Whether the session has a link on which it is attached.
    pub fn is_attached(&self) -> bool {
        self.stage == Stage::Opened && self.outage.is_none()
    }

    /// Why the session is not attached, if that is known.
    pub(crate) fn problem(&self) -> Option<String> {
        self.locator.problem().or_else(|| Some(escape(self.outage.as_ref()?.last_error()?).into_owned()))
    }

    /// Whether the session is over. Its last event may still have to be polled.
    pub fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Whether the caller should stop submitting.
    pub fn is_full(&self) -> bool {
        self.session.is_full() || self.proxies.as_deref().is_some_and(Proxies::is_full)
    }

    /// Bytes of submitted requests that are kept for a replay.
    pub fn buffered_bytes(&self) -> usize {
        self.session.buffered_bytes() + self.proxies.as_deref().map_or(0, Proxies::buffered_bytes)
    }

    /// The part of [`Self::buffered_bytes`] that is in open transactions.
    pub fn transaction_bytes(&self) -> usize {
        self.session.transaction_bytes()
    }

    /// Bytes of messages from the broker that have partly arrived.
    pub fn assembling_bytes(&mut self) -> usize {
        self.session.link().map_or(0, |link| link.assembling_bytes())
            + self.tunnels().map(Self::assembling_bytes).sum::<usize>()
    }

    /// See [`ClientConnection::incomplete_bytes`].
    pub fn incomplete_bytes(&mut self) -> (usize, usize) {
        let own: (usize, usize) = self.session.link().map_or((0, 0), |link| link.incomplete_bytes());
        self.tunnels().map(Self::incomplete_bytes).fold(own, |sum, it| (sum.0 + it.0, sum.1.saturating_add(it.1)))
    }

    /// See [`ClientConnection::discard_incomplete_bodies`].
    pub fn discard_incomplete_bodies(&mut self) {
        self.session.link().into_iter().for_each(ClientConnection::discard_incomplete_bodies);
        self.tunnels().for_each(Self::discard_incomplete_bodies);
    }

    /// Frees spare memory. For connections that have become idle.
    pub fn shrink_to_fit(&mut self) {
        self.session.shrink_to_fit();
        self.events.shrink_to_fit();
        self.tunnels().for_each(Self::shrink_to_fit);
    }

    /// Sets whether the broker is read only a few KiB at a time, and returns the spare bytes of the read buffer.
    pub fn size_buffer(&mut self, stays_small: bool) -> usize {
        let own: usize = self.link().map_or(0, |(socket, _)| socket.size_buffer(stays_small));
        own + self.tunnels().map(|tunnel| tunnel.size_buffer(stays_small)).sum::<usize>()
    }

    fn link(&mut self) -> Option<(&mut Socket, &mut ClientConnection)> {
        match &mut self.state {
            State::LoggingIn { socket, link, .. } => Some((socket, link)),
            State::Linked(socket) => Some((socket, self.session.link()?)),
            State::Waiting { .. } | State::Dialing(_) => None,
        }
    }

    fn end(&mut self, last: UpstreamEvent) {
        self.stage = Stage::Ended;
        self.events.push_back(last);
    }
}

impl State {
    fn dial(locator: &Locator) -> Self {
        let locator = locator.clone();
        Self::Dialing(Box::pin(async move { locator.connect().await }))
    }
}

fn newer_epoch(mut primary: watch::Receiver<Option<Primary>>, than: u64) -> Boxed<u64> {
    Box::pin(async move {
        let is_newer = |primary: &Option<Primary>| primary.as_ref().is_some_and(|primary| primary.epoch > than);
        let epoch = primary.wait_for(is_newer).await.ok().and_then(|primary| Some(primary.as_ref()?.epoch));
        match epoch {
            Some(epoch) => epoch,
            None => std::future::pending().await,
        }
    })
}
