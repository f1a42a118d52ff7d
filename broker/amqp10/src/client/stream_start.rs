//! Keeps a shovel from skipping the messages of a stream, which by default starts each link at the next message.
//!
//! An address does not reveal whether it names a stream, so the filters depend on the broker. RabbitMQ 4 ignores the start on
//! an ordinary queue. Understudy refuses it there, and the link is then attached again without filters.

use fe2o3_amqp_types::definitions::AmqpError;
use fe2o3_amqp_types::messaging::FilterSet;
use fe2o3_amqp_types::performatives::{Attach, Open};
use fe2o3_amqp_types::primitives::{Symbol, Value};
use serde_amqp::described::Described;
use serde_amqp::descriptor::Descriptor;
use understudy_protocol::stream::StreamStart as Start;

use crate::error::Error;

const STREAM_CAPABILITY: &str = "AMQP_FILTEX_PROP_V1_0";

#[derive(Default)]
pub(super) struct StreamStart {
    offset_name: Option<String>,
    start: Option<Start>,
    /// This connection or an earlier one has found a stream of Understudy.
    is_stream: bool,
    mode: Mode,
    /// Since 4.2, RabbitMQ offers [`STREAM_CAPABILITY`] on the links of streams, and on no others.
    marks_streams: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Unfiltered,
    /// RabbitMQ 3 has streams, but a start can make its ordinary queues fail.
    Unsupported,
    /// The shovel keeps the offset.
    Given,
    Stored,
}

impl StreamStart {
    pub(super) fn new(offset_name: &str, start: Option<Start>, is_stream: bool) -> Self {
        Self { offset_name: Some(offset_name.to_owned()), start, is_stream, ..Self::default() }
    }

    pub(super) fn gives_offset(&self) -> bool {
        self.mode == Mode::Given
    }

    pub(super) fn is_stream(&self) -> bool {
        self.is_stream
    }

    pub(super) fn is_unsupported(&self) -> bool {
        self.mode == Mode::Unsupported
    }

    pub(super) fn handle_open(&mut self, open: &Open) {
        let property = |name: &str| match open.properties.as_ref().and_then(|all| all.get(&Symbol::from(name))) {
            Some(Value::String(text)) => text.as_str(),
            _ => "",
        };
        // By default, Understudy gives its product as RabbitMQ too.
        self.mode = match property("product") {
            _ if self.offset_name.is_none() => Mode::Unfiltered,
            _ if property("platform").starts_with("Understudy") => Mode::Stored,
            "RabbitMQ" if property("version").starts_with("3.") => Mode::Unsupported,
            "RabbitMQ" => Mode::Given,
            _ => Mode::Unfiltered,
        };
        self.marks_streams = !["4.0.", "4.1."].iter().any(|series| property("version").starts_with(series));
    }

    pub(super) fn filters(&self) -> Option<FilterSet> {
        let filter = |name: &str, value: Value| {
            let descriptor: Descriptor = Descriptor::Name(name.into());
            (Symbol::from(name), Value::Described(Box::new(Described { descriptor, value })))
        };
        let start = |start: Option<Start>| {
            let value: Value = match start {
                Some(Start::Offset(offset)) => Value::Ulong(offset),
                Some(Start::Time(millis)) => Value::Timestamp(millis.cast_signed().into()),
                _ => Value::String("first".into()),
            };
            filter("rabbitmq:stream-offset-spec", value)
        };
        match self.mode {
            Mode::Unfiltered | Mode::Unsupported => None,
            Mode::Given => Some(FilterSet::from_iter([start(self.start)])),
            Mode::Stored => {
                let name: Value = Value::String(self.offset_name.clone()?);
                Some(FilterSet::from_iter([start(None), filter("understudy:stream-offset-name", name)]))
            }
        }
    }

    pub(super) fn note_attached(&mut self, attach: &Attach) {
        self.is_stream |= self.mode == Mode::Stored;
        // The messages of an ordinary queue may have offsets too, from a stream that they have passed.
        let is_marked: bool =
            attach.offered_capabilities.iter().flat_map(|all| &all.0).any(|it| it.as_str() == STREAM_CAPABILITY);
        if self.mode == Mode::Given && self.marks_streams && !is_marked {
            self.withdraw();
        }
    }

    /// Whether Understudy has refused the link because the address names no stream.
    pub(super) fn found_no_stream(&self, error: Option<&Error>) -> bool {
        let has = |condition: AmqpError| error.is_some_and(|error| error.condition == condition.into());
        self.mode == Mode::Stored && (has(AmqpError::NotImplemented) || has(AmqpError::NotFound))
    }

    pub(super) fn withdraw(&mut self) {
        self.mode = Mode::Unfiltered;
    }
}
