//! Moves of a virtual host between real clusters.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::json;
use understudy_protocol::{BasicProperties, FieldTable, queue};

use super::{GROUP, Group};
use crate::harness::short;
use crate::storage::disk_use;

/// Several batches, and far more than the memory budget.
const MESSAGES: usize = 400;
const MESSAGE_BYTES: usize = 64 << 10;

/// More than one request can carry.
const LARGE_BYTES: usize = 10 << 20;

/// They include the large one.
const SHARED: std::ops::Range<usize> = 150..250;

fn body(number: usize) -> Bytes {
    let bytes = if number == MESSAGES / 2 { LARGE_BYTES } else { MESSAGE_BYTES };
    format!("{number:08}").repeat(bytes / 8).into()
}

#[test]
fn a_backlog_moves_in_order_while_both_primaries_are_killed() {
    let mut group = Group::start_with(&[3, 3], json!([]), |it| it.extra.push("--memory-budget=4194304".to_owned()));
    let mut publisher = group.client("/").publishing_to("q");
    (0..MESSAGES).for_each(|number| publisher.publish("q", body(number)));
    publisher.await_confirms().unwrap();

    // The frozen primary keeps the copy from finishing before the source's is killed.
    let frozen = group.sets[1].primary_at();
    group.sets[1].brokers()[frozen].freeze();
    group.sets[0].expect(202, "POST", &format!("{GROUP}/vhosts/%2F/move"), &json!({"to": "shop-1"}));
    group.sets[0].fail_over();
    group.sets[1].brokers_mut()[frozen].kill();
    group.await_status("the move has ended", |status| {
        status.vhost("/").is_some_and(|vhost| vhost.set.as_deref() == Some("shop-1") && vhost.moving.is_none())
    });
    group.await_status("no set has a problem", |status| status.sets.iter().all(|set| set.problem.is_none()));

    group.sets[1].brokers_mut()[frozen].restart();
    group.move_vhost("/", 0);
    let mut consumer = group.client("/");
    consumer.consume_without_ack("q").unwrap();
    for number in 0..MESSAGES {
        let delivery = consumer.next_delivery(Instant::now() + Duration::from_secs(60)).unwrap();
        assert!(delivery.body.to_contiguous() == body(number) && !delivery.redelivered, "message {number}");
    }
    group.await_status("no copy is left", |status| status.sets.iter().all(|set| set.messages == 0));
}

#[test]
fn a_resent_message_is_dropped_after_two_moves_and_a_restart() {
    let mut group = Group::start(&[1, 1]);
    let send = |group: &Group, keys: &[&'static str]| {
        let mut client = group.client("/");
        let cache = FieldTable::new().with("x-message-deduplication", true).with("x-cache-size", 10_i32);
        client.declare_with("q", cache.with("x-cache-ttl", 600_000_i32)).unwrap();
        client.select_confirms();
        for key in keys {
            let headers = Some(FieldTable::new().with("x-deduplication-header", *key));
            client.publish_as("q", BasicProperties { delivery_mode: Some(2), headers, ..Default::default() }, *key);
        }
        client.await_confirms().unwrap();
        client
    };
    assert!(send(&group, &["consumed", "queued"]).get("q", true).is_some());
    group.move_vhost("/", 1);
    group.move_vhost("/", 0);
    group.sets[0].brokers_mut()[0].kill();
    group.sets[0].brokers_mut()[0].restart();
    let mut client = send(&group, &["consumed", "queued", "new"]);
    let bodies = std::iter::from_fn(|| client.get("q", true)).map(|message| message.body.to_contiguous());
    assert_eq!(Vec::from_iter(bodies), ["queued", "new"]);
}

/// Three queues share each message. A fourth gives it another deadline.
fn fan_out(group: &Group) -> [&'static str; 4] {
    let (mut client, names) = (group.client("/").publishing_to("a"), ["a", "b", "timed", "c"]);
    client.declare_with("timed", FieldTable::new().with("x-message-ttl", 600_000_i32)).unwrap();
    for name in names {
        if name != "timed" {
            client.declare(name).unwrap();
        }
        client.call(queue::Bind { queue: short(name), exchange: short("amq.fanout"), ..Default::default() }).unwrap();
    }
    SHARED.for_each(|number| client.publish_to("amq.fanout", "", body(number)));
    client.await_confirms().unwrap();
    names
}

#[test]
fn a_move_stores_a_body_once_for_each_of_its_deadlines() {
    let mut group = Group::start(&[1, 1]);
    let names = fan_out(&group);
    group.move_vhost("/", 1);
    let target = &mut group.sets[1].brokers_mut()[0];
    let stored: u64 = disk_use(&target.settings.data);
    let once: u64 = SHARED.map(|number| body(number).len() as u64).sum();
    assert_eq!(stored / once, 2, "{stored} bytes for {once}");
    target.kill();
    target.restart();
    target.await_ready();
    let mut client = group.client("/");
    for name in names {
        let bodies = std::iter::from_fn(|| client.get(name, true)).map(|message| message.body.to_contiguous());
        assert!(bodies.eq(SHARED.map(body)), "{name}");
    }
}

#[test]
fn a_move_that_cannot_fit_is_refused_with_both_sizes() {
    let group = Group::start_with(&[1, 1], json!([]), |settings| {
        if settings.extra.iter().any(|it| it == "--group-set=shop-1") {
            settings.extra.push(format!("--disk-free-watermark={}", u64::MAX / 4));
        }
    });
    fan_out(&group);
    let needed: usize = SHARED.map(|number| body(number).len() + 3).sum();
    let refusal = group.sets[0].expect(409, "POST", &format!("{GROUP}/vhosts/%2F/move"), &json!({"to": "shop-1"}));
    let expected = format!("needs {needed} bytes of disk space, and set 'shop-1' has 0 above");
    assert!(refusal.to_string().contains(&expected), "{refusal}");
    group.await_status("nothing moves", |status| status.vhost("/").is_some_and(|vhost| vhost.moving.is_none()));
}
