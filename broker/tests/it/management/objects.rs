//! Queues, exchanges, bindings, connections and their figures.

use serde_json::{Value, json};

use super::http::column;
use super::single;
use crate::harness::{PATIENCE, await_some};

#[test]
fn a_queue_reports_its_depth_traffic_consumers_and_policy() {
    let (broker, api) = single();
    api.expect(201, "PUT", "/api/policies/%2F/short", json!({"pattern": "^j", "definition": {"max-length": 9}}));
    api.expect(201, "PUT", "/api/operator-policies/%2F/cap", json!({"pattern": "", "definition": {"max-length": 7}}));
    let mut client = broker.client().publishing_to("jobs");
    (0..5).for_each(|_| client.publish_confirmed("jobs", "body").unwrap());
    client.consume("jobs", 2).unwrap();
    let deadline = std::time::Instant::now() + PATIENCE;
    let first = client.next_delivery(deadline).unwrap();
    client.ack(first.delivery_tag, false);
    (0..2).for_each(|_| _ = client.next_delivery(deadline).unwrap());

    let columns = "messages,messages_ready,messages_unacknowledged,consumers,policy,operator_policy,\
                   effective_policy_definition,message_stats.publish,message_stats.deliver_get,message_stats.ack";
    let expected = json!({
        "messages": 4, "messages_ready": 2, "messages_unacknowledged": 2, "consumers": 1,
        "policy": "short", "operator_policy": "cap", "effective_policy_definition": {"max-length": 7},
        "message_stats": {"publish": 5, "deliver_get": 3, "ack": 1},
    });
    assert_eq!(api.get(&format!("/api/queues/%2F/jobs?columns={columns}")), expected);
    assert_eq!(api.get("/api/queues/%2F/jobs")["consumer_details"][0]["prefetch_count"], 2);
    assert_eq!(column(&api.get("/api/channels"), "messages_unacknowledged"), json!([2]));
    assert_eq!(api.get("/api/overview")["message_stats"]["publish"], 5);

    let labels = r#"{queue="jobs",vhost="/"}"#;
    broker.await_metric(&format!("queue_messages_ready{labels}"), 2);
    broker.await_metric(&format!("queue_acknowledged_total{labels}"), 1);
    let age = || api.get("/api/queues/%2F/jobs")["oldest_message_age_seconds"].as_u64();
    await_some("the oldest message is a second old", || age().filter(|age| *age >= 1));
}

#[test]
fn only_the_deepest_queues_have_metrics() {
    let broker = crate::harness::Single::start_with(|settings| settings.extra.push("--queue-metrics=1".to_owned()));
    let mut client = broker.client();
    ["first", "deep\"\\", "last"].into_iter().for_each(|name| _ = client.declare(name).unwrap());
    client.select_confirms();
    client.publish_confirmed("deep\"\\", "body").unwrap();
    broker.await_metric(r#"queue_messages_ready{queue="deep\"\\",vhost="/"}"#, 1);
    assert_eq!(broker.metric("queues_without_metrics"), Some(2));
}

#[test]
fn lists_are_filtered_sorted_and_paged_across_slices() {
    let (broker, api) = single();
    let mut client = broker.client();
    (0..600).for_each(|number| client.declare_no_wait(&format!("q{number:03}")));
    client.select_confirms();
    client.publish_confirmed("q599", "body").unwrap();

    assert_eq!(api.get("/api/queues").as_array().unwrap().len(), 600);
    let page = api.get("/api/queues/%2F/?page=2&page_size=2&name=%5EQ1&use_regex=true&columns=name");
    let expected = json!({
        "items": [{"name": "q102"}, {"name": "q103"}],
        "page": 2, "page_size": 2, "page_count": 50, "item_count": 2, "filtered_count": 100, "total_count": 600,
    });
    assert_eq!(page, expected);
    assert_eq!(api.get("/api/queues?page=1&sort=messages&sort_reverse=true")["items"][0]["name"], "q599");
}

#[test]
fn a_binding_is_found_and_deleted_at_its_location() {
    let (_broker, api) = single();
    api.expect(201, "PUT", "/api/queues/%2F/q", Value::Null);
    api.expect(201, "PUT", "/api/exchanges/%2F/x", json!({"type": "topic"}));
    api.expect(204, "PUT", "/api/exchanges/%2F/x", json!({"type": "topic"}));
    api.expect(400, "PUT", "/api/exchanges/%2F/x", json!({"type": "fanout"}));
    let between = "/api/bindings/%2F/e/x/q/q";
    api.expect(201, "POST", between, json!({"routing_key": "a/b ~#"}));
    api.expect(201, "POST", between, json!({"routing_key": "a/b ~#", "arguments": {"n": 1}}));
    assert_eq!(column(&api.get("/api/queues/%2F/q/bindings"), "source"), json!(["", "x", "x"]));
    assert_eq!(api.get("/api/bindings"), api.get("/api/queues/%2F/q/bindings"));

    let key = api.get(between)[1]["properties_key"].as_str().unwrap().replace('%', "%25");
    api.expect(204, "DELETE", &format!("{between}/{key}"), Value::Null);
    api.expect(404, "DELETE", &format!("{between}/{key}"), Value::Null);
    assert_eq!(column(&api.get(between), "arguments"), json!([{}]));
}

#[test]
fn a_connection_is_closed_with_a_reason_even_at_the_connection_limit() {
    let (broker, api) = single();
    let mut client = broker.client().publishing_to("jobs");
    client.publish_confirmed("jobs", "body").unwrap();
    client.get("jobs", false).unwrap();
    api.expect(204, "PUT", "/api/vhost-limits/%2F/max-connections", json!({"value": 1}));
    api.expect(201, "PUT", "/api/queues/%2F/another", Value::Null);

    let name = api.get("/api/connections")[0]["name"].as_str().unwrap().replace(' ', "%20").replace('>', "%3E");
    api.with_header("X-Reason: maintenance").expect(204, "DELETE", &format!("/api/connections/{name}"), Value::Null);
    let end = client.await_ended().to_string();
    assert!(end.contains("CONNECTION_FORCED - maintenance"), "{end}");
    assert_eq!(api.get("/api/connections"), json!([]));
    assert_eq!(api.get("/api/queues/%2F/jobs")["messages_ready"], 1);
}

#[test]
fn settings_are_exported_imported_and_kept_over_a_restart() {
    let (mut broker, api) = single();
    api.expect(204, "PUT", "/api/vhosts/%2F", json!({"description": "main", "tags": "a,b"}));
    api.expect(201, "PUT", "/api/vhosts/shop", json!({"description": "old", "default_queue_type": "quorum"}));
    api.expect(204, "PUT", "/api/vhosts/shop", json!({"description": "new"}));
    api.expect(201, "PUT", "/api/queues/shop/orders", json!({"durable": true}));
    let exported = api.get("/api/definitions");
    api.expect(204, "DELETE", "/api/vhosts/shop", Value::Null);
    api.expect(404, "GET", "/api/queues/shop", Value::Null);
    api.expect(204, "POST", "/api/definitions/%2F", exported.clone());
    assert_eq!(api.get("/api/queues?columns=vhost,name"), json!([{"vhost": "/", "name": "orders"}]));
    api.expect(204, "DELETE", "/api/queues/%2F/orders", Value::Null);
    api.expect(204, "POST", "/api/definitions", exported.clone());

    broker.kill();
    broker.restart();
    broker.await_ready();
    assert_eq!(api.get("/api/definitions"), exported);
    assert_eq!(column(&api.get("/api/vhosts"), "description"), json!(["main", "new"]));
    assert_eq!(api.get("/api/queues/shop/orders")["type"], "quorum");
}
