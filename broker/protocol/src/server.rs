//! The server side of one connection. It enforces everything that needs no broker state: framing, frame order, channel
//! lifecycle, heartbeats and limits. Decisions about users, virtual hosts, exchanges and queues go to the caller as
//! [`Event`]s, which it answers with commands.

mod channels;
mod commands;
mod handshake;
mod incomplete;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use understudy_record::{Body, ShortStr};

use crate::content::Publish;
use crate::frame::{self, FrameKind};
use crate::heartbeat::{Heartbeat, HeartbeatAction};
use crate::ids::{ChannelId, MethodId};
use crate::method::{self, Method, connection};
use crate::output::Output;
use crate::reply::ReplyCode;
use crate::table::FieldTable;
use crate::wire::Reader;

use channels::Channel;
use incomplete::Receiving;

/// How long to wait for `connection.close-ok` before closing the socket anyway.
const CLOSE_OK_TIMEOUT: Duration = Duration::from_secs(10);
/// The same timeout after a framing error. No answer can be read, so it only lets the close frame reach the client.
const FRAMING_LOST_GRACE: Duration = Duration::from_secs(1);
/// The delay before closing the socket when a login fails without a close frame. It slows down password guessing.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// The largest frame payload before negotiation: the specification's 4,096 bytes, plus a token as the password.
const HANDSHAKE_FRAME_MAX: usize = 4096 + crate::sasl::MAX_TOKEN_BYTES;
/// The most bytes that a client may send ahead while the caller decides on its login or virtual host.
const MAX_STASHED_BYTES: usize = 1 << 20;
/// The event capacity kept between reads. It is about 40 KiB, so thousands of formerly busy connections cost little.
const KEEP_EVENTS: usize = 256;

/// The server's offers and limits.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    pub server_properties: FieldTable,
    pub mechanisms: Vec<&'static str>,
    /// The highest channel number. 0 means no limit.
    pub channel_max: u16,
    /// The largest frame in bytes. 0 means no limit.
    pub frame_max: u32,
    /// The suggested heartbeat interval. The client decides.
    pub heartbeat_seconds: u16,
    pub max_message_bytes: u64,
    /// Larger bodies are emitted in parts, so that they are never held in memory as a whole.
    pub whole_body_bytes: u64,
    /// The size of each part but the last.
    pub part_bytes: usize,
    /// The time allowed from the start of the connection to `connection.open-ok`.
    pub handshake_timeout: Duration,
}

impl Default for ServerConfig {
    /// RabbitMQ's defaults, except for the empty `server_properties` and the two settings for parts.
    fn default() -> Self {
        Self {
            server_properties: FieldTable::new(),
            mechanisms: vec!["PLAIN", "AMQPLAIN"],
            channel_max: 2047,
            frame_max: 131_072,
            heartbeat_seconds: 60,
            max_message_bytes: 128 << 20,
            whole_body_bytes: 1 << 20,
            part_bytes: 512 << 10,
            handshake_timeout: Duration::from_secs(10),
        }
    }
}

/// The client's actions, in the order in which they arrived.
#[derive(Debug, PartialEq)]
pub enum Event {
    /// Answer with [`ServerConnection::accept_authentication`] or [`ServerConnection::refuse_authentication`].
    /// [`sasl::parse`](crate::sasl::parse) decodes the response.
    Authenticate {
        mechanism: ShortStr,
        response: Bytes,
        client_properties: FieldTable,
        locale: ShortStr,
    },
    /// Answer with [`ServerConnection::open_connection`] or [`ServerConnection::close_connection`].
    Open {
        virtual_host: ShortStr,
    },
    /// Answer with [`ServerConnection::open_channel`] exactly once, even if the channel has been closed meanwhile.
    ChannelOpen(ChannelId),
    /// A method of class exchange, queue, basic (except publish), confirm, tx or session. Only session uses channel 0.
    Method(ChannelId, Method),
    /// The method and properties of a publish whose body follows in parts; `body` is empty. Emitted only after
    /// [`ServerConnection::announce_parts`].
    PublishBegin(ChannelId, Publish),
    /// The next part of a long body. The [`Event::Publish`] on the same channel has the last part. If the channel or
    /// the connection closes before that, discard the parts.
    PublishPart(ChannelId, Body),
    Publish(ChannelId, Publish),
    /// The client is closing the channel. Answer with [`ServerConnection::channel_closed`].
    ChannelClose(ChannelId),
    /// This crate closed the channel because a message was too large. No answer is needed.
    ChannelFailed {
        channel: ChannelId,
        code: ReplyCode,
        text: String,
    },
    /// Answer with `connection.update-secret-ok` on channel 0, or close the connection.
    UpdateSecret {
        secret: Bytes,
        reason: ShortStr,
    },
    /// The last event, emitted exactly once. Free the connection's state. After [`End::ByPeer`], then call
    /// [`ServerConnection::connection_closed`].
    Ended(End),
}

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum End {
    #[error("closed by the client: {code} {text}")]
    ByPeer { code: u16, text: ShortStr },
    #[error("closed by the broker: {} {} - {text}", code.number(), code.name())]
    ByServer { code: ReplyCode, text: String },
    #[error("the client uses an unsupported protocol or version")]
    ProtocolHeader,
    #[error("authentication refused")]
    AuthenticationRefused,
    #[error("the client did not finish the handshake in time")]
    HandshakeTimeout,
    #[error("missed heartbeats: no data from the client for two intervals")]
    HeartbeatMissed,
    #[error("the client closed the socket without closing the connection")]
    SocketEnded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waits for the protocol header.
    Header,
    /// Waits for start-ok.
    Start,
    /// Waits for the caller to accept or refuse the login.
    Authenticating,
    /// Waits for tune-ok.
    Tune,
    /// Waits for `connection.open`.
    AwaitingOpen,
    /// Waits for the caller to accept or refuse the virtual host.
    Opening,
    Open,
    /// The client sent `connection.close`. Waits for the caller to free its state.
    PeerClosing,
    /// The server sent `connection.close`.
    Closing {
        deadline: Duration,
        framing_lost: bool,
    },
    /// Nothing more is sent. The socket is closed at the deadline.
    Dropping {
        deadline: Duration,
    },
    Closed,
}

/// The server side of one connection. The [crate documentation](crate) describes how to drive it.
#[derive(Debug)]
pub struct ServerConnection {
    config: ServerConfig,
    phase: Phase,
    is_closed_by_peer: bool,
    handshake_deadline: Duration,
    /// Indexed by channel number. It grows to the highest number opened, which the negotiated `channel_max` bounds.
    channels: Vec<Channel>,
    receiving: Vec<Receiving>,
    /// The length of all frames so far.
    consumed_bytes: u64,
    events: VecDeque<Event>,
    ended: bool,
    output: Output,
    heartbeat: Heartbeat,
    heartbeat_seconds: u16,
    channel_max: u16,
    frame_max: u32,
    client_properties: FieldTable,
    /// Input that arrived while the caller was deciding on the login or virtual host.
    stash: BytesMut,
    blocked: bool,
    announces_parts: bool,
    accepts_uploads: bool,
}

/// An error that closes the connection.
#[derive(Debug)]
struct Fault {
    code: ReplyCode,
    text: String,
    cause: MethodId,
}

impl Fault {
    fn new(code: ReplyCode, cause: MethodId, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), cause }
    }
}

impl ServerConnection {
    pub fn new(now: Duration, config: ServerConfig) -> Self {
        Self {
            handshake_deadline: now + config.handshake_timeout,
            channel_max: config.channel_max,
            frame_max: frame::FRAME_MIN_SIZE,
            config,
            phase: Phase::Header,
            is_closed_by_peer: false,
            channels: Vec::new(),
            receiving: Vec::new(),
            consumed_bytes: 0,
            events: VecDeque::new(),
            ended: false,
            output: Output::default(),
            heartbeat: Heartbeat::default(),
            heartbeat_seconds: 0,
            client_properties: FieldTable::new(),
            stash: BytesMut::new(),
            blocked: false,
            announces_parts: false,
            accepts_uploads: false,
        }
    }

    /// Enables [`Event::PublishBegin`], so that the caller can refuse a large message before it stores any part.
    pub fn announce_parts(&mut self) {
        self.announces_parts = true;
    }

    /// Accepts the methods of [`ClientConnection::begin_upload`](crate::ClientConnection::begin_upload). The client must be
    /// trusted to keep to `max_message_bytes`.
    pub fn accept_uploads(&mut self) {
        self.accepts_uploads = true;
    }

    /// For a proxy, which adopts its broker's limits before [`Self::accept_authentication`].
    pub fn config_mut(&mut self) -> &mut ServerConfig {
        &mut self.config
    }

    /// The properties that the client sent in `connection.start-ok`.
    pub fn client_properties(&self) -> &FieldTable {
        &self.client_properties
    }

    /// Whether the client declared a capability, like `consumer_cancel_notify`.
    pub fn client_capability(&self, name: &str) -> bool {
        self.client_properties.has_capability(name)
    }

    /// The negotiated highest channel number. 0 means no limit.
    pub fn channel_max(&self) -> u16 {
        self.channel_max
    }

    /// The negotiated frame size in bytes. 0 means no limit.
    pub fn frame_max(&self) -> u32 {
        self.frame_max
    }

    pub fn heartbeat_seconds(&self) -> u16 {
        self.heartbeat_seconds
    }

    /// The bytes held for partly received messages. No queue accounts for this memory yet.
    pub fn assembling_bytes(&self) -> usize {
        self.channels.iter().map(Channel::held_bytes).sum()
    }

    /// The memory of the methods that wait behind a partly sent body on `channel`. [`Self::output`] excludes it.
    pub fn deferred_bytes(&self, channel: ChannelId) -> usize {
        let sending = self.channels.get(usize::from(channel.0)).and_then(|channel| channel.sending.as_ref());
        sending.map_or(0, |sending| sending.deferred.len() * size_of::<Method>())
    }

    /// Whether any channel has received some but not all of a body, including parts that were already emitted.
    pub fn is_amid_publish(&self) -> bool {
        self.channels.iter().any(Channel::has_partial_body)
    }

    /// Whether to close the socket once [`Self::output`] has been written.
    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether the connection ended with a `close-ok` to the client, which then closes the socket.
    pub fn is_closed_by_peer(&self) -> bool {
        self.is_closed_by_peer
    }

    /// Whether no input has been consumed yet, so that the client may still turn out to use another protocol.
    pub fn awaits_header(&self) -> bool {
        self.phase == Phase::Header
    }

    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Consumes all complete frames in `buffer` and leaves the rest. Call this after each read, with the same buffer.
    pub fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
        if buffer.is_empty() {
            return;
        }
        self.heartbeat.handle_received(now);
        if !self.stash.is_empty() {
            self.stash.extend_from_slice(buffer);
            std::mem::swap(&mut self.stash, buffer);
            self.stash.clear();
        }
        self.consume(now, buffer);
    }

    /// Frees the spare capacity left by a burst. Call this when a connection has become idle.
    pub fn shrink_to_fit(&mut self) {
        self.events.shrink_to_fit();
        self.review_incomplete(true);
        self.receiving.shrink_to_fit();
        self.stash = BytesMut::from(&self.stash[..]);
    }

    /// Resets the heartbeat timeout. Call this while deliberately not reading the socket.
    pub fn handle_unread(&mut self, now: Duration) {
        self.heartbeat.handle_received(now);
    }

    /// The number of bytes that `buffer`, as `handle_bytes` left it, needs to complete a frame. Reserve at least this
    /// many before the next read.
    pub fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
        frame::missing(buffer, self.max_payload())
    }

    /// Reports that the socket was closed or has failed.
    pub fn handle_eof(&mut self) {
        self.finish(End::SocketEnded);
    }

    pub fn handle_timeout(&mut self, now: Duration) {
        match self.phase {
            Phase::Closing { deadline, .. } | Phase::Dropping { deadline } if now >= deadline => {
                self.phase = Phase::Closed
            }
            Phase::Header
            | Phase::Start
            | Phase::Authenticating
            | Phase::Tune
            | Phase::AwaitingOpen
            | Phase::Opening
                if now >= self.handshake_deadline =>
            {
                self.finish(End::HandshakeTimeout);
            }
            _ => {}
        }
        match self.heartbeat.handle_timeout(now, self.output.total(), !self.output.is_empty()) {
            HeartbeatAction::None => {}
            HeartbeatAction::Send => {
                self.output.push_heartbeat();
                self.heartbeat.sent(self.output.total());
            }
            HeartbeatAction::TimedOut => self.finish(End::HeartbeatMissed),
        }
    }

    /// When to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Duration> {
        let phase = match self.phase {
            Phase::Closing { deadline, .. } | Phase::Dropping { deadline } => Some(deadline),
            Phase::Open | Phase::PeerClosing => None,
            Phase::Closed => return None,
            _ => Some(self.handshake_deadline),
        };
        phase.into_iter().chain(self.heartbeat.poll_timeout()).min()
    }

    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        if event.is_none() {
            self.events.shrink_to(KEEP_EVENTS);
        }
        event
    }

    /// The bytes to write to the socket.
    pub fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    fn consume(&mut self, now: Duration, buffer: &mut BytesMut) {
        loop {
            let result = match self.phase {
                Phase::Closed
                | Phase::Dropping { .. }
                | Phase::PeerClosing
                | Phase::Closing { framing_lost: true, .. } => {
                    buffer.clear();
                    return;
                }
                Phase::Authenticating | Phase::Opening => return self.stash(now, buffer),
                Phase::Header => match self.take_protocol_header(buffer) {
                    true => continue,
                    false => return,
                },
                // One frame at a time, because each handshake step can change the frame size limit.
                Phase::Start | Phase::Tune | Phase::AwaitingOpen => self.consume_frames(now, buffer, 1),
                Phase::Open | Phase::Closing { .. } => self.consume_frames(now, buffer, usize::MAX),
            };
            match result {
                Ok(0) => return,
                Ok(_) => {}
                Err((fault, framing_lost)) => self.fail(now, fault, framing_lost),
            }
        }
    }

    /// Buffers input until the caller has decided on the login or virtual host.
    fn stash(&mut self, now: Duration, buffer: &mut BytesMut) {
        if self.stash.len() + buffer.len() > MAX_STASHED_BYTES {
            let text = format!("more than {MAX_STASHED_BYTES} octets sent ahead of the handshake");
            self.fail(now, Fault::new(ReplyCode::UnexpectedFrame, MethodId::NONE, text), true);
            buffer.clear();
        } else {
            self.stash.unsplit(buffer.split());
        }
    }

    /// Processes the buffered input after the caller's decision.
    fn resume(&mut self, now: Duration) {
        let mut buffer = std::mem::take(&mut self.stash);
        if !buffer.is_empty() {
            self.consume(now, &mut buffer);
            self.stash.unsplit(buffer);
        }
    }

    /// Consumes up to `frames` frames and returns their length. The flag in an error says whether framing was lost.
    fn consume_frames(&mut self, now: Duration, buffer: &mut BytesMut, frames: usize) -> Result<usize, (Fault, bool)> {
        let scan = frame::scan(buffer, self.max_payload(), frames);
        if scan.whole > 0 {
            let bytes = buffer.split_to(scan.whole).freeze();
            self.consumed_bytes += scan.whole as u64;
            let mut at = 0;
            while let Some(frame) = frame::frame_at(&bytes, at) {
                at = frame.end + 1;
                let result = match (self.phase, frame.kind) {
                    (Phase::Open, FrameKind::Method | FrameKind::Header | FrameKind::Body) if frame.channel.0 > 0 => {
                        self.handle_channel_frame(&bytes, frame, &mut at)
                    }
                    (Phase::Closed | Phase::Dropping { .. } | Phase::PeerClosing, _) => Ok(()),
                    (Phase::Closing { .. }, _) => {
                        self.handle_frame_while_closing(&bytes, frame);
                        Ok(())
                    }
                    _ => self.handle_connection_frame(now, &bytes, frame),
                };
                if let Err(fault) = result {
                    self.fail(now, fault, false);
                }
            }
            if !self.receiving.is_empty() {
                self.review_incomplete(false);
            }
        }
        match scan.error {
            None => Ok(scan.whole),
            Some(error) => Err((Fault::new(ReplyCode::FrameError, MethodId::NONE, error.to_string()), true)),
        }
    }

    /// After the server's `connection.close`, only `close-ok` and the client's own simultaneous close are processed.
    fn handle_frame_while_closing(&mut self, bytes: &Bytes, frame: frame::Frame) {
        if frame.kind != FrameKind::Method || frame.channel != ChannelId::CONNECTION {
            return;
        }
        match method::read_id(&mut Reader::part(bytes, frame.start, frame.end)) {
            Ok(connection::CloseOk::ID) => self.phase = Phase::Closed,
            Ok(connection::Close::ID) => self.output.push_method(frame.channel, &connection::CloseOk {}.into()),
            _ => {}
        }
    }

    /// Closes the connection after an error, in the way that its phase requires.
    fn fail(&mut self, now: Duration, fault: Fault, framing_lost: bool) {
        match self.phase {
            // An unauthenticated client gets no answer.
            Phase::Header | Phase::Start | Phase::Authenticating => {
                self.drop_at(now + REFUSAL_DELAY, End::ByServer { code: fault.code, text: fault.text });
            }
            Phase::Tune | Phase::AwaitingOpen | Phase::Opening | Phase::Open => {
                self.start_closing(now, fault.code, &fault.text, fault.cause, framing_lost);
            }
            Phase::Closing { deadline, .. } if framing_lost => {
                self.phase = Phase::Closing { deadline: deadline.min(now + FRAMING_LOST_GRACE), framing_lost };
            }
            Phase::PeerClosing | Phase::Closing { .. } | Phase::Dropping { .. } | Phase::Closed => {}
        }
    }

    fn start_closing(&mut self, now: Duration, code: ReplyCode, text: &str, cause: MethodId, framing_lost: bool) {
        let close = connection::Close {
            reply_code: code.number(),
            reply_text: code.text(text),
            class_id: cause.class,
            method_id: cause.method,
        };
        self.output.push_method(ChannelId::CONNECTION, &close.into());
        let timeout = if framing_lost { FRAMING_LOST_GRACE } else { CLOSE_OK_TIMEOUT };
        self.phase = Phase::Closing { deadline: now + timeout, framing_lost };
        self.end(End::ByServer { code, text: text.to_owned() });
    }

    fn drop_at(&mut self, deadline: Duration, end: End) {
        self.phase = Phase::Dropping { deadline };
        self.end(end);
    }

    fn finish(&mut self, end: End) {
        self.phase = Phase::Closed;
        self.end(end);
    }

    /// Releases the connection's state, and emits [`Event::Ended`] the first time.
    fn end(&mut self, end: End) {
        self.heartbeat.stop();
        self.channels = Vec::new();
        self.stash = BytesMut::new();
        if !self.ended {
            self.ended = true;
            self.events.push_back(Event::Ended(end));
        }
    }

    fn max_payload(&self) -> usize {
        match self.phase {
            Phase::Header | Phase::Start | Phase::Authenticating | Phase::Tune => HANDSHAKE_FRAME_MAX,
            _ if self.frame_max == 0 => usize::MAX,
            _ => self.frame_max as usize,
        }
    }
}
