//! Two harnesses for a server connection. [`Raw`] sends handwritten frames and reads the answers, and [`Pair`] connects
//! this crate's client to it. Time is virtual, and advances only when a test advances it.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, ClientEvent, DeliveryTag, End, Event, FieldTable, Method,
    PROTOCOL_HEADER, ReplyCode, ServerConfig, ServerConnection, basic, channel, connection, sasl,
};
use understudy_record::ShortStr;

/// Encodes a frame.
pub(crate) fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let size = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&[kind][..], &channel.to_be_bytes(), &size, payload, &[0xce]].concat()
}

pub(crate) fn method_frame(channel: u16, method: impl Into<Method>) -> Vec<u8> {
    let mut payload = Vec::new();
    method.into().encode(&mut payload);
    frame(1, channel, &payload)
}

pub(crate) fn header_frame(channel: u16, body_size: u64, properties: &[u8]) -> Vec<u8> {
    frame(2, channel, &[&[0, 60, 0, 0], &body_size.to_be_bytes()[..], properties].concat())
}

/// Encodes a publish: the method, the header, and one body frame unless the body is empty.
pub(crate) fn publish_frames(channel: u16, exchange: &str, key: &str, body: &[u8]) -> Vec<u8> {
    let exchange = ShortStr::try_from(exchange).unwrap();
    let routing_key = ShortStr::try_from(key).unwrap();
    let publish = basic::Publish { exchange, routing_key, ..Default::default() };
    let mut frames = method_frame(channel, publish);
    frames.extend(header_frame(channel, body.len() as u64, &[0, 0]));
    if !body.is_empty() {
        frames.extend(frame(3, channel, body));
    }
    frames
}

/// A server connection that a test feeds with raw bytes. By default it accepts the user `guest`, as a broker would.
pub(crate) struct Raw {
    pub(crate) now: Duration,
    pub(crate) server: ServerConnection,
    buffer: BytesMut,
    pub(crate) events: Vec<Event>,
    /// Whether to answer events at once.
    pub(crate) answers: bool,
}

impl Raw {
    pub(crate) fn new(config: ServerConfig) -> Self {
        let now = Duration::from_secs(1_000);
        let server = ServerConnection::new(now, config);
        Self { now, server, buffer: BytesMut::new(), events: Vec::new(), answers: true }
    }

    /// A connection that has completed the handshake, without heartbeats.
    pub(crate) fn open() -> Self {
        Self::open_with(
            ServerConfig::default(),
            &connection::TuneOk { channel_max: 2047, frame_max: 131_072, heartbeat: 0 },
        )
    }

    pub(crate) fn open_with(config: ServerConfig, tune_ok: &connection::TuneOk) -> Self {
        let mut raw = Self::new(config);
        let mut hello = PROTOCOL_HEADER.to_vec();
        hello.extend(method_frame(0, start_ok(&FieldTable::new())));
        hello.extend(method_frame(0, tune_ok.clone()));
        hello.extend(method_frame(0, connection::Open { virtual_host: ShortStr::from_static("/") }));
        raw.send(&hello);
        assert!(raw.server.is_open(), "handshake: {:?}", raw.events);
        raw.answered();
        raw.events.clear();
        raw
    }

    /// An open connection with channels 1 to `count` open.
    pub(crate) fn with_channels(count: u16) -> Self {
        let mut raw = Self::open();
        (1..=count).for_each(|channel| raw.send(&method_frame(channel, channel::Open {})));
        assert_eq!(raw.answered().len(), usize::from(count));
        raw.events.clear();
        raw
    }

    pub(crate) fn send(&mut self, octets: &[u8]) {
        self.buffer.extend_from_slice(octets);
        self.server.handle_bytes(self.now, &mut self.buffer);
        self.collect();
    }

    pub(crate) fn send_method(&mut self, channel: u16, method: impl Into<Method>) {
        self.send(&method_frame(channel, method));
    }

    /// Advances the time to the connection's next timeout.
    pub(crate) fn wait(&mut self) {
        self.now = self.server.poll_timeout().expect("a connection that waits for something");
        self.server.handle_timeout(self.now);
        self.collect();
    }

    fn collect(&mut self) {
        while let Some(event) = self.server.poll_event() {
            if self.answers {
                answer(&mut self.server, self.now, &event);
            }
            self.events.push(event);
        }
    }

    /// Everything the server wrote since the last call.
    pub(crate) fn octets(&mut self) -> Bytes {
        let output = self.server.output();
        let length = output.remaining();
        output.copy_to_bytes(length)
    }

    /// The methods that the server wrote since the last call, with their channels.
    pub(crate) fn answered(&mut self) -> Vec<(u16, Method)> {
        methods(&self.octets())
    }

    /// Expects exactly one connection or channel close, and returns its channel, code, text and (class, method).
    pub(crate) fn refusal(&mut self) -> (u16, u16, String, (u16, u16)) {
        let answered = self.answered();
        match &answered[..] {
            [(0, Method::ConnectionClose(close))] => {
                (0, close.reply_code, close.reply_text.to_string(), (close.class_id, close.method_id))
            }
            [(channel, Method::ChannelClose(close))] => {
                (*channel, close.reply_code, close.reply_text.to_string(), (close.class_id, close.method_id))
            }
            other => panic!("expected one close, got {other:?}"),
        }
    }

    /// The reason why the connection ended, if it has.
    pub(crate) fn end(&self) -> Option<&End> {
        let ends: Vec<&End> = self
            .events
            .iter()
            .filter_map(|event| if let Event::Ended(end) = event { Some(end) } else { None })
            .collect();
        assert!(ends.len() <= 1, "ended more than once: {ends:?}");
        ends.first().copied()
    }
}

pub(crate) fn start_ok(client_properties: &FieldTable) -> connection::StartOk {
    connection::StartOk {
        client_properties: client_properties.clone(),
        mechanism: ShortStr::from_static("PLAIN"),
        response: sasl::plain("guest", "guest"),
        locale: ShortStr::from_static("en_US"),
    }
}

/// Decodes the method frames in `octets`, and skips heartbeats and content.
pub(crate) fn methods(octets: &[u8]) -> Vec<(u16, Method)> {
    let mut methods = Vec::new();
    let mut rest = octets;
    while let [kind, a, b, s0, s1, s2, s3, after @ ..] = rest {
        let size = u32::from_be_bytes([*s0, *s1, *s2, *s3]) as usize;
        if *kind == 1 {
            let payload = Bytes::copy_from_slice(&after[..size]);
            methods.push((u16::from_be_bytes([*a, *b]), Method::decode(&payload).unwrap()));
        }
        assert_eq!(after[size], 0xce);
        rest = &after[size + 1..];
    }
    methods
}

fn answer(server: &mut ServerConnection, now: Duration, event: &Event) {
    match event {
        Event::Authenticate { mechanism, response, .. } => {
            match sasl::parse(mechanism.as_bytes(), &sasl::SessionLogin::split(response.clone()).1) {
                Ok(credentials) if credentials.user == "guest" && credentials.password == "guest" => {
                    server.accept_authentication(now);
                }
                _ => server.refuse_authentication(now, "Login was refused using authentication mechanism PLAIN"),
            }
        }
        Event::Open { virtual_host } if virtual_host.as_bytes() == b"/" => server.open_connection(now),
        Event::Open { virtual_host } => {
            let text = format!("vhost {virtual_host} not found");
            server.close_connection(now, ReplyCode::NotAllowed, &text, connection::Open::ID);
        }
        Event::ChannelOpen(channel) => server.open_channel(*channel),
        Event::ChannelClose(channel) => server.channel_closed(*channel),
        Event::Ended(End::ByPeer { .. }) => server.connection_closed(),
        _ => {}
    }
}

/// This crate's client, connected to its server.
pub(crate) struct Pair {
    pub(crate) now: Duration,
    pub(crate) server: ServerConnection,
    pub(crate) client: ClientConnection,
    to_server: BytesMut,
    to_client: BytesMut,
    pub(crate) server_events: Vec<Event>,
    pub(crate) client_events: Vec<ClientEvent>,
    /// The most bytes transferred at a time.
    pub(crate) step: usize,
    /// Drops everything that the client sends.
    pub(crate) client_is_mute: bool,
}

impl Pair {
    pub(crate) fn new(server: ServerConfig, client: ClientConfig) -> Self {
        let now = Duration::from_secs(50);
        Self {
            now,
            server: ServerConnection::new(now, server),
            client: ClientConnection::new(now, client),
            to_server: BytesMut::new(),
            to_client: BytesMut::new(),
            server_events: Vec::new(),
            client_events: Vec::new(),
            step: usize::MAX,
            client_is_mute: false,
        }
    }

    /// A connected pair with channel 1 open.
    pub(crate) fn connected() -> Self {
        let mut pair = Self::new(ServerConfig::default(), ClientConfig::default());
        pair.connect();
        pair
    }

    pub(crate) fn connect(&mut self) {
        self.drive();
        self.client.open_channel(ChannelId(1));
        self.drive();
        assert_eq!(self.client_events.pop(), Some(ClientEvent::ChannelOpened(ChannelId(1))));
        self.client_events.clear();
        self.server_events.clear();
    }

    /// Transfers bytes in both directions until neither side has output.
    pub(crate) fn drive(&mut self) {
        while self.round_trip() {}
    }

    /// Transfers bytes to the server, and its answer back. Returns whether there were any.
    pub(crate) fn round_trip(&mut self) -> bool {
        let step = self.step;
        let output = self.client.output();
        let count = output.remaining().min(step);
        let octets = output.copy_to_bytes(count);
        let moved_up = !octets.is_empty();
        if moved_up && !self.client_is_mute {
            self.to_server.extend_from_slice(&octets);
            self.server.handle_bytes(self.now, &mut self.to_server);
        }
        while let Some(event) = self.server.poll_event() {
            answer(&mut self.server, self.now, &event);
            self.server_events.push(event);
        }
        let output = self.server.output();
        let count = output.remaining().min(step);
        let octets = output.copy_to_bytes(count);
        if !octets.is_empty() {
            self.to_client.extend_from_slice(&octets);
            self.client.handle_bytes(self.now, &mut self.to_client);
        }
        self.client_events.extend(std::iter::from_fn(|| self.client.poll_event()));
        moved_up || !octets.is_empty()
    }

    /// Advances the time to the next timeout of either side. Returns `false` if there is none.
    pub(crate) fn wait(&mut self) -> bool {
        let Some(next) = self.server.poll_timeout().into_iter().chain(self.client.poll_timeout()).min() else {
            return false;
        };
        assert!(next >= self.now, "time would run backwards");
        self.now = next;
        self.server.handle_timeout(next);
        self.client.handle_timeout(next);
        self.drive();
        true
    }
}

pub(crate) const fn tag(tag: u64) -> DeliveryTag {
    DeliveryTag(tag)
}
