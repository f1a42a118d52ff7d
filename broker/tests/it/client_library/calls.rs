//! Each call of the library, against one broker that does not fail.

use std::time::Duration;

use understudy_client::{
    Confirmation, DIRECT_REPLY_TO, Error, ExchangeKind, ExchangeOptions, QueueDeleteOptions, ReplyCode, Tls,
};

use super::*;
use crate::harness::tls::{Amqps, Authority};
use crate::harness::{Single, loopback};

#[test]
fn topology_is_declared_bound_purged_and_deleted() {
    let broker = Single::start();
    run(async {
        let connection = Connection::connect(&format!("amqp://gu%65st:guest@{}/%2f", broker.amqp())).await.unwrap();
        let channel = connection.channel().await.unwrap();
        channel.confirm_select().await.unwrap();
        channel.exchange_declare("all", ExchangeKind::Fanout, ExchangeOptions::durable()).await.unwrap();
        channel.exchange_declare("news", ExchangeKind::Topic, ExchangeOptions::default()).await.unwrap();
        channel.exchange_bind("news", "all", "", FieldTable::new()).await.unwrap();
        declare(&channel, "sport").await;
        bind(&channel, "sport", "news", "sport.#").await;
        let is_routed = async |exchange| {
            let message = Message::new("goal").mandatory().header("minute", 90).correlation_id("7");
            channel.publish(exchange, "sport.ball", message).await.unwrap().await.unwrap().is_ack()
        };
        assert!(is_routed("all").await && is_routed("news").await);

        let got = channel.get("sport").await.unwrap().unwrap();
        assert_eq!((text(&got), &*got.exchange(), &*got.routing_key()), ("goal", "all", "sport.ball"));
        assert_eq!((got.header("minute").unwrap().as_int(), got.correlation_id()), (Some(90), Some("7")));
        got.ack().unwrap();
        assert_eq!(got.ack(), Err(Error::AlreadySettled));
        assert_eq!(channel.queue_purge("sport").await, Ok(1));
        assert!(channel.get("sport").await.unwrap().is_none());

        channel.exchange_unbind("news", "all", "", FieldTable::new()).await.unwrap();
        assert!(!is_routed("all").await && is_routed("news").await);
        channel.queue_unbind("sport", "news", "sport.#", FieldTable::new()).await.unwrap();
        assert!(!is_routed("news").await);
        assert_eq!(channel.queue_delete("sport", QueueDeleteOptions::default()).await, Ok(1));
        channel.exchange_delete("news", false).await.unwrap();

        let error = channel.publish("news", "", "lost").await.unwrap().await.unwrap_err();
        assert_eq!(error.reply_code(), Some(ReplyCode::NotFound), "{error}");
        assert_eq!(channel.qos(1).await, Err(error));
        declare(&connection.channel().await.unwrap(), "the connection is still usable").await;
        connection.close().await.unwrap();
    });
}

#[test]
fn a_close_returns_the_error_of_an_earlier_publish() {
    let broker = Single::start();
    run(async {
        let connection = Connection::connect(&format!("amqp://{}", broker.amqp())).await.unwrap();
        let channel = connection.channel().await.unwrap();
        channel.publish("missing", "", "lost").await.unwrap();
        assert_eq!(channel.close().await.unwrap_err().reply_code(), Some(ReplyCode::NotFound));
    });
}

#[test]
fn each_confirm_reports_its_own_outcome() {
    let broker = Single::start();
    run(async {
        let mut client = Observed::connect(builder(&[broker.amqp()]), Failover::Transparent).await;
        let channel = client.channel().await;
        let arguments = FieldTable::new().with("x-max-length", 1).with("x-overflow", "reject-publish");
        channel.queue_declare("one", QueueOptions { arguments, ..QueueOptions::durable() }).await.unwrap();
        let publish = async |queue, body| channel.publish("", queue, Message::new(body).mandatory()).await.unwrap();

        assert_eq!(publish("missing", "unconfirmed").await.await, Ok(Confirmation::NotRequested));
        assert!(matches!(client.events.recv().await, Some(Event::Returned(it)) if it.body == "unconfirmed"));

        channel.confirm_select().await.unwrap();
        let (stored, returned, refused) =
            (publish("one", "a").await, publish("missing", "b").await, publish("one", "c").await);
        channel.close().await.unwrap();
        assert_eq!(stored.await, Ok(Confirmation::Ack));
        assert!(matches!(returned.await, Ok(Confirmation::Returned(it)) if it.body == "b" && it.code == 312));
        assert_eq!(refused.await, Ok(Confirmation::Nack));
    });
}

#[test]
fn settlements_touch_only_their_own_consumer() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        fill(&connection, "left", 1).await;
        fill(&connection, "right", 4).await;
        let channel = connection.channel().await.unwrap();
        let mut left = consume(&channel, "left").await;
        let _unsettled = next(&mut left).await;
        let mut right = consume(&channel, "right").await;
        next(&mut right).await;
        next(&mut right).await.ack_multiple().unwrap();
        next(&mut right).await.reject(false).unwrap();
        next(&mut right).await.nack(true).unwrap();
        let again = next(&mut right).await;
        assert_eq!((text(&again), again.redelivered()), ("3", true));

        channel.close().await.unwrap();
        assert!(right.recv().await.is_none());
        assert_eq!(again.ack(), Err(Error::ChannelClosed));
        assert_eq!(drain(&connection, "left").await, ["0"]);
        assert_eq!(drain(&connection, "right").await, ["3"]);
    });
}

#[test]
fn a_rollback_discards_publishes_and_lets_deliveries_be_settled_again() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        fill(&connection, "work", 1).await;
        let channel = connection.channel().await.unwrap();
        channel.tx_select().await.unwrap();
        let delivery = channel.get("work").await.unwrap().unwrap();
        channel.publish("", "work", "discarded").await.unwrap();
        delivery.ack().unwrap();
        channel.tx_rollback().await.unwrap();
        channel.publish("", "work", "committed").await.unwrap();
        delivery.ack().unwrap();
        channel.tx_commit().await.unwrap();
        channel.close().await.unwrap();
        assert_eq!(drain(&connection, "work").await, ["committed"]);
    });
}

#[test]
fn a_direct_reply_reaches_the_caller() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        let (caller, server) = (connection.channel().await.unwrap(), connection.channel().await.unwrap());
        declare(&server, "requests").await;
        let (mut requests, mut replies) = (consume(&server, "requests").await, caller.direct_replies().await.unwrap());
        caller.publish("", "requests", Message::new("ping").reply_to(DIRECT_REPLY_TO)).await.unwrap();
        server.publish("", next(&mut requests).await.reply_to().unwrap(), "pong").await.unwrap();
        assert_eq!(text(&next(&mut replies).await), "pong");
    });
}

#[test]
fn bad_arguments_are_refused_and_leave_the_channel_open() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        let channel = connection.channel().await.unwrap();
        channel.confirm_select().await.unwrap();
        declare(&channel, "work").await;
        let named = || ConsumeOptions { consumer_tag: "mine".to_owned(), ..Default::default() };
        let _consumer = channel.consume("work", named()).await.unwrap();
        let (long, huge) = ("x".repeat(256), "x".repeat(200_000));
        for (error, expected) in [
            (channel.publish("", &long, "").await.err(), "routing key has 256 bytes"),
            (channel.publish("", "", Message::new("").message_id(&long)).await.err(), "message_id has 256 bytes"),
            (channel.publish("", "", Message::new("").header("h", &*huge)).await.err(), "move data to the body"),
            (channel.get("").await.err(), "queue name is empty"),
            (channel.qos(0).await.err(), "use 1 to 65535"),
            (channel.tx_select().await.err(), "both confirms and transactions"),
            (channel.tx_commit().await.err(), "call tx_select first"),
            (channel.consume("work", named()).await.err(), "is in use"),
        ] {
            assert!(matches!(&error, Some(Error::InvalidArgument(text)) if text.contains(expected)), "{error:?}");
        }
        assert_eq!(counts(&channel, "work").await, (0, 1));
    });
}

#[test]
fn a_failed_connect_says_why() {
    let broker = Single::start();
    run(async {
        let error = builder(&[broker.amqp()]).credentials("guest", "wrong").connect().await.unwrap_err();
        assert_eq!(error.reply_code(), Some(ReplyCode::AccessRefused), "{error}");
        let error = builder(&[broker.amqp()]).virtual_host("missing").connect().await.unwrap_err();
        assert!(matches!(&error, Error::ConnectionFailed { text, .. } if text.contains("missing")), "{error}");

        let silent = std::net::TcpListener::bind(loopback(0)).unwrap();
        let address = silent.local_addr().unwrap();
        let error = builder(&[address]).connect_timeout(Duration::from_millis(300)).connect().await.unwrap_err();
        assert!(matches!(&error, Error::Unreachable(text) if text.contains(&address.to_string())), "{error}");
    });
}

#[test]
fn amqps_verifies_the_broker() {
    let (authority, mut address) = (Authority::new(), None);
    let _broker = Single::start_with(|settings| {
        let (directory, pair) = (settings.data.with_file_name("amqps"), authority.issue("broker", 30));
        address = Some(Amqps::give(settings, directory, &authority, &pair).address);
    });
    let trusting = |authority: &Authority| {
        let tls = Tls::new(authority.certificate.as_bytes(), "localhost").unwrap();
        Connection::builder().url(&format!("amqps://{}", address.unwrap())).tls(tls)
    };
    run(async {
        let connection = trusting(&authority).connect().await.unwrap();
        fill(&connection, "work", 2).await;
        assert_eq!(drain(&connection, "work").await, ["0", "1"]);
        let stranger = trusting(&Authority::new()).connect_timeout(Duration::from_secs(3));
        let error = stranger.connect().await.unwrap_err();
        assert!(error.to_string().contains("certificate"), "{error}");
    });
}

#[test]
fn an_immediate_message_needs_a_consumer() {
    let broker = Single::start();
    run(async {
        let channel = builder(&[broker.amqp()]).connect().await.unwrap().channel().await.unwrap();
        declare(&channel, "work").await;
        channel.confirm_select().await.unwrap();
        let stored = channel.publish("", "work", Message::new("same").mandatory()).await.unwrap();
        let returned = channel.publish("", "work", Message::new("same").immediate()).await.unwrap();
        assert!(stored.await.unwrap().is_ack());
        assert!(matches!(returned.await.unwrap(), Confirmation::Returned(it) if it.code == 313));
        let mut consumer = consume(&channel, "work").await;
        assert!(channel.publish("", "work", Message::new("now").immediate()).await.unwrap().await.unwrap().is_ack());
        assert_eq!([text(&next(&mut consumer).await), text(&next(&mut consumer).await)], ["same", "now"]);
    });
}
