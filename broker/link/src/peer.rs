//! A link's connection to one broker. It runs a list of steps in order, and passes on everything else.
//!
//! Declarations have their own channel, because a passive one closes it if the object is missing.

use std::collections::VecDeque;
use std::time::Duration;

use understudy_protocol::discovery::LINK_CAPABILITY;
use understudy_protocol::pull::{GROUP_NAME_PROPERTY, LINK_RELAY_CAPABILITY};
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, ClientEnd, ClientEvent, DeliveryTag, FieldTable, Method, ReplyCode,
    queue,
};

use crate::spec::{Declaration, declares_stream};
use crate::stall::Stall;
use crate::stream_probe;

pub(crate) const CONTROL: ChannelId = ChannelId(1);
pub(crate) const DATA: ChannelId = ChannelId(2);

/// How long the handshake may take. A broker may hold any later reply for as long as it sends heartbeats.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// Changes of bindings that are sent ahead of their replies, which a link does not read while its window is full.
const MAX_PIPELINED: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    Understudy,
    RabbitMq,
    Other,
}

#[derive(Debug)]
pub(crate) enum Step {
    /// Must succeed.
    Call(Method),
    /// The second method, if any, is sent if the first is answered with 404.
    IfMissing(Method, Option<Method>),
    /// Like `Call`, on the channel that carries the messages.
    Data(Method),
}

impl Step {
    fn method(&self) -> &Method {
        let (Self::Call(method) | Self::IfMissing(method, _) | Self::Data(method)) = self;
        method
    }

    fn changes_binding(&self) -> bool {
        matches!(
            self.method(),
            Method::QueueBind(_) | Method::QueueUnbind(_) | Method::ExchangeBind(_) | Method::ExchangeUnbind(_)
        )
    }

    fn channel(&self) -> ChannelId {
        if let Self::Data(_) = self { DATA } else { CONTROL }
    }
}

#[derive(Debug)]
pub(crate) enum Event {
    Connected,
    /// The answer to a step.
    Reply(Method),
    Other(ClientEvent),
    /// The broker has answered our `connection.close`.
    Closed,
    Failed(Failure),
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// The broker objected to something that was sent, so sending it again may fail again.
    pub(crate) is_refusal: bool,
    /// The broker closed the channel with reply code 404, or cancelled the consumer.
    pub(crate) is_not_found: bool,
    /// The broker closed the connection with reply code 540.
    pub(crate) is_unsupported: bool,
}

impl Failure {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_refusal: false, is_not_found: false, is_unsupported: false }
    }
}

#[derive(Debug)]
pub(crate) struct Peer {
    connection: ClientConnection,
    /// The broker's URI without credentials.
    uri: String,
    vhost: String,
    steps: VecDeque<Step>,
    /// How many of the steps have been sent.
    sent: usize,
    /// The last step has closed its channel, and the next may too. That discards whatever was sent after it.
    has_missed: bool,
    /// The last reply was to the declaration of a missing stream.
    has_declared_stream: bool,
    /// The channels are opened by [`Self::open_channels`], instead of after the handshake.
    defers_channels: bool,
    opening_channels: u8,
    /// The steps and acknowledgements that have been sent.
    commands: u64,
    acknowledgements: u64,
    has_session: bool,
    asked_for_relay: bool,
    handshake_deadline: Option<Duration>,
    is_late: bool,
    stall: Stall,
}

impl Peer {
    pub(crate) fn new(now: Duration, config: ClientConfig, uri: String) -> Self {
        let config: ClientConfig = with_capability(config, LINK_CAPABILITY);
        Self {
            vhost: config.virtual_host.clone(),
            connection: ClientConnection::new(now, config),
            uri,
            steps: VecDeque::new(),
            sent: 0,
            has_missed: false,
            has_declared_stream: false,
            defers_channels: false,
            opening_channels: 0,
            commands: 0,
            acknowledgements: 0,
            has_session: false,
            asked_for_relay: false,
            handshake_deadline: Some(now + HANDSHAKE_TIMEOUT),
            is_late: false,
            stall: Stall::None,
        }
    }

    /// Like [`Self::new`], but a gateway is asked to relay the connection.
    pub(crate) fn relayed(now: Duration, config: ClientConfig, uri: String) -> Self {
        Self { asked_for_relay: true, ..Self::new(now, with_capability(config, LINK_RELAY_CAPABILITY), uri) }
    }

    /// Whether the connection is relayed. `None` unless it leads to a gateway that can do that.
    pub(crate) fn is_relayed(&self) -> Option<bool> {
        self.has_capability(LINK_RELAY_CAPABILITY).then_some(self.asked_for_relay)
    }

    /// Leaves the connection without channels, so that it can attach a session first.
    pub(crate) fn defer_channels(&mut self) {
        self.defers_channels = true;
    }

    pub(crate) fn open_channels(&mut self) {
        self.defers_channels = false;
        [CONTROL, DATA].into_iter().for_each(|channel| self.open(channel));
    }

    pub(crate) fn commands(&self) -> u64 {
        self.commands
    }

    pub(crate) fn acknowledgements(&self) -> u64 {
        self.acknowledgements
    }

    pub(crate) fn note_session(&mut self) {
        self.has_session = true;
    }

    pub(crate) fn has_session(&self) -> bool {
        self.has_session
    }

    /// Whether it is connected, and has neither channels nor a session yet.
    pub(crate) fn is_new(&self) -> bool {
        self.is_open() && self.defers_channels && !self.has_session
    }

    pub(crate) fn acknowledge(&mut self, tag: DeliveryTag, multiple: bool) {
        (self.commands, self.acknowledgements) = (self.commands + 1, self.acknowledgements + 1);
        self.connection.send_ack(DATA, tag, multiple);
    }

    pub(crate) fn connection(&mut self) -> &mut ClientConnection {
        &mut self.connection
    }

    pub(crate) fn uri(&self) -> &str {
        &self.uri
    }

    pub(crate) fn vhost(&self) -> &str {
        &self.vhost
    }

    pub(crate) fn cluster_name(&self) -> &str {
        self.property("cluster_name").unwrap_or(&self.uri)
    }

    /// Identifies the broker's cluster. Understudy clusters have an ID, because several may have one name.
    pub(crate) fn cluster_id(&self) -> &str {
        self.property("cluster_id").unwrap_or_else(|| self.cluster_name())
    }

    /// Identifies this end in the names of the link's sessions.
    pub(crate) fn session_place(&self) -> &str {
        self.property(GROUP_NAME_PROPERTY).unwrap_or_else(|| self.cluster_id())
    }

    pub(crate) fn is_understudy(&self) -> bool {
        self.property("cluster_id").is_some()
    }

    pub(crate) fn product(&self) -> Product {
        match self.property("product") {
            _ if self.is_understudy() => Product::Understudy,
            Some("RabbitMQ") => Product::RabbitMq,
            _ => Product::Other,
        }
    }

    pub(crate) fn max_message_bytes(&self) -> Option<usize> {
        self.connection.server_properties().get("max_message_size")?.as_int()?.try_into().ok()
    }

    pub(crate) fn has_capability(&self, name: &str) -> bool {
        self.connection.server_properties().has_capability(name)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    /// Whether it can take steps.
    pub(crate) fn has_channels(&self) -> bool {
        self.is_open() && !self.defers_channels
    }

    /// Whether it is connected and every step has been answered.
    pub(crate) fn is_idle(&self) -> bool {
        self.has_channels() && !self.is_busy()
    }

    /// Whether it waits for an answer.
    pub(crate) fn is_busy(&self) -> bool {
        self.opening_channels > 0 || !self.steps.is_empty()
    }

    pub(crate) fn push(&mut self, step: Step) {
        self.steps.push_back(step);
        self.send_step();
    }

    /// Leaves an existing queue as it is, whatever its arguments.
    pub(crate) fn ensure_queue(&mut self, queue: &Declaration) {
        let arguments: FieldTable = if self.is_understudy() { stream_probe::arguments() } else { FieldTable::new() };
        let passive: Method =
            queue::Declare { queue: queue.name.clone(), passive: true, arguments, ..Default::default() }.into();
        self.push(match queue.method() {
            Some(declare) => Step::IfMissing(passive, Some(declare)),
            None => Step::Call(passive),
        });
    }

    /// Whether this answer to [`Self::ensure_queue`] shows a stream. Other brokers do not reveal an existing one.
    pub(crate) fn reveals_stream(&self, answer: &queue::DeclareOk) -> bool {
        self.has_declared_stream || stream_probe::shows_stream(answer) && self.is_understudy()
    }

    /// Continues after the broker has refused a [`Step::Data`].
    pub(crate) fn reopen_data_channel(&mut self) {
        self.open(DATA);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.connection.poll_timeout().into_iter().chain(self.handshake_deadline).chain(self.stall.poll_timeout()).min()
    }

    pub(crate) fn watch_for_stall(&mut self, now: Duration, awaits_answer: bool) {
        self.stall.update(now, awaits_answer && self.is_open());
    }

    pub(crate) fn stall(&self) -> Option<String> {
        self.stall.problem().map(|problem| format!("{}: {problem}", self.uri))
    }

    pub(crate) fn handle_timeout(&mut self, now: Duration) {
        self.connection.handle_timeout(now);
        self.is_late |= self.handshake_deadline.is_some_and(|deadline| now >= deadline);
    }

    /// The peer must be dropped after `Closed` or `Failed`, except for [`Self::reopen_data_channel`].
    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        if self.is_late {
            return Some(Event::Failed(Failure::new(format!("no handshake within {HANDSHAKE_TIMEOUT:?}"))));
        }
        loop {
            let event: ClientEvent = self.connection.poll_event()?;
            if matches!(event, ClientEvent::ChannelOpened(_) | ClientEvent::Method(..) | ClientEvent::Delivery(..)) {
                self.stall = Stall::None;
            }
            match event {
                ClientEvent::Connected { .. } => {
                    self.handshake_deadline = None;
                    if !self.defers_channels {
                        self.open_channels();
                    }
                    return Some(Event::Connected);
                }
                ClientEvent::ChannelOpened(_) => {
                    self.opening_channels = self.opening_channels.saturating_sub(1);
                    self.send_step();
                }
                ClientEvent::Method(channel, method) if self.is_reply(channel, &method) => {
                    let step: Option<Step> = self.finish_step();
                    self.has_declared_stream =
                        matches!(step, Some(Step::Call(Method::QueueDeclare(it))) if declares_stream(&it.arguments));
                    self.has_missed = false;
                    self.send_step();
                    return Some(Event::Reply(method));
                }
                ClientEvent::ChannelClosed { channel, code, text } => {
                    let is_missing = channel == CONTROL && code == ReplyCode::NotFound.number();
                    let Some(Step::IfMissing(_, remedy)) = self.finish_step().filter(|_| is_missing) else {
                        let (reason, is_not_found) = (format!("{code} {text}"), code == ReplyCode::NotFound.number());
                        return Some(Event::Failed(Failure { is_refusal: true, is_not_found, ..Failure::new(reason) }));
                    };
                    (self.sent, self.has_missed) = (0, true);
                    remedy.into_iter().for_each(|method| self.steps.push_front(Step::Call(method)));
                    self.open(CONTROL);
                }
                ClientEvent::Ended(ClientEnd::ByUs) => return Some(Event::Closed),
                ClientEvent::Ended(end) => {
                    let forced = ReplyCode::ConnectionForced.number();
                    let is_refusal = matches!(end, ClientEnd::ByServer { code, .. } if code != forced);
                    let unsupported = ReplyCode::NotImplemented.number();
                    let is_unsupported = matches!(end, ClientEnd::ByServer { code, .. } if code == unsupported);
                    return Some(Event::Failed(Failure {
                        is_refusal,
                        is_unsupported,
                        ..Failure::new(end.to_string())
                    }));
                }
                event => return Some(Event::Other(event)),
            }
        }
    }

    fn is_reply(&self, channel: ChannelId, method: &Method) -> bool {
        let is_unasked = matches!(
            method,
            Method::BasicAck(_) | Method::BasicNack(_) | Method::BasicCancel(_) | Method::SessionDelivery(_)
        );
        self.sent > 0 && !is_unasked && self.steps.front().is_some_and(|step| step.channel() == channel)
    }

    fn finish_step(&mut self) -> Option<Step> {
        self.sent = self.sent.checked_sub(1)?;
        self.steps.pop_front()
    }

    fn send_step(&mut self) {
        let most = if self.has_missed { 1 } else { MAX_PIPELINED };
        while let Some(step) = self.steps.get(self.sent).filter(|_| self.sent < most && self.opening_channels == 0)
            && (self.sent == 0 || step.changes_binding() && self.steps.front().is_some_and(Step::changes_binding))
        {
            self.connection.send_method(step.channel(), step.method());
            (self.sent, self.commands) = (self.sent + 1, self.commands + 1);
        }
    }

    fn open(&mut self, channel: ChannelId) {
        self.opening_channels += 1;
        self.connection.open_channel(channel);
    }

    fn property(&self, name: &str) -> Option<&str> {
        self.connection.server_properties().get(name)?.as_str()
    }
}

pub(crate) fn with_capability(config: ClientConfig, name: &'static str) -> ClientConfig {
    ClientConfig { client_properties: config.client_properties.with_capability(name), ..config }
}
