//! A single replica keeps every confirmed message across `kill -9` and a torn tail.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Instant;

use understudy_protocol::{exchange, queue};

use crate::harness::{Client, Load, PATIENCE, Single, drain_numbers, short};

/// The active segment.
pub(crate) fn last_segment(data: &Path) -> PathBuf {
    let names = std::fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
    names.filter(|path| path.extension().is_some_and(|ending| ending == "seg")).max().expect("a segment")
}

/// A segment without its trailing zeros, which are preallocated or end its last frame.
pub(crate) fn written(segment: &[u8]) -> &[u8] {
    &segment[..segment.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

#[test]
fn confirmed_messages_and_acknowledgements_survive_kill_9() {
    let mut broker = Single::start();
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    (0..500).for_each(|number: u64| client.publish("work", number.to_string()));
    client.await_confirms().unwrap();
    client.consume("work", 200).unwrap();
    for _ in 0..200 {
        let delivery = client.next_delivery(Instant::now() + PATIENCE).unwrap();
        client.ack(delivery.delivery_tag, false);
    }
    // Acknowledgements have no reply. A later publish follows them in the log, so its confirm covers them.
    client.publish_confirmed("work", "500").unwrap();

    broker.restart();
    broker.await_ready();
    let mut client = Client::guest(broker.amqp());
    let expected: BTreeSet<u64> = (200..=500).collect();
    assert_eq!(drain_numbers(&mut client, "work"), expected);
}

#[test]
fn repeated_kill_9_under_load_loses_no_confirmed_message() {
    let mut broker = Single::start();
    let load = Load::start(vec![broker.amqp()], "work");
    for _ in 0..5 {
        load.await_more(300);
        broker.restart();
    }
    load.await_more(300);
    let published = load.stop();
    let seen = drain_numbers(&mut Client::guest(broker.amqp()), "work");
    published.check(&seen);
}

#[test]
fn a_torn_tail_is_truncated_and_reported() {
    let mut broker = Single::start();
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    (0..50).for_each(|number: u64| client.publish("work", number.to_string()));
    client.await_confirms().unwrap();
    broker.kill();
    let segment = last_segment(&broker.settings.data);
    let before = std::fs::read(&segment).unwrap();
    std::fs::File::options().append(true).open(&segment).unwrap().write_all(&[0xa5; 777]).unwrap();

    broker.restart();
    broker.await_ready();
    let log = broker.log();
    let cut = log
        .lines()
        .find(|line| line.contains("truncated an incomplete write"))
        .unwrap_or_else(|| panic!("not reported:\n{log}"));
    let name = segment.file_name().unwrap().to_str().unwrap();
    let field = |name| cut.split(' ').find_map(|word| word.strip_prefix(name)).unwrap().parse::<usize>().unwrap();
    let (offset, bytes) = (field("offset="), field("bytes="));
    assert!(cut.contains(name) && offset + bytes == before.len() + 777, "{cut}");
    assert_eq!(written(&before[..offset]), written(&before), "only zeros and the torn write are cut");
    let expected: BTreeSet<u64> = (0..50).collect();
    assert_eq!(drain_numbers(&mut Client::guest(broker.amqp()), "work"), expected);
}

#[test]
fn durable_topology_survives_a_restart() {
    let mut broker = Single::start();
    let mut client = Client::guest(broker.amqp());
    client.declare("kept").unwrap();
    let topic =
        exchange::Declare { exchange: short("news"), kind: short("topic"), durable: true, ..Default::default() };
    client.call(topic).unwrap();
    let bind =
        queue::Bind { queue: short("kept"), exchange: short("news"), routing_key: short("a.#"), ..Default::default() };
    client.call(bind).unwrap();

    broker.restart();
    broker.await_ready();
    let mut client = Client::guest(broker.amqp());
    client.select_confirms();
    client.publish_to("news", "a.b", "1");
    client.await_confirms().unwrap();
    assert_eq!(drain_numbers(&mut client, "kept"), BTreeSet::from([1]));
}
