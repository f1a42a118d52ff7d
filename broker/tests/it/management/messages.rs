//! Publishing, getting and browsing.

use serde_json::{Value, json};

use super::http::{Api, column};
use super::single;

fn publish(api: &Api, routing_key: &str, payload: &str, properties: Value) -> Value {
    let body =
        json!({"routing_key": routing_key, "payload": payload, "payload_encoding": "string", "properties": properties});
    api.expect(200, "POST", "/api/exchanges/%2F/amq.default/publish", body)["routed"].clone()
}

fn get(api: &Api, ackmode: &str) -> Value {
    api.expect(200, "POST", "/api/queues/%2F/jobs/get", json!({"count": 9, "ackmode": ackmode, "encoding": "auto"}))
}

#[test]
fn browsing_changes_nothing_and_getting_settles_as_asked() {
    let (_broker, api) = single();
    api.expect(201, "PUT", "/api/queues/%2F/jobs", json!({"durable": true}));
    let properties = json!({"content_type": "text/plain", "delivery_mode": 2, "headers": {"n": [1, {"é": true}]}});
    assert_eq!(publish(&api, "jobs", "één", properties.clone()), true);
    assert_eq!(publish(&api, "jobs", "two", json!({})), true);
    assert_eq!(publish(&api, "nowhere", "three", json!({})), false);

    let first = api.get("/api/queues/%2F/jobs/messages?count=1&truncate=3");
    let item = &first["items"][0];
    assert_eq!([&item["payload"], &item["truncated"], &item["properties"]], [&json!("é"), &json!(true), &properties]);
    let rest = api.get(&format!("/api/queues/%2F/jobs/messages?after={}", first["next"].as_str().unwrap()));
    assert_eq!((column(&rest["items"], "payload"), &rest["next"]), (json!(["two"]), &Value::Null));

    assert_eq!(column(&get(&api, "ack_requeue_true"), "redelivered"), json!([false, false]));
    let taken = get(&api, "ack_requeue_false");
    assert_eq!(
        [column(&taken, "payload"), column(&taken, "redelivered")],
        [json!(["één", "two"]), json!([true, true])]
    );
    assert_eq!(get(&api, "ack_requeue_false"), json!([]));
}

#[test]
fn a_large_message_is_read_back_from_the_log_after_a_restart() {
    let (mut broker, api) = single();
    api.expect(201, "PUT", "/api/queues/%2F/jobs", json!({"durable": true}));
    let payload: String = (0..300_000).map(|number| format!("{number:08}")).collect();
    assert_eq!(publish(&api, "jobs", &payload, json!({"delivery_mode": 2})), true);
    broker.kill();
    broker.restart();
    broker.await_ready();

    let item = &api.get("/api/queues/%2F/jobs/messages?truncate=600000")["items"][0];
    assert!(item["payload"] == payload[..600_000] && item["payload_bytes"] == payload.len());
    assert!(get(&api, "ack_requeue_false")[0]["payload"] == payload);
}

#[test]
fn a_full_queue_refuses_a_publish_and_a_delayed_message_is_counted() {
    let (_broker, api) = single();
    api.expect(
        201,
        "PUT",
        "/api/queues/%2F/jobs",
        json!({"arguments": {"x-max-length": 0, "x-overflow": "reject-publish"}}),
    );
    api.expect(400, "POST", "/api/exchanges/%2F//publish", json!({"routing_key": "jobs", "payload": ""}));

    let delayed = json!({"type": "x-delayed-message", "durable": true, "arguments": {"x-delayed-type": "fanout"}});
    api.expect(201, "PUT", "/api/exchanges/%2F/later", delayed);
    let message = json!({"routing_key": "", "payload": "", "properties": {"headers": {"x-delay": 3_600_000}}});
    api.expect(200, "POST", "/api/exchanges/%2F/later/publish", message);
    assert_eq!(api.get("/api/exchanges/%2F/later")["messages_delayed"], 1);
    assert_eq!(column(&api.get("/api/queues"), "name"), json!(["jobs"]));
}
