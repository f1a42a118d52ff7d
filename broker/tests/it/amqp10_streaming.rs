//! Large AMQP 1.0 messages, which a broker moves in parts. A gateway converts them whole, and so serves as the reference.

use std::time::Instant;

use understudy_protocol::{BasicProperties, Delivery, FieldTable, queue};

use crate::gateway::Gateway;
use crate::harness::raw10::{Raw10, addressed_to, data_section, text_section};
use crate::harness::{Client, Cluster, PATIENCE, Single, await_true, short};

const FOOTER: &[u8] = b"\0\x53\x78\xc1\x05\x02\xa3\x01f\x41";

#[test]
fn every_kind_of_body_reaches_both_protocols_as_through_a_gateway() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[]);
    let (large, small) = (data_section(&pattern(3 << 19)), data_section(&pattern(70_001)));
    let messages = [
        large.clone(),
        [&addressed_to("elsewhere"), &large, FOOTER].concat(),
        [&large[..], &small].concat(),
        [&small, &large, FOOTER].concat(),
        small.repeat(40),
        text_section(&"text ".repeat(300_000)),
    ];
    let mut client = broker.client();
    ["old", "new", "whole"].iter().for_each(|queue| _ = client.declare(queue).unwrap());
    client.consume("old", 0).unwrap();
    let routes = [broker.amqp(), gateway.address];
    let mut receivers = [("new", Raw10::receiver(routes[0], "new")), ("whole", Raw10::receiver(routes[1], "whole"))];
    for (number, message) in messages.iter().enumerate() {
        let [streamed, whole] = routes.map(|route| {
            for (queue, receiver) in &mut receivers {
                assert!(Raw10::sender(route, queue).publish(message));
                let after_annotations = [queue.as_bytes(), message].concat();
                assert!(receiver.receive().ends_with(&after_annotations), "message {number} in '{queue}' has changed");
            }
            assert!(Raw10::sender(route, "old").publish(message));
            next(&mut client)
        });
        assert_eq!(streamed.properties.decode(), whole.properties.decode());
        assert!(streamed.body.to_contiguous() == whole.body.to_contiguous(), "payload {number} differs");
    }
}

#[test]
fn an_aborted_or_refused_message_leaves_nothing_in_the_next_one() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    client.declare("work").unwrap();
    let mut sender = Raw10::anonymous_sender(cluster.brokers[cluster.backups()[0]].amqp());
    let message = |address: &str, size: usize| [addressed_to(address), data_section(&pattern(size))].concat();
    let large = message("/queues/work", 2 << 20);
    let refused = [
        large[..large.len() - 1].to_vec(),
        [&large[..], &text_section("a second kind of body")].concat(),
        [&large[..], &[0xff; 100_000]].concat(),
        message("/queues/missing", 2 << 20),
        message("/exchanges/missing/key", 2 << 20),
    ];
    client.consume("work", 0).unwrap();
    for size in [10, 1_500_000] {
        for bad in refused.iter().map(Some).chain([None]) {
            sender.send_start(bad.unwrap_or(&large));
            if bad.is_some() {
                assert!(!sender.finish())
            } else {
                sender.abort()
            }
            assert!(sender.publish(&message("/queues/work", size)));
            assert!(next(&mut client).body.to_contiguous() == pattern(size));
        }
    }
}

#[test]
fn a_delivery_waits_for_the_session_window_and_returns_to_its_queue_at_a_detach() {
    let mut broker = Single::start();
    broker.client().declare("work").unwrap();
    let message = data_section(&pattern(3 << 20));
    assert!(Raw10::sender(broker.amqp(), "work").publish(&[b"\0\x53\x70\xc0\x02\x01\x41", &message[..]].concat()));
    broker.restart();
    broker.await_ready();
    let mut client = broker.client();
    let mut leaving = Raw10::receiver_with_window(broker.amqp(), "work", 3);
    (0..3).for_each(|_| assert!(leaving.receive_frame().1));
    leaving.detach();
    await_true("the message is ready again", || client.declare("work").unwrap().message_count == 1);

    let (mut slow, mut received) = (Raw10::receiver_with_window(broker.amqp(), "work", 0), Vec::new());
    for frames in 1.. {
        slow.allow_frames(frames);
        let (payload, has_more) = slow.receive_frame();
        received.extend(payload);
        if !has_more {
            break;
        }
    }
    assert!(received.ends_with(&message));
}

#[test]
fn a_receiver_that_dies_amid_a_message_uses_up_its_delivery_limit() {
    let cluster = Cluster::start();
    let mut client = cluster.client().publishing_to("dead");
    let arguments = FieldTable::new().with("x-queue-type", "quorum");
    client.call(queue::Declare { queue: short("work"), durable: true, arguments, ..Default::default() }).unwrap();
    let rules = r#"{"delivery-limit": 1, "dead-letter-exchange": "", "dead-letter-routing-key": "dead"}"#;
    cluster.understudy(&["policy", "set", "poison", "^work$", rules]).unwrap();
    client.publish_confirmed("work", vec![0; 16 << 20]).unwrap();
    for _ in 0..2 {
        assert!(Raw10::receiver(cluster.brokers[cluster.primary()].amqp(), "work").receive_frame().1);
    }
    await_true("the message is dead-lettered", || client.declare("dead").unwrap().message_count == 1);
}

#[test]
fn a_payload_that_only_claims_to_be_encoded_is_delivered_as_data() {
    let broker = Single::start();
    let mut client = broker.client().publishing_to("work");
    let payload = [data_section(&pattern(2 << 20)), addressed_to("forged")].concat();
    let properties = BasicProperties { kind: "amqp-1.0".try_into().ok(), ..Default::default() };
    client.publish_as("work", properties, payload.clone());
    client.await_confirms().unwrap();
    assert!(Raw10::receiver(broker.amqp(), "work").receive().ends_with(&data_section(&payload)));
}

fn pattern(size: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(0..=250).repeat(size / 251 + 1);
    bytes.truncate(size);
    bytes
}

fn next(client: &mut Client) -> Delivery {
    client.next_delivery(Instant::now() + PATIENCE).unwrap()
}
