use serde_json::json;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::{AdminChange, AdminOutcome};

use super::*;
use crate::hash;
use crate::{Report, from_arguments, plan};

fn planned(file: &Value) -> Plan {
    plan(file.to_string().as_bytes(), "/", false).unwrap()
}

/// The report after the broker has accepted every change.
fn report(file: &Value) -> Report {
    let plan = planned(file);
    let outcomes = vec![AdminOutcome { kind: Kind::Changed.into(), why: String::new() }; plan.changes().len()];
    plan.report(outcomes)
}

#[track_caller]
fn assert_means(file: &Value, explicit: &Value) {
    assert_eq!(planned(file).changes(), planned(explicit).changes());
    let Report { refused, not_taken, .. } = report(file);
    assert_eq!((refused, not_taken), (Vec::new(), Vec::new()));
}

#[test]
fn omitted_and_null_fields_take_rabbitmq_defaults() {
    let explicit = json!({
        "queues": [{"name": "q", "vhost": "/", "durable": true, "auto_delete": false, "arguments": {}}],
        "exchanges": [{"name": "x", "type": "topic", "durable": true, "auto_delete": false, "internal": false}],
        "policies": [{"name": "p", "pattern": "", "apply-to": "all", "priority": 0, "definition": {"expires": 1}}],
    });
    let omitted = json!({
        "queues": [{"name": "q"}],
        "exchanges": [{"name": "x", "type": "topic"}],
        "policies": [{"name": "p", "pattern": "", "definition": {"expires": 1}}],
    });
    let null = json!({
        "queues": [{"name": "q", "vhost": null, "durable": null, "auto_delete": null, "arguments": null}],
        "exchanges": [{"name": "x", "type": "topic", "internal": null, "arguments": null}],
        "policies": [{"name": "p", "pattern": "", "apply-to": null, "priority": null, "definition": {"expires": 1}}],
        "bindings": null,
    });
    assert_means(&omitted, &explicit);
    assert_means(&null, &explicit);
}

#[test]
fn quoted_values_and_lists_of_pairs_are_read_as_meant() {
    let loose = json!({
        "vhosts": [{"name": "v", "metadata": [], "tracing": false, "limits": {"max-queues": "5"}}],
        "users": [{"name": "u", "administrator": true}],
        "queues": [
            {"name": "a", "durable": "true", "auto_delete": "False", "arguments": []},
            {"name": "b", "durable": "false", "arguments": [["x-max-length", 3]]},
        ],
        "bindings": [{"source": "x", "destination": "a", "destination_type": "queue", "arguments": []}],
        "policies": [{"name": "p", "pattern": "", "priority": "2", "definition": [["expires", 1]]}],
    });
    let strict = json!({
        "vhosts": [{"name": "v", "limits": {"max-queues": 5}}],
        "users": [{"name": "u", "tags": ["administrator"]}],
        "queues": [{"name": "a", "durable": true}, {"name": "b", "durable": false, "arguments": {"x-max-length": 3}}],
        "bindings": [{"source": "x", "destination": "a", "destination_type": "queue"}],
        "policies": [{"name": "p", "pattern": "", "priority": 2, "definition": {"expires": 1}}],
    });
    assert_means(&loose, &strict);
}

#[test]
fn an_invalid_field_is_named_and_no_password_is_quoted() {
    let report = report(&json!({
        "users": [{"nmae": "u", "password": "hunter2"}, {"name": "u", "password": 123_456}, "u:hunter2"],
        "queues": [{"name": "q", "durable": "yes"}, {"name": "r", "arguments": [1]}],
    }));
    assert_eq!(
        report.refused,
        [
            "entry 1 of 'users': field 'name' is missing",
            "user 'u': field 'password' must be a string",
            "entry 3 of 'users' must be an object",
            "queue 'q' in vhost '/': field 'durable' must be true or false",
            "queue 'r' in vhost '/': field 'arguments' must be an object",
        ]
    );
    assert_eq!(report.changed, 0);
}

#[test]
fn entries_and_fields_without_effect_are_reported_and_do_not_fail_the_import() {
    let report = report(&json!({
        "vhosts": [{"name": "v", "metadata": {"tracing": true}}],
        "users": [{"name": "u", "password": "p", "password_hash": ""}],
        "exchanges": [{"name": "", "type": "direct"}, {"name": "amq.rabbitmq.trace", "type": "topic"}],
        "queues": [{"name": "q", "autodelte": true}],
        "bindings": [
            {"source": "", "destination": "q", "destination_type": "queue", "routing_key": "q"},
            {"source": "amq.rabbitmq.log", "destination": "q", "destination_type": "queue", "routing_key": "#"},
        ],
    }));
    assert_eq!(
        report.not_taken,
        [
            "vhost 'v': field 'tracing' has no effect: it is unknown or unsupported",
            "user 'u': field 'password' has no effect: 'password_hash' takes precedence",
            "exchange '' in vhost '/' has no effect: the default exchange always exists",
            "exchange 'amq.rabbitmq.trace' in vhost '/' has no effect: this broker has no log, trace or event exchanges",
            "queue 'q' in vhost '/': field 'autodelte' has no effect: it is unknown or unsupported",
            "binding of queue 'q' to exchange '' with key 'q' in vhost '/' has no effect: every queue is already bound to the \
             default exchange by its name",
            "binding of queue 'q' to exchange 'amq.rabbitmq.log' with key '#' in vhost '/' has no effect: this broker has no \
             log, trace or event exchanges",
        ]
    );
    assert!(report.is_clean());
    assert_eq!(report.changed, 3);
}

fn queue_types(file: &Value) -> Vec<Value> {
    let queue_type = |change: AdminChange| match change.change? {
        Change::DeclareQueue(queue) => Some(from_arguments(&queue.arguments).remove(QUEUE_TYPE).unwrap_or_default()),
        _ => None,
    };
    planned(file).changes().into_iter().filter_map(queue_type).collect()
}

#[test]
fn the_default_queue_type_is_stored_and_applies_to_queues_in_the_file() {
    let file = json!({
        "vhosts": [
            {"name": "v", "metadata": {"default_queue_type": "quorum"}},
            {"name": "w", "default_queue_type": "undefined", "metadata": {"default_queue_type": "classic"}},
        ],
        "queues": [
            {"vhost": "v", "name": "untyped"},
            {"vhost": "v", "name": "argument", "type": "quorum", "arguments": {"x-queue-type": "classic"}},
            {"vhost": "v", "name": "field", "type": "classic"},
            {"vhost": "v", "name": "transient", "durable": false},
            {"vhost": "v", "name": "temporary", "auto_delete": true},
            {"vhost": "w", "name": "untyped"},
            {"vhost": "w", "name": "field", "type": "quorum"},
        ],
    });
    assert_eq!(Value::from(queue_types(&file)), json!(["quorum", "classic", "classic", null, null, null, "quorum"]));
    let stored = DefaultQueueType { vhost: "v".to_owned(), queue_type: "quorum".to_owned() };
    assert_eq!(planned(&file).changes()[1].change, Some(Change::SetDefaultQueueType(stored)));
    assert_eq!(report(&file).not_taken, [""; 0]);
    let single_vhost = json!({"metadata": {"default_queue_type": "quorum"}, "queues": [{"name": "q"}]});
    assert_eq!(queue_types(&single_vhost), ["quorum"]);
}

#[test]
fn a_stored_hash_is_reused_only_for_the_same_user_and_password() {
    let stored = |name: &str, password_hash| UserDefinition { name: name.into(), password_hash, ..Default::default() };
    let same = hash("one").unwrap();
    let expensive = same.replace("t=2", "t=4000000000");
    let stored = [stored("same", same.clone()), stored("changed", same.clone()), stored("expensive", expensive)];
    let users = [("same", "one"), ("changed", "two"), ("expensive", "one"), ("new", "one")];
    let plan = planned(&json!({"users": users.map(|(name, password)| json!({"name": name, "password": password}))}));
    let mut changes = plan.changes();
    plan.plain_passwords().reuse_stored_hashes(&mut changes, &stored);
    assert!(matches!(&changes[0].change, Some(Change::PutUser(user)) if user.password_hash == same));
    assert_eq!(changes[1..], plan.changes()[1..]);
    assert!(!format!("{plan:?}").contains("\"two\""));
}
