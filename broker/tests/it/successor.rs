//! What applications see of a change of primary: redelivered flags, bounded queues, generated names, auto-delete queues.

use std::time::Instant;

use understudy_core::MIN_LOOK_AHEAD;
use understudy_protocol::{FieldTable, queue};

use crate::harness::{Broker, Client, Cluster, PATIENCE, Single, await_true};

const MESSAGES: usize = 100;
const PREFETCH: u16 = 5;

/// Fills the queues `idle` and `work`, and returns a consumer that holds the first messages of `work`.
fn hold_some(mut client: Client) -> Client {
    client.select_confirms();
    for queue in ["idle", "work"] {
        client.declare(queue).unwrap();
        (0..MESSAGES).for_each(|number| client.publish(queue, number.to_string()));
    }
    client.await_confirms().unwrap();
    client.consume("work", PREFETCH).unwrap();
    (0..PREFETCH).for_each(|_| assert!(!client.next_delivery(Instant::now() + PATIENCE).unwrap().redelivered));
    client
}

/// Empties the queue and counts the flagged messages, which must be the first ones.
fn flagged(broker: &Broker, queue: &str) -> usize {
    let mut client = Client::guest(broker.amqp());
    client.consume_without_ack(queue).unwrap();
    let flags: Vec<_> =
        (0..MESSAGES).map(|_| client.next_delivery(Instant::now() + PATIENCE).unwrap().redelivered).collect();
    assert!(flags.is_sorted_by(|first, next| first >= next), "{flags:?}");
    flags.iter().filter(|flag| **flag).count()
}

fn switch_over(cluster: &Cluster, to: usize) -> &Broker {
    cluster.await_all_in_sync();
    let primary = cluster.primary();
    cluster.brokers[primary].hand_over(cluster.lease().unwrap().epoch, &cluster.name(to)).unwrap();
    &cluster.brokers[cluster.await_other_primary(primary)]
}

fn fail_over(cluster: &mut Cluster) -> &Broker {
    let primary = cluster.primary();
    cluster.brokers[primary].kill();
    &cluster.brokers[cluster.await_other_primary(primary)]
}

#[test]
fn a_switchover_flags_only_unacknowledged_messages() {
    let cluster = Cluster::start();
    let _consumer = hold_some(cluster.client());
    let successor = switch_over(&cluster, cluster.backups()[0]);
    assert_eq!((flagged(successor, "idle"), flagged(successor, "work")), (0, PREFETCH.into()));
}

#[test]
fn a_graceful_stop_without_a_successor_flags_only_unacknowledged_messages() {
    let mut broker = Single::start();
    let _consumer = hold_some(Client::guest(broker.amqp()));
    broker.terminate();
    broker.await_end();
    broker.restart();
    broker.await_ready();
    assert_eq!((flagged(&broker, "idle"), flagged(&broker, "work")), (0, PREFETCH.into()));
}

#[test]
fn a_failover_flags_the_look_ahead_too_and_nothing_in_a_queue_without_consumers() {
    let mut cluster = Cluster::start();
    let _consumer = hold_some(cluster.client());
    let successor = fail_over(&mut cluster);
    assert_eq!(flagged(successor, "idle"), 0);
    let (flagged, held) = (flagged(successor, "work"), usize::from(PREFETCH));
    assert!((held..=2 * held + MIN_LOOK_AHEAD).contains(&flagged), "{flagged}");
}

#[test]
fn a_failover_drops_nothing_from_a_bounded_queue() {
    let mut cluster = Cluster::start();
    let mut client = cluster.client();
    client.declare_with("work", FieldTable::new().with("x-max-length", 10)).unwrap();
    client.select_confirms();
    for number in 0..MESSAGES {
        client.publish_confirmed("work", number.to_string()).unwrap();
        client.get("work", false).unwrap();
    }
    let mut client = Client::guest(fail_over(&mut cluster).amqp());
    // This is answered after the new primary's first commit, which is when it would drop messages.
    client.declare("other").unwrap();
    assert_eq!(client.purge("work").unwrap() as usize, MESSAGES);
}

#[test]
fn a_broker_that_becomes_the_primary_again_generates_new_names() {
    let cluster = Cluster::start();
    let first = cluster.primary();
    let generate = |broker: &Broker| Client::guest(broker.amqp()).declare_as(queue::Declare::default()).unwrap().queue;
    let name = generate(&cluster.brokers[first]);
    switch_over(&cluster, cluster.backups()[0]);
    assert_ne!(generate(switch_over(&cluster, first)), name);
}

#[test]
fn a_server_named_auto_delete_queue_is_deleted_if_its_consumer_stays_away() {
    let mut cluster = Cluster::start_with(|settings| settings.extra.push("--server-named-grace-ms=200".into()));
    let mut client = cluster.client();
    let name = client.declare_as(queue::Declare { auto_delete: true, ..Default::default() }).unwrap().queue.to_string();
    client.consume(&name, 1).unwrap();
    client.select_confirms();
    client.publish_confirmed(&name, "committed after the consumer's record").unwrap();
    let successor = fail_over(&mut cluster);
    // A declare would restart the grace period, so the test asks by publishing.
    let mut client = Client::guest(successor.amqp());
    client.select_confirms();
    await_true("the queue is gone", || {
        client.publish_mandatory(&name, "anyone?");
        client.await_confirms().unwrap();
        client.next_return(Instant::now()).is_some()
    });
}
