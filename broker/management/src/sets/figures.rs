//! Adds up the figures that several sets report for one object.

use serde_json::{Map, Value, json};

use super::scope::Kind;

/// The fields of queues, exchanges and virtual hosts that are sums over the sets.
const SUMMED: [&str; 17] = [
    "messages",
    "messages_ready",
    "messages_unacknowledged",
    "messages_details",
    "messages_ready_details",
    "messages_unacknowledged_details",
    "messages_delayed",
    "message_bytes",
    "memory_bytes",
    "memory_by_use",
    "stored_bytes",
    "message_stats",
    "dead_letters_waiting",
    "consumers",
    "consumer_details",
    "recent_rates",
    "cluster_state",
];

const OF_FRAGMENT: [&str; 7] =
    ["node", "state", "messages", "messages_ready", "messages_unacknowledged", "message_bytes", "consumers"];

const AGE: &str = "oldest_message_age_seconds";

const SUMMED_IN_OVERVIEW: [&str; 7] =
    ["message_stats", "churn_rates", "queue_totals", "object_totals", "listeners", "contexts", "xa_branches_overdue"];

/// Adds one set's copy of an object in a spread virtual host. `whole` is null at first. Settings come from the first copy.
pub(super) fn add_fragment(kind: Kind, whole: &mut Value, set: &str, fragment: Value) {
    let Value::Object(mut fragment) = fragment else { return };
    fragment.remove("set");
    let mut summary = json!({"set": set});
    OF_FRAGMENT.iter().for_each(|field| summary[field] = fragment.get(*field).cloned().unwrap_or_default());
    if whole.is_null() {
        *whole = fragment.into();
    } else {
        let oldest = whole[AGE].as_u64().max(fragment.get(AGE).and_then(Value::as_u64));
        oldest.into_iter().for_each(|age| whole[AGE] = age.into());
        // One fragment is enough for these.
        for (field, value) in [("state", json!("paused")), ("oldest_message_age_is_lower_bound", json!(true))] {
            if fragment.get(field) == Some(&value) {
                whole[field] = value;
            }
        }
        add_fields(whole, fragment, &SUMMED);
        if whole.get("diagnosis").is_some() {
            crate::model::diagnosis::add(whole);
        }
    }
    if kind == Kind::Queues {
        add(&mut whole["fragments"], json!([summary]));
        explain_partial_pause(whole);
    }
}

/// A set that was added later, or that missed the request, still delivers.
fn explain_partial_pause(queue: &mut Value) {
    let running = queue["fragments"].as_array().into_iter().flatten().filter(|it| it["state"] != "paused");
    let sets: String = running.filter_map(|it| it["set"].as_str()).collect::<Vec<&str>>().join(", ");
    if queue["diagnosis"]["reason"] == "Paused" && !sets.is_empty() {
        queue["diagnosis"]["message"] = format!("The queue is only partly paused. It still delivers in {sets}.").into();
        queue["diagnosis"]["remedy"] = "Pause it again to stop all fragments, or resume it.".into();
    }
}

pub(super) fn add_overview(whole: &mut Value, other: Value) {
    if let (Some(Value::Array(sum)), Value::Array(other)) = (whole.get_mut("points"), &other["points"]) {
        add_points(sum, other);
    }
    if let Value::Object(other) = other {
        add_fields(whole, other, &SUMMED_IN_OVERVIEW);
    }
}

fn add_fields(whole: &mut Value, mut other: Map<String, Value>, fields: &[&str]) {
    for (field, value) in fields.iter().filter_map(|field| other.remove_entry(*field)) {
        add(&mut whole[field], value);
    }
}

/// Sums numbers, joins lists, and does both inside objects. Other values stay as they are.
fn add(sum: &mut Value, other: Value) {
    match (sum, other) {
        (sum @ Value::Null, other) => *sum = other,
        (Value::Array(sum), Value::Array(other)) => sum.extend(other),
        (Value::Object(sum), Value::Object(other)) => {
            for (field, value) in other {
                match (field == "samples", sum.entry(field).or_insert(Value::Null), value) {
                    (true, Value::Array(sum), Value::Array(other)) => add_samples(sum, other),
                    (_, sum, value) => add(sum, value),
                }
            }
        }
        (sum @ Value::Number(_), other @ Value::Number(_)) => {
            *sum = match sum.as_u64().zip(other.as_u64()) {
                Some((one, other)) => one.saturating_add(other).into(),
                // Rates have one decimal.
                None => {
                    let exact = sum.as_f64().unwrap_or(0.0) + other.as_f64().unwrap_or(0.0);
                    ((exact * 10.0).round() / 10.0).into()
                }
            }
        }
        _ => {}
    }
}

/// Sets sample at the same interval, newest first, so samples at the same position are less than one interval apart. The sum
/// ends with the shorter history, because a step in it would look like traffic.
fn add_samples(sum: &mut Vec<Value>, other: Vec<Value>) {
    sum.truncate(other.len());
    for (sum, other) in sum.iter_mut().zip(other) {
        sum.get_mut("sample").into_iter().for_each(|sample| add(sample, other["sample"].clone()));
    }
}

/// The points of a history start with their time, and are ordered by it. A gap in one set is a gap in the sum.
fn add_points(sum: &mut Vec<Value>, other: &[Value]) {
    sum.retain_mut(|point| {
        let Ok(place) = other.binary_search_by_key(&point[0].as_u64(), |it| it[0].as_u64()) else { return false };
        for (field, figure) in point.as_array_mut().into_iter().flatten().enumerate().skip(1) {
            add(figure, other[place][field].clone());
        }
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_add_up_where_every_set_has_a_point() {
        let mut whole = json!({"points": [[5, 1, 0.5], [10, 2, 0.5], [15, 3, 0.5]]});
        add_overview(&mut whole, json!({"points": [[5, 10, 1.0], [15, 30, 2.0], [20, 40, 3.0]]}));
        assert_eq!(whole, json!({"points": [[5, 11, 1.5], [15, 33, 2.5]]}));
    }

    #[test]
    fn a_fragmented_queue_is_diagnosed_as_a_whole() {
        let mut queue = Value::Null;
        for (mut fragment, reason) in [
            (json!({"messages_ready": 900}), "NoConsumers"),
            (json!({"consumers": 1, "consumer_details": [{}], "recent_rates": {"ack": 9}}), "Draining"),
            (json!({"state": "paused"}), "Paused"),
        ] {
            crate::model::diagnosis::add(&mut fragment);
            add_fragment(Kind::Queues, &mut queue, "set", fragment);
            assert_eq!(queue["diagnosis"]["reason"], reason);
        }
    }

    #[test]
    fn a_partly_paused_queue_names_the_sets_that_deliver() {
        let mut queue = Value::Null;
        for (set, state, is_partial) in [("a", "paused", false), ("b", "running", true), ("c", "paused", true)] {
            let mut fragment = json!({"state": state});
            crate::model::diagnosis::add(&mut fragment);
            add_fragment(Kind::Queues, &mut queue, set, fragment);
            assert_eq!(queue["diagnosis"]["message"].as_str().unwrap().ends_with("delivers in b."), is_partial);
        }
    }

    #[test]
    fn figures_add_up() {
        let sample = |sample, timestamp| json!({"sample": sample, "timestamp": timestamp});
        for (mut sum, other, expected) in [
            (json!(1), json!(2), json!(3)),
            (json!({"rate": 0.1}), json!({"rate": 0.2}), json!({"rate": 0.3})),
            (json!({"rate": -2.0}), json!({"rate": 0.5}), json!({"rate": -1.5})),
            (json!({"a": "running"}), json!({"b": "running"}), json!({"a": "running", "b": "running"})),
            (json!([1]), json!([2]), json!([1, 2])),
            (json!(1), json!("text"), json!(1)),
            (
                json!({"samples": [sample(3, 30), sample(2, 20), sample(1, 10)]}),
                json!({"samples": [sample(50, 31), sample(40, 21)]}),
                json!({"samples": [sample(53, 30), sample(42, 20)]}),
            ),
        ] {
            add(&mut sum, other);
            assert_eq!(sum, expected);
        }
    }

    #[test]
    fn a_fragmented_queue_has_summed_figures_the_greatest_age_and_its_own_settings() {
        let mut queue = Value::Null;
        for (set, messages, age) in [("a", 0, None), ("b", 5, Some(9)), ("c", 2, Some(4))] {
            let mut fragment = json!({"set": set, "messages": messages, "arguments": {"x-max-priority": 5}});
            age.into_iter().for_each(|age| fragment[AGE] = age.into());
            add_fragment(Kind::Queues, &mut queue, set, fragment);
        }
        let fragments = queue.as_object_mut().unwrap().remove("fragments").unwrap();
        assert_eq!(queue, json!({"messages": 7, AGE: 9, "arguments": {"x-max-priority": 5}}));
        let depths: Value = fragments.as_array().unwrap().iter().map(|it| json!([it["set"], it["messages"]])).collect();
        assert_eq!(depths, json!([["a", 0], ["b", 5], ["c", 2]]));
    }
}

#[cfg(test)]
mod golden;
