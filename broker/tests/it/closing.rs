//! How connections end, at the primary and through a relay: `close-ok` follows the commit, and a closed socket is noticed.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use understudy_protocol::{DeliveryTag, Method, basic, channel, connection};

use crate::harness::raw::{BODY, HEADER, Raw, frame, handshake, header, method};
use crate::harness::{Cluster, short};

/// A cluster whose queue `work` has `count` messages. A frozen backup stays in the in-sync set for the whole test.
fn with_messages(count: usize, min_in_sync: usize) -> Cluster {
    let cluster = Cluster::start_with(|settings| {
        (settings.backup_timeout_ms, settings.lease_duration_ms) = (60_000, 60_000);
        settings.extra.push("--stall-timeout-ms=60000".into());
        settings.min_in_sync = min_in_sync;
    });
    let mut client = cluster.client().publishing_to("work");
    (0..count).for_each(|_| client.publish_confirmed("work", "m").unwrap());
    cluster
}

/// A client without heartbeats that holds one message as delivery 1.
fn worker(address: SocketAddr) -> Raw {
    let mut raw = Raw::connect(address);
    raw.send(&handshake("/"));
    raw.send(&method(1, basic::Get { queue: short("work"), no_ack: false }));
    raw.methods_until(1, |method| matches!(method, Method::BasicGetOk(_)));
    raw
}

fn contains(octets: &[u8], wanted: &[u8]) -> bool {
    octets.windows(wanted.len()).any(|window| window == wanted)
}

#[test]
fn close_ok_is_sent_only_if_earlier_acknowledgements_are_committed() {
    let cluster = with_messages(8, 2);
    let [relay, frozen] = cluster.backups();
    let closes = [
        (method(1, channel::Close::default()), method(1, channel::CloseOk {})),
        (method(0, connection::Close::default()), method(0, connection::CloseOk {})),
    ];
    let workers = || {
        let addresses = [cluster.primary(), relay].map(|at| cluster.brokers[at].amqp());
        let cases = addresses.into_iter().flat_map(|address| closes.iter().map(move |close| (worker(address), close)));
        cases.collect::<Vec<_>>()
    };
    let (mut held, mut committed) = (workers(), workers());
    let ack = method(1, basic::Ack { delivery_tag: DeliveryTag(1), multiple: false });

    cluster.brokers[frozen].freeze();
    held.iter_mut().for_each(|(raw, (close, _))| raw.send(&[&ack[..], close].concat()));
    for (mut raw, (_, close_ok)) in held {
        let rest = raw.rest();
        assert!(!contains(&rest, close_ok), "close-ok without a commit");
        let reason = b"CONNECTION_FORCED - close not committed within 10 s";
        assert!(contains(&rest, reason), "{}", String::from_utf8_lossy(&rest));
    }

    committed.iter_mut().for_each(|(raw, (close, _))| raw.send(&[&ack[..], close].concat()));
    cluster.brokers[frozen].thaw();
    committed.iter_mut().for_each(|(raw, (_, close_ok))| raw.await_octets(close_ok));
}

/// amqp091-go reports an error if the socket ends before its `Close` has returned, and Watermill then hangs.
#[test]
fn the_socket_stays_open_after_close_ok_for_the_client_to_close() {
    let cluster = with_messages(2, 2);
    for at in [cluster.primary(), cluster.backups()[0]] {
        let mut raw = worker(cluster.brokers[at].amqp());
        let sent = Instant::now();
        raw.send(&method(0, connection::Close::default()));
        assert!(contains(&raw.rest(), &method(0, connection::CloseOk {})));
        assert!(sent.elapsed() >= Duration::from_secs(1));
    }
}

#[test]
fn the_messages_of_a_blocked_connection_are_requeued_when_its_socket_is_closed() {
    let cluster = with_messages(4, 3);
    let [relay, leaving] = cluster.backups();
    let primary = &cluster.brokers[cluster.primary()];
    let addresses = [primary.amqp(), cluster.brokers[relay].amqp()];
    // With more than the relay's pipe holds behind the publish, the end of the stream never reaches the connection.
    let workers: Vec<_> = addresses.into_iter().flat_map(|at| [1, 5].map(|count| (worker(at), count))).collect();
    cluster.brokers[leaving].terminate();
    primary.await_metric("confirms_held", 1);
    primary.await_metric("messages_unacknowledged", 4);
    for (mut raw, count) in workers {
        let size = if count == 1 { 1 } else { 100_000 };
        let publish = method(1, basic::Publish { routing_key: short("work"), ..Default::default() });
        let message = [publish, frame(HEADER, 1, &header(size as u64)), frame(BODY, 1, &vec![0; size])].concat();
        raw.send(&message.repeat(count));
    }
    primary.await_metric("messages_unacknowledged", 0);
    primary.await_metric("messages_ready", 4);
}
