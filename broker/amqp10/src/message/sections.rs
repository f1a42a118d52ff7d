//! Splits an encoded message into its sections (AMQP 1.0, section 3.2). The inside of the body is not examined.

use bytes::Bytes;

use crate::codec::code::{ARRAY, BINARY, DESCRIBED, LIST, LIST0, MAP, NULL, STRING, SYMBOL, WIDE};
use crate::codec::value::Value;
use crate::error::{Error, malformed, over_limit};
use crate::limits::{MAX_DEPTH, MAX_METADATA_BYTES};

pub(crate) const HEADER: u8 = 0x70;
pub(crate) const ANNOTATIONS: u8 = 0x72;
pub(crate) const PROPERTIES: u8 = 0x73;
pub(crate) const APPLICATION: u8 = 0x74;
pub(crate) const DATA: u8 = 0x75;
const SEQUENCE: u8 = 0x76;
pub(crate) const VALUE: u8 = 0x77;
const FOOTER: u8 = 0x78;

/// The symbolic descriptors, from [`HEADER`] on.
const NAMES: [&str; 9] = [
    "amqp:header:list",
    "amqp:delivery-annotations:map",
    "amqp:message-annotations:map",
    "amqp:properties:list",
    "amqp:application-properties:map",
    "amqp:data:binary",
    "amqp:amqp-sequence:list",
    "amqp:amqp-value:*",
    "amqp:footer:map",
];

/// Sections in one message. Each is visited, and a body of empty ones could have millions.
pub(super) const MAX_SECTIONS: usize = 65_536;

/// A missing section is null.
pub(crate) struct Sections<'a> {
    pub(crate) header: Value<'a>,
    pub(crate) annotations: Value<'a>,
    pub(crate) properties: Value<'a>,
    pub(crate) application: Value<'a>,
    /// The content of an `amqp-value` body. It has not been validated.
    pub(crate) value: Value<'a>,
    /// The content of the body, if that is a single data section.
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) encoded: Encoded<'a>,
}

/// Consecutive parts of the message, which omit the header and the delivery annotations.
#[derive(Clone, Copy)]
pub(crate) struct Encoded<'a> {
    pub(crate) annotations: &'a [u8],
    /// The properties and the application properties.
    pub(crate) properties: &'a [u8],
    pub(crate) body: &'a [u8],
    pub(crate) footer: &'a [u8],
}

/// The start of a section, which gives its size.
#[derive(Clone, Copy)]
pub(crate) struct Framing {
    pub(crate) number: u8,
    pub(crate) bytes: usize,
    /// The bytes of the section that follow.
    pub(crate) content_bytes: usize,
}

impl Framing {
    /// `None` if it is incomplete or malformed.
    pub(crate) fn read(input: &[u8]) -> Option<Self> {
        let mut rest: &[u8] = input.strip_prefix(&[DESCRIBED])?;
        let number: u8 =
            number_of(Value::take(&mut rest)?).filter(|it| rest.first().is_some_and(|code| has_type(*it, *code)))?;
        while let [DESCRIBED, after @ ..] = rest {
            rest = after;
            Value::take(&mut rest).filter(|descriptor| descriptor.code != DESCRIBED)?;
        }
        let code: u8 = *rest.first()?;
        let size: &[u8] = match code & !WIDE {
            BINARY | STRING | SYMBOL | LIST | MAP | ARRAY => {
                &rest.split_off(..if code & WIDE == 0 { 2 } else { 5 })?[1..]
            }
            _ => Value::take(&mut rest).map(|_| &[])?,
        };
        let content_bytes: usize = size.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        Some(Self { number, bytes: input.len() - rest.len(), content_bytes })
    }

    /// The position and the framing of the first body section, in the start of a message.
    pub(crate) fn find_body(message: &[u8]) -> Option<(usize, Self)> {
        let (mut start, mut next): (usize, Self) = (0, Self::read(message)?);
        while !next.is_body() {
            start += next.bytes + next.content_bytes;
            next = Self::read(message.get(start..).filter(|_| start <= MAX_METADATA_BYTES)?)?;
        }
        Some((start, next))
    }

    pub(crate) fn is_body(self) -> bool {
        (DATA..=VALUE).contains(&self.number)
    }
}

impl<'a> Sections<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, Error> {
        let (mut values, mut sizes) = ([Value::NULL; NAMES.len()], [0; NAMES.len()]);
        let (mut rest, mut last, mut bodies, mut metadata_bytes) = (message, 0, 0, 0);
        while !rest.is_empty() {
            let before = rest.len();
            let (number, value) = take_section(&mut rest).ok_or_else(|| malformed("a message section is malformed"))?;
            let (size, is_body) = (before - rest.len(), (DATA..=VALUE).contains(&number));
            let is_in_order = if is_body && bodies > 0 { number == last && number != VALUE } else { number > last };
            if !is_in_order {
                return Err(malformed("the message's sections are repeated or out of order"));
            }
            (last, bodies) = (number, bodies + usize::from(is_body));
            metadata_bytes += if is_body { 0 } else { size };
            if metadata_bytes > MAX_METADATA_BYTES || bodies > MAX_SECTIONS {
                return Err(over_limit(format!(
                    "a message may have {MAX_METADATA_BYTES} bytes of properties and annotations, and {MAX_SECTIONS} body sections"
                )));
            }
            let place = usize::from(number - HEADER);
            if !is_body && !value.is_valid() {
                return Err(malformed(format!("{} is malformed, or nested over {MAX_DEPTH} deep", NAMES[place])));
            }
            (values[place], sizes[place]) = (value, sizes[place] + size);
        }
        let start = |number: u8| sizes[..usize::from(number - HEADER)].iter().sum::<usize>();
        let [header, _, annotations, properties, application, data, _, value, _] = values;
        let encoded = Encoded {
            annotations: &message[start(ANNOTATIONS)..start(PROPERTIES)],
            properties: &message[start(PROPERTIES)..start(DATA)],
            body: &message[start(DATA)..start(FOOTER)],
            footer: &message[start(FOOTER)..],
        };
        let data = data.as_binary().filter(|_| bodies == 1);
        Ok(Self { header, annotations, properties, application, value, data, encoded })
    }

    pub(crate) fn user_id(&self) -> &'a [u8] {
        let [_, user_id] = self.properties.fields();
        // Whatever its type, because a lenient client would show it.
        user_id.content
    }

    pub(crate) fn to(&self) -> Option<&'a str> {
        let [_, _, to] = self.properties.fields();
        to.as_text()
    }
}

/// RabbitMQ's Python client starts a message without a body with a null one, in place of its header.
pub(crate) fn without_misplaced_body(message: Bytes) -> Bytes {
    match message[..] {
        [DESCRIBED, 0x53, VALUE, NULL, DESCRIBED, 0x53, HEADER..DATA, ..] => message.slice(4..),
        _ => message,
    }
}

/// Whether the descriptor is that of a data section.
pub(super) fn is_data(descriptor: Value<'_>) -> bool {
    number_of(descriptor) == Some(DATA)
}

fn take_section<'a>(input: &mut &'a [u8]) -> Option<(u8, Value<'a>)> {
    let (descriptor, value) = Value::take(input)?.described()?;
    let number = number_of(descriptor)?;
    has_type(number, value.code).then_some((number, value))
}

fn has_type(number: u8, code: u8) -> bool {
    match number {
        _ if code == NULL => true,
        HEADER | PROPERTIES | SEQUENCE => code & !WIDE == LIST || code == LIST0,
        DATA => code & !WIDE == BINARY,
        VALUE => true,
        _ => code & !WIDE == MAP,
    }
}

fn number_of(descriptor: Value<'_>) -> Option<u8> {
    match descriptor.as_text() {
        Some(name) => (HEADER..).zip(NAMES).find(|(_, known)| *known == name).map(|(number, _)| number),
        None => u8::try_from(descriptor.as_unsigned()?).ok().filter(|number| (HEADER..=FOOTER).contains(number)),
    }
}
