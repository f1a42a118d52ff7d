//! The contents of a released store that need cluster version 4.

use understudy_protocol::{BasicProperties, FieldTable, exchange, queue};

use super::{connect, drain, persistent};
use crate::harness::{Client, Cluster, await_some, short};

/// Longer than it takes to write an archive.
const DELAY_MS: i64 = 120_000;

/// Returns a client that holds the first message of `marked`.
pub(super) fn write(cluster: &Cluster, vhost: &str) -> Client {
    // No policy uses it, so it is never dialled.
    let upstream = r#"{"uri": "amqp://127.0.0.1:1"}"#;
    cluster.understudy(&["parameter", "set", "federation-upstream", "unused", upstream, "--vhost", vhost]).unwrap();
    let mut client = connect(cluster, vhost);
    client.select_confirms();
    declare_bound(&mut client, "hashed", "x-consistent-hash", FieldTable::new());
    declare_bound(&mut client, "delayed", "x-delayed-message", FieldTable::new().with("x-delayed-type", "direct"));
    let headers = Some(FieldTable::new().with("x-delay", DELAY_MS));
    client.publish_to_as("delayed", "1", BasicProperties { headers, ..persistent() }, "due");
    client.declare("marked").unwrap();
    client.publish("marked", "delivered");
    client.publish_confirmed("marked", "undelivered").unwrap();
    client.get("marked", false).unwrap();
    client
}

pub(super) fn check(client: &mut Client) {
    assert_eq!(await_some("the delayed message", || client.get("delayed", true)).body.to_contiguous(), "due");
    client.publish_to("hashed", "any key", "routed");
    client.await_confirms().unwrap();
    assert_eq!(drain(client, "hashed"), ["routed"]);
}

/// Only a store keeps the delivery marks valid: a restore flags every message.
pub(super) fn check_marks(client: &mut Client) {
    let flags = std::iter::from_fn(|| client.get("marked", true)).map(|message| message.redelivered);
    assert_eq!(flags.collect::<Vec<_>>(), [true, false]);
}

/// An exchange, and a queue of the same name that is bound to it with the key `1`.
fn declare_bound(client: &mut Client, name: &str, kind: &str, arguments: FieldTable) {
    let (exchange, kind) = (short(name), short(kind));
    client.call(exchange::Declare { exchange, kind, durable: true, arguments, ..Default::default() }).unwrap();
    client.declare(name).unwrap();
    let (queue, exchange, routing_key) = (short(name), short(name), short("1"));
    client.call(queue::Bind { queue, exchange, routing_key, ..Default::default() }).unwrap();
}
