//! The client side of one connection. Unlike the server side, it sends no reply codes for protocol violations: it ends
//! the connection with a description. Reconnecting, failover and consumer state belong to its callers.

mod handshake;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use understudy_record::{Body, ShortStr};

use crate::content::{Assembly, BodyLimits, Content, ContentHead, Delivery, GotMessage, PublishRef, Return};
use crate::frame::{self, Frame, FrameKind, PROTOCOL_HEADER};
use crate::heartbeat::{Heartbeat, HeartbeatAction};
use crate::ids::{ChannelId, DeliveryTag, MethodId};
use crate::method::{Method, basic, channel, connection};
use crate::output::{HeaderTooLarge, Output};
use crate::reply::{ReplyCode, short_str_cut};
use crate::sasl;
use crate::table::FieldTable;
use crate::wire::Reader;

/// How long to wait for `connection.close-ok`.
const CLOSE_OK_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest frame payload before negotiation. A server may list many hosts in its properties.
const HANDSHAKE_FRAME_MAX: usize = 131_072;

#[derive(Clone, Debug)]
pub struct ClientConfig {
    pub user: String,
    pub password: String,
    /// Log in with EXTERNAL instead of a password: the transport identifies the client.
    pub external: bool,
    pub virtual_host: String,
    pub client_properties: FieldTable,
    /// The requested highest channel number, capped by the server's offer. 0 accepts the offer.
    pub channel_max: u16,
    /// The requested frame size in bytes, capped by the server's offer. 0 accepts the offer.
    pub frame_max: u32,
    /// 0 disables heartbeats.
    pub heartbeat_seconds: u16,
}

impl Default for ClientConfig {
    fn default() -> Self {
        let capabilities = FieldTable::new()
            .with("publisher_confirms", true)
            .with("basic.nack", true)
            .with("consumer_cancel_notify", true)
            .with("connection.blocked", true)
            .with("exchange_exchange_bindings", true)
            .with("authentication_failure_close", true);
        Self {
            user: "guest".into(),
            password: "guest".into(),
            external: false,
            virtual_host: "/".into(),
            client_properties: FieldTable::new().with("product", "understudy").with("capabilities", capabilities),
            channel_max: 0,
            frame_max: 0,
            heartbeat_seconds: 10,
        }
    }
}

/// The server's actions, in the order in which they arrived.
#[derive(Debug, PartialEq)]
pub enum ClientEvent {
    /// Channels may be opened.
    Connected {
        server_properties: FieldTable,
    },
    ChannelOpened(ChannelId),
    /// Any other method, such as an `-ok` reply, a confirm ([`Method::BasicAck`]), `basic.cancel` or `basic.get-empty`.
    Method(ChannelId, Method),
    Delivery(ChannelId, Delivery),
    Return(ChannelId, Return),
    GotMessage(ChannelId, GotMessage),
    /// The server closed the channel, or answered [`ClientConnection::close_channel`], in which case `code` is 200.
    ChannelClosed {
        channel: ChannelId,
        code: u16,
        text: ShortStr,
    },
    Blocked {
        reason: ShortStr,
    },
    Unblocked,
    /// The last event. It is emitted exactly once.
    Ended(ClientEnd),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientEnd {
    #[error("closed by the server: {code} {text}")]
    ByServer { code: u16, text: ShortStr },
    #[error("closed by this client")]
    ByUs,
    #[error("protocol violation by the server: {0}")]
    ProtocolError(String),
    #[error("the server uses an unsupported protocol or version")]
    UnsupportedVersion,
    #[error("missed heartbeats: no data from the server for two intervals")]
    HeartbeatMissed,
    #[error("the server closed the socket without closing the connection")]
    SocketEnded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    AwaitingStart,
    AwaitingTune,
    /// Waits for [`ClientConnection::open_virtual_host`].
    Authenticated,
    AwaitingOpenOk,
    Open,
    Closing {
        deadline: Duration,
    },
    Closed,
}

/// The methods that carry content to a client.
#[derive(Debug)]
enum Head {
    Deliver(basic::Deliver),
    Return(basic::Return),
    GetOk(basic::GetOk),
}

#[derive(Debug, Default)]
enum Channel {
    #[default]
    Free,
    Opening,
    Open(Assembly<Head>),
    Closing,
}

/// The client side of one connection. It is driven like a server connection; see the [crate documentation](crate).
#[derive(Debug)]
pub struct ClientConnection {
    config: ClientConfig,
    phase: Phase,
    channels: Vec<Channel>,
    events: VecDeque<ClientEvent>,
    ended: bool,
    output: Output,
    heartbeat: Heartbeat,
    channel_max: u16,
    frame_max: u32,
    server_properties: FieldTable,
    defers_open: bool,
    session_login: Option<Box<sasl::SessionLogin>>,
    offer: Option<connection::Tune>,
    /// The offer that a pipelined handshake has already answered.
    expected_offer: Option<connection::Tune>,
    close_cause: MethodId,
}

impl ClientConnection {
    /// Creates a connection with the protocol header already in [`Self::output`].
    pub fn new(now: Duration, config: ClientConfig) -> Self {
        let mut output = Output::default();
        output.push_raw(&PROTOCOL_HEADER);
        let mut heartbeat = Heartbeat::default();
        // Started now, so that the heartbeat timeout also bounds the handshake.
        heartbeat.start(now, config.heartbeat_seconds);
        Self {
            config,
            phase: Phase::AwaitingStart,
            channels: Vec::new(),
            events: VecDeque::new(),
            ended: false,
            output,
            heartbeat,
            channel_max: 0,
            frame_max: 0,
            server_properties: FieldTable::new(),
            defers_open: false,
            session_login: None,
            offer: None,
            expected_offer: None,
            close_cause: MethodId::NONE,
        }
    }

    /// The method that the server named in its `connection.close`.
    pub fn close_cause(&self) -> MethodId {
        self.close_cause
    }

    /// Resets the heartbeat timeout. Call this while deliberately not reading the socket.
    pub fn handle_unread(&mut self, now: Duration) {
        self.heartbeat.handle_received(now);
    }

    /// Frees the spare capacity left by a burst.
    pub fn shrink_to_fit(&mut self) {
        self.events.shrink_to_fit();
        self.output.shrink_to_fit();
    }

    /// Sends a heartbeat unless other output is waiting. A caller that is not reading can detect a closed socket only
    /// by a failed write.
    pub fn probe(&mut self) {
        if self.phase == Phase::Open && self.output.is_empty() {
            self.output.push_heartbeat();
        }
    }

    /// The bytes held for partly received messages.
    pub fn assembling_bytes(&self) -> usize {
        let held = |channel: &Channel| if let Channel::Open(assembly) = channel { assembly.held_bytes() } else { 0 };
        self.channels.iter().map(held).sum()
    }

    /// The bytes that incomplete messages hold, including their properties, and the bytes that they lack.
    pub fn incomplete_bytes(&self) -> (usize, usize) {
        self.channels.iter().fold((0, 0), |sum, channel| match channel {
            Channel::Open(assembly) => assembly.add_incomplete_bytes(sum),
            _ => sum,
        })
    }

    /// Frees what has arrived of incomplete bodies. Their messages are emitted without those bytes, so this is only for a
    /// caller that discards all further messages.
    pub fn discard_incomplete_bodies(&mut self) {
        for channel in &mut self.channels {
            if let Channel::Open(assembly) = channel {
                assembly.discard_body();
            }
        }
    }

    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Whether to close the socket once [`Self::output`] has been written.
    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// The negotiated frame size in bytes. 0 means no limit.
    pub fn frame_max(&self) -> u32 {
        self.frame_max
    }

    /// The negotiated highest channel number. 0 means no limit.
    pub fn channel_max(&self) -> u16 {
        self.channel_max
    }

    /// Consumes all complete frames in `buffer` and leaves the rest. Call this after each read, with the same buffer.
    pub fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
        if buffer.is_empty() {
            return;
        }
        self.heartbeat.handle_received(now);
        if self.phase == Phase::AwaitingStart && buffer.starts_with(b"AMQP") {
            return self.finish(ClientEnd::UnsupportedVersion);
        }
        let scan = frame::scan(buffer, self.max_payload(), usize::MAX);
        let bytes = buffer.split_to(scan.whole).freeze();
        let mut at = 0;
        while let Some(frame) = frame::frame_at(&bytes, at) {
            at = frame.end + 1;
            if self.phase == Phase::Closed {
                return;
            }
            if let Err(text) = self.handle_frame(now, &bytes, frame) {
                return self.finish(ClientEnd::ProtocolError(text));
            }
        }
        if let Some(error) = scan.error {
            self.finish(ClientEnd::ProtocolError(error.to_string()));
        }
    }

    /// The number of bytes that `buffer`, as `handle_bytes` left it, needs to complete a frame.
    pub fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
        frame::missing(buffer, self.max_payload())
    }

    pub fn handle_eof(&mut self) {
        self.finish(ClientEnd::SocketEnded);
    }

    pub fn handle_timeout(&mut self, now: Duration) {
        if let Phase::Closing { deadline } = self.phase
            && now >= deadline
        {
            self.finish(ClientEnd::ByUs);
        }
        match self.heartbeat.handle_timeout(now, self.output.total(), !self.output.is_empty()) {
            HeartbeatAction::TimedOut => self.finish(ClientEnd::HeartbeatMissed),
            HeartbeatAction::Send if self.phase == Phase::Open => {
                self.output.push_heartbeat();
                self.heartbeat.sent(self.output.total());
            }
            HeartbeatAction::Send | HeartbeatAction::None => {}
        }
    }

    /// When to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Duration> {
        let closing = match self.phase {
            Phase::Closing { deadline } => Some(deadline),
            _ => None,
        };
        closing.into_iter().chain(self.heartbeat.poll_timeout()).min()
    }

    pub fn poll_event(&mut self) -> Option<ClientEvent> {
        self.events.pop_front()
    }

    /// The bytes to write to the socket.
    pub fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    /// Answered by [`ClientEvent::ChannelOpened`]. Does nothing before [`ClientEvent::Connected`].
    pub fn open_channel(&mut self, channel: ChannelId) {
        if self.phase != Phase::Open || channel == ChannelId::CONNECTION {
            return;
        }
        let place = usize::from(channel.0);
        if self.channels.len() <= place {
            self.channels.resize_with(place + 1, Channel::default);
        }
        self.set_channel(channel, Channel::Opening);
        self.output.push_method(channel, &channel::Open {}.into());
    }

    /// Answered by [`ClientEvent::ChannelClosed`].
    pub fn close_channel(&mut self, channel: ChannelId) {
        if self.is_channel_open(channel) {
            self.set_channel(channel, Channel::Closing);
            let close = channel::Close { reply_code: ReplyCode::ReplySuccess.number(), ..Default::default() };
            self.output.push_method(channel, &close.into());
        }
    }

    /// Sends a method without content. Does nothing if the channel is not open.
    pub fn send_method(&mut self, channel: ChannelId, method: &Method) {
        if self.is_channel_open(channel) || (channel == ChannelId::CONNECTION && self.phase == Phase::Open) {
            self.output.push_method(channel, method);
        }
    }

    /// Publishes a message. Does nothing if the channel is not open.
    ///
    /// # Errors
    /// If the properties do not fit in a frame.
    pub fn publish(&mut self, channel: ChannelId, message: &PublishRef<'_>) -> Result<(), HeaderTooLarge> {
        self.publish_with(channel, message, false)
    }

    /// Like [`Self::publish`], with the flag `immediate`.
    ///
    /// # Errors
    /// If the properties do not fit in a frame.
    pub fn publish_with(
        &mut self,
        channel: ChannelId,
        message: &PublishRef<'_>,
        immediate: bool,
    ) -> Result<(), HeaderTooLarge> {
        self.send_content(channel, &(message, immediate), message.properties, message.body)
    }

    pub(crate) fn send_content(
        &mut self,
        channel: ChannelId,
        method: &impl ContentHead,
        properties: &[u8],
        body: &Body,
    ) -> Result<(), HeaderTooLarge> {
        if !self.is_channel_open(channel) {
            return Ok(());
        }
        let frame_max = if self.frame_max == 0 { u32::MAX } else { self.frame_max };
        self.output.push_content(channel, frame_max, method, properties, body)
    }

    /// Acknowledges deliveries.
    pub fn send_ack(&mut self, channel: ChannelId, delivery_tag: DeliveryTag, multiple: bool) {
        self.send_method(channel, &basic::Ack { delivery_tag, multiple }.into());
    }

    /// Answered by [`ClientEvent::Ended`] with [`ClientEnd::ByUs`].
    pub fn close(&mut self, now: Duration, text: &str) {
        self.close_with(now, ReplyCode::ReplySuccess, text);
    }

    /// Like [`Self::close`], with a reply code other than 200.
    pub fn close_with(&mut self, now: Duration, code: ReplyCode, text: &str) {
        if matches!(self.phase, Phase::Closing { .. } | Phase::Closed) {
            return;
        }
        let reply_text = short_str_cut(text);
        let close = connection::Close { reply_code: code.number(), reply_text, ..Default::default() };
        self.output.push_method(ChannelId::CONNECTION, &close.into());
        self.phase = Phase::Closing { deadline: now + CLOSE_OK_TIMEOUT };
    }

    fn handle_frame(&mut self, now: Duration, bytes: &Bytes, frame: Frame) -> Result<(), String> {
        match frame.kind {
            FrameKind::Heartbeat => Ok(()),
            FrameKind::Method => {
                let mut reader = Reader::part(bytes, frame.start, frame.end);
                let method = crate::method::read_id(&mut reader)
                    .and_then(|id| Method::read_arguments(id, &mut reader))
                    .map_err(|error| error.to_string())?;
                match frame.channel {
                    ChannelId::CONNECTION => self.handle_connection_method(now, method),
                    channel => self.handle_channel_method(channel, method),
                }
            }
            FrameKind::Header | FrameKind::Body => match self.channel(frame.channel) {
                Some(Channel::Open(assembly)) => {
                    // The server already limits the size of messages, so the client does not.
                    let content = assembly
                        .take(bytes, frame, &BodyLimits::NONE, &mut Vec::new())
                        .map_err(|error| error.to_string())?;
                    if let Some(content) = content {
                        self.events.push_back(content_event(frame.channel, content));
                    }
                    Ok(())
                }
                Some(Channel::Closing) => Ok(()),
                _ => Err(format!("content on channel {}, which is not open", frame.channel)),
            },
        }
    }

    fn handle_connection_method(&mut self, now: Duration, method: Method) -> Result<(), String> {
        match (self.phase, method) {
            (_, Method::ConnectionClose(close)) => {
                self.close_cause = MethodId::new(close.class_id, close.method_id);
                self.output.push_method(ChannelId::CONNECTION, &connection::CloseOk {}.into());
                self.finish(ClientEnd::ByServer { code: close.reply_code, text: close.reply_text });
            }
            (Phase::Closing { .. }, Method::ConnectionCloseOk(_)) => self.finish(ClientEnd::ByUs),
            (Phase::Closing { .. }, _) => {}
            (Phase::AwaitingStart, Method::ConnectionStart(start)) => self.handle_start(&start)?,
            (Phase::AwaitingTune, Method::ConnectionTune(tune)) => self.handle_tune(now, tune)?,
            (Phase::AwaitingOpenOk, Method::ConnectionOpenOk(_)) => {
                self.phase = Phase::Open;
                let server_properties = self.server_properties.clone();
                self.events.push_back(ClientEvent::Connected { server_properties });
            }
            (Phase::Open, Method::ConnectionBlocked(blocked)) => {
                self.events.push_back(ClientEvent::Blocked { reason: blocked.reason });
            }
            (Phase::Open, Method::ConnectionUnblocked(_)) => self.events.push_back(ClientEvent::Unblocked),
            (
                Phase::Open,
                method @ (Method::ConnectionUpdateSecretOk(_)
                | Method::SessionAttachOk(_)
                | Method::SessionOutcome(_)
                | Method::SessionRestoreConsumer(_)
                | Method::SessionDone(_)),
            ) => {
                self.events.push_back(ClientEvent::Method(ChannelId::CONNECTION, method));
            }
            (phase, method) => return Err(format!("{} while {phase:?}", method.name())),
        }
        Ok(())
    }

    fn handle_channel_method(&mut self, channel: ChannelId, method: Method) -> Result<(), String> {
        let Some(slot) = self.channel(channel) else {
            return Err(format!("{} on channel {channel}, which was never opened", method.name()));
        };
        match (slot, method) {
            (Channel::Closing | Channel::Opening | Channel::Open(_), Method::ChannelClose(close)) => {
                self.set_channel(channel, Channel::Free);
                self.output.push_method(channel, &channel::CloseOk {}.into());
                let (code, text) = (close.reply_code, close.reply_text);
                self.events.push_back(ClientEvent::ChannelClosed { channel, code, text });
            }
            (Channel::Closing, Method::ChannelCloseOk(_)) => {
                self.set_channel(channel, Channel::Free);
                let code = ReplyCode::ReplySuccess.number();
                self.events.push_back(ClientEvent::ChannelClosed { channel, code, text: ShortStr::EMPTY });
            }
            // If both sides closed at once, the number may be reused before the server's `close-ok` arrives.
            (Channel::Closing, _) | (Channel::Free | Channel::Opening, Method::ChannelCloseOk(_)) => {}
            (Channel::Opening, Method::ChannelOpenOk(_)) => {
                self.set_channel(channel, Channel::Open(Assembly::Idle));
                self.events.push_back(ClientEvent::ChannelOpened(channel));
            }
            (Channel::Open(assembly), method) if assembly.is_idle() => match method {
                Method::BasicDeliver(head) => *assembly = Assembly::Header(Head::Deliver(head)),
                Method::BasicReturn(head) => *assembly = Assembly::Header(Head::Return(head)),
                Method::BasicGetOk(head) => *assembly = Assembly::Header(Head::GetOk(head)),
                Method::ChannelFlow(flow) => {
                    self.output.push_method(channel, &channel::FlowOk { active: flow.active }.into());
                }
                method => self.events.push_back(ClientEvent::Method(channel, method)),
            },
            (_, method) => return Err(format!("unexpected {} on channel {channel}", method.name())),
        }
        Ok(())
    }

    fn finish(&mut self, end: ClientEnd) {
        self.phase = Phase::Closed;
        self.heartbeat.stop();
        if !self.ended {
            self.ended = true;
            self.events.push_back(ClientEvent::Ended(end));
        }
    }

    fn max_payload(&self) -> usize {
        match (self.phase, self.frame_max) {
            (Phase::AwaitingStart | Phase::AwaitingTune, _) => HANDSHAKE_FRAME_MAX,
            (_, 0) => usize::MAX,
            (_, frame_max) => frame_max as usize,
        }
    }

    fn channel(&mut self, channel: ChannelId) -> Option<&mut Channel> {
        self.channels.get_mut(usize::from(channel.0))
    }

    fn set_channel(&mut self, channel: ChannelId, state: Channel) {
        if let Some(slot) = self.channel(channel) {
            *slot = state;
        }
    }

    fn is_channel_open(&self, channel: ChannelId) -> bool {
        let open = matches!(self.channels.get(usize::from(channel.0)), Some(Channel::Open(_)));
        open && self.phase == Phase::Open
    }
}

fn content_event(channel: ChannelId, (head, properties, body): Content<Head>) -> ClientEvent {
    match head {
        Head::Deliver(basic::Deliver { consumer_tag, delivery_tag, redelivered, exchange, routing_key }) => {
            let delivery =
                Delivery { consumer_tag, delivery_tag, redelivered, exchange, routing_key, properties, body };
            ClientEvent::Delivery(channel, delivery)
        }
        Head::Return(basic::Return { reply_code: code, reply_text: text, exchange, routing_key }) => {
            ClientEvent::Return(channel, Return { code, text, exchange, routing_key, properties, body })
        }
        Head::GetOk(basic::GetOk { delivery_tag, redelivered, exchange, routing_key, message_count }) => {
            let got = GotMessage { delivery_tag, redelivered, exchange, routing_key, message_count, properties, body };
            ClientEvent::GotMessage(channel, got)
        }
    }
}
