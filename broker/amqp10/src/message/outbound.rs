//! From AMQP 0-9-1 to AMQP 1.0.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use understudy_protocol::envelope::ENVELOPE_HEADER;
use understudy_protocol::extension::ANNOTATED_HEADER;
use understudy_protocol::{BasicProperties, Delivery, FieldTable, FieldValue, stream};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Body, ShortStr};
use understudy_selector::encoding::parse_uuid_urn;

use super::envelope::{Envelope, is_encoded_body, write_data_prefix};
use super::sections::{ANNOTATIONS, APPLICATION, HEADER, PROPERTIES, Sections};
use super::{ENCODED_BODY, is_death_summary, is_delivery_annotation};
use crate::address;
use crate::codec::code::{STRING, TIMESTAMP, UBYTE, UUID};
use crate::codec::fields::distinct;
use crate::codec::value::Value;
use crate::codec::writer::Writer;

/// The encoded message without its payload.
#[derive(PartialEq, Eq)]
pub(crate) struct Wrapping {
    pub(crate) head: Bytes,
    pub(crate) footer: Bytes,
}

impl Wrapping {
    /// With `is_from_stream`, the broker's offset replaces a publisher's annotation.
    pub(crate) fn of(delivery: &Delivery, is_from_stream: bool) -> Self {
        encode(delivery, is_from_stream, delivery.body.len(), || is_encoded_body(&delivery.body))
    }

    /// For a payload that is not in memory. `is_encoded`: it consists of body sections.
    pub(crate) fn of_stored(delivery: &Delivery, is_from_stream: bool, size: usize, is_encoded: bool) -> Self {
        encode(delivery, is_from_stream, size, || is_encoded)
    }

    /// The encoded message, in pieces that share the payload.
    pub(crate) fn around(self, payload: &Body) -> VecDeque<Bytes> {
        let footer: Option<Bytes> = Some(self.footer).filter(|footer| !footer.is_empty());
        [self.head].into_iter().chain(payload.pieces().cloned()).chain(footer).collect()
    }
}

pub(crate) fn from_delivery(delivery: &Delivery) -> VecDeque<Bytes> {
    Wrapping::of(delivery, false).around(&delivery.body)
}

fn encode(delivery: &Delivery, is_from_stream: bool, size: usize, has_sections: impl Fn() -> bool) -> Wrapping {
    let mut properties = delivery.properties.decode();
    let mut headers = properties.headers.take().unwrap_or_default();
    let (stored, user_id) = (headers.remove(ENVELOPE_HEADER), properties.user_id.clone().unwrap_or_default());
    let annotated: Option<FieldValue> = headers.remove(ANNOTATED_HEADER);
    let stored = stored.filter(|_| !is_broken(Variant::DropEnvelope));
    let envelope =
        stored.as_ref().and_then(|it| Envelope::decode(it.as_bytes()?, user_id.as_bytes(), size, &has_sections));
    let is_encoded = envelope.is_none()
        && properties.kind.take_if(|it| it.as_bytes() == ENCODED_BODY.as_bytes() && has_sections()).is_some();

    let mut head = Vec::with_capacity(160 + delivery.properties.as_bytes().len());
    let out = &mut Writer::new(&mut head);
    write_header(out, delivery, &properties, &headers);
    out.describe(ANNOTATIONS).map(|map| {
        write_delivery_annotations(map, delivery, &headers);
        let Some(envelope) = &envelope else { return write_converted_annotations(map, &properties, &headers) };
        if is_from_stream && let Some(offset) = headers.get(stream::OFFSET) {
            map.symbol(stream::OFFSET).field(offset);
        }
        let is_own = |name: &str| is_delivery_annotation(name) || is_from_stream && name == stream::OFFSET;
        let names = annotated.iter().flat_map(|it| it.as_array().unwrap_or_default()).filter_map(FieldValue::as_str);
        let modified: BTreeSet<&str> = names.filter(|name| is_annotation(name) && !is_own(name)).collect();
        if !modified.is_empty() {
            distinct(&headers)
                .filter(|(name, _)| modified.contains(name))
                .for_each(|(name, it)| _ = map.symbol(name).field(it));
        }
        let is_replaced = |name: &str| is_own(name) || modified.contains(name);
        for (key, value) in envelope.sections.annotations.entries() {
            if !key.as_text().is_some_and(is_replaced) {
                map.raw(key.raw).raw(value.raw);
            }
        }
    });
    if let Some(Envelope { sections, prefix }) = &envelope {
        write_original_properties(out, sections, headers.contains("x-death"));
        out.raw(prefix);
    } else {
        write_properties(out, &properties);
        write_application_properties(out, &headers);
        if !is_encoded {
            write_data_prefix(out, size);
        }
    }
    let footer = envelope.map(|envelope| Bytes::copy_from_slice(envelope.sections.encoded.footer));
    Wrapping { head: head.into(), footer: footer.unwrap_or_default() }
}

fn write_header(out: &mut Writer<'_>, delivery: &Delivery, properties: &BasicProperties, headers: &FieldTable) {
    let ttl = text(&properties.expiration).and_then(|ttl| ttl.parse::<u64>().ok());
    let failures = headers.get("x-delivery-count").and_then(|count| u32::try_from(count.as_int()?).ok());
    out.describe(HEADER).list(|list| {
        list.bool(properties.delivery_mode == Some(2))
            .optional(properties.priority, |list, priority| list.fixed(UBYTE, &[priority]))
            .optional(ttl.map(|ttl| ttl.try_into().unwrap_or(u32::MAX)), Writer::uint)
            .bool(!delivery.redelivered)
            // JMS derives its redelivered flag from this count, which a failover does not raise in the broker.
            .uint(if delivery.redelivered { failures.unwrap_or(0).max(1) } else { 0 });
    });
}

fn write_delivery_annotations(map: &mut Writer<'_>, delivery: &Delivery, headers: &FieldTable) {
    map.symbol("x-exchange").text_or_binary(delivery.exchange.as_bytes());
    map.symbol("x-routing-key").text_or_binary(delivery.routing_key.as_bytes());
    let Some(deaths) = headers.get("x-death").and_then(FieldValue::as_array) else { return };
    map.symbol("x-opt-deaths").map_array(deaths.iter().filter_map(FieldValue::as_table), write_death);
    for (name, value) in distinct(headers).filter(|(name, _)| is_death_summary(name) && name.is_ascii()) {
        map.symbol(name).field(value);
    }
}

fn write_death(map: &mut Writer<'_>, death: &FieldTable) {
    for (name, value) in distinct(death) {
        match name {
            "queue" | "exchange" => map.symbol(name).field(value),
            "reason" => map.symbol(name).optional(value.as_str(), Writer::symbol),
            "count" => map.symbol(name).optional(value.as_int().map(i64::cast_unsigned), Writer::ulong),
            "time" => map.symbol("first-time").field(value),
            "original-expiration" => {
                map.symbol("ttl").optional(value.as_str().and_then(|it| it.parse().ok()), Writer::uint)
            }
            "routing-keys" => map
                .symbol(name)
                .text_array(STRING, value.as_array().into_iter().flatten().filter_map(FieldValue::as_str)),
            _ => continue,
        };
    }
}

fn write_converted_annotations(map: &mut Writer<'_>, properties: &BasicProperties, headers: &FieldTable) {
    if let Some(kind) = text(&properties.kind) {
        map.symbol("x-basic-type").string(kind);
    }
    for (name, value) in distinct(headers) {
        match name {
            "CC" => _ = map.symbol("x-cc").field(value),
            "x-cc" | "x-basic-type" => {}
            _ if is_annotation(name) && !is_delivery_annotation(name) => _ = map.symbol(name).field(value),
            _ => {}
        }
    }
}

/// A dead letter loses its `absolute-expiry-time` as it does its TTL. JMS clients would otherwise discard it unread.
fn write_original_properties(out: &mut Writer<'_>, sections: &Sections<'_>, is_dead_letter: bool) {
    const EXPIRY: usize = 8;
    let mut rest = sections.encoded.properties;
    if is_dead_letter && sections.properties.items().nth(EXPIRY).is_some_and(|time| time.code == TIMESTAMP) {
        Value::take(&mut rest);
        let fields =
            sections.properties.items().enumerate().map(|(place, it)| if place == EXPIRY { Value::NULL } else { it });
        out.describe(PROPERTIES).list(|list| fields.for_each(|field| _ = list.raw(field.raw)));
    }
    out.raw(rest);
}

fn write_properties(out: &mut Writer<'_>, properties: &BasicProperties) {
    let BasicProperties {
        message_id,
        user_id,
        reply_to,
        correlation_id,
        content_type,
        content_encoding,
        app_id,
        timestamp,
        ..
    } = properties;
    let texts = [message_id, user_id, reply_to, correlation_id, content_type, content_encoding, app_id];
    if timestamp.is_none() && texts.iter().all(|text| text.is_none()) {
        return;
    }
    out.describe(PROPERTIES).list(|list| {
        list.optional(message_id.as_ref(), write_identifier)
            .optional(user_id.as_ref().map(ShortStr::as_bytes), Writer::binary)
            .null()
            .null()
            .optional(reply_to.as_ref().map(address::of_queue).as_deref(), Writer::string)
            .optional(correlation_id.as_ref(), write_identifier)
            .optional(text(content_type).filter(|text| text.is_ascii()), Writer::symbol)
            .optional(text(content_encoding).filter(|text| text.is_ascii()), Writer::symbol)
            .null()
            .optional(*timestamp, Writer::seconds)
            .optional(text(app_id), Writer::string);
    });
}

/// The specification allows only simple values here.
fn write_application_properties(out: &mut Writer<'_>, headers: &FieldTable) {
    let is_simple = |value: &FieldValue| !matches!(value, FieldValue::Array(_) | FieldValue::Table(_));
    let mut entries = distinct(headers).filter(|(name, value)| !is_annotation(name) && is_simple(value)).peekable();
    if entries.peek().is_some() {
        out.describe(APPLICATION).map(|map| entries.for_each(|(name, value)| _ = map.string(name).field(value)));
    }
}

fn write_identifier<'w, 'a>(out: &'w mut Writer<'a>, identifier: &ShortStr) -> &'w mut Writer<'a> {
    match parse_uuid_urn(&identifier.to_text()) {
        Some(uuid) => out.fixed(UUID, &uuid),
        None => out.text_or_binary(identifier.as_bytes()),
    }
}

fn is_annotation(name: &str) -> bool {
    name.starts_with("x-") && name.is_ascii()
}

fn text(property: &Option<ShortStr>) -> Option<&str> {
    str::from_utf8(property.as_ref()?.as_bytes()).ok()
}
