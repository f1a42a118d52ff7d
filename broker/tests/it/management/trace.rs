//! Tracing a message's route.

use serde_json::{Value, json};

use super::http::column;
use super::single;

#[test]
fn a_trace_predicts_the_publish_and_changes_nothing() {
    let (_broker, api) = single();
    let create = |method, path: &str, body| api.expect(201, method, &format!("/api/{path}"), body);
    create("PUT", "exchanges/%2F/in", json!({"type": "topic", "arguments": {"alternate-exchange": "amq.fanout"}}));
    for queue in ["eu", "rest", "urgent"] {
        create("PUT", &format!("queues/%2F/{queue}"), json!({}));
    }
    create("POST", "bindings/%2F/e/in/q/eu", json!({"routing_key": "order.eu"}));
    create("POST", "bindings/%2F/e/in/e/amq.headers", json!({"routing_key": "order.*"}));
    create("POST", "bindings/%2F/e/amq.headers/q/urgent", json!({"arguments": {"level": 1}}));
    create("POST", "bindings/%2F/e/amq.fanout/q/rest", json!({}));
    create("POST", "bindings/%2F/e/amq.fanout/e/in", json!({}));
    let trace = |body| api.expect(200, "POST", "/api/exchanges/%2F/in/trace", body);
    let filled = || -> Vec<&str> {
        let get = json!({"count": 9, "ackmode": "ack_requeue_false"});
        let has_any =
            |it: &&str| api.expect(200, "POST", &format!("/api/queues/%2F/{it}/get"), get.clone()) != json!([]);
        ["eu", "rest", "urgent"].into_iter().filter(has_any).collect()
    };
    for (key, headers, queues, vias) in [
        ("order.eu", json!({"level": 1}), vec!["eu", "urgent"], vec!["binding"; 3]),
        ("order.us", json!({}), vec![], vec!["binding", "none"]),
        ("other", json!({}), vec!["rest"], vec!["alternate", "binding", "binding"]),
        ("other", json!({"BCC": ["order.eu"]}), vec!["eu"], vec!["binding", "binding", "none"]),
    ] {
        let traced = trace(json!({"routing_key": key, "headers": headers}));
        assert_eq!((&traced["queues"], column(&traced["steps"], "via")), (&json!(queues), json!(vias)), "{traced}");
        assert_eq!(filled(), [""; 0]);
        let message = json!({"routing_key": key, "payload": "", "properties": {"headers": headers}});
        api.expect(200, "POST", "/api/exchanges/%2F/in/publish", message);
        assert_eq!(filled(), queues);
    }

    create(
        "PUT",
        "policies/%2F/p",
        json!({"pattern": "^eu", "definition": {"max-length": 0, "overflow": "reject-publish"}}),
    );
    let full = trace(json!({"routing_key": "order.eu"}));
    assert!(full["queues"] == json!([]) && full["notes"].to_string().contains("'eu' is full"), "{full}");
    create("PUT", "policies/%2F/drop", json!({"pattern": "^rest", "definition": {"max-length": 0}}));
    assert!(trace(json!({"routing_key": "other"}))["notes"].to_string().contains("its oldest message"));
    for properties in [json!({"expiration": "soon"}), json!({"delivery_mode": 7})] {
        api.expect(400, "POST", "/api/exchanges/%2F/in/trace", json!({"properties": properties}));
    }
    api.expect(404, "POST", "/api/exchanges/%2F/absent/trace", Value::Null);
    api.new_user("anna", "management", Some("^$")).expect(401, "POST", "/api/exchanges/%2F/in/trace", Value::Null);
}
