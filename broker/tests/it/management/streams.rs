//! Streams: their figures, metrics and definitions, and browsing them.

use std::time::Instant;

use serde_json::{Value, json};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, basic};

use super::http::{Api, column};
use super::single;
use crate::harness::{PATIENCE, await_true, short};

const LOG: &str = "/api/queues/%2F/log";

fn declare(api: &Api) {
    let arguments = json!({"x-queue-type": "stream", "x-stream-max-segment-size-bytes": 2000});
    api.expect(201, "PUT", LOG, json!({"durable": true, "arguments": arguments}));
}

fn offsets(api: &Api, query: &str) -> Value {
    column(&api.get(&format!("{LOG}/messages?{query}"))["items"], "offset")
}

#[test]
fn chunks_and_single_messages_are_browsed_by_offset_and_time() {
    let (mut broker, api) = single();
    declare(&api);
    let empty = api.get(&format!("{LOG}/messages"));
    assert_eq!(empty, json!({"items": [], "next": null, "numbering": empty["numbering"].as_str().unwrap()}));
    let bodies = Vec::from_iter((0..200).map(|at| format!("{at:08}").repeat(if at == 90 { 300_000 } else { 1 })));
    let mut client = broker.client();
    client.select_confirms();
    for (at, body) in bodies.iter().enumerate() {
        let headers = Some(FieldTable::new().with("BCC", FieldValue::Array(vec!["secret".into()])).with("n", 1_i32));
        client.publish_as("log", BasicProperties { headers, ..Default::default() }, body.clone());
        // The batches arrive at different times.
        if at % 8 == 7 {
            client.await_confirms().unwrap();
        }
    }
    let all = api.get(&format!("{LOG}/messages?count=500&truncate=2400000"))["items"].take();
    assert!(column(&all, "payload") == json!(bodies));
    assert_eq!(column(&all, "properties"), json!(vec![json!({"delivery_mode": 2, "headers": {"n": 1}}); 200]));
    broker.kill();
    broker.restart();
    broker.await_ready();

    let (mut paged, mut query) = (Vec::new(), Some(String::new()));
    while let Some(after) = query {
        let page = api.get(&format!("{LOG}/messages?count=7&truncate=2400000{after}"));
        paged.extend_from_slice(page["items"].as_array().unwrap());
        query = page["next"].as_str().map(|next| format!("&after={next}"));
    }
    assert!(all == json!(paged));
    for at in (0..200).step_by(9) {
        assert_eq!(offsets(&api, &format!("offset={at}&count=2")), json!([at, at + 1]));
        let time = &paged[at]["time_ms"];
        let first = paged.iter().position(|item| item["time_ms"] == *time);
        assert_eq!(offsets(&api, &format!("time_ms={time}&count=1")), json!([first]));
    }
    for start in ["offset", "after", "time_ms"] {
        assert_eq!(offsets(&api, &format!("{start}={}", u64::MAX)), json!([]));
    }
}

#[test]
fn requests_that_do_not_suit_a_stream_are_refused() {
    let (_broker, api) = single();
    declare(&api);
    api.expect(201, "PUT", "/api/queues/%2F/jobs", json!({"durable": true}));
    for (method, path, body, reason) in [
        ("POST", "log/get", json!({"count": 1, "ackmode": "ack_requeue_true"}), "stream"),
        ("DELETE", "log/contents", Value::Null, "stream"),
        ("POST", "log/move", json!({"destination": "jobs"}), "stream"),
        ("POST", "log/redrive", json!({}), "stream"),
        ("GET", "log/messages?offset=1&time_ms=1", Value::Null, "only one of"),
        ("GET", "log/messages?offset=-1", Value::Null, "non-negative"),
        ("GET", "jobs/messages?offset=1", Value::Null, "only to streams"),
    ] {
        let answer = api.expect(400, method, &format!("/api/queues/%2F/{path}"), body);
        assert!(answer["reason"].as_str().unwrap().contains(reason), "{path}: {answer}");
    }
    let outsider = api.new_user("outsider", "management", Some("^jobs$"));
    outsider.get("/api/queues/%2F/jobs/messages");
    outsider.expect(401, "GET", &format!("{LOG}/messages"), Value::Null);
}

#[test]
fn offsets_and_lag_appear_in_the_api_and_the_metrics() {
    let (broker, api) = single();
    declare(&api);
    let mut client = broker.client();
    client.select_confirms();
    (0..100).for_each(|_| client.publish("log", "x".repeat(100)));
    client.await_confirms().unwrap();
    let arguments = FieldTable::new().with("x-stream-offset", "first").with("x-stream-offset-name", "audit");
    client.call(basic::Qos { prefetch_count: 1, ..Default::default() }).unwrap();
    client.call(basic::Consume { queue: short("log"), arguments, ..Default::default() }).unwrap();
    let mut acknowledge = || {
        let tag = client.next_delivery(Instant::now() + PATIENCE).unwrap().delivery_tag;
        client.ack(tag, false);
    };
    acknowledge();
    let stored = json!([{"name": "audit", "offset": 1, "lag": 99}]);
    await_true("the offset is stored", || api.get(LOG)["stream"]["stored_offsets"] == stored);
    assert_eq!(
        api.get("/api/queues?columns=type,messages,stream.next_offset,stream.max_lag"),
        json!([{"type": "stream", "messages": 100, "stream": {"next_offset": 100, "max_lag": 99}}])
    );

    let policy = json!({"pattern": "", "apply-to": "streams", "definition": {"max-length-bytes": 1}});
    api.expect(201, "PUT", "/api/policies/%2F/short", policy);
    await_true("retention has applied", || api.get(LOG)["stream"]["first_offset"].as_u64() > Some(50));
    acknowledge();
    let first = offsets(&api, "offset=0")[0].as_u64().unwrap();
    for (name, value) in [("first_offset", first), ("next_offset", 100), ("readers_overtaken_total", 1)] {
        let line = format!("understudy_stream_{name}{{queue=\"log\",vhost=\"/\"}} {value}\n");
        await_true(&line, || broker.http("/metrics").unwrap().contains(&line));
    }
}

#[test]
fn streams_are_imported_and_exported() {
    let (_broker, api) = single();
    let file = json!({
        "vhosts": [{"name": "logs", "metadata": {"default_queue_type": "stream"}}],
        "queues": [
            {"vhost": "/", "name": "a", "type": "stream", "arguments": {"x-max-age": "7D", "x-initial-cluster-size": 3}},
            {"vhost": "logs", "name": "b"},
        ],
    });
    api.expect(204, "POST", "/api/definitions", file);
    let exported = api.get("/api/definitions");
    assert_eq!(column(&exported["queues"], "type"), json!(["stream", "stream"]));
    assert_eq!(exported["queues"][0]["arguments"]["x-max-age"], "7D");
    api.expect(204, "POST", "/api/definitions", exported);
    assert_eq!(column(&api.get("/api/queues"), "type"), json!(["stream", "stream"]));
}
