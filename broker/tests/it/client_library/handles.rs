//! Dropped handles, cancelled calls, and the bounds on memory.

use futures::FutureExt;
use understudy_client::{Error, QueueDeleteOptions, ReplyCode};

use super::*;
use crate::harness::{Cluster, Single};

#[test]
fn an_idle_consumer_holds_its_prefetch_and_delays_no_call() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        fill(&connection, "work", 1000).await;
        let channel = connection.channel().await.unwrap();
        let mut idle = channel.consume("work", ConsumeOptions { auto_ack: true, ..Default::default() }).await.unwrap();
        await_counts(&channel, "work", (1000 - 256, 1)).await;
        channel.qos(10).await.unwrap();
        let small = consume(&channel, "work").await;
        await_counts(&channel, "work", (1000 - 266, 2)).await;

        small.cancel().await.unwrap();
        await_counts(&channel, "work", (1000 - 256, 1)).await;
        assert_eq!(text(&next(&mut idle).await), "0");
        drop(idle);
        await_counts(&channel, "work", (999, 0)).await;
    });
}

#[test]
fn dropping_the_last_handle_closes_the_channel_and_the_connection() {
    let broker = Single::start();
    run(async {
        let observer = builder(&[broker.amqp()]).connect().await.unwrap().channel().await.unwrap();
        let connection = builder(&[broker.amqp()]).session_timeout(4 * PATIENCE).connect().await.unwrap();
        fill(&connection, "work", 1).await;
        let delivery = connection.channel().await.unwrap().get("work").await.unwrap().unwrap();
        assert_eq!(counts(&observer, "work").await, (0, 0), "the delivery keeps its channel open");
        drop(delivery);
        await_counts(&observer, "work", (1, 0)).await;

        let channel = connection.channel().await.unwrap();
        channel.queue_declare("mine", QueueOptions::exclusive()).await.unwrap();
        let mut events = connection.events();
        drop(connection);
        channel.publish("", "work", "last").await.unwrap();
        drop(channel);
        assert_eq!(events.recv().await, None);
        assert_eq!(counts(&observer, "work").await, (2, 0));
        let error = observer.queue_declare("mine", QueueOptions::passive()).await.unwrap_err();
        assert_eq!(error.reply_code(), Some(ReplyCode::NotFound), "{error}");
    });
}

#[test]
fn cancelled_calls_leave_nothing_behind() {
    let broker = Single::start_with(|settings| settings.extra.push("--channel-max=2".into()));
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        let channel = connection.channel().await.unwrap();
        declare(&channel, "work").await;
        channel.publish("", "work", "only").await.unwrap();

        // Without a link, no call can finish in its first poll.
        connection.suspend().await.unwrap();
        assert!(connection.channel().now_or_never().is_none());
        assert!(matches!(connection.channel().await, Err(Error::InvalidArgument(text)) if text.contains("all 2")));
        assert!(channel.queue_declare("other", QueueOptions::durable()).now_or_never().is_none());
        assert!(channel.get("work").now_or_never().is_none());
        assert!(channel.consume("work", ConsumeOptions::default()).now_or_never().is_none());
        connection.resume().await.unwrap();
        assert_eq!(channel.queue_declare("work", QueueOptions::passive()).await.unwrap().name, "work");
        await_counts(&channel, "work", (1, 0)).await;

        // This get is dropped after its message has arrived.
        connection.suspend().await.unwrap();
        let mut get = Box::pin(channel.get("work"));
        assert!(get.as_mut().now_or_never().is_none());
        connection.resume().await.unwrap();
        assert_eq!(counts(&channel, "work").await, (0, 0));
        drop(get);
        await_counts(&channel, "work", (1, 0)).await;
        assert_eq!(drain(&connection, "work").await, ["only"], "the cancelled open has freed its channel");
    });
}

#[test]
fn a_consumer_of_a_deleted_queue_ends_with_an_error() {
    let broker = Single::start();
    run(async {
        let channel = builder(&[broker.amqp()]).connect().await.unwrap().channel().await.unwrap();
        declare(&channel, "work").await;
        let mut consumer = consume(&channel, "work").await;
        channel.queue_delete("work", QueueDeleteOptions::default()).await.unwrap();
        assert_eq!(consumer.recv().await.unwrap().unwrap_err(), Error::ConsumerCancelled);
        assert!(consumer.recv().await.is_none());
    });
}

#[test]
fn a_blocked_connection_reports_it_and_makes_publishers_wait() {
    const MESSAGE_BYTES: usize = 64 << 10;
    const BUFFER_BYTES: usize = 1 << 20;
    let mut cluster = Cluster::start();
    run(async {
        let builder = builder(&cluster.addresses()).max_buffered_bytes(BUFFER_BYTES);
        let mut client = Observed::connect(builder, Failover::Transparent).await;
        let channel = client.channel().await;
        declare(&channel, "work").await;
        channel.confirm_select().await.unwrap();
        // The broker tells only connections that have published.
        assert!(channel.publish("", "nowhere", "").await.unwrap().await.unwrap().is_ack());
        let backups = cluster.backups();
        backups.iter().for_each(|backup| cluster.brokers[*backup].kill());
        assert!(matches!(client.events.recv().await, Some(Event::Blocked { reason }) if reason.contains("minInSync")));
        assert!(client.connection.is_blocked());

        let mut confirms = Vec::new();
        let publish = || channel.publish("", "work", vec![0; MESSAGE_BYTES]);
        while let Ok(confirm) = tokio::time::timeout(std::time::Duration::from_secs(1), publish()).await {
            confirms.push(confirm.unwrap());
            assert!(confirms.len() * MESSAGE_BYTES < 2 * BUFFER_BYTES, "the buffer is not bounded");
        }
        assert!(confirms.len() * MESSAGE_BYTES > BUFFER_BYTES / 2);

        backups.iter().for_each(|backup| cluster.brokers[*backup].restart());
        assert_eq!(client.events.recv().await, Some(Event::Unblocked));
        confirms.push(publish().await.unwrap());
        let published = confirms.len() as u32;
        for confirm in confirms {
            assert!(confirm.await.unwrap().is_ack());
        }
        assert_eq!(counts(&channel, "work").await, (published, 0), "the cancelled publish was not sent");
    });
}
