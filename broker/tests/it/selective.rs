//! Queues with each `x-understudy-replicate` mode, after a failover and after a restart.

use understudy_protocol::{FieldTable, exchange, queue};
use understudy_record::ShortStr;

use crate::harness::{CHANNEL, Client, Cluster, Single, await_true, short};

const MODES: [&str; 3] = ["all", "configuration", "none"];

/// Durable, and named like its mode.
fn declare(client: &mut Client, mode: &'static str) {
    let arguments = FieldTable::new().with("x-understudy-replicate", ShortStr::from_static(mode));
    let declare = queue::Declare { queue: short(mode), durable: true, arguments, ..Default::default() };
    client.declare_as(declare).unwrap();
}

fn bind(client: &mut Client, mode: &str) {
    client.call(queue::Bind { queue: short(mode), exchange: short("spread"), ..Default::default() }).unwrap();
}

/// Declares all three, bound to one exchange.
fn set_up(client: &mut Client) {
    let spread =
        exchange::Declare { exchange: short("spread"), kind: short("fanout"), durable: true, ..Default::default() };
    client.call(spread).unwrap();
    for mode in MODES {
        declare(client, mode);
        bind(client, mode);
    }
    client.select_confirms();
}

fn publish(client: &mut Client, numbers: std::ops::Range<u32>) {
    numbers.for_each(|number| client.publish_to("spread", "", number.to_string()));
    client.await_confirms().unwrap();
}

/// Returns the queue's message count, or the reply code if it does not exist.
fn passive(client: &mut Client, name: &str) -> Result<u32, u16> {
    let declare = queue::Declare { queue: short(name), passive: true, ..Default::default() };
    let found = client.declare_as(declare).map(|ok| ok.message_count).map_err(|refused| refused.code());
    if found.is_err() {
        client.open_channel(CHANNEL);
        client.select_confirms();
    }
    found
}

#[test]
fn a_failover_keeps_empties_or_deletes_a_queue_according_to_its_mode() {
    let mut cluster = Cluster::start();
    let mut client = cluster.client();
    set_up(&mut client);
    publish(&mut client, 0..20);
    assert_eq!(MODES.map(|mode| passive(&mut client, mode)), [Ok(20), Ok(20), Ok(20)]);
    let (primary, successor) = cluster.fail_over();
    let mut client = Client::guest(cluster.brokers[successor].amqp());
    client.select_confirms();
    assert_eq!(MODES.map(|mode| passive(&mut client, mode)), [Ok(20), Ok(0), Err(404)]);
    // The emptied queue is still bound, but the redeclared one is not.
    declare(&mut client, "none");
    publish(&mut client, 20..23);
    assert_eq!(MODES.map(|mode| passive(&mut client, mode)), [Ok(23), Ok(3), Ok(0)]);
    // The old primary had all the messages, but the result is the same even if it is elected again.
    cluster.brokers[primary].restart();
    cluster.await_all_in_sync();
    cluster.brokers[successor].terminate();
    let third = cluster.await_other_primary(successor);
    let mut client = Client::guest(cluster.brokers[third].amqp());
    client.select_confirms();
    assert_eq!(MODES.map(|mode| passive(&mut client, mode)), [Ok(23), Ok(0), Err(404)]);
    // The backups can still apply the primary's records.
    cluster.brokers[successor].restart();
    cluster.await_all_in_sync();
    publish(&mut client, 23..24);
    assert_eq!(passive(&mut client, "all"), Ok(24));
}

#[test]
fn a_restart_of_the_only_replica_keeps_the_messages_of_every_mode() {
    let mut broker = Single::start_with(|settings| {
        settings.extra.extend(["--checkpoint-bytes=65536".to_owned(), "--segment-bytes=65536".to_owned()]);
    });
    let mut client = Client::guest(broker.amqp());
    set_up(&mut client);
    publish(&mut client, 0..20);
    // Publish until a checkpoint covers the beginning of the log.
    client.declare("other").unwrap();
    await_true("two checkpoints", || {
        client.publish_confirmed("other", vec![0; 32 << 10]).unwrap();
        client.purge("other").unwrap();
        broker.metric("checkpoints_total").unwrap() >= 2
    });
    publish(&mut client, 20..23);
    for _ in 0..2 {
        broker.kill();
        broker.restart();
        broker.await_ready();
        let mut client = Client::guest(broker.amqp());
        client.select_confirms();
        assert_eq!(MODES.map(|mode| passive(&mut client, mode)), [Ok(23); 3]);
    }
    let mut client = Client::guest(broker.amqp());
    for mode in MODES {
        let bodies: Vec<_> = (0..23).map(|_| client.get(mode, true).unwrap().body.to_contiguous()).collect();
        assert_eq!(bodies, (0..23).map(|number| number.to_string()).collect::<Vec<_>>(), "{mode}");
    }
}
