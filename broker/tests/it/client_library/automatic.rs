//! Automatic failover: a new session with the same channels, topology and consumers.

use futures::FutureExt;
use understudy_client::{Error, ExchangeKind, ExchangeOptions, QueueDeleteOptions, ReplyCode};

use super::*;
use crate::harness::{Cluster, Single};

fn kill_primary(cluster: &mut Cluster) {
    let primary = cluster.primary();
    cluster.brokers[primary].kill();
}

#[test]
fn topology_and_consumers_are_recreated() {
    let mut cluster = Cluster::start();
    run(async {
        let mut client = Observed::connect(builder(&cluster.addresses()), Failover::Automatic).await;
        let channel = client.channel().await;
        channel.confirm_select().await.unwrap();
        let fleeting = ExchangeOptions { auto_delete: true, ..Default::default() };
        channel.exchange_declare("news", ExchangeKind::Fanout, fleeting).await.unwrap();
        let private = channel.queue_declare("", QueueOptions::exclusive()).await.unwrap().name;
        let shared = channel.queue_declare("", QueueOptions::durable()).await.unwrap().name;
        channel.queue_declare("mine", QueueOptions::exclusive()).await.unwrap();
        bind(&channel, &private, "news", "").await;
        bind(&channel, "mine", "news", "").await;
        declare(&channel, "deleted").await;
        channel.queue_delete("deleted", QueueDeleteOptions::default()).await.unwrap();
        assert!(channel.publish("", &shared, Message::new("kept").persistent()).await.unwrap().await.unwrap().is_ack());
        channel.qos(1).await.unwrap();
        let exclusively = ConsumeOptions { exclusive: true, ..Default::default() };
        let mut slow = channel.consume("mine", exclusively).await.unwrap();
        channel.qos(5).await.unwrap();
        let mut fast = consume(&channel, &private).await;

        let mut name = private.clone();
        for _ in 0..2 {
            let primary = cluster.primary();
            cluster.brokers[primary].kill();
            let mut events = client.await_recovered().await;
            events.retain(|event| !matches!(event, Event::Blocked { .. } | Event::Unblocked));
            let [Event::QueueRenamed { old, new }] = &events[..] else { panic!("{events:?}") };
            assert_eq!(*old, name);
            name = new.clone();
            cluster.brokers[primary].restart();
            cluster.await_all_in_sync();
        }

        for number in 0..7 {
            assert!(channel.publish("news", "", number.to_string()).await.unwrap().await.unwrap().is_ack());
        }
        await_counts(&channel, "mine", (6, 1)).await;
        await_counts(&channel, &private, (2, 1)).await;
        assert_eq!((text(&next(&mut slow).await), text(&next(&mut fast).await)), ("0", "0"));
        assert!(channel.publish("", &private, Message::new("").mandatory()).await.unwrap().await.unwrap().is_ack());
        assert_eq!(drain(&client.connection, &shared).await, ["kept"]);
        let error = channel.queue_declare("deleted", QueueOptions::passive()).await.unwrap_err();
        assert_eq!(error.reply_code(), Some(ReplyCode::NotFound), "{error}");
        assert_eq!(client.failures(), [true, true]);
    });
}

#[test]
fn unanswered_requests_have_an_unknown_outcome_and_old_acknowledgements_are_not_sent() {
    let mut cluster = Cluster::start();
    run(async {
        let mut client = Observed::connect(builder(&cluster.addresses()), Failover::Automatic).await;
        fill(&client.connection, "work", 2).await;
        let channel = client.channel().await;
        channel.confirm_select().await.unwrap();
        let mut consumer = consume(&channel, "work").await;
        let old = next(&mut consumer).await;

        let primary = cluster.primary();
        cluster.brokers[primary].freeze();
        let confirm = channel.publish("", "nowhere", "unanswered").await.unwrap();
        let mut call = Box::pin(channel.queue_declare("other", QueueOptions::durable()));
        assert!(call.as_mut().now_or_never().is_none());
        cluster.brokers[primary].kill();
        assert!(matches!(confirm.await, Err(Error::OutcomeUnknown(_))));
        assert!(call.await.unwrap_err().to_string().starts_with("outcome unknown"));
        assert_eq!(client.failures(), [true], "the listener is called first");
        client.await_recovered().await;

        let new = next(&mut consumer).await;
        assert_eq!((text(&new), new.redelivered(), new.delivery_tag()), ("0", true, old.delivery_tag()));
        assert_eq!(old.ack(), Err(Error::StaleDelivery));
        assert_eq!(old.nack_multiple(false), Err(Error::StaleDelivery));
        assert_eq!(old.nack(true), Ok(()));
        let second = next(&mut consumer).await;
        assert_eq!(text(&second), "1");
        second.ack().unwrap();
        channel.close().await.unwrap();
        assert_eq!(drain(&client.connection, "work").await, ["0"]);
    });
}

#[test]
fn an_open_transaction_is_rolled_back_as_a_whole() {
    let mut cluster = Cluster::start();
    run(async {
        let mut client = Observed::connect(builder(&cluster.addresses()), Failover::Automatic).await;
        fill(&client.connection, "orders", 1).await;
        fill(&client.connection, "returns", 1).await;
        let [publishing, receiving, idle] = [client.channel().await, client.channel().await, client.channel().await];
        for channel in [&publishing, &receiving, &idle] {
            channel.tx_select().await.unwrap();
        }
        declare(&idle, "invoices").await;
        publishing.publish("", "invoices", "before").await.unwrap();
        let old = receiving.get("returns").await.unwrap().unwrap();

        kill_primary(&mut cluster);
        client.await_recovered().await;

        publishing.publish("", "invoices", "after").await.unwrap();
        publishing.get("orders").await.unwrap().unwrap().ack().unwrap();
        assert_eq!(publishing.tx_commit().await, Err(Error::RolledBack));
        // This transaction began with a delivery, which is no longer the channel's.
        receiving.publish("", "invoices", "refund").await.unwrap();
        old.ack().unwrap();
        assert_eq!(receiving.tx_commit().await, Err(Error::RolledBack));
        await_counts(&publishing, "orders", (1, 0)).await;
        await_counts(&receiving, "returns", (1, 0)).await;

        for (channel, body) in [(&publishing, "first"), (&receiving, "second"), (&idle, "third")] {
            channel.publish("", "invoices", body).await.unwrap();
            channel.tx_commit().await.unwrap();
        }
        assert_eq!(drain(&client.connection, "invoices").await, ["first", "second", "third"]);
        assert_eq!(client.failures(), [true]);
    });
}

#[test]
fn a_multiple_acknowledgement_across_a_failover_fails_its_transaction() {
    let mut cluster = Cluster::start();
    run(async {
        let mut client = Observed::connect(builder(&cluster.addresses()), Failover::Automatic).await;
        fill(&client.connection, "orders", 1).await;
        let channel = client.channel().await;
        declare(&channel, "invoices").await;
        channel.tx_select().await.unwrap();
        let mut consumer = consume(&channel, "orders").await;
        let old = next(&mut consumer).await;
        kill_primary(&mut cluster);
        client.await_recovered().await;

        let process = async |batch: &[Delivery]| {
            for delivery in batch {
                channel.publish("", "invoices", text(delivery)).await.unwrap();
            }
            batch.last().unwrap().ack_multiple().unwrap();
            channel.tx_commit().await
        };
        assert_eq!(process(&[old, next(&mut consumer).await]).await, Err(Error::RolledBack));
        assert_eq!(process(&[next(&mut consumer).await]).await, Ok(()));
        assert_eq!(drain(&client.connection, "invoices").await, ["0"]);
    });
}

#[test]
fn a_refused_step_is_reported_and_the_rest_is_recreated() {
    let mut cluster = Cluster::start();
    run(async {
        let owner = builder(&cluster.addresses()).connect().await.unwrap().channel().await.unwrap();
        owner.exchange_declare("theirs", ExchangeKind::Fanout, ExchangeOptions::durable()).await.unwrap();
        let arguments = FieldTable::new().with("x-understudy-replicate", "none");
        owner.queue_declare("unreplicated", QueueOptions { arguments, ..Default::default() }).await.unwrap();
        let mut client = Observed::connect(builder(&cluster.addresses()), Failover::Automatic).await;
        let (failing, healthy) = (client.channel().await, client.channel().await);
        declare(&healthy, "work").await;
        bind(&healthy, "work", "theirs", "").await;
        let (mut orphan, mut consumer) = (consume(&failing, "unreplicated").await, consume(&healthy, "work").await);
        owner.exchange_delete("theirs", false).await.unwrap();

        kill_primary(&mut cluster);
        let events = client.await_recovered().await;
        let is_binding = |it: &Event| matches!(it, Event::NotRecreated(error) if error.to_string().contains("theirs"));
        assert!(events.iter().any(is_binding), "{events:?}");
        let error = orphan.recv().await.unwrap().unwrap_err();
        assert_eq!(error.reply_code(), Some(ReplyCode::NotFound), "{error}");
        assert!(!failing.is_open());
        healthy.publish("", "work", "alive").await.unwrap();
        assert_eq!(text(&next(&mut consumer).await), "alive");
    });
}

#[test]
fn the_listener_is_notified_when_recovery_fails() {
    let mut broker = Single::start();
    run(async {
        let brief = builder(&[broker.amqp()]).reconnect_timeout(std::time::Duration::from_millis(300));
        let automatic = Observed::connect(brief.clone(), Failover::Automatic).await;
        let transparent = Observed::connect(brief, Failover::Transparent).await;
        broker.kill();
        for client in [automatic, transparent] {
            assert!(matches!(client.connection.closed().await, Err(Error::Unreachable(_))));
            assert_eq!(client.failures(), [true, false]);
        }
    });
}
