//! Publishing and getting single messages, as an AMQP client would.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use understudy_core::{Command, DeliveryTag, EffectKind, Publish};
use understudy_definitions::Entry;
use understudy_protocol::ServerConfig;
use understudy_record::Body;

use crate::call::{Call, parse_object, short};
use crate::error::{ApiError, Result};
use crate::message::{self, MAX_PAYLOAD_BYTES, number};
use crate::response::{self, Response};

/// Messages in one `get`. Each may wait for a commit.
const MAX_COUNT: usize = 1000;

/// The payload may be large, so this body is not parsed into a tree.
#[derive(Deserialize)]
struct Published<'a> {
    routing_key: String,
    payload: String,
    payload_encoding: Option<String>,
    #[serde(borrow)]
    properties: Option<&'a RawValue>,
}

/// Answers when the message is confirmed.
pub(super) async fn publish(call: Call) -> Result<Response> {
    let invalid = |error| format!("the body is not a valid message: {error}");
    let Published { routing_key, payload, payload_encoding, properties } =
        serde_json::from_slice(call.body()).map_err(invalid)?;
    let properties =
        parse_object(format!(r#"{{"properties":{}}}"#, properties.map_or("null", RawValue::get)).as_bytes())?;
    let (payload, limit) =
        (message::decode_payload(payload, payload_encoding.as_deref())?, call.api().settings().max_message_bytes);
    if payload.len() as u64 > limit {
        return Err(format!("the payload is larger than the maximum message size of {limit} bytes").into());
    }
    let head = Publish {
        exchange: call.exchange("name")?,
        routing_key: short("routing_key", &routing_key)?,
        mandatory: true,
        immediate: false,
        properties: message::properties_from_json(Entry::new(properties).table("properties")?)?,
        body: Body::default(),
    };
    call.primary().may_publish().await?;
    let mut connection = call.connect().await?;
    connection.send(publish_commands(head, payload)).await?;
    let mut routed = true;
    loop {
        match connection.next().await? {
            EffectKind::BasicReturn { .. } => routed = false,
            EffectKind::PublisherAck { .. } => return Ok(response::json(&json!({"routed": routed}))),
            _ => return Err(ApiError::bad_request("the message was rejected: a queue is at its length limit")),
        }
    }
}

/// Nothing is acknowledged unless every message could be read.
pub(super) async fn get(call: Call) -> Result<Response> {
    let mut fields = call.fields()?;
    let count = number(&mut fields, "count")?.filter(|count| *count <= MAX_COUNT);
    let count: usize = count.ok_or_else(|| format!("field 'count' is required, and may be at most {MAX_COUNT}"))?;
    let settle = settlement(&fields.text("ackmode")?)?;
    let as_base64 = match fields.text_or("encoding", "auto")?.as_str() {
        "auto" => false,
        "base64" => true,
        _ => return Err(ApiError::bad_request("field 'encoding' must be 'auto' or 'base64'")),
    };
    let truncate = number(&mut fields, "truncate")?.unwrap_or(usize::MAX);
    let (queue, reader) = (call.name("name")?, call.primary().reader());
    let (permit, mut connection) = (call.api().begin_message_read().await?, call.connect().await?);
    let (mut messages, mut bytes) = (Vec::new(), 0);
    while messages.len() < count && bytes < MAX_PAYLOAD_BYTES {
        let answer = connection.call(Command::BasicGet { queue: queue.clone(), no_ack: false }).await?;
        let EffectKind::BasicGetOk { redelivered, message_count, message, .. } = answer else { break };
        if message.body_bytes().min(truncate as u64) > MAX_PAYLOAD_BYTES as u64 {
            return Err(format!("a payload is larger than {MAX_PAYLOAD_BYTES} bytes; set 'truncate'").into());
        }
        let payload = message::read_payload(&reader, &message, truncate).await?;
        bytes += payload.len() + message.properties.len();
        let mut object = message::to_json(&message, &payload, as_base64);
        (object["redelivered"], object["message_count"]) = (redelivered.into(), message_count.into());
        call.name_set(&mut object);
        messages.push(object);
    }
    connection.send(Vec::from_iter((!messages.is_empty()).then_some(settle))).await?;
    connection.close().await?;
    Ok(response::json_with_permit(&Value::Array(messages), permit))
}

/// The command that settles all of the channel's deliveries.
fn settlement(mode: &str) -> Result<Command> {
    let (delivery_tag, multiple) = (DeliveryTag(0), true);
    match mode {
        "ack_requeue_false" => Ok(Command::BasicAck { delivery_tag, multiple }),
        "ack_requeue_true" | "reject_requeue_true" => Ok(Command::BasicNack { delivery_tag, multiple, requeue: true }),
        "reject_requeue_false" => Ok(Command::BasicNack { delivery_tag, multiple, requeue: false }),
        _ => Err(ApiError::bad_request(
            "field 'ackmode' must be ack_requeue_true, ack_requeue_false, reject_requeue_true or reject_requeue_false",
        )),
    }
}

/// A large payload is split into parts, as the AMQP listener does.
fn publish_commands(head: Publish, mut payload: Bytes) -> Vec<Command> {
    let ServerConfig { whole_body_bytes, part_bytes, .. } = ServerConfig::default();
    let mut commands = vec![Command::ConfirmSelect { no_wait: true }];
    if payload.len() as u64 > whole_body_bytes {
        commands.push(Command::PublishBegin(head.clone()));
        while payload.len() > part_bytes {
            commands.push(Command::PublishPart { body: Body::new(payload.split_to(part_bytes)) });
        }
    }
    // A copy, so that the queued message does not keep the whole payload in memory.
    commands.push(Command::BasicPublish(Publish { body: Body::new(Bytes::copy_from_slice(&payload)), ..head }));
    commands
}
