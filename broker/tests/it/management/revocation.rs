//! The effect of revoked permissions, and the user that is logged for a change.

use serde_json::{Value, json};
use understudy_protocol::ClientConfig;

use super::http::{Api, column};
use super::single;
use crate::harness::{Client, await_true};

#[test]
fn a_consumer_is_cancelled_when_its_user_may_no_longer_read_its_queue() {
    let (broker, api) = single();
    api.new_user("leaver", "", Some(".*"));
    let config = ClientConfig { user: "leaver".into(), password: "secret".into(), ..ClientConfig::default() };
    let mut clients = ["payroll", "public"].map(|queue| {
        let mut client = Client::connect(broker.amqp(), config.clone()).unwrap();
        client.declare(queue).unwrap();
        client.consume_without_ack(queue).unwrap();
        client
    });
    api.expect(204, "PUT", "/api/permissions/%2F/leaver", json!({"configure": ".*", "write": "", "read": "^public$"}));
    assert_eq!(column(&api.get("/api/queues"), "consumers"), json!([0, 1]));
    assert!(clients[0].declare("payroll").is_ok(), "the channel stays open");
    api.expect(204, "DELETE", "/api/permissions/%2F/leaver", Value::Null);
    api.expect(200, "POST", "/api/exchanges/%2F//publish", json!({"routing_key": "public", "payload": "x"}));
    assert_eq!(api.get("/api/queues/%2F/public?columns=consumers,messages"), json!({"consumers": 0, "messages": 1}));
}

/// Sends one message through each exchange to the queue `ledger`, where it expires and goes to the queue `own`.
fn dead_letter_through(api: &Api, exchanges: &[&str]) {
    let arguments = json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "own"});
    let queues = json!({"queues": [{"name": "own"}, {"name": "ledger", "arguments": arguments}]});
    api.expect(204, "POST", "/api/definitions", queues);
    for exchange in exchanges {
        api.expect(201, "PUT", &format!("/api/exchanges/%2F/{exchange}"), json!({"type": "fanout"}));
        api.expect(201, "POST", &format!("/api/bindings/%2F/e/{exchange}/q/ledger"), json!({}));
        let message = json!({"routing_key": "k", "payload": "x", "properties": {"expiration": "0"}});
        api.expect(200, "POST", &format!("/api/exchanges/%2F/{exchange}/publish"), message);
    }
    await_true("the messages expire", || api.get("/api/queues/%2F/own")["messages"] == exchanges.len());
}

#[test]
fn a_redrive_needs_write_permission_on_the_original_exchange() {
    let (_broker, api) = single();
    let user = api.new_user("app", "management", Some(r"^own$|^amq\.default$"));
    dead_letter_through(&api, &["payments"]);
    let path = "/api/queues/%2F/own/redrive";
    let cursor = json!({"cursor": user.expect(200, "POST", path, json!({}))["cursor"]});
    assert!(user.expect(401, "POST", path, cursor.clone())["reason"].as_str().unwrap().contains("exchange 'payments'"));
    assert_eq!(api.get("/api/queues/%2F/ledger")["messages"], 0);
    assert_eq!(api.expect(200, "POST", path, cursor)["moved"], 1);
}

#[test]
fn a_change_over_http_is_logged_with_its_user() {
    let (broker, api) = single();
    api.new_user("alice", "administrator", None).expect(201, "PUT", "/api/vhosts/shop", json!({}));
    broker.await_log("add vhost 'shop'");
    let log = broker.log();
    let line = log.lines().find(|line| line.contains("add vhost 'shop'")).unwrap();
    assert!(line.contains("alice") && line.contains("127.0.0.1"), "{line}");
}

#[test]
fn a_redrive_that_is_checked_in_slices_still_checks_its_last_message() {
    let (_broker, api) = single();
    let user = api.new_user("app", "management", Some(r"^(?:([\w-]+\.?)+(?<=\.dlq)$|own|amq\.|orders)"));
    dead_letter_through(&api, &["orders.eu-west.a1", "orders.eu-west.a2", "orders.eu-west.a3", "payments"]);
    let redrive = |status, selection| {
        let path = "/api/queues/%2F/own/redrive";
        user.expect(status, "POST", path, json!({"cursor": user.expect(200, "POST", path, selection)["cursor"]}))
    };
    assert!(redrive(401, json!({}))["reason"].as_str().unwrap().contains("exchange 'payments'"));
    assert_eq!(redrive(200, json!({"count": 3}))["moved"], 3);
}
