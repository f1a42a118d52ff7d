//! Publishing and getting single messages, as an AMQP client would.

use bytes::Bytes;
use serde_json::{Map, Value, json};
use understudy_core::{Command, DeliveryTag, EffectKind, Publish};
use understudy_definitions::{members, parse_part};
use understudy_protocol::ServerConfig;
use understudy_record::Body;

use crate::error::{ApiError, Result};
use crate::request::bounds::{MAX_OBJECT_BYTES, MAX_PAYLOAD_BYTES};
use crate::request::call::{Call, short};
use crate::request::message::{self, number};
use crate::response::{self, Response};

/// Messages in one `get`. Each may wait for a commit.
const MAX_COUNT: usize = 1000;

/// Answers when the message is confirmed.
pub(super) async fn publish(call: Call) -> Result<Response> {
    let mut fields =
        call.watch(parse_large(call.body()).map_err(|error| format!("the body is not a valid message: {error}"))?);
    let (routing_key, payload) = (fields.text("routing_key")?, fields.text("payload")?);
    let payload = message::decode_payload(payload, fields.optional_text("payload_encoding")?.as_deref())?;
    let limit = call.api().settings().max_message_bytes;
    if payload.len() as u64 > limit {
        return Err(format!("the payload is larger than the maximum message size of {limit} bytes").into());
    }
    let head = Publish {
        exchange: call.exchange("name")?,
        routing_key: short("routing_key", &routing_key)?,
        mandatory: true,
        immediate: false,
        properties: message::properties_from_json(&call, fields.table("properties")?)?,
        body: Body::default(),
    };
    call.primary().may_publish(&call.name("vhost")?).await?;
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
    // Before RabbitMQ 3.7, the field was `requeue`.
    let older = fields.optional_flag("requeue")?.map(|requeue| format!("ack_requeue_{requeue}"));
    let mode = fields.optional_text("ackmode")?;
    if mode.is_some() && older.is_some() && mode != older {
        call.warn("field 'requeue' has no effect: 'ackmode' takes precedence");
    }
    let settle = settlement(&mode.or(older).unwrap_or_default())?;
    let as_base64 = match fields.text_or("encoding", "auto")?.as_str() {
        "auto" => false,
        "base64" => true,
        _ => return Err(ApiError::bad_request("field 'encoding' must be 'auto' or 'base64'")),
    };
    let truncate = number(&mut fields, "truncate")?.unwrap_or(usize::MAX);
    let (queue, reader) = (call.name("name")?, call.primary().reader());
    let mut connection = call.connect().await?;
    if count == 0 {
        super::queues::find(&call).await?.ok_or_else(ApiError::not_found)?;
    }
    let (mut messages, mut bytes) = (Vec::new(), 0);
    while messages.len() < count && bytes < MAX_PAYLOAD_BYTES {
        let answer = connection.call(Command::BasicGet { queue: queue.clone(), no_ack: false }).await?;
        let EffectKind::BasicGetOk { redelivered, message_count, message, .. } = answer else { break };
        if message.body_bytes().min(truncate as u64) > MAX_PAYLOAD_BYTES as u64 {
            return Err(format!("a payload is larger than {MAX_PAYLOAD_BYTES} bytes; set 'truncate'").into());
        }
        let payload = message::read_payload(&reader, &message, truncate).await?;
        let mut object = message::to_json(&message, &payload, as_base64);
        (object["redelivered"], object["message_count"]) = (redelivered.into(), message_count.into());
        call.name_set(&mut object);
        messages.push(object.to_string());
        bytes += messages.last().map_or(0, String::len);
    }
    connection.send(Vec::from_iter((!messages.is_empty()).then_some(settle))).await?;
    connection.close().await?;
    Ok(response::json_body(format!("[{}]", messages.join(",")).into()))
}

/// The payload may be large, so the size of the body does not limit that of its other fields.
fn parse_large(body: &[u8]) -> std::result::Result<Map<String, Value>, String> {
    let members =
        members(str::from_utf8(body).map_err(|error| error.to_string())?).map_err(|error| error.to_string())?;
    if members.iter().filter(|(name, _)| *name != "payload").map(|(_, it)| it.get().len()).sum::<usize>()
        > MAX_OBJECT_BYTES
    {
        return Err(format!("its fields apart from the payload are larger than {MAX_OBJECT_BYTES} bytes"));
    }
    members.into_iter().map(|(name, value)| Ok((name, parse_part(value)?))).collect()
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
