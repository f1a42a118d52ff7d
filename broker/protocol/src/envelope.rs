//! The header in which a message from an AMQP 1.0 client keeps its original encoding. Only `broker/amqp10` interprets
//! more of it than the [`Summary`].

use bytes::Buf;

use crate::{FieldTable, Properties};

/// It is the message's first header, so that a delivery need not search for it.
pub const ENVELOPE_HEADER: &str = "x-understudy-amqp10";

/// The client property of a connection that serves an AMQP 1.0 client. Its deliveries keep their envelopes.
pub const TRANSLATOR_PROPERTY: &str = "understudy.amqp10";

/// The `type` property of a message whose payload is its encoded body sections, as in RabbitMQ.
pub const ENCODED_BODY: &str = "amqp-1.0";

/// The first byte of an envelope that begins with a [`Summary`].
const WITH_SUMMARY: u8 = 2;

/// What selectors need and the AMQP 0-9-1 properties lack. A missing value is zero or empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary<'a> {
    /// A hash of the publisher's container ID. Only messages to `amq.topic` have it.
    pub origin: u64,
    pub created_ms: i64,
    /// At most 65,535 bytes.
    pub subject: &'a [u8],
}

impl<'a> Summary<'a> {
    /// Also returns the rest of the envelope.
    pub fn split(envelope: &'a [u8]) -> (Self, &'a [u8]) {
        let read = || {
            let mut rest = envelope.strip_prefix(&[WITH_SUMMARY])?;
            let (origin, created_ms, size) =
                (rest.try_get_u64().ok()?, rest.try_get_i64().ok()?, rest.try_get_u16().ok()?);
            Some((Self { origin, created_ms, subject: rest.split_off(..usize::from(size))? }, rest))
        };
        read().unwrap_or((Self::default(), envelope))
    }

    /// Empty if every value is missing.
    pub fn encode(self) -> Vec<u8> {
        let Some(size) = u16::try_from(self.subject.len()).ok().filter(|_| self != Self::default()) else {
            return Vec::new();
        };
        [
            &[WITH_SUMMARY][..],
            &self.origin.to_be_bytes(),
            &self.created_ms.to_be_bytes(),
            &size.to_be_bytes(),
            self.subject,
        ]
        .concat()
    }
}

pub fn is_translator(client_properties: &FieldTable) -> bool {
    client_properties.get(TRANSLATOR_PROPERTY).and_then(|value| value.as_bool()) == Some(true)
}

/// The properties without the envelope. `None` if they have none.
#[inline]
pub fn remove(encoded: &bytes::Bytes) -> Option<Properties> {
    if Properties::first_header(encoded)? != ENVELOPE_HEADER.as_bytes() {
        return None;
    }
    let mut properties = Properties::from_raw(encoded.clone()).decode();
    properties.headers.as_mut()?.remove(ENVELOPE_HEADER)?;
    properties.headers.take_if(|headers| headers.is_empty());
    Some(properties.encode())
}
