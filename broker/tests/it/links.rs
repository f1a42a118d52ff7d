//! Shovels, federation and proxies between a cluster and a single broker. `make links` tests them against RabbitMQ.

mod federation;
mod proxies;
mod shovels;

use std::time::Instant;

use serde_json::Value;
use understudy_protocol::{exchange, queue};

use crate::harness::{Client, Cluster, PATIENCE, Single, await_some, await_true, short};

fn uri(remote: &Single) -> String {
    format!("amqp://guest:guest@{}", remote.amqp())
}

fn set(cluster: &Cluster, component: &str, name: &str, value: Value) {
    cluster.understudy(&["parameter", "set", component, name, &value.to_string()]).unwrap();
}

fn set_policy(cluster: &Cluster, pattern: &str, definition: Value) {
    cluster.understudy(&["policy", "set", "links", pattern, &definition.to_string()]).unwrap();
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

fn ready(client: &mut Client, queue: &str) -> u32 {
    client
        .declare_as(queue::Declare { queue: short(queue), passive: true, ..Default::default() })
        .unwrap()
        .message_count
}

#[track_caller]
fn await_ready(client: &mut Client, queue: &str, count: u32) {
    await_true(&format!("{queue} has {count} ready messages"), || ready(client, queue) == count);
}

/// Acknowledges the next delivery, and returns its body.
#[track_caller]
fn receive(client: &mut Client) -> String {
    let delivery = client.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
    client.ack(delivery.delivery_tag, false);
    String::from_utf8(delivery.body.to_contiguous().into()).unwrap()
}
