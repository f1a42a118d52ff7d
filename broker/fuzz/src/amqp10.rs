//! An open AMQP 1.0 connection. Its broker grants every request, and delivers each published message to the last consumer.

use std::time::Duration;

use understudy_amqp10::Translator;
use understudy_protocol::extension::{Answer, Extension, NameInfo, QueueInfo};
use understudy_protocol::{
    ChannelId, Delivery, DeliveryTag, Event, Method, Properties, Publish, Return, ServerConfig, basic, tx,
};
use understudy_record::ShortStr;
use understudy_session::SessionEvent;

/// Separates the frames of an input, so that a mutation need not correct their sizes.
const SEPARATOR: u8 = 0xfe;

/// The first frame is `sasl-init`.
pub fn amqp10(input: &[u8]) {
    let mut translator = Translator::new(Duration::ZERO, ServerConfig::default(), true);
    let mut broker = Broker::default();
    for (number, body) in input.split(|byte| *byte == SEPARATOR).enumerate() {
        let header = [b"AMQP\x03\x01\0\0", b"AMQP\0\x01\0\0"].get(number).map_or(&[][..], |header| &header[..]);
        let frame = [header, &(body.len() as u32 + 8).to_be_bytes(), &[2, u8::from(number == 0), 0, 0], body].concat();
        translator.handle_bytes(Duration::ZERO, &mut frame[..].into());
        while let Some(event) = translator.poll_event() {
            match event {
                Event::Authenticate { .. } => translator.accept_authentication(),
                Event::Open { .. } => translator.open_connection(Duration::ZERO),
                Event::Ended(_) => return,
                event => broker.answer(event).into_iter().for_each(|it| translator.handle_session_event(it)),
            }
        }
        assert!(!translator.awaits_answer(), "a job waits although the broker has answered everything");
    }
}

#[derive(Default)]
struct Broker {
    consumer: Option<(ChannelId, ShortStr)>,
    deliveries: u64,
}

impl Broker {
    fn answer(&mut self, event: Event) -> Option<SessionEvent> {
        let done = |channel| SessionEvent::Method(channel, basic::QosOk {}.into());
        Some(match event {
            Event::ChannelClose(channel) => {
                self.consumer.take_if(|(own, _)| *own == channel);
                SessionEvent::ChannelClosed(channel)
            }
            Event::Publish(_, Publish { exchange, routing_key, properties, body, .. }) => {
                Properties::parse(properties.as_bytes().clone()).expect("converted properties are valid");
                self.deliveries += 1;
                let ((channel, consumer_tag), delivery_tag) = (self.consumer.clone()?, DeliveryTag(self.deliveries));
                let delivery = Delivery {
                    consumer_tag,
                    delivery_tag,
                    redelivered: false,
                    exchange,
                    routing_key,
                    properties,
                    body,
                };
                SessionEvent::Delivery(channel, delivery)
            }
            Event::Method(channel, Method::BasicConsume(consume)) => {
                self.consumer = Some((channel, consume.consumer_tag));
                done(channel)
            }
            Event::Method(channel, Method::SessionRestoreConsumer(carrier)) => {
                let answer = match Extension::decode(&carrier.arguments).expect("an extension can be decoded") {
                    Extension::Credit { consumer_tag, credit } => {
                        Answer::Drained { consumer_tag, drain: credit.drain()? }
                    }
                    Extension::FindTarget { .. } | Extension::FindSource { .. } => Answer::Found { wall_ms: 1 },
                    Extension::FindBindings { .. } => Answer::Bindings(Vec::new()),
                    Extension::DescribeQueue { queue } if queue.as_bytes() == b"s" => {
                        let mut stream: QueueInfo = QueueInfo::default();
                        stream.arguments = stream.arguments.with("x-queue-type", "stream");
                        Answer::Queue(stream)
                    }
                    Extension::DescribeQueue { .. } | Extension::ClaimClientId { .. } => Answer::Missing,
                    Extension::DescribeName { name } => {
                        let mut info: NameInfo = NameInfo::default();
                        (info.is_declared_topic, info.starts_with_topic) = (name.as_bytes() == b"t", true);
                        Answer::Name(info)
                    }
                    _ => return None,
                };
                let ([text, exchange, routing_key], body) = ([ShortStr::EMPTY; 3], answer.encode().into());
                let (code, properties) = (Answer::CODE.number(), Properties::EMPTY);
                SessionEvent::Return(channel, Return { code, text, exchange, routing_key, properties, body })
            }
            Event::Method(channel, Method::TxCommit(_)) => SessionEvent::Method(channel, tx::CommitOk {}.into()),
            Event::Method(channel, _) => done(channel),
            Event::UpdateSecret { .. } => done(ChannelId::CONNECTION),
            _ => return None,
        })
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    const NULL: &[u8] = b"\x40";
    const TRUE: &[u8] = b"\x41";
    const FALSE: &[u8] = b"\x42";
    const ZERO: &[u8] = b"\x43";
    const NINE: &[u8] = b"\x52\x09";
    const SYMBOLS: &[u8] = b"\xe0\x08\x01\xa3\x05topic";
    const TRANSACTION: &[u8] = b"\xa0\x08\0\0\0\0\0\0\0\x02";
    let compound = |code, items: &[&[u8]]| {
        [vec![code, items.concat().len() as u8 + 1, items.len() as u8], items.concat()].concat()
    };
    let list = |number, items: &[&[u8]]| [vec![0, 0x53, number], compound(0xc0, items)].concat();
    let text = |text: &str| [&[0xa1, text.len() as u8], text.as_bytes()].concat();
    let map =
        compound(0xc1, &[b"\xa3\x04x-cc", SYMBOLS, b"\xa3\x01e", b"\xe0\x02\0\xb3", b"\xa3\x01d", &list(1, &[NINE])]);
    let section = |number, value: &[u8]| [&[0, 0x53, number], value].concat();
    let filters = compound(0xc1, &[b"\xa3\x01s", b"\0\x80\0\0\x46\x8c\0\0\0\x04\xa1\x01b"]);
    let stream_filters: Vec<u8> = compound(
        0xc1,
        &[
            b"\xa3\x1brabbitmq:stream-offset-spec",
            NINE,
            b"\xa3\x16rabbitmq:stream-filter",
            b"\xc0\x04\x01\xa1\x01v",
            b"\xa3\x1dunderstudy:stream-offset-name",
            &text("n"),
            b"\xa3\x01s",
            b"\0\x80\0\0\0\0\0\0\x01\x20\xa1\x01b",
            b"\xa3\x01p",
            b"\0\x80\0\0\0\0\0\0\x01\x73\xc1\x0b\x02\xa3\x02to\xa1\x04&p:a",
        ],
    );
    let conversation = |address: &str, state: &[u8]| {
        let filters: &[u8] = if address == "s" { &stream_filters } else { &filters };
        let source = list(
            0x28,
            &[&text(address), ZERO, NULL, ZERO, FALSE, &map, NULL, filters, &list(0x26, &[]), SYMBOLS, SYMBOLS],
        );
        let attach =
            |handle, role, target: &[u8]| list(0x12, &[&text("l"), &[0x52, handle], role, NULL, NULL, &source, target]);
        let transfer =
            |handle, state: &[u8]| list(0x14, &[&[0x52, handle], ZERO, b"\xa0\0", ZERO, FALSE, FALSE, NULL, state]);
        let properties = list(0x73, &[NINE, NULL, &text("/queues/q"), &text("PUT")]);
        let frames = [
            list(0x41, &[b"\xa3\x09ANONYMOUS", b"\xa0\0", &text("h")]),
            list(0x10, &[&text("c"), &text("vhost:v"), NULL, NULL, NULL, SYMBOLS, NULL, NULL, SYMBOLS, &map]),
            list(0x11, &[NULL, ZERO, NINE, NINE]),
            attach(0, TRUE, NULL),
            attach(1, FALSE, &list(0x29, &[&text(address)])),
            attach(2, FALSE, &list(0x30, &[])),
            [transfer(2, NULL), section(0x77, &list(0x31, &[]))].concat(),
            [transfer(1, state), list(0x70, &[TRUE]), section(0x72, &map), properties, section(0x77, &map)].concat(),
            list(0x13, &[ZERO, NINE, ZERO, NINE, ZERO, ZERO, NINE, NULL, TRUE, TRUE]),
            list(0x15, &[TRUE, ZERO, NINE, TRUE, state]),
            [transfer(2, NULL), section(0x77, &list(0x32, &[TRANSACTION, FALSE]))].concat(),
            list(0x16, &[ZERO, TRUE, &list(0x1d, &[b"\xa3\x01e", &text("e"), &map])]),
            list(0x17, &[]),
            list(0x18, &[]),
        ];
        frames.join(&SEPARATOR)
    };
    let states = [list(0x27, &[TRUE, FALSE, &map]), list(0x34, &[TRANSACTION, &list(0x24, &[])])];
    ["/queues/q", "/management", "", "t", "s"]
        .iter()
        .flat_map(|address| states.iter().map(|state| conversation(address, state)))
        .collect()
}
