//! What a client sees when the primary changes, and when there is none.

use std::time::{Duration, Instant};

use understudy_protocol::{BasicProperties, ClientConfig, DeliveryTag, queue, tx};

use super::{Gateway, assert_closed, next_delivery};
use crate::harness::{Client, Cluster, Single, short};

/// Messages in flight at each fault.
const BATCH: u64 = 200;

#[test]
fn publishes_deliveries_calls_and_transactions_continue_through_every_kind_of_failover() {
    let mut cluster = Cluster::start();
    let gateway = Gateway::start(&cluster.addresses(), &[]);
    let [mut publisher, mut consumer, mut transactor, mut caller, mut server] = [(); 5].map(|()| gateway.client());
    for name in ["work", "ledger", "calls"] {
        publisher.declare(name).unwrap();
    }
    publisher.select_confirms();
    consumer.consume("work", 50).unwrap();
    transactor.call(tx::Select {}).unwrap();
    server.consume("calls", 1).unwrap();
    caller.consume_without_ack("amq.rabbitmq.reply-to").unwrap();
    let private = caller.declare_as(queue::Declare { exclusive: true, ..Default::default() }).unwrap().queue;

    for (round, fault) in (0..).zip(["kill", "freeze", "switchover"]) {
        let numbers = round * BATCH..(round + 1) * BATCH;
        numbers.clone().for_each(|number| publisher.publish("work", number.to_string()));
        let unacknowledged = next_delivery(&mut consumer);
        transactor.publish("ledger", format!("before the {fault}"));
        let reply_to = Some(short("amq.rabbitmq.reply-to"));
        caller.publish_as("calls", BasicProperties { reply_to, ..Default::default() }, fault);
        let call = next_delivery(&mut server);

        let (old, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
        match fault {
            "kill" => cluster.brokers[old].kill(),
            "freeze" => cluster.brokers[old].freeze(),
            _ => _ = cluster.brokers[old].hand_over(epoch, &cluster.name((old + 1) % 3)).unwrap(),
        }

        transactor.publish("ledger", format!("after the {fault}"));
        transactor.call(tx::Commit {}).unwrap();
        publisher.await_confirms().unwrap();
        let mut pending = Some(unacknowledged);
        for number in numbers {
            let delivery = pending.take().unwrap_or_else(|| next_delivery(&mut consumer));
            let seen = (delivery.body.to_contiguous(), delivery.delivery_tag);
            assert_eq!(seen, (number.to_string().into(), DeliveryTag(number + 1)), "{fault}");
            consumer.ack(delivery.delivery_tag, false);
        }
        server.publish(&call.properties.reply_to().unwrap().to_text(), call.body.to_contiguous());
        server.ack(call.delivery_tag, false);
        assert_eq!(next_delivery(&mut caller).body.to_contiguous(), fault);
        caller.declare_as(queue::Declare { queue: private.clone(), passive: true, ..Default::default() }).unwrap();

        match fault {
            "kill" => cluster.brokers[old].restart(),
            "freeze" => cluster.brokers[old].thaw(),
            _ => {}
        }
        cluster.await_all_in_sync();
    }

    [publisher, consumer, transactor, caller, server].into_iter().for_each(Client::close);
    let mut direct = cluster.client();
    let counts = ["work", "ledger", "calls"].map(|name| direct.declare(name).unwrap().message_count);
    assert_eq!(counts, [0, 6, 0]);
    assert!(gateway.metric("resumes_total") >= 15);
    assert_eq!(gateway.metric("pause_seconds_count"), gateway.metric("resumes_total"));
    gateway.await_metric("connections", 0);
    gateway.await_metric("buffered_bytes", 0);
}

#[test]
fn without_a_primary_heartbeats_continue_and_new_clients_wait() {
    let mut broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[]);
    let config = ClientConfig { heartbeat_seconds: 1, ..Default::default() };
    let mut early = Client::connect(gateway.address, config).unwrap().publishing_to("work");
    broker.kill();
    gateway.await_metric("paused_connections", 1);
    let address = gateway.address;
    let late = std::thread::spawn(move || Client::guest(address).declare("late").map(|_| ()));
    gateway.await_metric("connections", 2);

    early.publish("work", "waits");
    assert!(!early.await_confirm(Instant::now() + Duration::from_secs(3)));
    assert_eq!(early.ended(), None, "it would have given up after two silent seconds");
    assert!(gateway.is_ready());
    broker.restart();
    early.await_confirms().unwrap();
    late.join().unwrap().unwrap();
}

#[test]
fn after_the_resume_timeout_clients_are_closed_with_320() {
    let mut broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &["--resume-timeout-ms=2000"]);
    let mut client = gateway.client();
    broker.kill();
    let never_ready = Gateway::spawn(&[broker.amqp()], &["--resume-timeout-ms=100"]);
    assert!(!never_ready.is_ready());
    for address in [gateway.address, never_ready.address] {
        let refusal = Client::connect(address, ClientConfig::default()).err().unwrap();
        assert_closed(&refusal, 320, "no primary was available for");
    }
    assert_closed(&client.await_ended(), 320, "no primary was available for 2000 ms");
    assert_eq!(gateway.metric("failed_resumes_total{reason=\"timeout\"}"), 1);
}
