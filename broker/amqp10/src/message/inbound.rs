//! From AMQP 1.0 to AMQP 0-9-1.

use bytes::Bytes;
use fe2o3_amqp_types::definitions::Fields;
use understudy_protocol::envelope::{ENVELOPE_HEADER, Summary};
use understudy_protocol::extension::DELIVERY_TIME;
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Publish, stream};
use understudy_record::ShortStr;

use super::envelope::Envelope;
use super::sections::Sections;
use super::{ENCODED_BODY, is_delivery_annotation};
use crate::address::{self, Address};
use crate::codec::fields::{to_entry, to_field, to_milliseconds, to_seconds, to_short, uuid_urn};
use crate::codec::value::Value;
use crate::error::{Error, invalid, over_limit};
use crate::limits::{MAX_METADATA_BYTES, MAX_PROPERTIES_BYTES};

/// Clients omit it. In AMQP 0-9-1, a missing priority is the lowest.
const DEFAULT_PRIORITY: u64 = 4;

/// `sections` must be those of `message`.
pub(crate) fn to_publish(message: &Bytes, sections: &Sections<'_>, address: &Address) -> Result<Publish, Error> {
    to_publish_from(0, message, sections, address)
}

/// The same for a client with this [`Summary::origin`].
pub(crate) fn to_publish_from(
    origin: u64,
    message: &Bytes,
    sections: &Sections<'_>,
    address: &Address,
) -> Result<Publish, Error> {
    let [durable, priority, ttl] = sections.header.fields();
    let [message_id, _, _, subject, reply_to, correlation_id, content_type, content_encoding, _, created, group_id] =
        sections.properties.fields();
    let short = |name, bytes| {
        ShortStr::new(Bytes::copy_from_slice(bytes))
            .ok_or_else(|| invalid(format!("the {name} is over 255 bytes long")))
    };
    let (exchange, key) = address.route();
    let routing_key = key.map_or_else(|| short("subject", subject.as_text().unwrap_or_default().as_bytes()), Ok)?;
    let summary = Summary {
        origin: if exchange == address::topic_exchange() { origin } else { 0 },
        created_ms: to_milliseconds(created).unwrap_or(0),
        subject: subject.as_text().unwrap_or_default().as_bytes(),
    };
    let mut headers = headers(summary, sections);
    let mut identifier = |value: Value<'_>, header| {
        let short = to_identifier(value);
        let other = short.is_none().then(|| to_field(value)).flatten().filter(|field| *field != FieldValue::Void);
        headers.extend(other.map(|field| (ShortStr::from_static(header), field)));
        short
    };
    let is_encoded = sections.data.is_none();
    let properties = BasicProperties {
        message_id: identifier(message_id, "x-message-id"),
        correlation_id: identifier(correlation_id, "x-correlation-id"),
        headers: (!headers.is_empty()).then(|| FieldTable::from_iter(headers)),
        delivery_mode: Some(if durable.as_bool() == Some(true) { 2 } else { 1 }),
        priority: priority.as_unsigned().unwrap_or(DEFAULT_PRIORITY).try_into().ok(),
        expiration: ttl.as_unsigned().and_then(|ttl| ShortStr::new(ttl.to_string().into())),
        user_id: Some(short("user-id", sections.user_id())?).filter(|user| !user.is_empty()),
        reply_to: to_reply_queue(reply_to).or_else(|| to_short(reply_to)),
        content_type: to_short(content_type),
        content_encoding: to_short(content_encoding),
        timestamp: to_seconds(created),
        app_id: to_short(group_id),
        kind: if is_encoded {
            Some(ShortStr::from_static(ENCODED_BODY))
        } else {
            to_short(sections.annotations.get("x-basic-type"))
        },
        cluster_id: None,
    };
    let properties = properties.encode();
    if properties.as_bytes().len() > MAX_PROPERTIES_BYTES {
        return Err(over_limit(format!("the message's properties take over {MAX_PROPERTIES_BYTES} bytes when stored")));
    }
    let body = message.slice_ref(sections.data.unwrap_or(sections.encoded.body)).into();
    let mandatory = !matches!(address, Address::Topic(_));
    Ok(Publish { exchange, routing_key, mandatory, immediate: false, properties, body })
}

fn headers(summary: Summary<'_>, sections: &Sections<'_>) -> Vec<(ShortStr, FieldValue)> {
    let envelope =
        Envelope::encode(summary, sections).map(|it| (ShortStr::from_static(ENVELOPE_HEADER), FieldValue::Binary(it)));
    let copies = to_field(sections.annotations.get("x-cc")).filter(|keys| keys.as_array().is_some());
    let annotations =
        sections.annotations.entries().filter(|(key, _)| key.as_text().is_some_and(|it| it.starts_with("x-")));
    // An application property named CC must not route the message.
    let is_reserved = |name: &str| {
        matches!(name, "CC" | "BCC" | "x-cc" | "x-basic-type" | ENVELOPE_HEADER) || is_delivery_annotation(name)
    };
    let has_filter_value: bool = sections.annotations.get(stream::FILTER_VALUE).as_text().is_some();
    let application = sections
        .application
        .entries()
        .filter(|(key, _)| !has_filter_value || key.as_text() != Some(stream::FILTER_VALUE));
    let own = application.chain(annotations).filter(|(key, _)| !key.as_text().is_some_and(is_reserved));
    let copies = copies.map(|keys| (ShortStr::from_static("CC"), keys));
    envelope.into_iter().chain(copies).chain(own.filter_map(to_entry)).collect()
}

/// Converts the annotations of a `modified` outcome. It omits those that AMQP 0-9-1 cannot hold, and all if they are too large.
pub(crate) fn to_headers(annotations: &Fields) -> FieldTable {
    let encoded: Vec<u8> = serde_amqp::to_vec(annotations).unwrap_or_default();
    let map: Option<Value<'_>> =
        Value::take(&mut &encoded[..]).filter(|it| encoded.len() <= MAX_METADATA_BYTES && it.is_valid());
    let own =
        map.iter().flat_map(|map| map.entries()).filter(|(key, _)| !key.as_text().is_some_and(is_delivery_annotation));
    // A timestamp of AMQP 0-9-1 has only seconds.
    let convert = |(key, value): (Value<'_>, Value<'_>)| match to_milliseconds(value) {
        Some(time) if key.as_text() == Some(DELIVERY_TIME) => Some((ShortStr::from_static(DELIVERY_TIME), time.into())),
        _ => to_entry((key, value)),
    };
    let headers: FieldTable = own.filter_map(convert).collect();
    if headers.to_bytes().len() <= MAX_PROPERTIES_BYTES { headers } else { FieldTable::new() }
}

fn to_identifier(value: Value<'_>) -> Option<ShortStr> {
    let text = uuid_urn(value).or_else(|| Some(value.as_unsigned()?.to_string()));
    text.map_or_else(|| to_short(value), |text| ShortStr::new(text.into()))
}

/// An AMQP 0-9-1 responder uses `reply-to` as the name of a queue.
fn to_reply_queue(value: Value<'_>) -> Option<ShortStr> {
    address::decode(value.as_text()?.strip_prefix("/queues/")?)
}
