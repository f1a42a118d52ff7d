//! A link with its two connections. They fail and reconnect independently: while the destination is away, the source's
//! deliveries are kept, because requeueing them would count against a delivery limit. If the source requeues them all the
//! same, the link publishes its copies before it consumes again, so an outage costs a message one delivery. Between two
//! Understudy brokers, it relies on [`sessions`] instead.
//!
//! The caller dials an end when [`Link::wants_connection`] says so, moves the bytes of [`Link::connection`], and calls
//! [`Link::advance`] after anything has happened. It closes an end's socket when that has no connection.

mod consuming;
mod ending;
mod leaving;
mod pause;
mod sessions;

use std::time::Duration;

use understudy_protocol::extension::Extension;
use understudy_protocol::pull::LINK_RECEIPTS_CAPABILITY;
use understudy_protocol::{ChannelId, ClientConfig, ClientConnection, ClientEvent, Delivery, Method, queue};

use self::consuming::REBIND_INTERVAL;
use self::leaving::Leaving;
pub use self::pause::Pause;
use self::sessions::Sessions;
use crate::destination::Publisher;
use crate::peer::{Event, Failure, Peer, with_capability};
use crate::position::Position;
use crate::progress::{Count, Progress, StreamPlace};
use crate::receipts::{Need, Receipts};
use crate::removal::{Removal, Remover};
use crate::rewrite::{MAX_VISITS, Place, VISITED, Verdict, rewrite};
use crate::source::{Subscription, upstream_bindings};
use crate::spec::{Binding, Declaration, Destination, Kind, Limit, LinkSpec, OBJECTS_PROPERTY, declares_stream};
use crate::window::{Message, Window};

/// The source is not read while the link holds this many bytes of messages. One more message may be arriving.
const WINDOW_BYTES: usize = 16 << 20;

/// How long a stopping link waits for confirms and replies.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Between the attempts to remove a link that otherwise ends at its first failure.
const REMOVAL_RETRY: Duration = Duration::from_secs(1);

const DELETED_STREAM: &str = "; it was a stream, so declare it again, or restart the link to use an ordinary queue";

const DELETED_FOREIGN_STREAM: &str =
    "; it was a stream, so declare it again, or recreate the shovel to use an ordinary queue";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Source,
    Destination,
}

impl End {
    pub const BOTH: [Self; 2] = [Self::Source, Self::Destination];

    const fn other(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Destination => "destination",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Both ends are connected and set up.
    pub is_running: bool,
    /// The last failure, or why messages are not moving.
    pub problem: Option<String>,
    /// Messages that the destination has confirmed.
    pub forwarded: u64,
    /// Copies that were dropped, because they would run in a cycle or exceed `max-hops`.
    pub skipped: u64,
    /// Messages that were taken from the source and are not acknowledged.
    pub unacknowledged: usize,
}

#[derive(Debug)]
enum Side {
    /// To be dialled at this time.
    Down(Duration),
    Dialling,
    Up(Box<Peer>),
    Ended,
}

#[derive(Clone, Copy, Debug)]
struct Stop {
    deadline: Duration,
    /// The link's own queue at the source is still to be deleted.
    cleans_up: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Link {
    spec: LinkSpec,
    sides: [Side; 2],
    /// As of each end's last connection.
    places: [Place; 2],
    /// Each end's last failure, until it works again.
    failures: [Option<String>; 2],
    subscription: Option<Subscription>,
    publisher: Publisher,
    window: Window,
    position: Position,
    /// The ends whose queues the link no longer declares, because they were streams.
    protected: [bool; 2],
    /// `None` if the link never asks for sessions.
    sessions: Option<Sessions>,
    /// While both connections have a session.
    receipts: Option<Receipts>,
    bindings: Vec<Binding>,
    /// `None` unless the link taps an exchange.
    rebind_at: Option<Duration>,
    has_demand: bool,
    has_memory: bool,
    /// How many messages the link of a fragment or a federated queue may move in all.
    allowance: u64,
    count: Count,
    holds_cycle: bool,
    skipped: u64,
    /// Why the source holds messages back.
    withheld: Option<String>,
    /// Lowered if the source has ended a connection that was not read.
    prefetch: u16,
    /// The source may drop a message that was requeued too often.
    source_counts_requeues: bool,
    pause: Pause,
    leaving: Leaving,
    remover: Option<Remover>,
    stop: Option<Stop>,
}

impl Link {
    pub fn new(spec: LinkSpec) -> Self {
        Self {
            has_demand: true,
            source_counts_requeues: spec.kind != Kind::Fragment,
            sessions: (spec.kind == Kind::Fragment).then(Sessions::default),
            receipts: None,
            count: Count::new(&spec),
            pause: Pause::None,
            leaving: Leaving::default(),
            remover: None,
            allowance: 0,
            prefetch: spec.prefetch,
            rebind_at: spec.source.tap.is_some().then_some(REBIND_INTERVAL),
            spec,
            sides: [Side::Down(Duration::ZERO), Side::Down(Duration::ZERO)],
            places: Default::default(),
            failures: [None, None],
            subscription: None,
            publisher: Publisher::default(),
            window: Window::default(),
            position: Position::default(),
            protected: [false; 2],
            bindings: Vec::new(),
            has_memory: true,
            holds_cycle: false,
            skipped: 0,
            withheld: None,
            stop: None,
        }
    }

    pub fn status(&self) -> Status {
        let cycle = || format!("messages have passed {MAX_VISITS} links and are held; see their {VISITED} header");
        let refused = || self.publisher.problem().map(|problem| format!("destination: {problem}"));
        let is_up = |side: &Side| matches!(side, Side::Up(peer) if peer.is_open());
        let stalled = |end: End| match &self.sides[end as usize] {
            Side::Up(peer) => peer.stall().map(|problem| format!("{} {problem}", end.name())),
            _ => None,
        };
        let failure = self.failures.iter().flatten().next().cloned();
        Status {
            is_running: self.sides.iter().all(is_up)
                && self.subscription.as_ref().is_some_and(Subscription::is_set_up)
                && failure.is_none(),
            problem: failure
                .or_else(refused)
                .or_else(|| End::BOTH.into_iter().find_map(stalled))
                .or_else(|| self.withheld.clone())
                .or_else(|| self.publisher.oversized().map(|problem| format!("destination: {problem}")))
                .or_else(|| self.holds_cycle.then(cycle)),
            forwarded: self.window.confirmed(),
            skipped: self.skipped,
            unacknowledged: self.window.unacknowledged(),
        }
    }

    /// Whether both connections are closed for good.
    pub fn has_ended(&self) -> bool {
        self.sides.iter().all(|side| matches!(side, Side::Ended))
    }

    /// Whether a shovel with a limit has moved all its messages.
    pub fn is_complete(&self) -> bool {
        self.count.left(self.window.confirmed()) == Some(0)
    }

    pub fn progress(&self) -> Progress {
        let has_limit: bool = matches!(self.spec.kind, Kind::Shovel { limit: Some(_), .. });
        let count: Progress =
            if has_limit { self.count.progress(self.window.confirmed()) } else { Progress::default() };
        Progress { place: self.position.place(), ..count }
    }

    /// Continues after an earlier link. The destination's session may know a later count.
    pub fn resume(&mut self, progress: Progress) {
        self.count.resume(progress, self.window.confirmed());
        self.position.resume(progress.place);
        if self.position.suggests_stream() {
            self.protect_stream(End::Source);
        }
    }

    /// Whether [`Self::remove`] has finished.
    pub fn is_removed(&self) -> bool {
        self.remover.as_ref().is_some_and(Remover::is_done)
    }

    /// The source is known not to count this link's requeues against a delivery limit. The link then keeps no copies, so a
    /// message that the destination refuses never holds up the others.
    pub fn allow_requeues(&mut self) {
        self.source_counts_requeues = false;
    }

    /// Returns `true` once for each attempt. Answer with [`Self::handle_connected`] or [`Self::handle_unreachable`].
    pub fn wants_connection(&mut self, now: Duration, end: End) -> bool {
        let side = &mut self.sides[end as usize];
        let is_due = matches!(side, Side::Down(at) if now >= *at);
        if is_due {
            *side = Side::Dialling;
        }
        is_due
    }

    /// `uri` names the broker in headers and messages, and must have no credentials.
    pub fn handle_connected(&mut self, now: Duration, end: End, mut config: ClientConfig, uri: String) {
        let wants_relay: bool = self.wants_relay(end);
        if let side @ Side::Dialling = &mut self.sides[end as usize] {
            let objects =
                if end == End::Source { Some(self.spec.source.objects()) } else { self.spec.destination.objects() };
            if let Some(objects) = objects {
                config.client_properties = config.client_properties.with(OBJECTS_PROPERTY, objects);
            }
            if self.sessions.is_some() && self.spec.kind != Kind::Fragment {
                config = with_capability(config, LINK_RECEIPTS_CAPABILITY);
            }
            let mut peer: Peer =
                if wants_relay { Peer::relayed(now, config, uri) } else { Peer::new(now, config, uri) };
            self.sessions.iter().for_each(|_| peer.defer_channels());
            *side = Side::Up(Box::new(peer));
        }
    }

    pub fn handle_unreachable(&mut self, now: Duration, end: End, reason: &str) {
        if let Side::Dialling = self.sides[end as usize] {
            self.fail(now, end, &Failure::new(reason));
        }
    }

    /// Drops an end's connection, for a caller that translates it to another protocol. `is_refusal`: a message may be the cause.
    pub fn handle_failure(&mut self, now: Duration, end: End, reason: &str, is_refusal: bool) {
        if let Side::Up(_) = self.sides[end as usize] {
            self.fail(now, end, &Failure { is_refusal, ..Failure::new(reason) });
        }
    }

    /// Adds to the status what AMQP 0-9-1 cannot carry: why the source holds messages back, or why the destination refuses them.
    pub fn explain(&mut self, end: End, reason: Option<&str>) {
        match end {
            End::Source => self.withheld = reason.map(|reason| format!("source: {reason}")),
            End::Destination => self.publisher.explain_nacks(reason),
        }
    }

    pub fn connection(&mut self, end: End) -> Option<&mut ClientConnection> {
        peer_of(&mut self.sides, end).map(Peer::connection)
    }

    pub fn may_read(&self, end: End) -> bool {
        let has_room: bool = self.has_memory && self.window.bytes() < WINDOW_BYTES;
        end == End::Destination || has_room || self.window.has_copies() || self.discards()
    }

    /// The bytes of the complete messages that it holds.
    pub fn held_bytes(&self) -> usize {
        self.window.bytes()
    }

    /// Without memory the source is not read, as with a full window.
    pub fn set_memory(&mut self, has_memory: bool) {
        self.has_memory = has_memory;
    }

    /// The bindings of a link that taps an exchange.
    pub fn set_bindings(&mut self, bindings: Vec<Binding>) {
        self.bindings = bindings;
        if let (Some(subscription), Some(peer)) = (&mut self.subscription, peer_of(&mut self.sides, End::Source))
            && self.remover.is_none()
        {
            let wanted = upstream_bindings(&self.spec, &self.bindings, &self.places[End::Destination as usize]);
            subscription.bind(peer, &self.spec.source, &wanted);
        }
    }

    /// Whether the source may not have carried out every change of the bindings yet.
    pub fn is_binding(&self) -> bool {
        self.subscription.is_some() && matches!(&self.sides[End::Source as usize], Side::Up(peer) if !peer.is_idle())
    }

    /// Whether the link consumes. With `true`, a federated queue's link takes any number of messages.
    pub fn set_demand(&mut self, has_demand: bool) {
        if has_demand && self.spec.kind == Kind::Queue {
            self.allowance = u64::MAX;
        }
        self.has_demand = has_demand;
    }

    /// The link of a fragment or a federated queue takes messages until [`Status::forwarded`] reaches `total`.
    pub fn set_allowance(&mut self, total: u64) {
        self.allowance = total;
    }

    /// Unbinds the link's own queue, deals with it as `removal` says, and closes. It retries until that is done or the link is
    /// stopped. A link without such a queue stops.
    pub fn remove(&mut self, now: Duration, removal: Removal) {
        if self.spec.source.tap.is_none() {
            return self.stop(now, false);
        }
        self.spec.retry.get_or_insert(REMOVAL_RETRY);
        self.remover.get_or_insert_with(|| Remover::new(removal)).change(removal);
    }

    /// Stops consuming, finishes the messages that are in flight, and closes. `cleans_up`: also deletes the link's own queue.
    pub fn stop(&mut self, now: Duration, cleans_up: bool) {
        self.stop.get_or_insert(Stop { deadline: now + STOP_TIMEOUT, cleans_up });
    }

    /// When to call [`Self::advance`] at the latest.
    pub fn poll_timeout(&self) -> Option<Duration> {
        let of_sides = self.sides.iter().filter_map(|side| match side {
            Side::Down(at) => Some(*at),
            Side::Up(peer) => peer.poll_timeout(),
            Side::Dialling | Side::Ended => None,
        });
        let of_remover = self.remover.as_ref().and_then(Remover::poll_timeout);
        let of_publisher: Option<Duration> = self.publisher.poll_timeout().filter(|_| self.may_publish());
        let own =
            [of_publisher, self.stop.map(|stop| stop.deadline), of_remover, self.rebind_at, self.leaving.deadline()];
        of_sides.chain(own.into_iter().flatten()).chain(self.position.deadline()).min().filter(|_| !self.has_ended())
    }

    /// `unix_seconds` is for headers, and for the position in another broker's stream.
    pub fn advance(&mut self, now: Duration, unix_seconds: u64) {
        for end in [End::Destination, End::Source] {
            let may_read = self.may_read(end);
            if let Some(peer) = peer_of(&mut self.sides, end) {
                if !may_read {
                    peer.connection().handle_unread(now);
                }
                peer.handle_timeout(now);
            }
            while let Some(event) = peer_of(&mut self.sides, end).and_then(Peer::poll_event) {
                self.handle(now, unix_seconds, end, event);
            }
        }
        self.tend_sessions(now);
        if self.stop.is_some() || self.discards() {
            self.window.drop_copies();
        }
        let may_publish: bool = self.may_publish();
        if let Some(peer) = peer_of(&mut self.sides, End::Destination)
            && may_publish
            && !self.receipts.as_ref().is_some_and(Receipts::is_full)
            && let Err(failure) = self.publisher.publish(now, peer, &self.spec, &mut self.window)
        {
            self.fail(now, End::Destination, &failure);
        }
        // It needs a subscription to delete its own queue.
        if self.is_complete() && self.subscription.is_some() {
            self.stop(now, true);
        }
        self.tend_source();
        self.await_landmark(now);
        self.tend_leaving(now);
        self.rebind(now);
        self.tend_removal(now);
        self.wind_down(now);
        for end in End::BOTH {
            let awaits_confirm: bool = end == End::Destination && self.window.unconfirmed() > 0
                || self.receipts.as_ref().and_then(Receipts::awaited) == Some(end);
            // An end that is not read may have answered.
            let may_read: bool = self.may_read(end);
            if let Some(peer) = peer_of(&mut self.sides, end) {
                peer.watch_for_stall(now, may_read && (awaits_confirm || peer.is_busy()));
            }
        }
    }

    fn handle(&mut self, now: Duration, unix_seconds: u64, end: End, event: Event) {
        let Some(peer) = peer_of(&mut self.sides, end) else { return };
        match (end, event) {
            (End::Source, Event::Failed(failure)) if peer.is_open() && self.position.withdraw_start(&failure) => {
                peer.reopen_data_channel();
                self.subscription = None;
            }
            (_, Event::Failed(failure)) => self.fail(now, end, &failure),
            (_, Event::Closed) => self.sides[end as usize] = Side::Ended,
            (_, Event::Connected) => {
                self.places[end as usize] = Place::of(peer);
                if end == End::Destination {
                    self.publisher.note_connected(peer);
                    if self.sessions.is_none() {
                        Publisher::start(peer, &self.spec);
                    }
                }
            }
            (_, Event::Reply(reply)) => {
                if peer.is_idle() {
                    self.failures[end as usize] = None;
                }
                if let Method::QueueDeclareOk(queue) = reply {
                    let is_stream: bool = peer.reveals_stream(&queue);
                    self.handle_declared(now, end, &queue, is_stream);
                }
            }
            (_, Event::Other(ClientEvent::Method(_, Method::SessionRestoreConsumer(carrier))))
                if Extension::decode(&carrier.arguments) == Some(Extension::Leave) =>
            {
                self.leaving.begin(now, end);
            }
            (_, Event::Other(ClientEvent::Method(channel, method)))
                if channel == ChannelId::CONNECTION || matches!(method, Method::SessionDelivery(_)) =>
            {
                if let Some((receipts, peers)) = self.receipts.as_mut().zip(open_peers(&mut self.sides)) {
                    receipts.handle(end, method, &self.spec, peers);
                }
            }
            (End::Destination, Event::Other(event)) => {
                self.publisher.handle(now, event, &self.spec, &mut self.window);
                let stored = self.window.take_receipts();
                match &mut self.receipts {
                    Some(receipts) => receipts.note_stored(stored),
                    None => drop(stored),
                }
                // Closing returns the refused messages to their fragment, where other sets can take them.
                if self.spec.kind == Kind::Fragment && self.publisher.is_paused() {
                    self.stop(now, false);
                }
            }
            (End::Source, Event::Other(ClientEvent::Delivery(_, delivery))) => {
                match self.position.check_delivery(now, unix_seconds, &self.spec, &delivery) {
                    Ok(()) => self.take(delivery, unix_seconds),
                    Err(halt) => self.halt_source(now, halt),
                }
            }
            (End::Source, Event::Other(ClientEvent::Method(_, Method::BasicCancel(_)))) => {
                let reason: &str = "the consumer was cancelled; the queue may have been deleted";
                self.fail(now, end, &Failure { is_not_found: true, ..Failure::new(reason) });
            }
            (End::Source, Event::Other(_)) => {}
        }
    }

    fn handle_declared(&mut self, now: Duration, end: End, queue: &queue::DeclareOk, is_stream: bool) {
        if is_stream {
            self.protect_stream(end);
        }
        if end == End::Destination {
            return;
        }
        if let Err(reason) = self.position.check_declared(&self.spec, is_stream) {
            return self.fail(now, end, &Failure::new(reason));
        }
        if let Kind::Shovel { limit: Some(Limit::QueueLength), .. } = self.spec.kind {
            self.count.note_length(queue.message_count.into(), self.window.confirmed());
        }
        if let (Some(remover), Some(subscription)) = (&mut self.remover, &self.subscription) {
            remover.handle_count(now, queue, subscription.is_consuming());
        }
    }

    /// Keeps the link from declaring this end's stream again as an ordinary queue.
    fn protect_stream(&mut self, end: End) {
        let queue: &mut Declaration = match (end, &mut self.spec.destination) {
            (End::Source, _) if self.spec.source.tap.is_none() => &mut self.spec.source.queue,
            (End::Destination, Destination::Queue(queue)) => queue,
            _ => return,
        };
        self.protected[end as usize] |= queue.arguments.take_if(|it| !declares_stream(it)).is_some();
    }

    fn take(&mut self, delivery: Delivery, unix_seconds: u64) {
        let (tag, is_redelivered) = (delivery.delivery_tag, delivery.redelivered);
        let need: Need = self.receipts.as_mut().map_or(Need::Publish(None), |it| it.take_delivery(&delivery));
        let Need::Publish(id) = need else { return self.window.skip(tag) };
        if self.has_taken_all() || self.window.has_copies() || self.discards() {
            return self.window.hold(tag);
        }
        match rewrite(&self.spec, &self.places, delivery, unix_seconds) {
            Verdict::Publish(message) => self.window.add(tag, Message { delivery: id, ..message }, is_redelivered),
            Verdict::Skip => {
                self.skipped += 1;
                self.window.skip(tag);
            }
            Verdict::Hold => {
                self.holds_cycle = true;
                self.window.hold(tag);
            }
        }
    }

    fn discards(&self) -> bool {
        self.remover.as_ref().is_some_and(Remover::discards)
    }

    fn has_taken_all(&self) -> bool {
        self.count.left(self.window.confirmed()).is_some_and(|left| self.window.in_flight() as u64 >= left)
    }

    fn fail(&mut self, now: Duration, end: End, failure: &Failure) {
        if self.withdraw_sessions(now, failure) {
            return;
        }
        let uri = peer_of(&mut self.sides, end).map(|peer| format!(" {}", peer.uri())).unwrap_or_default();
        if self.position.suggests_stream() {
            self.protect_stream(End::Source);
        }
        let remedy: &str = match end {
            _ if !failure.is_not_found || !self.protected[end as usize] => "",
            End::Source if self.position.place() != StreamPlace::default() => DELETED_FOREIGN_STREAM,
            _ => DELETED_STREAM,
        };
        self.failures[end as usize] = Some(format!("{}{uri}: {}{remedy}", end.name(), failure.reason));
        // Otherwise it would be ended again and again, and each time would count against a delivery limit.
        if end == End::Source && !self.may_read(end) {
            self.prefetch = u16::try_from(self.window.unacknowledged() / 2).unwrap_or(u16::MAX).max(1);
        }
        let retry: Option<Duration> = self.retry_after(now, end, failure);
        self.drop_end(now, end, failure, retry);
    }

    /// Also drops the other end's connection if it is of no use alone.
    fn drop_end(&mut self, now: Duration, end: End, failure: &Failure, retry: Option<Duration>) {
        if self.end_pair() {
            self.disconnect(now, end.other(), failure, retry);
        }
        self.disconnect(now, end, failure, retry);
    }

    /// Drops the connection, which leaves its session to the next attempt.
    fn disconnect(&mut self, now: Duration, end: End, failure: &Failure, retry: Option<Duration>) {
        self.leaving.forget(end);
        match end {
            End::Source => {
                let has_session: bool = peer_of(&mut self.sides, end).is_some_and(|peer| peer.has_session());
                (self.subscription, self.holds_cycle, self.withheld) = (None, false, None);
                self.window.forget_source();
                self.publisher.forget_source();
                self.position.forget_connection(failure.is_not_found);
                if has_session || !self.source_counts_requeues {
                    self.window.drop_copies();
                }
                self.remover.iter_mut().for_each(Remover::forget_source);
            }
            End::Destination => self.publisher.note_failure(failure, &mut self.window),
        }
        let retry = retry.filter(|_| self.stop.is_none());
        self.sides[end as usize] = retry.map_or(Side::Ended, |pause| Side::Down(now + pause));
        if retry.is_none() {
            self.stop(now, false);
        }
    }
}

/// The source and the destination, if both are connected.
fn open_peers(sides: &mut [Side; 2]) -> Option<[&mut Peer; 2]> {
    let [Side::Up(source), Side::Up(destination)] = sides else { return None };
    (source.is_open() && destination.is_open()).then_some([&mut **source, &mut **destination])
}

fn peer_of(sides: &mut [Side; 2], end: End) -> Option<&mut Peer> {
    if let Side::Up(peer) = &mut sides[end as usize] { Some(peer) } else { None }
}
