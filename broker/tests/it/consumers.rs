//! Consumers that are fast, slow or do not read at all. Their pending output is bounded, and no other client stalls.

use std::collections::BTreeSet;
use std::time::Instant;

use crate::harness::{Client, LOOK_AGAIN, PATIENCE, Single, drain_numbers};

/// The bytes that follow the number in each message.
const PADDING: usize = 8 << 10;

fn publish(client: &mut Client, numbers: std::ops::Range<u64>) {
    for number in numbers {
        client.publish("work", format!("{number}{}", " ".repeat(PADDING)));
    }
    client.await_confirms().unwrap();
}

#[test]
fn a_consumer_without_prefetch_receives_all_of_a_large_backlog() {
    let broker = Single::start();
    let mut publisher = Client::guest(broker.amqp()).publishing_to("work");
    // Each round is many times the output limit of one client, so delivery pauses and resumes.
    for round in 0..6_u64 {
        let numbers = round * 1500..(round + 1) * 1500;
        publish(&mut publisher, numbers.clone());
        let mut consumer = Client::guest(broker.amqp());
        assert_eq!(drain_numbers(&mut consumer, "work"), numbers.collect::<BTreeSet<u64>>());
    }
}

#[test]
fn a_stuck_consumer_blocks_no_others_and_its_messages_are_requeued() {
    /// Far more, in bytes, than the broker and the sockets keep for one client: some kernels let a receive buffer grow to
    /// 32 MiB.
    const MESSAGES: u64 = 9000;
    let broker = Single::start();
    let mut publisher = Client::guest(broker.amqp()).publishing_to("work");
    let mut asleep = Client::guest(broker.amqp());
    asleep.consume("work", 0).unwrap();
    publish(&mut publisher, 0..MESSAGES);
    // The consumer was sent only some of the messages, so a limit was reached.
    let ready = || broker.metric("messages_ready").unwrap();
    assert!((1..MESSAGES).contains(&ready()), "{} are ready", ready());
    let mut awake = Client::guest(broker.amqp());
    awake.consume("work", 0).unwrap();
    let mut seen = 0;
    let deadline = Instant::now() + PATIENCE;
    // A scrape for each message would take most of the deadline.
    while ready() > 0 {
        assert!(Instant::now() < deadline, "the other consumer is not served: {seen} came");
        while let Some(delivery) = awake.next_delivery(Instant::now() + LOOK_AGAIN) {
            awake.ack(delivery.delivery_tag, false);
            seen += 1;
        }
    }
    assert!((1..MESSAGES).contains(&seen), "{seen} came");
    drop(asleep);
    while seen < MESSAGES {
        let delivery = awake.next_delivery(deadline).unwrap_or_else(|| panic!("{seen} came"));
        awake.ack(delivery.delivery_tag, false);
        seen += 1;
    }
}
