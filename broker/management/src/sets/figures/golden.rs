//! The exact text of merged answers, including those of sets that run another release.

use serde_json::{Value, json};

use super::*;
use crate::model::Overview;

fn merged(kind: Kind, fragments: &[Value]) -> Value {
    if kind == Kind::Queues { merged_as::<QueueView>(fragments) } else { merged_as::<ObjectFigures>(fragments) }
}

fn merged_as<T: Fragment>(fragments: &[Value]) -> Value {
    let mut whole: Option<Box<T>> = None;
    ["a", "b", "c"].iter().zip(fragments).for_each(|(set, it)| add_fragment(&mut whole, set, received(it)));
    (*whole.unwrap()).into()
}

fn overview(own: Value, other: Value) -> Value {
    let mut own: Overview = received(&own);
    own.merge(received(&other));
    own.into()
}

fn received<T: DeserializeOwned>(answer: &Value) -> T {
    serde_json::from_str(&answer.to_string()).unwrap()
}

#[track_caller]
fn check(actual: Value, expected: Value) {
    assert_eq!(actual.to_string(), expected.to_string());
}

fn with(mut object: Value, changes: Value) -> Value {
    changes.as_object().unwrap().iter().for_each(|(field, value)| object[field] = value.clone());
    object
}

/// As in release 0.1.1. Each figure is a different multiple of `n`.
fn old_queue(n: u64) -> Value {
    let samples = |sample: u64| json!({"samples": [{"sample": sample, "timestamp": 1000}]});
    json!({
        "name": "q", "vhost": "v", "node": "n", "state": "running", "type": "classic", "durable": true,
        "auto_delete": false, "exclusive": false, "arguments": {"x-max-length": 9, "x": 1.0}, "replication": "all",
        "policy": "p", "operator_policy": "o", "effective_policy_definition": {"expires": 5},
        "messages": 50 * n, "messages_ready": 30 * n, "messages_unacknowledged": 20 * n, "message_bytes": 700 * n,
        "messages_details": samples(50 * n), "messages_ready_details": samples(30 * n),
        "messages_unacknowledged_details": samples(20 * n), "dead_letters_waiting": 2 * n, "consumers": n,
        "message_stats": {"publish": 11 * n, "publish_details": {"rate": n as f64 / 10.0}},
        "oldest_message_age_seconds": 8, "consumer_details": [old_consumer()],
    })
}

fn old_consumer() -> Value {
    json!({
        "consumer_tag": "c", "ack_required": true, "exclusive": false, "active": true, "activity_status": "up",
        "prefetch_count": 20, "messages_unacknowledged": 20, "arguments": {}, "queue": {"name": "q", "vhost": "v"},
        "channel_details": {"number": 1, "peer_host": null},
    })
}

/// With every field of this release, and some of a later one.
fn queue(n: u64) -> Value {
    let rate = |tenths: u64| (tenths * n) as f64 / 10.0;
    let added = json!({
        "recent_rates": {
            "publish": rate(1), "deliver": rate(20), "ack": rate(30), "redeliver": rate(2), "no_ack": rate(4),
            "get": rate(5), "later": n,
        },
        "diagnosis": {"reason": "Later", "severity": "ok", "message": "Text.", "later": 1},
        "consumer_details": [consumer()], "later": 1,
    });
    with(old_queue(n), added)
}

fn consumer() -> Value {
    let added = json!({
        "consumer_timeout": 0, "client_name": null, "deliver_rate": 2.0, "ack_rate": 3.0, "requeue_rate": 0.0,
        "stalled_seconds": 1, "limited_by": null, "has_selector": false, "lag": null, "stuck": false, "later": [null],
    });
    with(old_consumer(), added)
}

fn summary(set: &str, n: u64) -> Value {
    json!({
        "set": set, "node": "n", "state": "running", "messages": 50 * n, "messages_ready": 30 * n,
        "messages_unacknowledged": 20 * n, "message_bytes": 700 * n, "consumers": n,
    })
}

fn draining(rate: &str, seconds: u64) -> Value {
    let message = format!("The backlog is shrinking by {rate}/s, and will be gone in about {seconds} s.");
    json!({"reason": "Draining", "severity": "info", "message": message})
}

#[test]
fn a_single_fragment_keeps_every_field_except_its_set() {
    for queue in [old_queue(1), queue(1), with(queue(1), json!({"policy": null, "stream": {"first_time_ms": null}}))] {
        let fragment = with(queue.clone(), json!({"set": "a"}));
        check(merged(Kind::Queues, &[fragment]), with(queue, json!({"fragments": [summary("a", 1)]})));
    }
}

#[test]
fn figures_are_summed_and_settings_and_unknown_fields_come_from_the_first_fragment() {
    let age = || json!({"oldest_message_age_seconds": 9, "oldest_message_age_is_lower_bound": true});
    let second = with(with(queue(2), age()), json!({"policy": "other", "later": 7, "latest": 1}));
    let changes = json!({
        "consumer_details": [consumer(), consumer()], "diagnosis": draining("9.9", 10),
        "fragments": [summary("a", 1), summary("b", 2)],
    });
    check(merged(Kind::Queues, &[queue(1), second]), with(with(queue(3), age()), changes));
}

#[test]
fn a_queue_has_a_diagnosis_if_its_first_fragment_has_one() {
    let both = json!({"recent_rates": queue(1)["recent_rates"], "fragments": [summary("a", 1), summary("b", 1)]});
    let changes = json!({"consumer_details": [old_consumer(), consumer()]});
    check(merged(Kind::Queues, &[old_queue(1), queue(1)]), with(with(old_queue(2), both.clone()), changes));
    let judged = with(old_consumer(), json!({"stuck": false}));
    let changes = json!({"consumer_details": [consumer(), judged], "diagnosis": draining("3.3", 19)});
    check(merged(Kind::Queues, &[queue(1), old_queue(1)]), with(with(queue(2), both), changes));
}

#[test]
fn missing_fields_stay_absent_and_are_null_in_the_summaries() {
    let summary = |set: &str, state: Option<&str>, messages: Option<u64>| {
        json!({
            "set": set, "node": null, "state": state, "messages": messages, "messages_ready": null,
            "messages_unacknowledged": null, "message_bytes": null, "consumers": null,
        })
    };
    let fragments =
        [json!({}), json!({"messages": u64::MAX, "consumers": null}), json!({"messages": 1, "state": "paused"})];
    let summaries =
        [summary("a", None, None), summary("b", None, Some(u64::MAX)), summary("c", Some("paused"), Some(1))];
    let expected = json!({"messages": u64::MAX, "consumers": null, "state": "paused", "fragments": summaries});
    check(merged(Kind::Queues, &fragments), expected);
}

#[test]
fn vhosts_exchanges_and_bindings_sum_only_their_figures() {
    let vhost = |n: u64, nodes: Value| {
        json!({
            "name": "v", "tags": ["t"], "description": null, "messages": 3 * n, "messages_ready": 2 * n,
            "messages_unacknowledged": n, "message_stats": {"ack": 4 * n}, "memory_bytes": 5 * n,
            "memory_by_use": {"queues": 6 * n}, "stored_bytes": 7 * n, "cluster_state": nodes,
        })
    };
    let copies = [vhost(1, json!({"a": "running"})), vhost(2, json!({"b": "running"}))];
    check(merged(Kind::Vhosts, &copies), vhost(3, json!({"a": "running", "b": "running"})));
    let exchange = |n: u64| json!({"name": "e", "arguments": {"x": 1}, "messages_delayed": n});
    check(merged(Kind::Exchanges, &[exchange(1), json!({}), exchange(2)]), exchange(3));
    check(merged(Kind::Bindings, &["a", "b"].map(|set| json!({"set": set, "source": "e"}))), json!({"source": "e"}));
}

#[test]
fn an_overview_sums_the_figures_and_describes_the_answering_set() {
    let part = |n: usize, text: &str| {
        json!({
            "product_name": text, "product_version": text, "management_version": text, "rabbitmq_version": text,
            "cluster_name": text, "node": text, "set": text, "rates_mode": text, "disable_stats": false,
            "exchange_types": [{"name": text}], "later": text.len(), "message_stats": {"ack": n, "later": 2 * n},
            "queue_totals": {"messages_details": {"rate": -(n as f64), "samples": [{"sample": n, "timestamp": 9}]}},
            "object_totals": {"queues": 3 * n}, "listeners": vec![json!({"port": 1}); n],
            "contexts": vec![json!({"port": "2"}); n],
        })
    };
    let newer = |part, n: u64| with(part, json!({"churn_rates": {"queue_created": n}, "xa_branches_overdue": n}));
    check(overview(part(1, "own"), part(2, "other")), part(3, "own"));
    check(overview(part(1, "own"), newer(part(2, "other"), 2)), newer(part(3, "own"), 2));
    check(overview(newer(part(1, "own"), 1), newer(json!({}), 2)), newer(part(1, "own"), 3));
}

#[test]
fn an_exclusive_queue_names_its_owner_in_whichever_set_that_is() {
    let owner = json!({"name": "client", "peer_host": "::1", "peer_port": 4000});
    for place in 0..3 {
        let mut fragments = [1, 2, 3].map(queue);
        fragments[place]["owner_pid_details"] = owner.clone();
        assert_eq!(merged(Kind::Queues, &fragments)["owner_pid_details"], owner);
    }
}
