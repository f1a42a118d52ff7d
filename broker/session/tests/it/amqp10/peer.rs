//! An AMQP 1.0 client whose session 0 has begun, connected to a translator. It describes the frames that it receives.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use fe2o3_amqp_types::definitions::{Error, Handle, Role};
use fe2o3_amqp_types::messaging::annotations::OwnedKey;
use fe2o3_amqp_types::messaging::message::__private::{Deserializable, Serializable};
use fe2o3_amqp_types::messaging::{
    Body, DeliveryState, Message, Properties, Rejected, Source, Target, TargetArchetype,
};
use fe2o3_amqp_types::performatives::{Attach, Detach, Disposition, Flow, Open, Performative, Transfer};
use fe2o3_amqp_types::primitives::Value;
use understudy_amqp10::Translator;
use understudy_protocol::{Event, ServerConfig};
use understudy_session::{Request, Session, SessionEvent};

pub(crate) type Frame = (Performative, Vec<u8>);

pub(crate) struct Peer {
    translator: Translator,
    message: Vec<u8>,
}

impl Peer {
    /// Its frames have at most 512 bytes, and its session window is closed until the first flow.
    pub(crate) fn new() -> Self {
        Self::opening(b"\0\x53\x10\xc0\x09\x03\xa1\0\x40\x70\0\0\x02\0")
    }

    /// The same for a JMS client.
    pub(crate) fn with_client_id(id: &str) -> Self {
        let open = Open {
            container_id: id.into(),
            hostname: None,
            max_frame_size: 512.into(),
            channel_max: Default::default(),
            idle_time_out: None,
            outgoing_locales: None,
            incoming_locales: None,
            offered_capabilities: None,
            desired_capabilities: Some(vec!["sole-connection-for-container".into()].into()),
            properties: None,
        };
        Self::opening(&serde_amqp::to_vec(&open).unwrap())
    }

    fn opening(open: &[u8]) -> Self {
        let mut translator =
            Translator::new(Duration::ZERO, ServerConfig { max_message_bytes: 4096, ..Default::default() }, true);
        let handshake = [
            &b"AMQP\x03\x01\0\0"[..],
            &framed(1, b"\0\x53\x41\xc0\x0c\x01\xa3\x09ANONYMOUS"),
            b"AMQP\0\x01\0\0",
            &framed(0, open),
            &framed(0, b"\0\x53\x11\xc0\x05\x04\x40\x43\x43\x43"),
        ];
        translator.handle_bytes(Duration::ZERO, &mut handshake.concat()[..].into());
        assert!(matches!(translator.poll_event(), Some(Event::Authenticate { .. })));
        translator.accept_authentication();
        assert!(matches!(translator.poll_event(), Some(Event::Open { .. })));
        translator.open_connection(Duration::ZERO);
        *translator.output() = Default::default();
        Self { translator, message: Vec::new() }
    }

    pub(crate) fn send(&mut self, session: u8, (performative, payload): Frame) {
        self.send_raw(session, &[serde_amqp::to_vec(&performative).unwrap(), payload].concat());
    }

    pub(super) fn send_raw(&mut self, session: u8, body: &[u8]) {
        let mut frame = framed(0, body);
        frame[7] = session;
        self.translator.handle_bytes(Duration::ZERO, &mut BytesMut::from(&frame[..]));
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.translator.unsent_bytes()
    }

    pub(super) fn wants_deliveries(&self) -> bool {
        self.translator.wants_deliveries()
    }

    pub(crate) fn poll(&mut self, session: &mut Session, now: Duration, lines: &mut Vec<String>) {
        self.translator.handle_timeout(now);
        loop {
            match self.translator.poll_event() {
                Some(Event::ChannelOpen(channel)) => session.submit(channel, Request::OpenChannel),
                Some(Event::ChannelClose(channel)) => session.submit(channel, Request::CloseChannel),
                Some(Event::Method(channel, method)) => session.submit(channel, Request::Method(method)),
                Some(Event::Publish(channel, publish)) => session.submit(channel, Request::Publish(publish)),
                Some(Event::Ended(_)) => session.close(),
                Some(other) => panic!("{other:?}"),
                None => match session.poll_event(now) {
                    Some(SessionEvent::Closed) => self.translator.connection_closed(),
                    Some(SessionEvent::Failed(fault)) => self.translator.close_connection(fault.code, &fault.text),
                    Some(event) => self.translator.handle_session_event(event),
                    None => break,
                },
            }
        }
        while self.translator.output().has_remaining() {
            let size = self.translator.output().get_u32() as usize;
            assert!(size <= 512, "a frame of {size} bytes");
            let frame = self.translator.output().copy_to_bytes(size - 4);
            let mut rest = &frame[4..];
            let performative = serde_amqp::from_reader(&mut rest).unwrap();
            self.message.extend(rest);
            lines.extend(self.describe(performative));
        }
    }

    fn describe(&mut self, performative: Performative) -> Vec<String> {
        vec![match performative {
            Performative::Attach(it) if it.source.is_some() || it.target.is_some() => {
                format!("attached {}", it.handle.0)
            }
            Performative::Flow(it) if it.drain => format!("drained to {}", it.delivery_count.unwrap()),
            Performative::Transfer(it) if it.more => "part".to_owned(),
            Performative::Transfer(it) => {
                format!("{} is {}", it.delivery_id.unwrap(), describe_message(&std::mem::take(&mut self.message)))
            }
            Performative::Disposition(it) => {
                let outcome = match it.state.unwrap() {
                    DeliveryState::Rejected(Rejected { error: Some(Error { description: Some(text), .. }) })
                        if text.starts_with("recovered") =>
                    {
                        text
                    }
                    DeliveryState::Rejected(it) => format!("rejected{}", condition(it.error)),
                    other => format!("{other:?}").split('(').next().unwrap().to_lowercase(),
                };
                return (it.first..=it.last.unwrap()).map(|id| format!("{id} {outcome}")).collect();
            }
            Performative::Detach(it) => format!("detached {}{}", it.handle.0, condition(it.error)),
            Performative::Open(it) if it.properties.iter().all(|it| it.is_empty()) => "opened".to_owned(),
            Performative::End(it) => format!("ended{}", condition(it.error)),
            Performative::Close(it) => format!("closed{}", condition(it.error)),
            _ => return Vec::new(),
        }]
    }
}

pub(super) fn attach(handle: u32, role: Role, source: Option<Source>, target: Option<TargetArchetype>) -> Frame {
    let attach = Attach {
        name: handle.to_string(),
        handle: Handle(handle),
        role,
        snd_settle_mode: Default::default(),
        rcv_settle_mode: Default::default(),
        source: source.map(Box::new),
        target: target.map(Box::new),
        unsettled: None,
        incomplete_unsettled: false,
        initial_delivery_count: Some(0),
        max_message_size: None,
        offered_capabilities: None,
        desired_capabilities: None,
        properties: None,
    };
    (Performative::Attach(attach), Vec::new())
}

pub(super) fn sender(handle: u32, address: &str) -> Frame {
    attach(handle, Role::Sender, None, Some(Target::builder().address(address).build().into()))
}

pub(super) fn receiver(handle: u32, address: &str) -> Frame {
    attach(handle, Role::Receiver, Some(Source::builder().address(address).build()), None)
}

pub(super) fn detach(handle: u32) -> Frame {
    (Performative::Detach(Detach { handle: Handle(handle), closed: true, error: None }), Vec::new())
}

/// `deliveries` and `frames` count from the beginning of the link and the session.
pub(super) fn flow(handle: u32, deliveries: u32, drain: bool, frames: u32) -> Frame {
    let flow = Flow {
        next_incoming_id: Some(0),
        incoming_window: frames,
        next_outgoing_id: 0,
        outgoing_window: 1000,
        handle: Some(Handle(handle)),
        delivery_count: Some(0),
        link_credit: Some(deliveries),
        available: None,
        drain,
        echo: false,
        properties: None,
    };
    (Performative::Flow(flow), Vec::new())
}

pub(super) fn allow(handle: u32, deliveries: u32) -> Frame {
    flow(handle, deliveries, false, 1000)
}

pub(super) fn drain(handle: u32, deliveries: u32) -> Frame {
    flow(handle, deliveries, true, 1000)
}

pub(super) fn transfer(handle: u32, id: u32, state: Option<DeliveryState>, payload: Vec<u8>) -> Frame {
    let transfer = Transfer {
        handle: Handle(handle),
        delivery_id: Some(id),
        delivery_tag: Some(vec![0].into()),
        message_format: Some(0),
        settled: None,
        more: false,
        rcv_settle_mode: None,
        state,
        resume: false,
        aborted: false,
        batchable: false,
    };
    (Performative::Transfer(transfer), payload)
}

pub(super) fn text(body: &str) -> Vec<u8> {
    serde_amqp::to_vec(&Serializable(Message::builder().value(body).build())).unwrap()
}

pub(super) fn send(handle: u32, id: u32, body: &str) -> Frame {
    transfer(handle, id, None, text(body))
}

pub(super) fn send_to(handle: u32, id: u32, subject: &str, to: &str) -> Frame {
    let message =
        Message::builder().properties(Properties::builder().to(to).subject(subject).build()).value(Value::Null);
    transfer(handle, id, None, serde_amqp::to_vec(&Serializable(message.build())).unwrap())
}

pub(super) fn dispose(id: u32, state: DeliveryState, settled: bool) -> Frame {
    let disposition =
        Disposition { role: Role::Receiver, first: id, last: None, settled, state: Some(state), batchable: false };
    (Performative::Disposition(disposition), Vec::new())
}

fn describe_message(encoded: &[u8]) -> String {
    let Deserializable::<Message<Body<Value>>>(message) = serde_amqp::from_slice(encoded).unwrap();
    let body = match (message.properties.and_then(|it| it.subject), message.body) {
        (Some(subject), _) => subject,
        (_, Body::Data(data)) => String::from_utf8(data[0].0.to_vec()).unwrap(),
        (_, Body::Value(value)) => value.0.try_into().unwrap(),
        (_, other) => panic!("{other:?}"),
    };
    let body = if body.len() > 20 { format!("{} bytes", body.len()) } else { body };
    let annotation =
        |name| message.message_annotations.as_ref().and_then(|it| it.0.get(&OwnedKey::from(name)).cloned());
    let offset = annotation("x-stream-offset");
    let notes =
        ["x-opt-a", "x-opt-b"].into_iter().filter_map(|name| Some(format!(" {}={:?}", &name[6..], annotation(name)?)));
    let body = body + &String::from_iter(notes);
    let body = if let Some(Value::Long(offset)) = offset { format!("{body}@{offset}") } else { body };
    match message.header.map_or(0, |header| header.delivery_count) {
        0 => body,
        failures => format!("{body} after {failures}"),
    }
}

fn condition(error: Option<Error>) -> String {
    error.map_or(String::new(), |it| {
        format!(" {}", str::from_utf8(&serde_amqp::to_vec(&it.condition).unwrap()[2..]).unwrap())
    })
}

fn framed(layer: u8, body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 8).to_be_bytes(), &[2, layer, 0, 0], body].concat()
}
