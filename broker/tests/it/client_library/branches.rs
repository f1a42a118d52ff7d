//! The XA calls and the `Branch` handle.

use std::time::Duration;

use futures::FutureExt;
use understudy_client::{Branch, Error, Result, Vote, XaCode, Xid};

use super::*;
use crate::harness::{Cluster, Single};

fn xid(number: u16) -> Xid {
    Xid::new(1, &number.to_be_bytes(), b"").unwrap()
}

fn code<T: std::fmt::Debug>(result: Result<T>) -> XaCode {
    match result {
        Err(Error::Xa { code, .. }) => code,
        other => panic!("{other:?}"),
    }
}

fn is_refused<T>(result: Result<T>) -> bool {
    matches!(result.err(), Some(Error::InvalidArgument(_)))
}

async fn set_up(connection: &Connection, orders: u32) -> Channel {
    fill(connection, "orders", orders).await;
    fill(connection, "invoices", 0).await;
    connection.channel().await.unwrap()
}

async fn transfer(channel: &Channel, number: u16) -> Branch {
    let branch = channel.xa_start(&xid(number)).await.unwrap();
    let order = channel.get("orders").await.unwrap().unwrap();
    channel.publish("", "invoices", text(&order)).await.unwrap();
    order.ack().unwrap();
    branch
}

#[test]
fn misuse_is_refused_and_leaves_the_branch_intact() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        let channel = set_up(&connection, 2).await;
        assert!(is_refused(channel.xa_start_with_timeout(&xid(1), Duration::ZERO).await));
        let branch = transfer(&channel, 1).await;
        assert!(is_refused(channel.xa_start(&xid(2)).await));
        assert!(is_refused(channel.tx_commit().await) && is_refused(channel.tx_rollback().await));
        assert_eq!(code(channel.xa_commit(branch.xid()).await), XaCode::UnknownXid);
        branch.end();
        let late = channel.get("orders").await.unwrap().unwrap();
        assert!(is_refused(late.ack()) && is_refused(channel.publish("", "invoices", "late").await));
        branch.commit_one_phase().await.unwrap();

        late.ack().unwrap();
        assert!(is_refused(channel.xa_start(&xid(2)).await));
        channel.tx_commit().await.unwrap();
        assert_eq!(channel.xa_start(&xid(2)).await.unwrap().prepare().await, Ok(Vote::ReadOnly));
        assert_eq!(drain(&connection, "invoices").await, ["0"]);
    });
}

#[test]
fn drops_and_timeouts_roll_back_unless_the_prepare_was_sent() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        let channel = set_up(&connection, 2).await;
        drop(transfer(&channel, 1).await);
        drop(transfer(&channel, 2).await.prepare());
        transfer(&channel, 3).await.rollback().await.unwrap();
        let slow = channel.xa_start_with_timeout(&xid(4), Duration::from_millis(1)).await.unwrap();
        channel.get("orders").await.unwrap().unwrap().ack().unwrap();
        await_counts(&channel, "orders", (2, 0)).await;
        assert_eq!(code(slow.prepare().await), XaCode::TimedOut);

        let branch = transfer(&channel, 5).await;
        let unread = consume(&channel, "orders").await;
        await_counts(&channel, "orders", (0, 1)).await;
        drop(unread);
        await_counts(&channel, "orders", (1, 0)).await;
        drop(branch.prepare().now_or_never());
        assert_eq!(channel.xa_recover().await.unwrap(), [xid(5)]);
        assert_eq!(code(channel.xa_forget(&xid(5)).await), XaCode::WrongState);
        channel.xa_rollback(&xid(5)).await.unwrap();
        assert_eq!(drain(&connection, "orders").await, ["0", "1"]);
        assert_eq!(counts(&channel, "invoices").await, (0, 0));
    });
}

#[test]
fn recovery_reads_every_page() {
    let broker = Single::start();
    run(async {
        let connection = builder(&[broker.amqp()]).connect().await.unwrap();
        let (observer, all) = (set_up(&connection, 0).await, Vec::from_iter((0..300).map(xid)));
        let prepare = async |xid: &Xid| {
            let channel = connection.channel().await.unwrap();
            let branch = channel.xa_start(xid).await.unwrap();
            channel.publish("", "invoices", "x").await.unwrap();
            assert_eq!(branch.prepare().await, Ok(Vote::Prepared));
        };
        futures::future::join_all(all.iter().map(|xid| prepare(xid).boxed_local())).await;
        assert_eq!(observer.xa_recover().await.unwrap(), all);
    });
}

#[test]
fn a_failover_rolls_back_only_the_open_branch_of_an_automatic_connection() {
    let mut cluster = Cluster::start();
    run(async {
        let connection = builder(&cluster.addresses()).connect().await.unwrap();
        let mut automatic = Observed::connect(builder(&cluster.addresses()), Failover::Automatic).await;
        let (resumed, recreated) = (set_up(&connection, 3).await, automatic.channel().await);
        assert_eq!(transfer(&recreated, 1).await.prepare().await, Ok(Vote::Prepared));
        let (continued, interrupted) = (transfer(&resumed, 2).await, transfer(&recreated, 3).await);

        let primary = cluster.primary();
        cluster.brokers[primary].kill();
        automatic.await_recovered().await;
        recreated.publish("", "invoices", "after").await.unwrap();
        assert_eq!(code(interrupted.prepare().await), XaCode::RolledBack);
        assert_eq!(continued.prepare().await, Ok(Vote::Prepared));
        for xid in recreated.xa_recover().await.unwrap() {
            recreated.xa_commit(&xid).await.unwrap();
        }
        await_counts(&resumed, "orders", (1, 0)).await;
        transfer(&recreated, 3).await.commit_one_phase().await.unwrap();
        assert_eq!(drain(&connection, "invoices").await, ["0", "1", "2"]);
    });
}
