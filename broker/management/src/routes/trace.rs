//! The route that a message would take, without publishing it.

use serde_json::{Map, Value, json};
use understudy_core::{Command, Publish, RouteStep, RouteTrace};
use understudy_record::Body;

use crate::error::{ApiError, Result};
use crate::request::call::{Call, short};
use crate::request::message;
use crate::response::{self, Response};

/// Needs the same permissions as the publish.
pub(super) async fn trace(call: Call) -> Result<Response> {
    let mut fields = call.fields()?;
    let (mut properties, headers): (Map<String, Value>, _) = (fields.table("properties")?, fields.table("headers")?);
    if !headers.is_empty() && properties.insert("headers".to_owned(), headers.into()).is_some() {
        return Err(ApiError::bad_request("give the headers either in 'headers' or in 'properties', not in both"));
    }
    let publish = Publish {
        exchange: call.exchange("name")?,
        routing_key: short("routing_key", &fields.text_or("routing_key", "")?)?,
        mandatory: false,
        immediate: false,
        properties: message::properties_from_json(&call, properties)?,
        body: Body::default(),
    };
    let user = call.user().connection_info(call.name("vhost")?);
    let traced = call.primary().inspect(move |core| {
        core.check_command(&user, &Command::BasicPublish(publish.clone()))?;
        core.trace_route(&user.vhost, &publish).ok_or_else(ApiError::not_found)?.map_err(ApiError::bad_request)
    });
    let RouteTrace { queues, steps, notes, is_truncated, .. } = traced.await??;
    let queues: Value = queues.iter().map(|name| name.to_text()).collect();
    let steps: Value = steps.iter().map(describe).collect();
    Ok(response::json(&json!({"queues": queues, "steps": steps, "notes": notes, "truncated": is_truncated})))
}

fn describe(step: &RouteStep) -> Value {
    let mut object: Value = json!({"exchange": step.exchange.to_text(), "type": step.type_name, "via": step.via});
    if let Some(destination) = &step.destination {
        object["destination"] = destination.to_text().into();
        object["destination_type"] = if step.to_queue { "queue" } else { "exchange" }.into();
    }
    step.binding_key.iter().for_each(|key| object["binding_key"] = key.to_text().into());
    object
}
