//! Application-level failover: the connection fails, and the application makes another.

use understudy_client::Error;

use super::*;
use crate::harness::Cluster;

#[test]
fn a_kill_fails_every_handle_and_the_application_connects_again() {
    let mut cluster = Cluster::start();
    run(async {
        let builder = builder(&cluster.addresses());
        let client = Observed::connect(builder.clone(), Failover::Application).await;
        assert!(matches!(client.connection.suspend().await, Err(Error::InvalidArgument(_))));
        fill(&client.connection, "work", 1).await;
        let channel = client.channel().await;
        channel.confirm_select().await.unwrap();
        let mut consumer = consume(&channel, "work").await;
        let delivery = next(&mut consumer).await;

        let primary = cluster.primary();
        cluster.brokers[primary].freeze();
        let confirm = channel.publish("", "nowhere", "unanswered").await.unwrap();
        cluster.brokers[primary].kill();

        let error = client.connection.closed().await.unwrap_err();
        assert!(matches!(error, Error::Unreachable(_)), "{error}");
        assert_eq!(client.failures(), [false]);
        assert_eq!(confirm.await, Err(Error::OutcomeUnknown(Box::new(error.clone()))));
        assert_eq!(consumer.recv().await.unwrap().unwrap_err(), error);
        assert!(consumer.recv().await.is_none());
        assert_eq!(delivery.ack(), Err(error.clone()));
        assert_eq!(client.connection.channel().await.unwrap_err(), error);

        let again = Observed::connect(builder, Failover::Application).await;
        let delivery = next(&mut consume(&again.channel().await, "work").await).await;
        assert_eq!((text(&delivery), delivery.redelivered()), ("0", true));
    });
}
