//! Carries the rest of a message's TTL to another fragment, in a header that the target removes. It is a duration, so the sets'
//! clocks need not agree.

use std::sync::Arc;

use understudy_protocol::{FieldValue, Properties};
use understudy_record::Message;

use crate::queue::Queue;
use crate::routing::bcc_storage;
use crate::state::incoming::Placement;

pub(crate) const REMAINING_TTL: &str = "x-understudy-remaining-ttl";

#[cold]
pub(crate) fn with_remaining_ttl(message: &Message, remaining_ms: u64) -> Arc<Message> {
    let properties: Properties = Properties::from_raw(message.properties.clone());
    let properties: Properties = properties.with_header(REMAINING_TTL, i64::try_from(remaining_ms).unwrap_or(i64::MAX));
    let properties = bcc_storage::attach(properties.as_bytes(), &bcc_storage::read(&message.properties));
    Arc::new(Message { properties, ..message.clone() })
}

/// How long the message has waited in other fragments, by the TTL that `queue` gives it. `sent` are its properties as pulled.
pub(crate) fn age_ms(sent: &Properties, message: &Message, queue: &Queue) -> Option<u64> {
    let lifetime: u64 = Placement::of(&message.properties).deadline(queue, 1)?.get() - 1;
    let remaining: u64 = sent.headers()?.get(REMAINING_TTL).and_then(FieldValue::as_int)?.try_into().ok()?;
    lifetime.checked_sub(remaining)
}
