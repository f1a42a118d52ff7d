//! The connection to the remote broker and its only session: the handshake, heartbeats, the session window and the close.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use fe2o3_amqp_types::definitions::{AmqpError, Handle, ReceiverSettleMode, Role, SenderSettleMode};
use fe2o3_amqp_types::messaging::{DeliveryState, Outcome, Released, Source, Target};
use fe2o3_amqp_types::performatives::{
    Attach, Begin, ChannelMax, Close, Detach, Disposition, End, Flow, MaxFrameSize, Open, Performative,
};
use fe2o3_amqp_types::primitives::Symbol;
use fe2o3_amqp_types::sasl::{SaslCode, SaslInit, SaslMechanisms, SaslOutcome};
use understudy_protocol::{ClientConfig, FieldValue, Output, sasl};

use super::stream_start::StreamStart;
use super::{AdapterFailure, Terminus};
use crate::codec::frame::{self, AMQP_HEADER, FrameWriter, Layer, SASL_HEADER, TransferHead};
use crate::codec::value::Value;
use crate::error::{Error, description};
use crate::limits::MAX_FRAME_BYTES;

/// The session windows, which every flow renews. Link credit and the socket limit the broker instead.
const OWN_WINDOW: u32 = i32::MAX.cast_unsigned();

/// Transfers and flows wait while this much is unwritten, so that a broker which does not read cannot make it grow.
const OUTPUT_BYTES: usize = 256 << 10;

/// A broker cannot ask for more frequent heartbeats.
const MIN_HEARTBEAT: Duration = Duration::from_millis(50);

/// The part of a broker's error that appears in the status and the log.
const MAX_ERROR_CHARS: usize = 400;

pub(super) struct Transport {
    config: ClientConfig,
    host: String,
    terminus: Terminus,
    start: StreamStart,
    phase: Phase,
    frames: FrameWriter,
    last_received: Duration,
    /// The interval, and when the next one is due.
    heartbeat: Option<(Duration, Duration)>,
    next_incoming: u32,
    next_outgoing: u32,
    /// The transfer frames that the broker can still take.
    remote_room: u32,
    owes_echo: bool,
}

/// Up to `Attach`, each names what the broker must send next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    SaslHeader,
    Mechanisms,
    Outcome,
    Header,
    Open,
    Begin,
    Attach,
    Attached,
    Closing,
    Closed,
}

impl Transport {
    pub(super) fn new(now: Duration, config: ClientConfig, host: &str, terminus: Terminus) -> Self {
        let mut frames = FrameWriter::new();
        frames.output().push_raw(&SASL_HEADER);
        Self {
            config,
            host: host.to_owned(),
            terminus,
            start: StreamStart::default(),
            phase: Phase::SaslHeader,
            frames,
            last_received: now,
            heartbeat: None,
            next_incoming: 0,
            next_outgoing: 0,
            remote_room: 0,
            owes_echo: false,
        }
    }

    pub(super) fn output(&mut self) -> &mut Output {
        self.frames.output()
    }

    pub(super) fn start(&self) -> &StreamStart {
        &self.start
    }

    pub(super) fn set_start(&mut self, start: StreamStart) {
        self.start = start;
    }

    pub(super) fn is_attached(&self) -> bool {
        self.phase == Phase::Attached
    }

    pub(super) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    pub(super) fn owes_echo(&self) -> bool {
        self.owes_echo
    }

    pub(super) fn may_write(&mut self) -> bool {
        self.output().len() < OUTPUT_BYTES
    }

    pub(super) fn may_transfer(&mut self) -> bool {
        self.remote_room > 0 && self.may_write()
    }

    pub(super) fn reset_idle_timeout(&mut self, now: Duration) {
        self.last_received = now;
    }

    /// Consumes the input up to the next frame that concerns the link, and returns that with its payload.
    pub(super) fn next_for_link(
        &mut self,
        now: Duration,
        input: &mut BytesMut,
    ) -> Result<Option<(Performative, Bytes)>, AdapterFailure> {
        while input.len() >= AMQP_HEADER.len() {
            if matches!(self.phase, Phase::SaslHeader | Phase::Header) {
                self.consume_header(input)?;
                continue;
            }
            let layer = if self.phase < Phase::Header { Layer::Sasl } else { Layer::Amqp };
            let Some(mut frame) = frame::take(input, layer).map_err(AdapterFailure::malformed)? else { break };
            match self.phase {
                _ if frame.body.is_empty() => {}
                Phase::Mechanisms => self.log_in(&decode(&mut frame.body)?)?,
                Phase::Outcome => self.open(&decode(&mut frame.body)?)?,
                _ => {
                    let performative = decode(&mut frame.body)?;
                    self.handle(now, &performative)?;
                    if self.is_attached() {
                        return Ok(Some((performative, frame.body)));
                    }
                }
            }
        }
        Ok(None)
    }

    pub(super) fn handle_eof(&self) -> Result<(), AdapterFailure> {
        match self.phase {
            Phase::Closed => Ok(()),
            Phase::SaslHeader => Err(AdapterFailure::new("the broker closed the socket; check its protocol and TLS")),
            _ => Err(AdapterFailure::new("the broker closed the socket without closing the connection")),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        self.idle_deadline().into_iter().chain(self.heartbeat.map(|(_, due)| due)).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Duration) -> Result<(), AdapterFailure> {
        if self.idle_deadline().is_some_and(|at| at <= now) {
            return Err(AdapterFailure::new("missed heartbeats: no data from the broker for two intervals"));
        }
        if let Some((interval, due)) = self.heartbeat.as_mut().filter(|(_, due)| *due <= now) {
            *due = now + *interval;
            if self.output().is_empty() {
                self.frames.heartbeat();
            }
        }
        Ok(())
    }

    pub(super) fn send_flow(&mut self, delivery_count: u32, credit: u32, drain: bool) {
        let flow = Flow {
            next_incoming_id: Some(self.next_incoming),
            incoming_window: OWN_WINDOW,
            next_outgoing_id: self.next_outgoing,
            outgoing_window: OWN_WINDOW,
            handle: Some(Handle(0)),
            delivery_count: Some(delivery_count),
            link_credit: Some(credit),
            available: None,
            drain,
            echo: false,
            properties: None,
        };
        self.frames.send(0, &flow);
        self.owes_echo = false;
    }

    /// Writes one frame of the message, and removes that part. Check [`Self::may_transfer`] first.
    pub(super) fn transfer(&mut self, id: u32, message: &mut VecDeque<Bytes>) {
        self.frames.transfer(0, TransferHead { handle: 0, id, settled: false }, message);
        (self.remote_room, self.next_outgoing) = (self.remote_room - 1, self.next_outgoing.wrapping_add(1));
    }

    /// Writes one frame for each run of IDs.
    pub(super) fn settle(&mut self, ids: impl IntoIterator<Item = u32>, state: Option<&DeliveryState>) {
        for run in Vec::from_iter(ids).chunk_by(|id, next| id.checked_add(1) == Some(*next)) {
            let (role, first, last, state) = (self.role(), run[0], run.last().copied(), state.cloned());
            self.frames.send(0, &Disposition { role, first, last, settled: true, state, batchable: false });
        }
    }

    /// Sends no `detach`, because closing a subscription's link would delete the subscription.
    pub(super) fn close(&mut self) {
        if self.is_attached() {
            self.frames.send(0, &End { error: None });
        }
        if self.phase >= Phase::Open {
            self.frames.send(0, &Close { error: None });
        }
        (self.phase, self.heartbeat) = (if self.is_attached() { Phase::Closing } else { Phase::Closed }, None);
    }

    fn role(&self) -> Role {
        if let Terminus::Source(_) = self.terminus { Role::Receiver } else { Role::Sender }
    }

    /// For the container and the link. Some brokers refuse a second connection with the same container ID.
    fn name(&self) -> String {
        let name = self.config.client_properties.get("connection_name").and_then(FieldValue::as_str);
        format!("{} ({:?})", name.unwrap_or("understudy"), self.role())
    }

    fn idle_timeout_ms(&self) -> Option<u32> {
        Some(1000 * u32::from(self.config.heartbeat_seconds)).filter(|ms| *ms > 0)
    }

    fn idle_deadline(&self) -> Option<Duration> {
        self.idle_timeout_ms().map(|ms| self.last_received + 2 * Duration::from_millis(ms.into()))
    }

    fn consume_header(&mut self, input: &mut BytesMut) -> Result<(), AdapterFailure> {
        let (expected, next) =
            if self.phase == Phase::Header { (AMQP_HEADER, Phase::Open) } else { (SASL_HEADER, Phase::Mechanisms) };
        if !input.starts_with(&expected) {
            return Err(AdapterFailure::new("the broker does not offer AMQP 1.0 with SASL on this port"));
        }
        input.advance(expected.len());
        self.phase = next;
        Ok(())
    }

    fn log_in(&mut self, offer: &SaslMechanisms) -> Result<(), AdapterFailure> {
        let is_offered = |name: &str| offer.sasl_server_mechanisms.iter().any(|it| it.as_str() == name);
        let (mechanism, response) = if self.config.external {
            (sasl::EXTERNAL, Bytes::new())
        } else if self.config.user == "guest" && !is_offered("PLAIN") && is_offered("ANONYMOUS") {
            ("ANONYMOUS", Bytes::new())
        } else {
            ("PLAIN", sasl::plain(&self.config.user, &self.config.password))
        };
        if !is_offered(mechanism) {
            return Err(AdapterFailure::new(format!("the broker does not offer SASL {mechanism}")));
        }
        let (initial_response, hostname) = (Some(response.to_vec().into()), Some(self.host.clone()));
        self.frames.send_in(Layer::Sasl, 0, &SaslInit { mechanism: mechanism.into(), initial_response, hostname });
        self.phase = Phase::Outcome;
        Ok(())
    }

    fn open(&mut self, outcome: &SaslOutcome) -> Result<(), AdapterFailure> {
        if !matches!(outcome.code, SaslCode::Ok) {
            return Err(AdapterFailure::new("the broker refused the login"));
        }
        let vhost = &self.config.virtual_host;
        let open = Open {
            container_id: self.name(),
            hostname: Some(if vhost == "/" { self.host.clone() } else { format!("vhost:{vhost}") }),
            max_frame_size: MaxFrameSize(MAX_FRAME_BYTES),
            channel_max: ChannelMax(1),
            idle_time_out: self.idle_timeout_ms(),
            outgoing_locales: None,
            incoming_locales: None,
            offered_capabilities: None,
            desired_capabilities: None,
            properties: None,
        };
        self.output().push_raw(&AMQP_HEADER);
        self.frames.send(0, &open);
        self.phase = Phase::Header;
        Ok(())
    }

    fn handle(&mut self, now: Duration, performative: &Performative) -> Result<(), AdapterFailure> {
        let ended = |what, error: &Option<Error>| {
            let is_deleted: bool = error.as_ref().is_some_and(|it| it.condition == AmqpError::ResourceDeleted.into());
            Err(AdapterFailure { reason: explain(what, error.as_ref()), is_refusal: error.is_some(), is_deleted })
        };
        match (self.phase, performative) {
            (Phase::Closing, Performative::Close(Close { error: None })) => self.phase = Phase::Closed,
            (_, Performative::Close(close)) => return ended("the broker closed the connection", &close.error),
            (Phase::Closing | Phase::Closed, _) => {}
            (_, Performative::End(end)) => return ended("the broker ended the session", &end.error),
            (Phase::Attach, Performative::Detach(detach)) if self.start.found_no_stream(detach.error.as_ref()) => {
                self.attach_to_queue()?;
            }
            (_, Performative::Detach(detach)) => return ended("the broker detached the link", &detach.error),
            (Phase::Open, Performative::Open(open)) => self.begin(now, open),
            (Phase::Begin, Performative::Begin(begin)) => {
                (self.next_incoming, self.remote_room) = (begin.next_outgoing_id, begin.incoming_window);
                self.attach()?;
            }
            (Phase::Attach, Performative::Attach(attach)) => {
                // Without the terminus, a detach with the reason follows (AMQP 1.0, section 2.6.3).
                let exists =
                    if self.role() == Role::Receiver { attach.source.is_some() } else { attach.target.is_some() };
                if exists {
                    self.phase = Phase::Attached;
                    self.start.note_attached(attach);
                }
            }
            (Phase::Attach | Phase::Attached, Performative::Flow(flow)) => {
                let in_transit = self.next_outgoing.wrapping_sub(flow.next_incoming_id.unwrap_or(0));
                self.remote_room = flow.incoming_window.saturating_sub(in_transit);
                self.owes_echo |= flow.echo;
            }
            (Phase::Attached, Performative::Transfer(_)) => self.next_incoming = self.next_incoming.wrapping_add(1),
            (Phase::Attached, Performative::Disposition(_)) => {}
            _ => return Err(AdapterFailure::violation("a frame is out of order")),
        }
        Ok(())
    }

    fn begin(&mut self, now: Duration, open: &Open) {
        // Heartbeats are also sent unasked, because only a write reveals that a socket which is not read has closed.
        let timeout_ms = open.idle_time_out.filter(|ms| *ms > 0).into_iter().chain(self.idle_timeout_ms()).min();
        let interval = timeout_ms.map(|ms| (Duration::from_millis(ms.into()) / 2).max(MIN_HEARTBEAT));
        self.heartbeat = interval.map(|interval| (interval, now + interval));
        let begin = Begin {
            remote_channel: None,
            next_outgoing_id: 0,
            incoming_window: OWN_WINDOW,
            outgoing_window: OWN_WINDOW,
            handle_max: Handle(1),
            offered_capabilities: None,
            desired_capabilities: None,
            properties: None,
        };
        self.start.handle_open(open);
        self.frames.limit_frames(open.max_frame_size.0);
        self.frames.send(0, &begin);
        self.phase = Phase::Begin;
    }

    fn attach_to_queue(&mut self) -> Result<(), AdapterFailure> {
        if self.start.is_stream() {
            return Err(AdapterFailure::new(
                "the stream has been deleted; declare it again, or restart the shovel to use an ordinary queue",
            ));
        }
        self.start.withdraw();
        self.frames.send(0, &Detach { handle: Handle(0), closed: true, error: None });
        self.attach()
    }

    fn attach(&mut self) -> Result<(), AdapterFailure> {
        // Without the capability, Artemis creates a missing address as multicast, which accepts messages and drops them.
        let queue = Some(vec![Symbol::from("queue")].into());
        let outcomes =
            ["accepted", "rejected", "released", "modified"].map(|it| Symbol::from(format!("amqp:{it}:list")));
        let mut source = Source { outcomes: Some(outcomes.to_vec().into()), ..Default::default() };
        let mut target = Target::default();
        match &self.terminus {
            Terminus::Source(address) => {
                // ADDRESS::QUEUE may name a subscription, which Artemis refuses with the capability.
                source.capabilities = queue.filter(|_| !address.contains("::"));
                source.filter = self.start.filters();
                (source.address, source.default_outcome) =
                    (Some(address.clone()), Some(Outcome::Released(Released {})));
            }
            Terminus::Target(address) => (target.address, target.capabilities) = (Some(address.clone()), queue),
        }
        let attach = Attach {
            name: self.name(),
            handle: Handle(0),
            role: self.role(),
            snd_settle_mode: SenderSettleMode::Unsettled,
            rcv_settle_mode: ReceiverSettleMode::First,
            source: Some(Box::new(source)),
            target: Some(Box::new(target.into())),
            unsettled: None,
            incomplete_unsettled: false,
            initial_delivery_count: (self.role() == Role::Sender).then_some(0),
            // A limit would make the broker detach the link at every attempt, and count each as a failed delivery.
            max_message_size: None,
            offered_capabilities: None,
            desired_capabilities: None,
            properties: None,
        };
        self.frames.send(0, &attach);
        self.phase = Phase::Attach;
        if self.frames.take_overflow() {
            return Err(AdapterFailure::new("the shovel's name and address exceed the broker's max-frame-size"));
        }
        Ok(())
    }
}

/// Appends the broker's error to `what`, on one line.
pub(super) fn explain(what: &str, error: Option<&Error>) -> String {
    let Some(error) = error else { return what.to_owned() };
    let encoded = serde_amqp::to_vec(&error.condition).unwrap_or_default();
    let condition = Value::take(&mut &encoded[..]).and_then(Value::as_text).unwrap_or_default();
    let text = format!("{what}: {condition} {}", description(error));
    text.trim_end().chars().take(MAX_ERROR_CHARS).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

fn decode<T: serde::de::DeserializeOwned>(body: &mut Bytes) -> Result<T, AdapterFailure> {
    frame::decode(body).map_err(AdapterFailure::malformed)
}
