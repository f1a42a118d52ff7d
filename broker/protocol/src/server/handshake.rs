//! The handshake, from the protocol header to `connection.open-ok`, and the other methods of channel 0.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};

use super::{End, Event, Fault, Phase, REFUSAL_DELAY, ServerConnection};
use crate::frame::{FRAME_MIN_SIZE, Frame, FrameKind, PROTOCOL_HEADER};
use crate::ids::{ChannelId, MethodId};
use crate::method::{self, Method, connection};
use crate::reply::ReplyCode;
use crate::table::{FieldTable, FieldValue};
use crate::wire::Reader;

const CONNECTION_CLASS: u16 = connection::Start::ID.class;

/// Client properties are kept from before the login, and a value of one byte takes 40 when decoded. Clients send about 20 values.
const MAX_PROPERTY_VALUES: usize = 256;

impl ServerConnection {
    /// Consumes the protocol header, and returns whether it was complete and valid. At the first wrong byte, the server
    /// answers with its own header and closes (AMQP 4.2.2).
    pub(super) fn take_protocol_header(&mut self, buffer: &mut BytesMut) -> bool {
        let length = buffer.len().min(PROTOCOL_HEADER.len());
        if buffer[..length] != PROTOCOL_HEADER[..length] {
            self.output.push_raw(&PROTOCOL_HEADER);
            buffer.clear();
            self.finish(End::ProtocolHeader);
            return false;
        }
        if length < PROTOCOL_HEADER.len() {
            return false;
        }
        buffer.advance(length);
        let start = connection::Start {
            version_major: 0,
            version_minor: 9,
            server_properties: std::mem::take(&mut self.config.server_properties),
            mechanisms: self.config.mechanisms.join(" ").into(),
            locales: Bytes::from_static(b"en_US"),
        };
        self.output.push_method(ChannelId::CONNECTION, &start.into());
        self.phase = Phase::Start;
        true
    }

    /// Handles the frames of channel 0, all heartbeats, and frames of other channels that arrive during the handshake.
    pub(super) fn handle_connection_frame(&mut self, now: Duration, bytes: &Bytes, frame: Frame) -> Result<(), Fault> {
        let mut reader = Reader::part(bytes, frame.start, frame.end);
        match frame.kind {
            FrameKind::Heartbeat if frame.channel != ChannelId::CONNECTION => {
                let text = format!("heartbeat on channel {}", frame.channel);
                Err(Fault::new(ReplyCode::UnexpectedFrame, MethodId::NONE, text))
            }
            FrameKind::Heartbeat if reader.remaining() > 0 => {
                Err(Fault::new(ReplyCode::FrameError, MethodId::NONE, "heartbeat with a payload"))
            }
            FrameKind::Heartbeat => Ok(()),
            FrameKind::Header | FrameKind::Body => {
                let text = format!("content frame on channel {} without a publish", frame.channel);
                Err(Fault::new(ReplyCode::UnexpectedFrame, MethodId::NONE, text))
            }
            FrameKind::Method => {
                let malformed =
                    |cause| move |error: crate::DecodeError| Fault::new(error.reply_code(), cause, error.to_string());
                let id = method::read_id(&mut reader).map_err(malformed(MethodId::NONE))?;
                if frame.channel != ChannelId::CONNECTION {
                    let text = format!("method {id} on channel {} before connection.open-ok", frame.channel);
                    return Err(Fault::new(ReplyCode::ChannelError, id, text));
                }
                let method = Method::read_arguments(id, &mut reader).map_err(malformed(id))?;
                self.handle_connection_method(now, method)
            }
        }
    }

    fn handle_connection_method(&mut self, now: Duration, method: Method) -> Result<(), Fault> {
        match (self.phase, method) {
            (Phase::Start, Method::ConnectionStartOk(start_ok)) => {
                let connection::StartOk { client_properties, mechanism, response, locale } = start_ok;
                let client_properties = without_excess(&client_properties).detached();
                self.client_properties = client_properties.clone();
                self.phase = Phase::Authenticating;
                self.events.push_back(Event::Authenticate { mechanism, response, client_properties, locale });
                Ok(())
            }
            (Phase::Tune, Method::ConnectionTuneOk(tune_ok)) => self.tune(now, &tune_ok),
            (Phase::AwaitingOpen, Method::ConnectionOpen(open)) => {
                self.phase = Phase::Opening;
                self.events.push_back(Event::Open { virtual_host: open.virtual_host });
                Ok(())
            }
            (Phase::Open, Method::ConnectionUpdateSecret(update)) => {
                self.events.push_back(Event::UpdateSecret { secret: update.new_secret, reason: update.reason });
                Ok(())
            }
            (
                Phase::Open,
                method @ (Method::SessionAttach(_) | Method::SessionStart(_) | Method::SessionReceived(_)),
            ) => {
                self.events.push_back(Event::Method(ChannelId::CONNECTION, method));
                Ok(())
            }
            (Phase::Tune | Phase::AwaitingOpen | Phase::Open, Method::ConnectionClose(close)) => {
                self.phase = Phase::PeerClosing;
                self.end(End::ByPeer { code: close.reply_code, text: close.reply_text });
                Ok(())
            }
            (_, method) => {
                let (id, name) = (method.id(), method.name());
                let text = if id.class == CONNECTION_CLASS {
                    format!("unexpected {name} in this state of the connection")
                } else {
                    format!("{name} on channel 0")
                };
                Err(Fault::new(ReplyCode::CommandInvalid, id, text))
            }
        }
    }

    /// The client may lower the offered limits, but not raise or remove them. It chooses the heartbeat interval freely,
    /// as in RabbitMQ; in the specification the lower value wins.
    fn tune(&mut self, now: Duration, tune_ok: &connection::TuneOk) -> Result<(), Fault> {
        let refused = |text| Err(Fault::new(ReplyCode::NotAllowed, connection::TuneOk::ID, text));
        let check = |name, value: u32, min: u32, max: u32| {
            if value != 0 && value < min {
                Some(format!("negotiated {name} = {value} is lower than the minimum allowed value ({min})"))
            } else if max != 0 && (value == 0 || value > max) {
                Some(format!("negotiated {name} = {value} is higher than the maximum allowed value ({max})"))
            } else {
                None
            }
        };
        if let Some(text) = check("channel_max", tune_ok.channel_max.into(), 1, self.config.channel_max.into()) {
            return refused(text);
        }
        if let Some(text) = check("frame_max", tune_ok.frame_max, FRAME_MIN_SIZE, self.config.frame_max) {
            return refused(text);
        }
        self.channel_max = tune_ok.channel_max;
        self.frame_max = tune_ok.frame_max;
        self.heartbeat_seconds = tune_ok.heartbeat;
        self.heartbeat.start(now, tune_ok.heartbeat);
        self.phase = Phase::AwaitingOpen;
        Ok(())
    }

    /// Answers [`Event::Authenticate`].
    pub fn accept_authentication(&mut self, now: Duration) {
        if self.phase != Phase::Authenticating {
            return;
        }
        let tune = connection::Tune {
            channel_max: self.config.channel_max,
            frame_max: self.config.frame_max,
            heartbeat: self.config.heartbeat_seconds,
        };
        self.output.push_method(ChannelId::CONNECTION, &tune.into());
        self.phase = Phase::Tune;
        self.resume(now);
    }

    /// Answers [`Event::Authenticate`]. As in RabbitMQ, only a client with the `authentication_failure_close`
    /// capability gets a close frame. For other clients, the socket is closed after a delay.
    pub fn refuse_authentication(&mut self, now: Duration, text: &str) {
        if self.phase != Phase::Authenticating {
            return;
        }
        let expects_close = self.client_capability("authentication_failure_close");
        self.end(End::AuthenticationRefused);
        if expects_close {
            self.start_closing(now, ReplyCode::AccessRefused, text, MethodId::NONE, false);
        } else {
            self.phase = Phase::Dropping { deadline: now + REFUSAL_DELAY };
        }
    }

    /// Answers [`Event::Open`]: the virtual host exists and may be used.
    pub fn open_connection(&mut self, now: Duration) {
        self.open_connection_with_hosts(now, &[]);
    }

    /// Like [`Self::open_connection`], and lists as many of `known_hosts` as fit in the reserved field of `open-ok`.
    pub fn open_connection_with_hosts(&mut self, now: Duration, known_hosts: &[String]) {
        if self.phase != Phase::Opening {
            return;
        }
        self.output.push_open_ok(&crate::discovery::short_host_list(known_hosts));
        self.phase = Phase::Open;
        self.resume(now);
    }
}

/// Omits the properties that do not fit [`MAX_PROPERTY_VALUES`]. Those that select behaviour have a separate limit.
fn without_excess(properties: &FieldTable) -> FieldTable {
    let mut left: [usize; 2] = [MAX_PROPERTY_VALUES; 2];
    let kept = properties.iter().filter(|(name, value)| {
        let selects_behaviour: bool = name.as_bytes() == b"capabilities" || value.as_bool().is_some();
        let left: &mut usize = &mut left[usize::from(selects_behaviour)];
        left.checked_sub(count_values(value)).map(|rest| *left = rest).is_some()
    });
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn count_values(value: &FieldValue) -> usize {
    1 + match value {
        FieldValue::Table(table) => table.iter().map(|(_, value)| count_values(value)).sum(),
        FieldValue::Array(values) => values.iter().map(count_values).sum(),
        _ => 0,
    }
}
