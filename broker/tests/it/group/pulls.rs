//! A pull between fragments moves each message once, whichever primary fails.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;
use understudy_group::SetState;

use super::{GROUP, Group, Set};
use crate::harness::{PATIENCE, await_some, await_true};

const QUEUE: &str = "work";
const MESSAGES: u64 = 20_000;

/// A drain pulls without consumers, whose own redeliveries would hide the duplicates.
#[test]
fn no_message_is_duplicated_when_either_primary_is_killed() {
    let mut group = Group::start(&[3, 3]);
    group.sets[0].expect(204, "POST", &format!("{GROUP}/vhosts/%2F/spread"), &Value::Null);
    let mut publisher = group.sets[1].client("/").publishing_to(QUEUE);
    (0..MESSAGES).for_each(|number| publisher.publish(QUEUE, number.to_string()));
    publisher.await_confirms().unwrap();
    publisher.close();

    let (status, body) = group.sets[0].request("POST", &format!("{GROUP}/sets/shop-1/drain"), &Value::Null);
    assert!(status < 300, "{status}: {body}");
    for killed in [1, 0] {
        let before = ready(&group.sets[0]);
        await_true("messages are pulled", || ready(&group.sets[0]) > before + 1000);
        group.sets[killed].fail_over();
        assert!(ready(&group.sets[0]) < MESSAGES, "the drain ended before the kill");
    }
    group.await_status("the set is drained", |status| status.sets[1].state == SetState::Drained);

    let mut consumer = group.sets[0].client("/");
    let stored = consumer.declare(QUEUE).unwrap().message_count;
    consumer.consume(QUEUE, 0).unwrap();
    let mut seen = BTreeMap::<_, u32>::new();
    for _ in 0..stored {
        let delivery = consumer.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
        *seen.entry(delivery.body.to_contiguous()).or_default() += 1;
    }
    let repeated = seen.values().filter(|times| **times > 1).count();
    assert_eq!((seen.len() as u64, repeated), (MESSAGES, 0));
    assert_eq!(group.sets[0].primary().metric("sessions"), Some(0), "the links' sessions are not clients");
}

fn ready(set: &Set) -> u64 {
    await_some("the metric is read", || set.primary().metric("messages_ready"))
}
