//! Why a queue is growing: its diagnosis, consumers, unacknowledged messages, history and oldest message.

use std::cell::RefCell;
use std::fs;
use std::time::Instant;

use serde_json::{Value, json};

use super::http::{Api, column};
use super::{listen, single};
use crate::harness::{Cluster, PATIENCE, await_some, await_true};

const JOBS: &str = "/api/queues/%2F/jobs";

/// In seconds, and whether that is a lower bound.
fn age(api: &Api) -> (u64, bool) {
    let queue = api.get(JOBS);
    (queue["oldest_message_age_seconds"].as_u64().unwrap(), queue["oldest_message_age_is_lower_bound"] == true)
}

fn points(api: &Api, path: &str) -> Vec<Value> {
    api.get(&format!("{path}/history"))["points"].as_array().unwrap().clone()
}

#[test]
fn held_messages_are_listed_with_their_holders() {
    let (broker, api) = single();
    let (mut getter, mut worker) = (broker.client(), broker.client());
    getter.select_confirms();
    // More than one slice of deliveries from another queue precedes the getter's.
    for (queue, count) in [("other", 5000), ("jobs", 5)] {
        getter.declare(queue).unwrap();
        (0..count).for_each(|_| getter.publish(queue, "x"));
    }
    getter.await_confirms().unwrap();
    assert_eq!(api.get(JOBS)["diagnosis"]["reason"], "NoConsumers");
    getter.consume("other", 0).unwrap();
    (0..5000).for_each(|_| assert!(getter.next_delivery(Instant::now() + PATIENCE).is_some()));
    getter.get("jobs", false).unwrap();
    worker.consume("jobs", 2).unwrap();
    let tags = [(); 2].map(|()| worker.next_delivery(Instant::now() + PATIENCE).unwrap().delivery_tag);

    let consumer = api.get(JOBS)["consumer_details"][0].clone();
    assert_eq!((&consumer["limited_by"], &consumer["ack_rate"]), (&json!("prefetch"), &json!(0.0)));
    let held = api.get(&format!("{JOBS}/unacked"));
    assert_eq!(column(&held, "delivery_tag"), json!([1, 2, 5001]));
    assert_eq!(column(&held, "consumer_tag"), json!([consumer["consumer_tag"], consumer["consumer_tag"], null]));
    assert_eq!(held[0]["channel_name"], consumer["channel_details"]["name"]);
    assert_eq!(held[2]["id"], api.get(&format!("{JOBS}/messages"))["items"][0]["id"]);
    worker.ack(tags[1], true);
    await_true("the consumer has a rate", || api.get(JOBS)["consumer_details"][0]["ack_rate"].as_f64() > Some(0.0));
    api.expect(404, "GET", "/api/queues/%2F/absent/unacked", Value::Null);
}

#[test]
#[ignore = "slow; `make statistics-recovery` runs it"]
fn ages_survive_a_restart_unless_their_file_is_damaged_or_from_another_log() {
    let mut brokers = [(); 2].map(|()| {
        let (broker, api) = single();
        broker.client().publishing_to("jobs").publish_confirmed("jobs", "x").unwrap();
        (broker, api)
    });
    let files = brokers.each_ref().map(|(broker, _)| broker.settings.data.join(".message-times"));
    let [saved, foreign] = files.each_ref().map(|file| await_some("the times are saved", || fs::read(file).ok()));
    let (broker, api) = &mut brokers[0];
    let (before, _) = age(api);
    assert!(before > 0);
    let mut damaged = saved.clone();
    damaged[saved.iter().rposition(u8::is_ascii_digit).unwrap()] ^= 1;
    for (content, is_valid) in [(saved, true), (damaged, false), (foreign, false)] {
        broker.kill();
        fs::write(&files[0], content).unwrap();
        broker.restart();
        broker.await_ready();
        let (after, is_lower_bound) = age(api);
        assert_eq!(is_lower_bound, !is_valid);
        assert!(!is_valid || after >= before, "{before} s became {after} s");
    }
}

#[test]
#[ignore = "slow; `make statistics-recovery` runs it"]
fn a_resynchronised_backup_takes_over_with_the_history_and_the_ages() {
    let apis = RefCell::new(Vec::new());
    let mut cluster = Cluster::start_with(|settings| apis.borrow_mut().push(listen(settings)));
    let [backup, _] = cluster.backups();
    let api = &apis.into_inner()[backup];
    cluster.client().publishing_to("jobs").publish_confirmed("jobs", "x").unwrap();
    let point = await_some("the message is sampled", || points(api, JOBS).into_iter().find(|point| point[1] == 1));
    let (totals, (before, _)) = (points(api, "/api/understudy"), age(api));

    cluster.brokers[backup].kill();
    fs::remove_file(&cluster.brokers[backup].settings.log).unwrap();
    cluster.brokers[backup].restart_empty();
    cluster.brokers[backup].await_log("copied the primary's statistics");
    cluster.await_all_in_sync();
    api.expect(200, "POST", "/api/understudy/switchover", json!({"to": cluster.name(backup)}));
    assert!(points(api, JOBS).contains(&point));
    assert!(points(api, "/api/understudy").starts_with(&totals));
    assert!(matches!(age(api), (after, false) if after >= before), "{:?}", age(api));
    let text = cluster.understudy(&["queue", "diagnose", "jobs"]).unwrap();
    assert!(
        text.starts_with("The queue has 1 message ready and no consumers.") && text.contains("PUBLISHED"),
        "{text}"
    );
    assert_eq!(cluster.understudy(&["queue", "unacked", "jobs"]).unwrap(), "no unacknowledged messages\n");

    api.expect(204, "DELETE", JOBS, Value::Null);
    api.expect(201, "PUT", JOBS, json!({"durable": true}));
    assert!(points(api, JOBS).iter().all(|new| new[0].as_u64() > point[0].as_u64()));
}
