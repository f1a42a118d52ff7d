//! The contents that stores have from release 0.2.0 on: a stream, JMS subscriptions and XA branches.
//!
//! Clients log in as the stored user that is named after the virtual host.

use std::net::SocketAddr;
use std::time::Instant;

use understudy_client::{Error, XaCode};
use understudy_protocol::{DeliveryTag, FieldTable, FieldValue, basic};

use super::jms::Jms;
use super::{connect_to, large_body};
use crate::branches::{Transfer, finish};
use crate::harness::{Client, PATIENCE, short, understudy};

const STREAM: &str = "history";
/// Enough for several chunks.
const EVENTS: i64 = 60;
const CHUNK_BYTES: i64 = 2000;
const LARGE_EVENT: i64 = 30;
/// The first offset that the named reader has not acknowledged.
const STORED_OFFSET: i64 = 7;

const SELECTOR: &str = "colour = 'red'";
const STORED_PRICES: [(&str, &str); 2] = [("blue", "stored"), ("red", "stored")];
const NEW_PRICES: [(&str, &str); 2] = [("blue", "new"), ("red", "new")];

/// `dir` is the cluster's directory, for the command line.
pub(super) fn write(address: SocketAddr, vhost: &'static str, dir: &str) {
    write_stream(connect_to(address, vhost));

    let jms = || Jms::connect(address, vhost);
    jms().subscribe("all", None, &[]);
    jms().subscribe("red", Some(SELECTOR), &[]);
    STORED_PRICES.into_iter().for_each(|(colour, text)| jms().publish(colour, text));

    let transfers = transfers(vhost);
    transfers.iter().for_each(|transfer| transfer.prepare(address));
    let [.., heuristic] = transfers.map(|transfer| transfer.xid().to_string());
    understudy(&["transaction", "rollback", &heuristic, "--yes", "--vhost", vhost, "--dir", dir]).unwrap();
}

pub(super) fn check(address: SocketAddr, vhost: &'static str) {
    check_stream(address, vhost);
    check_subscriptions(address, vhost);
    check_branches(address, vhost);
}

fn write_stream(mut client: Client) {
    let arguments = FieldTable::new().with("x-queue-type", "stream");
    client.declare_with(STREAM, arguments.with("x-stream-max-segment-size-bytes", CHUNK_BYTES)).unwrap();
    client.select_confirms();
    (0..EVENTS).for_each(|offset| client.publish(STREAM, event(offset)));
    client.await_confirms().unwrap();
    read_as(&mut client, "stored", 1);
    for offset in 0..STORED_OFFSET {
        let tag = expect_event(&mut client, offset);
        client.ack(tag, false);
    }
    client.close();
}

fn check_stream(address: SocketAddr, vhost: &str) {
    let mut client = connect_to(address, vhost);
    read_as(&mut client, "stored", 1);
    expect_event(&mut client, STORED_OFFSET);

    let mut client = connect_to(address, vhost);
    client.select_confirms();
    client.publish_confirmed(STREAM, event(EVENTS)).unwrap();
    read_as(&mut client, "new", 100);
    (0..=EVENTS).for_each(|offset| _ = expect_event(&mut client, offset));
}

/// Starts at the offset that is stored under this name, or else at the first.
fn read_as(client: &mut Client, name: &'static str, prefetch_count: u16) {
    let arguments = FieldTable::new().with("x-stream-offset", "first").with("x-stream-offset-name", name);
    client.call(basic::Qos { prefetch_count, ..Default::default() }).unwrap();
    client.call(basic::Consume { queue: short(STREAM), arguments, ..Default::default() }).unwrap();
}

fn expect_event(client: &mut Client, offset: i64) -> DeliveryTag {
    let delivery = client.next_delivery(Instant::now() + PATIENCE).unwrap();
    let headers = delivery.properties.decode().headers.unwrap();
    assert_eq!(headers.get("x-stream-offset"), Some(&FieldValue::from(offset)));
    assert!(delivery.body.to_contiguous() == event(offset), "the body at offset {offset} differs");
    delivery.delivery_tag
}

fn event(offset: i64) -> String {
    if offset == LARGE_EVENT { large_body() } else { format!("{offset:200}") }
}

/// Publishing comes first, to test the stored bindings. A subscription whose definition is not recognised loses its messages.
fn check_subscriptions(address: SocketAddr, vhost: &str) {
    let jms = || Jms::connect(address, vhost);
    NEW_PRICES.into_iter().for_each(|(colour, text)| jms().publish(colour, text));
    jms().subscribe("all", None, &[STORED_PRICES, NEW_PRICES].concat());
    jms().subscribe("red", Some(SELECTOR), &[("red", "stored"), ("red", "new")]);
}

fn transfers(vhost: &'static str) -> [Transfer; 4] {
    ["small", "large", "aborted", "heuristic"].map(|name| {
        let body = if name == "large" { large_body() } else { name.to_owned() };
        Transfer { name, vhost, login: (vhost, "secret"), body }
    })
}

fn check_branches(address: SocketAddr, vhost: &'static str) {
    let [small, large, aborted, heuristic] = transfers(vhost);
    for (transfer, commits) in [(small, true), (large, true), (aborted, false)] {
        finish(&transfer, address, commits);
    }
    heuristic.connect(address, async |_, channel| {
        let outcome = channel.xa_commit(&heuristic.xid()).await;
        assert!(matches!(outcome, Err(Error::Xa { code: XaCode::HeuristicRollback, .. })), "{outcome:?}");
    });
    heuristic.expect_messages(address, [true, false]);
}
