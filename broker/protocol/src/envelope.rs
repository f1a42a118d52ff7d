//! The header in which a message from an AMQP 1.0 client keeps its original encoding. Only `broker/amqp10` interprets it.

use crate::{FieldTable, Properties};

/// It is the message's first header, so that a delivery need not search for it.
pub const ENVELOPE_HEADER: &str = "x-understudy-amqp10";

/// The client property of a connection that serves an AMQP 1.0 client. Its deliveries keep their envelopes.
pub const TRANSLATOR_PROPERTY: &str = "understudy.amqp10";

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
