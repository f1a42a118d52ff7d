//! Messages as JSON and back.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use understudy_core::BrowsedMessage;
use understudy_definitions::{Entry, from_table, to_table};
use understudy_journal::LogReader;
use understudy_node::{read_messages, read_part};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Properties};
use understudy_record::{Body, Index, Message, ShortStr};

use crate::error::{ApiError, Result};
use crate::request::bounds::MAX_TABLE_BYTES;
use crate::request::call::{Call, short};
use crate::request::readable::as_text;
use crate::response::{self, Response};

pub(crate) const DEFAULT_BROWSE_COUNT: usize = 20;

/// A payload with more control characters is given as Base64.
const MAX_ESCAPES: usize = 1000;

/// Between two checks whether the local journal has written a record that is committed in memory.
const WRITE_POLL: Duration = Duration::from_millis(2);

/// The start of the body, of `limit` bytes at most. The parts of a large message are read from the log.
pub(crate) async fn read_payload(reader: &LogReader, message: &Message, limit: usize) -> Result<Vec<u8>> {
    read_payload_from(reader, message, 0, limit).await
}

/// The same after the first `skip` bytes.
pub(crate) async fn read_payload_from(
    reader: &LogReader,
    message: &Message,
    mut skip: usize,
    limit: usize,
) -> Result<Vec<u8>> {
    let mut payload: Vec<u8> = Vec::new();
    let append = |body: &Body, skip: &mut usize, payload: &mut Vec<u8>| {
        for piece in body.pieces() {
            let rest: &[u8] = &piece[piece.len().min(*skip)..];
            *skip = skip.saturating_sub(piece.len());
            payload.extend_from_slice(&rest[..rest.len().min(limit - payload.len())]);
        }
    };
    for part in message.parts.iter().flat_map(|parts| parts.iter()) {
        if payload.len() >= limit {
            break;
        }
        if let Some(rest) = skip.checked_sub(part.bytes as usize) {
            skip = rest;
            continue;
        }
        written(reader, part.index).await;
        let (mut own, index) = (reader.clone(), part.index);
        let body = tokio::task::spawn_blocking(move || read_part(&mut own, index)).await?;
        let gone =
            || read_error(reader, [index], format!("record {index}, a part of a large message, cannot be read now"));
        append(&body.ok().flatten().ok_or_else(gone)?, &mut skip, &mut payload);
    }
    append(&message.body, &mut skip, &mut payload);
    Ok(payload)
}

/// Reads the messages that are not in memory from the log.
pub(crate) async fn load(call: &Call, messages: &mut [BrowsedMessage]) -> Result<()> {
    let stored: Vec<_> = messages.iter_mut().filter(|browsed| browsed.message.is_none()).collect();
    let (indexes, mut reader): (Vec<_>, _) =
        (stored.iter().map(|browsed| browsed.index).collect(), call.primary().reader());
    let Some(last) = indexes.last() else { return Ok(()) };
    written(&reader, *last).await;
    let read = tokio::task::spawn_blocking(move || read_messages(&mut reader, &indexes)).await?;
    let read = read.map_err(|error| {
        read_error(&call.primary().reader(), stored.iter().map(|it| it.index), format!("cannot read the log: {error}"))
    })?;
    for (browsed, (_, message)) in stored.into_iter().zip(read) {
        message.into_iter().for_each(|message| browsed.fill(message));
    }
    Ok(())
}

/// Clients repeat a request after a 503, which does not help if one of `records` has no good copy.
fn read_error(reader: &LogReader, records: impl IntoIterator<Item = Index>, otherwise: String) -> ApiError {
    match records.into_iter().find(|index| reader.unreadable(index.previous(), 1) == [*index]) {
        Some(index) => ApiError::internal(format!(
            "record {index} is damaged, and no reachable replica has a good copy; see `understudy damage list`"
        )),
        None => ApiError::unavailable(otherwise),
    }
}

/// A page of browsed messages, each of which is JSON already. `rest` has the other fields, at least one.
pub(crate) fn page(call: &Call, items: &[String], mut rest: Value) -> Response {
    call.name_set(&mut rest);
    response::json_body(format!("{{\"items\":[{}],{}", items.join(","), &rest.to_string()[1..]).into())
}

/// Waits until the record can be read.
pub(crate) async fn written(reader: &LogReader, index: Index) {
    while reader.last().index < index {
        tokio::time::sleep(WRITE_POLL).await;
    }
}

/// `payload` may be only the start of the body. It is given as text if it is UTF-8, unless `as_base64` is set.
pub(crate) fn to_json(message: &Message, payload: &[u8], as_base64: bool) -> Value {
    let is_truncated = (payload.len() as u64) < message.body_bytes();
    // JSON needs six bytes for most control characters.
    let escapes = payload.iter().filter(|byte| **byte < b' ' && !byte.is_ascii_whitespace()).count();
    let (payload, encoding) = match as_text(payload, is_truncated) {
        Some(text) if !as_base64 && escapes <= MAX_ESCAPES => (text.to_owned(), "string"),
        _ => (STANDARD.encode(payload), "base64"),
    };
    json!({
        "exchange": message.exchange.to_text(),
        "routing_key": message.routing_key.to_text(),
        "properties": properties_to_json(message),
        "payload": payload,
        "payload_encoding": encoding,
        "payload_bytes": message.body_bytes(),
        "truncated": is_truncated,
    })
}

/// `encoding` is the field `payload_encoding`.
pub(crate) fn decode_payload(payload: String, encoding: Option<&str>) -> Result<Bytes> {
    match encoding.unwrap_or("string") {
        "string" => Ok(payload.into()),
        "base64" => Ok(understudy_text::decode_base64(&payload)
            .ok_or_else(|| ApiError::bad_request("'payload' is not valid Base64"))?
            .into()),
        _ => Err(ApiError::bad_request("'payload_encoding' must be 'string' or 'base64'")),
    }
}

/// Returns the encoded properties.
pub(crate) fn properties_from_json(call: &Call, object: Map<String, Value>) -> Result<Bytes> {
    let has_headers = object.get("headers").is_some_and(|headers| !headers.is_null());
    let mut fields = call.watch_nested(object);
    let mut properties = BasicProperties {
        headers: has_headers.then(|| to_table(&fields.table("headers")?)).transpose()?,
        delivery_mode: number(&mut fields, "delivery_mode")?,
        priority: number(&mut fields, "priority")?,
        timestamp: number(&mut fields, "timestamp")?,
        ..BasicProperties::default()
    };
    for (name, property) in text_properties(&mut properties) {
        *property = fields.optional_text(name)?.map(|text| short(name, &text)).transpose()?;
    }
    let encoded = properties.encode().as_bytes().clone();
    if encoded.len() > MAX_TABLE_BYTES {
        return Err(format!("the properties are larger than {MAX_TABLE_BYTES} bytes").into());
    }
    // JSON can nest deeper than a consumer may decode.
    Properties::parse(encoded.clone()).map_err(|error| format!("the properties are invalid: {error}"))?;
    Ok(encoded)
}

/// An integer in the range of `T`, or one in quotes.
pub(crate) fn number<T: TryFrom<u64>>(fields: &mut Entry, name: &str) -> Result<Option<T>> {
    let Some(value) = fields.optional_value(name) else { return Ok(None) };
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok()).and_then(|number| T::try_from(number).ok());
    number.map(Some).ok_or_else(|| format!("field '{name}' must be a non-negative integer in its range").into())
}

pub(crate) fn properties_to_json(message: &Message) -> Map<String, Value> {
    let mut properties: BasicProperties = Properties::from_raw(message.properties.clone()).decode();
    let others = [
        ("headers", properties.headers.as_ref().map_or(Value::Null, table_to_json)),
        ("delivery_mode", json!(properties.delivery_mode)),
        ("priority", json!(properties.priority)),
        ("timestamp", json!(properties.timestamp)),
    ];
    let texts = text_properties(&mut properties)
        .map(|(name, text)| (name, Value::from(text.as_ref().map(|text| shown(text.as_bytes())))));
    let present = others.into_iter().chain(texts).filter(|(_, value)| !value.is_null());
    present.map(|(name, value)| (name.to_owned(), value)).collect()
}

fn table_to_json(table: &FieldTable) -> Value {
    table.iter().map(|(name, value)| (shown(name.as_bytes()), field_to_json(value))).collect()
}

fn field_to_json(value: &FieldValue) -> Value {
    match value {
        FieldValue::Text(bytes) | FieldValue::Binary(bytes) => shown(bytes).into(),
        FieldValue::Array(values) => values.iter().map(field_to_json).collect(),
        FieldValue::Table(table) => table_to_json(table),
        scalar => from_table(&FieldTable::new().with("", scalar.clone())).remove("").unwrap_or_default(),
    }
}

/// Bytes that are not UTF-8 become Base64, because replacement characters would make different values look the same.
fn shown(bytes: &[u8]) -> String {
    as_text(bytes, false).map_or_else(|| format!("base64:{}", STANDARD.encode(bytes)), str::to_owned)
}

fn text_properties(properties: &mut BasicProperties) -> [(&'static str, &mut Option<ShortStr>); 10] {
    [
        ("content_type", &mut properties.content_type),
        ("content_encoding", &mut properties.content_encoding),
        ("correlation_id", &mut properties.correlation_id),
        ("reply_to", &mut properties.reply_to),
        ("expiration", &mut properties.expiration),
        ("message_id", &mut properties.message_id),
        ("type", &mut properties.kind),
        ("user_id", &mut properties.user_id),
        ("app_id", &mut properties.app_id),
        ("cluster_id", &mut properties.cluster_id),
    ]
}
