//! `queue publish`, `exchange publish` and `exchange trace`. A publish with an unknown outcome is not repeated.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde_json::{Map, Value, json};
use understudy_text::escape;

use super::api::{Request, Transport, encode};
use super::format::{cell, count, items};
use super::listing::{Column, table};
use super::object::Object;
use super::topology;
use crate::arguments::{NewMessage, OneExchange, OneQueue, TableField};
use crate::backup_file::is_standard_stream;

/// In Base64 and with its properties, such a body fits the API's limit of 10 MiB.
const MAX_BODY_BYTES: u64 = 7 << 20;

const STEPS: &[Column] = &[
    ("EXCHANGE", "/exchange", cell),
    ("TYPE", "/type", cell),
    ("VIA", "/via", cell),
    ("BINDING-KEY", "/binding_key", cell),
    ("TO", "/destination_type", cell),
    ("DESTINATION", "/destination", cell),
];

pub(super) async fn publish_to_queue(queue: OneQueue, message: NewMessage) -> anyhow::Result<ExitCode> {
    let queue: Object = Object::queue(queue)?;
    queue.read().await?;
    publish(&queue, "amq.default", queue.name(), message).await
}

pub(super) async fn publish(
    to: &Object<impl Transport>,
    exchange: &str,
    routing_key: &str,
    NewMessage { body, file, headers, mut properties }: NewMessage,
) -> anyhow::Result<ExitCode> {
    let payload: Vec<u8> = match file {
        Some(file) => read_body(&file).with_context(|| format!("cannot read the body from {}", file.display()))?,
        None => body.unwrap_or_default().into_bytes(),
    };
    if !headers.is_empty() {
        properties.push(("headers".into(), topology::table(headers)?.into()));
    }
    let properties = properties.into_iter().map(|(name, value)| (name.replace('-', "_"), value));
    let mut properties: Map<String, Value> = topology::table(properties.collect())?;
    properties.entry("delivery_mode").or_insert(2.into());
    let body: Value = json!({
        "routing_key": routing_key, "properties": properties,
        "payload": STANDARD.encode(&payload), "payload_encoding": "base64",
    });
    let path: String = format!("/api/exchanges/{}/{}/publish", encode(to.vhost()), encode(exchange));
    let request: Request = Request { method: Method::POST, path, body: Some(body) };
    let answer: Value = to.send_once(request, "the message was published").await?;
    if answer["routed"] == true {
        return to.print(&answer, &format!("published {} to {to}", count(payload.len() as u64, "byte")));
    }
    to.print(&answer, "the message was not routed to any queue; `understudy exchange trace` shows why")?;
    Ok(ExitCode::FAILURE)
}

pub(super) async fn trace(
    exchange: OneExchange,
    routing_key: &str,
    headers: Vec<TableField>,
) -> anyhow::Result<ExitCode> {
    let (as_json, exchange): (bool, Object) = (exchange.json, Object::exchange(exchange)?);
    let body: Value = json!({"routing_key": routing_key, "headers": topology::table(headers)?});
    exchange.read().await?;
    let path: String = format!("{}/trace", exchange.path());
    let route: Value = exchange.api().send_to_new_route(Method::POST, path, Some(body)).await?;
    super::print(as_json, &route, || route_text(&route))
}

fn route_text(route: &Value) -> String {
    let queues: Vec<String> = items(&route["queues"]).iter().map(cell).collect();
    let mut lines: Vec<String> = vec![match queues.len() {
        0 => "The message would reach no queue.".to_owned(),
        number => format!("The message would reach {}: {}", count(number as u64, "queue"), queues.join(", ")),
    }];
    lines.extend(items(&route["notes"]).iter().map(cell));
    lines.extend((route["truncated"] == true).then(|| "The route is too long to show in full.".to_owned()));
    let lines: String = lines.iter().map(|line| escape(line) + "\n").collect();
    match items(&route["steps"]) {
        [] => lines,
        steps => format!("{lines}\n{}", table(STEPS, steps)),
    }
}

fn read_body(file: &Path) -> anyhow::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if is_standard_stream(file) { Box::new(std::io::stdin()) } else { Box::new(File::open(file)?) };
    let mut body: Vec<u8> = Vec::new();
    source.take(MAX_BODY_BYTES + 1).read_to_end(&mut body)?;
    ensure!(body.len() as u64 <= MAX_BODY_BYTES, "it is larger than 7 MiB; publish it with an AMQP client");
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::super::script::{answer, lost, ok, scripted};
    use super::*;

    #[tokio::test]
    async fn a_publish_with_an_unknown_outcome_is_not_repeated() {
        for outcome in [lost(), answer(503, Value::Null)] {
            let api = scripted([outcome, ok(json!({"routed": true}))]);
            let exchange = Object::new(api, "exchange", Some("/".into()), "x".into(), false);
            let message = NewMessage { body: Some("a".into()), file: None, headers: vec![], properties: vec![] };
            let error = publish(&exchange, "x", "key", message).await.unwrap_err().to_string();
            assert!(error.starts_with("it is unknown whether the message was published"), "{error}");
            assert_eq!(exchange.api().0.requests.take().lines().count(), 1);
        }
    }
}
