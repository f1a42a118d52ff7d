//! Shovels, federation and proxies between a cluster and a single broker. `make links` tests them against RabbitMQ.

mod destinations;
mod federation;
pub(crate) mod once;
mod pages;
mod proxies;
mod shovels;
mod streams;
mod tunnels;

use std::ops::Range;
use std::time::Instant;

use serde_json::{Value, json};
use understudy_protocol::{BasicProperties, FieldTable, exchange, queue};

use crate::harness::{Client, Cluster, PATIENCE, Single, await_count, await_some, await_true, short};

fn uri(remote: &Single) -> String {
    format!("amqp://guest:guest@{}", remote.amqp())
}

fn set(cluster: &Cluster, component: &str, name: &str, value: Value) {
    cluster.understudy(&["parameter", "set", component, name, &value.to_string()]).unwrap();
}

fn set_policy(cluster: &Cluster, pattern: &str, definition: Value) {
    cluster.understudy(&["policy", "set", "links", pattern, &definition.to_string(), "--yes"]).unwrap();
}

fn links(cluster: &Cluster) -> Vec<Value> {
    serde_json::from_str(&cluster.understudy(&["link", "list", "--json"]).unwrap()).unwrap()
}

#[track_caller]
fn await_link(cluster: &Cluster, name: &str, state: &str) -> Value {
    let what = format!("link {name} is {state}");
    await_some(&what, || links(cluster).into_iter().find(|link| link["name"] == name && link["state"] == state))
}

fn confirming(mut client: Client) -> Client {
    client.select_confirms();
    client
}

fn declare_exchange(client: &mut Client, name: &str, kind: &str) {
    client
        .call(exchange::Declare { exchange: short(name), kind: short(kind), durable: true, ..Default::default() })
        .unwrap();
}

fn bind(client: &mut Client, queue: &str, exchange: &str, key: &str) {
    let (queue, exchange, routing_key) = (short(queue), short(exchange), short(key));
    client.call(queue::Bind { queue, exchange, routing_key, ..Default::default() }).unwrap();
}

fn with_header(name: &'static str, value: &str) -> BasicProperties {
    BasicProperties { headers: Some(FieldTable::new().with(name, value)), ..Default::default() }
}

fn ready(client: &mut Client, queue: &str) -> u32 {
    client.declare_as(passive(queue)).unwrap().message_count
}

fn passive(queue: &str) -> queue::Declare {
    queue::Declare { queue: short(queue), passive: true, ..Default::default() }
}

/// Makes the queue refuse every message, until [`make_room`].
fn fill(cluster: &Cluster, queue: &str) {
    let limit = json!({"max-length": 0, "overflow": "reject-publish"});
    cluster.understudy(&["policy", "set", "full", &format!("^{queue}$"), &limit.to_string()]).unwrap();
}

fn make_room(cluster: &Cluster) {
    cluster.understudy(&["policy", "clear", "full"]).unwrap();
}

/// Whether the list of queues, exchanges or bindings has this text.
fn lists(cluster: &Cluster, kind: &str, text: &str) -> bool {
    cluster.understudy(&[kind, "list"]).unwrap().contains(text)
}

fn publish_numbers(client: &mut Client, exchange: &str, key: &str, numbers: Range<u32>) {
    numbers.for_each(|number| client.publish_to(exchange, key, number.to_string()));
    client.await_confirms().unwrap();
}

/// Empties the queue, and sorts what it had.
fn take_numbers(client: &mut Client, queue: &str) -> Vec<u32> {
    let bodies = std::iter::from_fn(|| client.get(queue, true)).map(|it| it.body.to_contiguous());
    let mut numbers: Vec<_> = bodies.map(|body| std::str::from_utf8(&body).unwrap().parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

#[track_caller]
fn await_problem(cluster: &Cluster, text: &str) {
    let has_it = |link: &Value| link["problem"].as_str().is_some_and(|it| it.contains(text));
    await_true(&format!("a link reports: {text}"), || links(cluster).iter().any(has_it));
}

#[track_caller]
fn await_forwarded(cluster: &Cluster, count: u32) {
    await_true(&format!("a link has moved {count} messages"), || {
        links(cluster).iter().any(|it| it["forwarded"] == count)
    });
}

#[track_caller]
fn await_ready(client: &mut Client, queue: &str, count: u32) {
    await_count(&format!("{queue} has {count} ready messages"), count, || ready(client, queue));
}

/// Acknowledges the next delivery, and returns its body.
#[track_caller]
fn receive(client: &mut Client) -> String {
    let delivery = client.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
    client.ack(delivery.delivery_tag, false);
    String::from_utf8(delivery.body.to_contiguous().into()).unwrap()
}
