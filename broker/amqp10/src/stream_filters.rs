//! Converts the source filters of a stream into consumer arguments. The broker applies them.

use std::collections::BTreeSet;

use fe2o3_amqp_types::messaging::FilterSet;
use fe2o3_amqp_types::primitives::{Symbol, Value};
use serde_amqp::descriptor::Descriptor;
use understudy_protocol::{FieldTable, FieldValue, stream};
use understudy_selector::{APPLICATION_PROPERTIES_ARGUMENT, Filter, PROPERTIES_ARGUMENT, SQL_ARGUMENT};

use crate::codec::code::MAP;
use crate::codec::fields::{to_field, to_milliseconds, to_short};
use crate::codec::value::Value as Encoded;
use crate::error::{Error, invalid, over_limit};
use crate::limits::MAX_STREAM_FILTER_BYTES;

pub(crate) const ONLY_FOR_STREAMS: &str = "stream filters and filter expressions on anything but a stream";

static KINDS: [Kind; 8] = [
    Kind {
        name: "rabbitmq:stream-offset-spec",
        code: None,
        expected: "a string, a timestamp or an offset",
        convert: start,
    },
    Kind {
        name: "rabbitmq:stream-filter",
        code: None,
        expected: "a string, or a list of one or more",
        convert: filter_values,
    },
    Kind {
        name: "rabbitmq:stream-match-unfiltered",
        code: None,
        expected: "a boolean",
        convert: |value| Some((stream::MATCH_UNFILTERED, value.as_bool()?.into())),
    },
    Kind {
        name: "understudy:stream-offset-name",
        code: None,
        expected: "a string of 1 to 255 bytes",
        convert: |value| Some((stream::OFFSET_NAME, to_short(value).filter(|name| !name.is_empty())?.into())),
    },
    Kind {
        name: "understudy:single-active-consumer",
        code: None,
        expected: "a boolean",
        convert: |value| Some((stream::SINGLE_ACTIVE, value.as_bool()?.into())),
    },
    Kind {
        name: "amqp:sql-filter",
        code: Some(0x120),
        expected: "a string",
        convert: |value| Some((SQL_ARGUMENT, value.as_text()?.into())),
    },
    Kind {
        name: "amqp:properties-filter",
        code: Some(0x173),
        expected: "a map",
        convert: |value| Some((PROPERTIES_ARGUMENT, encoded_map(value)?)),
    },
    Kind {
        name: "amqp:application-properties-filter",
        code: Some(0x174),
        expected: "a map",
        convert: |value| Some((APPLICATION_PROPERTIES_ARGUMENT, encoded_map(value)?)),
    },
];

type Argument = (&'static str, FieldValue);

struct Kind {
    name: &'static str,
    code: Option<u64>,
    expected: &'static str,
    convert: fn(Encoded<'_>) -> Option<Argument>,
}

/// Empty if the set has no stream filters. An invalid one is an error, because the server's attach echoes the whole set.
pub(crate) fn to_arguments(set: Option<&FilterSet>) -> Result<FieldTable, Error> {
    let (mut arguments, mut seen): (FieldTable, BTreeSet<&str>) = Default::default();
    for (kind, value) in set.into_iter().flat_map(FilterSet::iter).filter_map(|(key, filter)| recognise(key, filter)) {
        if !seen.insert(kind.name) {
            return Err(invalid(format!("a source may have only one {}", kind.name)));
        }
        let encoded: Vec<u8> = serde_amqp::to_vec(value).unwrap_or_default();
        let (name, argument): Argument = Encoded::take(&mut &encoded[..])
            .filter(|value| value.is_valid())
            .and_then(kind.convert)
            .ok_or_else(|| invalid(format!("{} must be {}", kind.name, kind.expected)))?;
        Filter::of_arguments(&FieldTable::new().with(name, argument.clone()))
            .map_err(|cause| invalid(format!("invalid {}: {}", kind.name, cause.reason())))?;
        arguments = arguments.with(name, argument);
    }
    if arguments.to_bytes().len() > MAX_STREAM_FILTER_BYTES {
        return Err(over_limit(format!("a source may have {MAX_STREAM_FILTER_BYTES} bytes of stream filters")));
    }
    Ok(arguments)
}

pub(crate) fn is_stream_filter(key: &Symbol, filter: &Value) -> bool {
    recognise(key, filter).is_some()
}

/// Older clients of RabbitMQ omit the descriptor, and use its name as the key.
fn recognise<'a>(key: &Symbol, filter: &'a Value) -> Option<(&'static Kind, &'a Value)> {
    let (descriptor, value): (&Descriptor, &Value) = match filter {
        Value::Null => return None,
        Value::Described(described) => (&described.descriptor, &described.value),
        _ => (&Descriptor::Name(key.clone()), filter),
    };
    let kind: &Kind = KINDS.iter().find(|kind| match descriptor {
        Descriptor::Name(name) => name.as_str() == kind.name,
        Descriptor::Code(code) => Some(*code) == kind.code,
    })?;
    Some((kind, value))
}

fn start(value: Encoded<'_>) -> Option<Argument> {
    if let Some(time_ms) = to_milliseconds(value) {
        return Some((stream::TIME_MS, time_ms.max(0).into()));
    }
    let offset = || to_field(value)?.as_int().filter(|offset| *offset >= 0).map(FieldValue::from);
    Some((stream::OFFSET, value.as_text().map(FieldValue::from).or_else(offset)?))
}

fn filter_values(value: Encoded<'_>) -> Option<Argument> {
    let items: Vec<Encoded<'_>> = if value.is_list() { value.items().collect() } else { vec![value] };
    let texts: Vec<FieldValue> =
        items.iter().map(|item| item.as_text().map(FieldValue::from)).collect::<Option<_>>()?;
    (!texts.is_empty()).then(|| (stream::FILTER, texts.into()))
}

fn encoded_map(value: Encoded<'_>) -> Option<FieldValue> {
    (value.kind() == MAP).then(|| FieldValue::Binary(value.raw.to_vec().into()))
}
