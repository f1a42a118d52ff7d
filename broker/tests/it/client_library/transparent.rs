//! Transparent failover: the application sees a pause and a call of its listener, and nothing else.

use std::time::Duration;

use understudy_client::{DIRECT_REPLY_TO, ReplyCode};

use super::*;
use crate::harness::{Cluster, Single};

#[test]
fn everything_survives_a_kill() {
    survives(|cluster, primary| cluster.brokers[primary].kill());
}

#[test]
fn everything_survives_a_freeze() {
    survives(|cluster, primary| cluster.brokers[primary].freeze());
}

fn survives(fault: impl FnOnce(&mut Cluster, usize)) {
    const COUNT: u32 = 3000;
    let mut cluster = Cluster::start();
    let primary = cluster.primary();
    run(async {
        let client = Observed::connect(builder(&cluster.addresses()), Failover::Transparent).await;
        let (channel, transactional) = (client.channel().await, client.channel().await);
        channel.confirm_select().await.unwrap();
        let private = channel.queue_declare("", QueueOptions::exclusive()).await.unwrap().name;
        let mut replies = channel.direct_replies().await.unwrap();
        channel.publish("", &private, Message::new("ping").reply_to(DIRECT_REPLY_TO)).await.unwrap();
        let request = channel.get(&private).await.unwrap().unwrap();
        channel.publish("", &private, "waiting").await.unwrap();

        fill(&client.connection, "ledger", 1).await;
        transactional.tx_select().await.unwrap();
        transactional.get("ledger").await.unwrap().unwrap().ack().unwrap();
        transactional.publish("", "ledger", "before").await.unwrap();

        declare(&channel, "work").await;
        let mut consumer = consume(&channel, "work").await;
        let (mut confirms, mut fault) = (Vec::new(), Some(fault));
        for number in 0..COUNT {
            confirms.push(channel.publish("", "work", Message::new(number.to_string()).persistent()).await.unwrap());
        }
        for number in 0..2 * COUNT {
            let delivery = next(&mut consumer).await;
            assert_eq!(text(&delivery), number.to_string());
            if number < COUNT {
                let message = Message::new((COUNT + number).to_string()).persistent();
                confirms.push(channel.publish("", "work", message).await.unwrap());
            }
            if let Some(fault) = fault.take_if(|_| number == COUNT / 2) {
                fault(&mut cluster, primary);
            }
            delivery.ack().unwrap();
        }
        for confirm in confirms {
            assert!(confirm.await.unwrap().is_ack());
        }

        channel.publish("", request.reply_to().unwrap(), "pong").await.unwrap();
        request.ack().unwrap();
        assert_eq!(text(&next(&mut replies).await), "pong");
        transactional.publish("", "ledger", "after").await.unwrap();
        transactional.tx_commit().await.unwrap();
        channel.close().await.unwrap();
        transactional.close().await.unwrap();
        assert_eq!(drain(&client.connection, &private).await, ["waiting"]);
        assert_eq!(drain(&client.connection, "ledger").await, ["before", "after"]);
        assert_eq!(drain(&client.connection, "work").await, [""; 0]);
        client.connection.close().await.unwrap();
        assert_eq!(client.failures(), [true]);
    });
}

#[test]
fn a_suspended_session_keeps_its_state() {
    let broker = Single::start();
    run(async {
        let observer = builder(&[broker.amqp()]).connect().await.unwrap().channel().await.unwrap();
        let client =
            Observed::connect(builder(&[broker.amqp()]).session_timeout(PATIENCE), Failover::Transparent).await;
        fill(&client.connection, "work", 1).await;
        let channel = client.channel().await;
        let mut consumer = consume(&channel, "work").await;
        let delivery = next(&mut consumer).await;

        client.connection.suspend().await.unwrap();
        channel.publish("", "work", "later").await.unwrap();
        delivery.ack().unwrap();
        assert_eq!(counts(&observer, "work").await.0, 0, "the delivery is kept, and the publish waits");
        client.connection.resume().await.unwrap();
        assert_eq!(text(&next(&mut consumer).await), "later");

        client.connection.suspend().await.unwrap();
        client.connection.close().await.unwrap();
        assert_eq!(counts(&observer, "work").await, (1, 0), "the close has ended the session at once");
        assert_eq!(client.failures(), [false; 0]);
    });
}

#[test]
fn an_expired_session_fails_the_connection() {
    let broker = Single::start();
    run(async {
        let observer = builder(&[broker.amqp()]).connect().await.unwrap().channel().await.unwrap();
        let brief = builder(&[broker.amqp()]).session_timeout(Duration::from_millis(200));
        let client = Observed::connect(brief, Failover::Transparent).await;
        fill(&client.connection, "work", 1).await;
        let delivery = client.channel().await.get("work").await.unwrap().unwrap();
        client.connection.suspend().await.unwrap();
        await_counts(&observer, "work", (1, 0)).await;

        let error = client.connection.resume().await.unwrap_err();
        assert_eq!(error.reply_code(), Some(ReplyCode::ConnectionForced), "{error}");
        assert_eq!(delivery.ack(), Err(error));
        assert_eq!(client.failures(), [false]);
    });
}
