//! A virtual host whose state has used its share of memory, as its clients, its neighbour and an administrator see it.

use std::time::Instant;

use serde_json::json;
use understudy_protocol::{ClientConfig, FieldTable, queue};

use super::http::{Api, column};
use super::{listen, single};
use crate::harness::{Client, PATIENCE, Single, await_some, await_true, short};

const SUBSCRIBERS: usize = 1000;

/// Queues with many priorities take most of the share of `/`, so that a few hundred publishes to `amq.fanout` take the rest.
fn crowded() -> (Single, Api) {
    let mut api = None;
    let broker = Single::start_with(|settings| {
        api = Some(listen(settings));
        settings.extra.push(format!("--memory-limit={}", 256 << 20));
    });
    let mut client = broker.client().publishing_to("work");
    client.publish_confirmed("work", "task").unwrap();
    for name in (0..SUBSCRIBERS).map(|number| format!("s{number}")) {
        client.declare_no_wait(&name);
        client.call(queue::Bind { queue: short(&name), exchange: short("amq.fanout"), ..Default::default() }).unwrap();
    }
    let ballast = FieldTable::new().with("x-max-priority", 255);
    let refusal = (0..3000).find_map(|number| client.declare_with(&format!("leak{number}"), ballast.clone()).err());
    let refusal = refusal.expect("a refusal");
    assert!(refusal.code() == 406 && refusal.text().contains("MB for queues; delete unused ones"), "{refusal:?}");
    (broker, api.unwrap())
}

fn purge_subscribers(broker: &Single) -> Vec<u32> {
    let mut client = broker.client();
    (0..SUBSCRIBERS).map(|number| client.purge(&format!("s{number}")).unwrap()).collect()
}

#[test]
fn a_full_vhost_waits_alone_through_a_restart_and_its_workers_continue() {
    let (mut broker, api) = crowded();
    api.expect(201, "PUT", "/api/vhosts/other", json!({}));
    let mut publisher = broker.client().publishing_to("work");
    while !publisher.has_been_blocked() {
        publisher.publish_burst("amq.fanout", 20);
        await_true("confirms or a block", || {
            publisher.await_confirm(Instant::now() + PATIENCE / 1000);
            publisher.unconfirmed().is_empty() || publisher.has_been_blocked()
        });
    }
    let mut worker = broker.client().publishing_to("work");
    worker.consume("work", 1).unwrap();
    worker.next_delivery(Instant::now() + PATIENCE).expect("the task");
    worker.publish_confirmed("work", "result").unwrap();

    broker.restart();
    broker.await_metric("vhosts_blocked", 1);
    let mut publisher = broker.client().publishing_to("work");
    publisher.publish("work", "held");
    assert!(publisher.await_blocked().starts_with("vhost '/' is low on memory: it holds "));
    let other = ClientConfig { virtual_host: "other".into(), ..ClientConfig::default() };
    let mut neighbour = Client::connect(broker.amqp(), other).unwrap().publishing_to("n");
    neighbour.publish_confirmed("n", "m").unwrap();
    assert!(!neighbour.has_been_blocked());

    let message = json!({"routing_key": "n", "payload": "m", "properties": {}});
    api.expect(503, "POST", "/api/exchanges/%2F/amq.default/publish", message.clone());
    api.expect(200, "POST", "/api/exchanges/other/amq.default/publish", message);
    api.get("/api/aliveness-test/other");
    let reasons = |api: &Api| column(&api.get("/api/understudy/problems")["problems"], "reason").to_string();
    assert!(reasons(&api).contains("VhostBlocked"));
    assert!(!reasons(&api.new_user("stranger", "management", None)).contains("Blocked"));
    await_true("the API and the metric agree", || {
        let bytes = api.get("/api/vhosts/%2F")["memory_by_use"]["messages"].as_u64();
        bytes > Some(10_000_000) && bytes == broker.metric(r#"vhost_memory_bytes{use="messages",vhost="/"}"#)
    });

    purge_subscribers(&broker);
    publisher.await_unblocked();
    publisher.await_confirms().unwrap();
}

#[test]
fn a_burst_that_was_read_stops_at_the_share_and_its_lost_sender_frees_its_deliveries() {
    const BURST: usize = 1000;
    let (broker, _) = crowded();
    let mut publisher = broker.client().publishing_to("work");
    publisher.get("work", false).expect("the task");
    publisher.publish_burst("amq.fanout", BURST);
    publisher.await_blocked();
    let state =
        |metric: &str| await_some("a scrape", || broker.metric(&format!(r#"memory_{metric}_bytes{{part="state"}}"#)));
    await_true("the virtual host is full", || state("used") >= state("allowance") / 7 * 6);
    let confirmed = BURST - publisher.unconfirmed().len();
    drop(publisher);
    let mut worker = broker.client();
    worker.consume("work", 1).unwrap();
    assert!(worker.next_delivery(Instant::now() + PATIENCE).expect("the task again").redelivered);
    assert!(state("used") < state("allowance") / 10 * 9);
    assert!(purge_subscribers(&broker).iter().all(|count| (confirmed..BURST).contains(&(*count as usize))));
    broker.await_metric("vhosts_blocked", 0);
}

#[test]
fn single_messages_can_be_deleted_during_an_alarm() {
    let (mut broker, api) = single();
    broker.client().publishing_to("work").publish_confirmed("work", "needle").unwrap();
    broker.settings.extra.push(format!("--disk-free-watermark={}", 1_u64 << 60));
    broker.restart();
    broker.await_metric("publishers_blocked", 1);
    let page = api.get("/api/queues/%2F/work/search?text=needle");
    let selection = json!({"ids": [page["items"][0]["id"]], "numbering": page["numbering"]});
    assert_eq!(api.expect(200, "POST", "/api/queues/%2F/work/delete-messages", selection)["deleted"], 1);
}
