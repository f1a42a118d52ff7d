//! What becomes of a session when its client or its gateway goes away.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use understudy_protocol::{DeliveryTag, queue};

use super::{Gateway, assert_closed, next_delivery};
use crate::harness::{Client, Single, await_some, await_true, short};

/// Longer than any test waits, so that only an explicit end of the session can release its messages.
const NEVER_EXPIRES: &str = "--session-timeout-ms=300000";

/// A client with two deliveries from `work`, of which it has acknowledged the first, and the exclusive queue `private`.
fn holder(gateway: &Gateway) -> Client {
    let mut client = gateway.client();
    client.declare_as(queue::Declare { queue: short("private"), exclusive: true, ..Default::default() }).unwrap();
    client.declare("work").unwrap();
    client.publish("work", "acknowledged");
    client.publish("work", "held");
    client.consume("work", 0).unwrap();
    let [first, _] = [(); 2].map(|()| next_delivery(&mut client));
    client.ack(first.delivery_tag, false);
    client
}

#[track_caller]
fn await_released(broker: &Single) {
    let mut direct = Client::guest(broker.amqp());
    let message = await_some("the held message is requeued", || direct.get("work", true));
    assert_eq!((message.body.to_contiguous(), message.redelivered, message.message_count), ("held".into(), true, 0));
    await_true("the exclusive queue is deleted", || Client::guest(broker.amqp()).declare("private").is_ok());
}

#[test]
fn a_client_that_hangs_up_ends_its_session() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[NEVER_EXPIRES]);
    drop(holder(&gateway));
    await_released(&broker);
}

fn hang_up_during_a_long_outage(begin_outage: fn(&mut Single)) {
    let mut broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[NEVER_EXPIRES]);
    let mut client = holder(&gateway);
    client.declare("work").unwrap();
    begin_outage(&mut broker);
    client.ack(DeliveryTag(2), false);
    drop(client);
    // The outage is longer than the gateway waits for a blocked session.
    std::thread::sleep(Duration::from_secs(6));
    broker.kill();
    broker.restart();
    broker.await_ready();
    await_true("the exclusive queue is deleted", || broker.client().declare("private").is_ok());
    assert!(broker.client().get("work", true).is_none(), "the last acknowledgement was dropped");
}

#[test]
fn a_client_that_hangs_up_during_a_long_outage_still_ends_its_session() {
    hang_up_during_a_long_outage(|broker| broker.kill());
}

#[test]
fn a_client_that_hangs_up_while_the_primary_is_frozen_still_ends_its_session() {
    hang_up_during_a_long_outage(|broker| broker.freeze());
}

#[test]
fn a_killed_gateways_messages_are_released_after_the_session_timeout() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &["--session-timeout-ms=1000"]);
    let mut client = holder(&gateway);
    client.declare("work").unwrap();
    gateway.signal(Signal::KILL);
    await_released(&broker);
}

/// A cloud load balancer sends connections for minutes after a pod has begun to terminate.
#[test]
fn a_draining_gateway_accepts_connections_for_the_accept_delay() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &["--drain-timeout-ms=1200000", "--accept-delay-ms=600000"]);
    let mut first = gateway.client().publishing_to("work");
    gateway.signal(Signal::TERM);
    await_true("the gateway is not ready", || !gateway.is_ready());
    let default_has_passed = Instant::now() + Duration::from_millis(2_500);
    while Instant::now() < default_has_passed {
        first.publish_confirmed("work", "x").unwrap();
    }
    gateway.client().publishing_to("work").publish_confirmed("work", "x").unwrap();
}

#[test]
fn a_drain_confirms_what_it_accepted_and_leaves_nothing_held() {
    let broker = Single::start();
    let mut gateway = Gateway::start(&[broker.amqp()], &[NEVER_EXPIRES, "--drain-timeout-ms=5000"]);
    let mut consumer = holder(&gateway);
    let mut publisher = gateway.client().publishing_to("stream");
    gateway.signal(Signal::TERM);
    await_true("the gateway is not ready", || !gateway.is_ready());

    let mut published = 0;
    while publisher.await_confirms().is_ok() {
        (0..50).for_each(|_| publisher.publish("stream", "x"));
        published += 50;
    }
    for client in [&mut publisher, &mut consumer] {
        assert_closed(&client.await_ended(), 320, "the gateway is shutting down");
    }
    let confirmed = published - publisher.unconfirmed().len();
    drop((publisher, consumer));
    assert!(gateway.await_exit().success());
    assert!(gateway.log().contains("drained"));
    let stored = Client::guest(broker.amqp()).declare("stream").unwrap().message_count;
    assert!(confirmed > 0);
    assert_eq!(stored as usize, confirmed, "exactly the confirmed messages took effect");
    await_released(&broker);
}

#[test]
fn a_drain_lets_a_busy_consumer_acknowledge_all_that_it_received() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[NEVER_EXPIRES, "--drain-timeout-ms=8000", "--accept-delay-ms=0"]);
    let mut publisher = broker.client().publishing_to("work");
    (0..2000).for_each(|number| publisher.publish("work", number.to_string()));
    publisher.await_confirms().unwrap();
    let mut consumer = gateway.client();
    consumer.consume("work", 10).unwrap();
    gateway.signal(Signal::TERM);

    let mut processed = 0;
    while let Some(delivery) = consumer.next_delivery(Instant::now() + Duration::from_secs(20)) {
        assert_eq!(delivery.body.to_contiguous(), processed.to_string());
        std::thread::sleep(Duration::from_millis(10)); // the consumer's work
        consumer.ack(delivery.delivery_tag, true);
        processed += 1;
    }
    assert_closed(&consumer.await_ended(), 320, "the gateway is shutting down");
    broker.await_metric("sessions", 0);
    assert_eq!(publisher.declare("work").unwrap().message_count, 2000 - processed);
}

#[test]
fn a_drain_lets_a_consumer_complete_its_batch() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[NEVER_EXPIRES, "--drain-timeout-ms=16000", "--accept-delay-ms=0"]);
    let mut publisher = broker.client().publishing_to("work");
    (0..2000).for_each(|_| publisher.publish("work", "x"));
    publisher.await_confirms().unwrap();
    let mut consumer = gateway.client();
    gateway.signal(Signal::TERM);

    let mut processed = 0;
    while let Ok(Some(message)) = consumer.try_get("work", false) {
        std::thread::sleep(Duration::from_millis(10)); // the consumer's work
        processed += 1;
        if processed % 5 == 0 {
            consumer.ack(message.delivery_tag, true);
        }
    }
    assert_closed(&consumer.await_ended(), 320, "the gateway is shutting down");
    broker.await_metric("sessions", 0);
    assert_eq!(publisher.declare("work").unwrap().message_count, 2000 - processed);
}
