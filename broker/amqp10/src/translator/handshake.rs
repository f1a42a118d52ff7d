//! The protocol headers, SASL and `open`.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use fe2o3_amqp_types::definitions::Fields;
use fe2o3_amqp_types::performatives::{ChannelMax, MaxFrameSize, Open};
use fe2o3_amqp_types::primitives::{Symbol, Value};
use fe2o3_amqp_types::sasl::{SaslChallenge, SaslCode, SaslInit, SaslMechanisms, SaslOutcome, SaslResponse};
use understudy_protocol::envelope::TRANSLATOR_PROPERTY;
use understudy_protocol::extension::{Answer, CLIENT_ID_PROPERTY, Extension, ROLLBACKS_PROPERTY};
use understudy_protocol::{End, Event, FieldTable, ReplyCode, ServerConfig, sasl};
use understudy_record::ShortStr;
use understudy_session::SessionEvent;

use super::{Phase, Translator};
use crate::address::has;
use crate::broker::CONTROL;
use crate::codec::frame::{self, AMQP_HEADER, Layer, MIN_FRAME_BYTES, SASL_HEADER};
use crate::error::{Error, invalid};
use crate::filters::origin_of;
use crate::limits::{MAX_FRAME_BYTES, MAX_SESSIONS};
use crate::management::Location;

const PLAIN: &str = "PLAIN";
const ANONYMOUS: &str = "ANONYMOUS";
/// A JMS client asks for it, so that its container ID is unique.
const SOLE_CONNECTION: &str = "sole-connection-for-container";
const CAPABILITIES: [&str; 5] =
    ["ANONYMOUS-RELAY", "LINK_PAIR_V1_0", "SHARED-SUBS", "DELAYED_DELIVERY", SOLE_CONNECTION];

/// The version announced with the product name RabbitMQ, whose own clients refuse versions before 4.0.
const RABBITMQ_VERSION: &str = "4.2.0";

/// A client cannot make the server send heartbeats more often than at half of this.
const MIN_IDLE_TIMEOUT_MS: u32 = 100;

/// Connection properties that the management API shows, each cut to 255 bytes. Real clients send about five.
const MAX_CLIENT_PROPERTIES: usize = 32;

/// What the server says about itself.
pub(super) struct Identity {
    mechanisms: Vec<&'static str>,
    node: String,
    properties: Fields,
    /// Omitted if the client's frames might be too small for them.
    failover_servers: Vec<Value>,
}

impl Identity {
    pub(super) fn new(config: &ServerConfig, open_guest: bool) -> Self {
        let mut mechanisms = config.mechanisms.clone();
        mechanisms.retain(|name| [PLAIN, sasl::EXTERNAL].contains(name));
        mechanisms.extend((open_guest && mechanisms.contains(&PLAIN)).then_some(ANONYMOUS));
        let text = |name| config.server_properties.get(name)?.as_str();
        let property = |name: &'static str| {
            let value =
                if (name, text("product")) == ("version", Some("RabbitMQ")) { RABBITMQ_VERSION } else { text(name)? };
            Some((Symbol::from(name), Value::String(value.to_owned())))
        };
        let properties =
            ["product", "version", "platform", "cluster_name", "node"].into_iter().filter_map(property).collect();
        Self {
            mechanisms,
            node: text("node").unwrap_or("understudy").to_owned(),
            properties,
            failover_servers: Vec::new(),
        }
    }
}

impl Translator {
    /// Answers [`Event::Authenticate`].
    pub fn accept_authentication(&mut self) {
        if self.phase == Phase::Authenticating {
            self.send_sasl(&SaslOutcome { code: SaslCode::Ok, additional_data: None });
            self.phase = Phase::Header;
        }
    }

    /// Answers [`Event::Authenticate`].
    pub fn refuse_authentication(&mut self) {
        if self.phase <= Phase::Authenticating {
            self.send_sasl(&SaslOutcome { code: SaslCode::Auth, additional_data: None });
            self.finish(End::AuthenticationRefused);
        }
    }

    /// Answers [`Event::Open`], once the session is attached.
    pub fn open_connection(&mut self, now: Duration) {
        if self.phase == Phase::Opening {
            self.cx.broker.limit_channels(self.config.channel_max);
            self.cx.max_message_bytes = self.config.max_message_bytes;
            let properties: FieldTable = std::mem::take(&mut self.client_properties);
            let client_id = properties.get(CLIENT_ID_PROPERTY).and_then(|it| ShortStr::try_from(it.as_str()?).ok());
            self.cx.broker.send(CONTROL, Extension::Identify { link: None, properties });
            self.last_received = now;
            match client_id {
                Some(id) => {
                    self.cx.broker.send(CONTROL, Extension::ClaimClientId { id });
                    self.phase = Phase::Claiming;
                }
                None => self.finish_open(),
            }
        }
    }

    /// Tells the client at which other addresses, as `HOST:PORT`, it can reconnect. Call it before [`Self::open_connection`].
    pub fn announce_failover_hosts(&mut self, hosts: &[String], is_tls: bool) {
        let describe = |address: &String| {
            let (host, port): (&str, &str) = address.rsplit_once(':')?;
            let fields: [(&str, Value); 3] = [
                ("network-host", Value::String(host.to_owned())),
                ("port", Value::Int(port.parse::<u16>().ok()?.into())),
                ("scheme", Value::String(if is_tls { "amqps" } else { "amqp" }.to_owned())),
            ];
            Some(Value::Map(fields.into_iter().map(|(name, value)| (Value::Symbol(name.into()), value)).collect()))
        };
        self.identity.failover_servers = hosts.iter().filter_map(describe).collect();
    }

    /// Opens the connection unless the event refuses its client ID.
    pub(super) fn handle_claim(&mut self, event: &SessionEvent) {
        match event {
            SessionEvent::Return(CONTROL, carrier)
                if let Some(Answer::Refused { text, .. }) = Answer::decode(carrier) =>
            {
                let field = (Symbol::from("invalid-field"), Value::Symbol("container-id".into()));
                let error: Error =
                    Error { info: Some(Box::new([field].into_iter().collect())), ..invalid(text.clone()) };
                self.refuse_open(error);
                self.finish(End::ByServer { code: ReplyCode::ResourceLocked, text });
            }
            SessionEvent::Return(CONTROL, _) | SessionEvent::ChannelFailed(CONTROL, _) => self.finish_open(),
            _ => {}
        }
    }

    fn finish_open(&mut self) {
        let servers: Vec<Value> = std::mem::take(&mut self.identity.failover_servers);
        if !servers.is_empty() && self.cx.frames.max_frame_bytes() >= (servers.len() + 2) * MIN_FRAME_BYTES as usize {
            self.identity.properties.insert("failover-server-list".into(), Value::List(servers));
        }
        self.send_open();
        self.deadline.take_if(|_| !self.has_input_ended);
        self.phase = Phase::Open;
    }

    /// Returns whether it has consumed anything.
    pub(super) fn consume_handshake(&mut self, input: &mut BytesMut) -> Result<bool, Error> {
        match self.phase {
            Phase::SaslHeader | Phase::Header => Ok(self.consume_header(input)),
            Phase::AwaitingOpen => self.consume_frame(input),
            Phase::SaslInit | Phase::SaslResponse => {
                let Some(mut frame) = frame::take(input, Layer::Sasl)? else { return Ok(false) };
                if self.phase == Phase::SaslInit {
                    self.handle_init(frame::decode(&mut frame.body)?);
                } else {
                    self.log_in(PLAIN, frame::decode::<SaslResponse>(&mut frame.body)?.response.into_vec().into());
                }
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    pub(super) fn handle_open(&mut self, open: &Open) -> Result<(), Error> {
        let idle_timeout_ms = open.idle_time_out.filter(|ms| *ms > 0);
        if open.max_frame_size.0 < MIN_FRAME_BYTES || idle_timeout_ms.is_some_and(|ms| ms < MIN_IDLE_TIMEOUT_MS) {
            return Err(invalid(format!(
                "max-frame-size must be at least {MIN_FRAME_BYTES} bytes, and idle-time-out at least {MIN_IDLE_TIMEOUT_MS} ms"
            )));
        }
        let name = open.hostname.as_deref().and_then(|name| name.strip_prefix("vhost:")).unwrap_or("/");
        let virtual_host =
            ShortStr::try_from(name).map_err(|_| invalid("the virtual host's name is over 255 bytes long"))?;
        let interval = idle_timeout_ms.map(|ms| Duration::from_millis(ms.into()) / 2);
        self.heartbeat = interval.map(|interval| (interval, self.last_received + interval));
        self.cx.frames.limit_frames(open.max_frame_size.0);
        self.cx.location = Location { virtual_host: name.to_owned(), node: self.identity.node.clone() };
        (self.cx.container_id, self.cx.origin) = (open.container_id.clone(), origin_of(&open.container_id));
        self.client_properties = client_properties(open);
        self.cx.is_qpid_jms = self.client_properties.get("product").and_then(|it| it.as_str()) == Some("QpidJMS");
        self.cx.keeps_credit = crate::keeps_credit_when_blocked(&self.client_properties);
        self.cx.broker.push(Event::Open { virtual_host });
        self.phase = Phase::Opening;
        Ok(())
    }

    /// A `close` needs an `open` before it. The property makes clients wait for the error.
    pub(super) fn refuse_open(&mut self, error: Error) {
        self.identity.properties.insert("amqp:connection-establishment-failed".into(), Value::Bool(true));
        self.send_open();
        self.send_close(Some(error));
    }

    /// Any other header is answered with the expected one (AMQP 1.0, section 2.2).
    fn consume_header(&mut self, input: &mut BytesMut) -> bool {
        let Some(&header) = input.first_chunk() else { return false };
        let expected = if self.phase == Phase::SaslHeader { SASL_HEADER } else { AMQP_HEADER };
        input.advance(expected.len());
        self.output().push_raw(&expected);
        if header != expected || self.identity.mechanisms.is_empty() {
            let text = "an AMQP 1.0 client must log in with SASL PLAIN or EXTERNAL".to_owned();
            self.finish(End::ByServer { code: ReplyCode::AccessRefused, text });
        } else if self.phase == Phase::Header {
            self.phase = Phase::AwaitingOpen;
        } else {
            let names: Vec<Symbol> = self.identity.mechanisms.iter().map(|name| Symbol::from(*name)).collect();
            self.send_sasl(&SaslMechanisms { sasl_server_mechanisms: names.into() });
            self.phase = Phase::SaslInit;
        }
        true
    }

    fn handle_init(&mut self, init: SaslInit) {
        match (
            self.identity.mechanisms.iter().copied().find(|name| *name == init.mechanism.as_str()),
            init.initial_response,
        ) {
            (None, _) => self.refuse_authentication(),
            (Some(ANONYMOUS), _) => self.log_in(PLAIN, sasl::plain("guest", "guest")),
            (Some(PLAIN), None) => {
                self.send_sasl(&SaslChallenge { challenge: Vec::new().into() });
                self.phase = Phase::SaslResponse;
            }
            (Some(mechanism), response) => self.log_in(mechanism, response.unwrap_or_default().into_vec().into()),
        }
    }

    fn log_in(&mut self, mechanism: &'static str, response: Bytes) {
        // More would not fit into the session's own login.
        if response.len() > sasl::MAX_TOKEN_BYTES + 1024 {
            return self.refuse_authentication();
        }
        let (mechanism, client_properties) = (
            ShortStr::from_static(mechanism),
            FieldTable::new().with(TRANSLATOR_PROPERTY, true).with(ROLLBACKS_PROPERTY, true),
        );
        self.cx.broker.push(Event::Authenticate { mechanism, response, client_properties, locale: ShortStr::EMPTY });
        self.phase = Phase::Authenticating;
    }

    fn send_sasl(&mut self, body: &impl serde::Serialize) {
        self.cx.frames.send_in(Layer::Sasl, 0, body);
    }

    fn send_open(&mut self) {
        let open = Open {
            container_id: self.identity.node.clone(),
            hostname: None,
            max_frame_size: MaxFrameSize(MAX_FRAME_BYTES),
            channel_max: ChannelMax(MAX_SESSIONS - 1),
            idle_time_out: Some(1000 * u32::from(self.config.heartbeat_seconds)).filter(|ms| *ms > 0),
            outgoing_locales: None,
            incoming_locales: None,
            offered_capabilities: Some(CAPABILITIES.map(Symbol::from).to_vec().into()),
            desired_capabilities: None,
            properties: Some(std::mem::take(&mut self.identity.properties)),
        };
        self.cx.frames.send(0, &open);
    }
}

fn client_properties(open: &Open) -> FieldTable {
    let cut = |text: &str| ShortStr::try_from(&text[..text.floor_char_boundary(u8::MAX.into())]).unwrap_or_default();
    let texts = open.properties.iter().flat_map(|all| all.iter()).filter_map(|(name, value)| match value {
        Value::String(text) => Some((cut(name), cut(text).into())),
        _ => None,
    });
    let mut properties: FieldTable = texts.take(MAX_CLIENT_PROPERTIES).collect();
    properties.remove(CLIENT_ID_PROPERTY);
    let client_id = ShortStr::try_from(open.container_id.as_str()).ok().filter(|id| !id.is_empty());
    if let Some(id) = client_id.filter(|_| has(&open.desired_capabilities, SOLE_CONNECTION)) {
        properties = properties.with(CLIENT_ID_PROPERTY, id);
    }
    properties.with("container_id", cut(&open.container_id))
}
