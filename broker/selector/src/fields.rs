//! The fields that filter expressions can name, with the values that an AMQP 1.0 receiver would see.

use understudy_protocol::BasicProperties;

use crate::candidate::{Candidate, to_milliseconds, to_value};
use crate::encoding::code::{BINARY, NULL, STRING, SYMBOL, TIMESTAMP, UUID};
use crate::encoding::value::Value as Encoded;
use crate::encoding::{parse_uuid_urn, split_envelope};
use crate::operation::Value;

/// The properties section, in its order (AMQP 1.0, section 3.2.4).
const PROPERTIES: [&str; 13] = [
    "message-id",
    "user-id",
    "to",
    "subject",
    "reply-to",
    "correlation-id",
    "content-type",
    "content-encoding",
    "absolute-expiry-time",
    "creation-time",
    "group-id",
    "group-sequence",
    "reply-to-group-id",
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Field {
    Priority,
    /// A position in [`PROPERTIES`].
    Property(usize),
    Application(String),
}

pub(crate) struct Fields<'a> {
    stored: &'a BasicProperties,
    properties: Section<'a>,
    /// Sorted by name, so that a long expression does not scan a large message for each identifier.
    application: Vec<(&'a [u8], Value<'a>)>,
}

enum Section<'a> {
    Original(Encoded<'a>),
    /// The values of an AMQP 0-9-1 message that a delivery converts.
    Converted {
        message_id: Option<Vec<u8>>,
        correlation_id: Option<Vec<u8>>,
        reply_to: Option<Vec<u8>>,
    },
}

impl Field {
    pub(crate) fn property(name: &str) -> Option<Self> {
        PROPERTIES.iter().position(|known| *known == name).map(Self::Property)
    }

    /// Parses an SQL identifier, which may begin with its section.
    pub(crate) fn parse(identifier: &str) -> Option<Self> {
        match identifier.split_once('.').unwrap_or(("a", identifier)) {
            ("h" | "header", "priority") => Some(Self::Priority),
            ("p" | "properties", name) => Self::property(&name.replace('_', "-")),
            ("a" | "application_properties", name) if !name.is_empty() && !name.contains('.') => {
                Some(Self::Application(name.to_owned()))
            }
            _ => None,
        }
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn new(message: &'a Candidate) -> Self {
        let mut fields: Self = match message.envelope().and_then(split_envelope) {
            Some((_, sections)) => Self::original(message, sections),
            None => Self::converted(message),
        };
        message.count_steps(fields.application.len());
        fields.application.sort_by_key(|(name, _)| *name);
        fields
    }

    pub(crate) fn value(&self, field: &Field) -> Value<'_> {
        match field {
            Field::Priority => Value::Exact(self.stored.priority.unwrap_or(4).into()),
            Field::Property(position) => self.property(*position).unwrap_or(Value::Null),
            Field::Application(name) => {
                let first: usize = self.application.partition_point(|(key, _)| *key < name.as_bytes());
                self.application.get(first).filter(|(key, _)| *key == name.as_bytes()).map_or(Value::Null, |it| it.1)
            }
        }
    }

    fn original(message: &'a Candidate, sections: &'a [u8]) -> Self {
        let application: Encoded<'a> = section(sections, 0x74, "amqp:application-properties:map");
        Self {
            stored: message.properties(),
            properties: Section::Original(properties_section(sections)),
            application: application.entries().map(|(key, value)| (key.content, decode(value))).collect(),
        }
    }

    fn converted(message: &'a Candidate) -> Self {
        let stored: &BasicProperties = message.properties();
        let [message_id, correlation_id] = [&stored.message_id, &stored.correlation_id].map(|id| {
            id.as_ref().map(|id| parse_uuid_urn(&id.to_text()).map_or_else(|| id.as_bytes().to_vec(), Vec::from))
        });
        let reply_to: Option<Vec<u8>> = stored.reply_to.as_ref().map(|queue| queue_address(queue.as_bytes()));
        let application: Vec<(&[u8], Value<'a>)> = message
            .headers()
            .iter()
            .filter(|(_, value)| value.as_array().is_none() && value.as_table().is_none())
            .map(|(name, value)| {
                (name.as_bytes(), value.as_bytes().map_or_else(|| to_value(value), |it| Value::Text(it)))
            })
            .filter(|(name, _)| !(name.starts_with(b"x-") && name.is_ascii()))
            .collect();
        Self { stored, properties: Section::Converted { message_id, correlation_id, reply_to }, application }
    }

    fn property(&self, position: usize) -> Option<Value<'_>> {
        Some(Value::Text(match (PROPERTIES[position], &self.properties) {
            // Any client can write an envelope, but the broker has checked this property.
            ("user-id", _) => self.stored.user_id.as_ref()?.as_bytes(),
            (_, Section::Original(list)) => return list.items().nth(position).map(decode),
            ("message-id", Section::Converted { message_id: value, .. })
            | ("correlation-id", Section::Converted { correlation_id: value, .. })
            | ("reply-to", Section::Converted { reply_to: value, .. }) => value.as_deref()?,
            ("content-type", _) => self.stored.content_type.as_ref()?.as_bytes(),
            ("content-encoding", _) => self.stored.content_encoding.as_ref()?.as_bytes(),
            ("group-id", _) => self.stored.app_id.as_ref()?.as_bytes(),
            ("creation-time", _) => return self.stored.timestamp.map(to_milliseconds).map(Value::Exact),
            _ => return None,
        }))
    }
}

/// The `group-id` in the [envelope](understudy_protocol::envelope) of an AMQP 1.0 message.
pub fn group_id(envelope: &[u8]) -> Option<&str> {
    let position: usize = PROPERTIES.iter().position(|name| *name == "group-id")?;
    properties_section(split_envelope(envelope)?.1).items().nth(position)?.as_text()
}

fn properties_section(sections: &[u8]) -> Encoded<'_> {
    section(sections, 0x73, "amqp:properties:list")
}

/// Finds the properties or the application properties. Only the annotations precede these two.
fn section<'a>(mut sections: &'a [u8], code: u64, name: &str) -> Encoded<'a> {
    std::iter::from_fn(|| Encoded::take(&mut sections)?.described())
        .take(3)
        .find(|(descriptor, _)| descriptor.as_unsigned() == Some(code) || descriptor.as_text() == Some(name))
        .map_or(Encoded::NULL, |(_, section)| section)
}

/// As in RabbitMQ, strings, symbols, binaries and UUIDs are all bytes, and timestamps and characters are integers.
pub(crate) fn decode(value: Encoded<'_>) -> Value<'_> {
    let content: &[u8] = value.content;
    let decoded: Option<Value<'_>> = match value.kind() {
        NULL => Some(Value::Null),
        STRING | SYMBOL | BINARY | UUID => Some(Value::Text(content)),
        0x51 | 0x54 | 0x55 | 0x61 | 0x71 | 0x73 | 0x81 | TIMESTAMP => content.split_first().map(|(first, rest)| {
            Value::Exact(rest.iter().fold(i64::from(first.cast_signed()), |sum, byte| sum << 8 | i64::from(*byte)))
        }),
        0x72 => content.first_chunk().map(|bytes| Value::Approximate(f32::from_be_bytes(*bytes).into())),
        0x82 => content.first_chunk().map(|bytes| Value::Approximate(f64::from_be_bytes(*bytes))),
        _ => value.as_unsigned().map(Value::unsigned).or(value.as_bool().map(Value::Bool)),
    };
    decoded.unwrap_or(Value::Other)
}

fn queue_address(name: &[u8]) -> Vec<u8> {
    let mut address: Vec<u8> = b"/queues/".to_vec();
    let digit = |value: u8| b"0123456789ABCDEF"[usize::from(value)];
    for &byte in name {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            address.push(byte);
        } else {
            address.extend([b'%', digit(byte >> 4), digit(byte & 15)]);
        }
    }
    address
}
