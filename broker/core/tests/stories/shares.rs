//! The memory of virtual hosts: how it is counted, which clients are blocked, and how they are unblocked.

use std::iter::repeat_n;

use bytes::Bytes;
use understudy_core::{Command, ConnectionId, Core, MemoryUse};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use crate::harness::*;

const ALLOWANCE: u64 = 400_000;

/// Connection 1 is in `/`, where the queues `a` and `b` are bound to `amq.fanout`. Connection 2 is in `other`, with queue `n`.
pub(crate) fn tenants() -> Story {
    let mut story = story();
    story.core.set_memory_allowance(ALLOWANCE, ALLOWANCE);
    story.administer([add_vhost("other")]).enter(2, "+anna", "other").say(2, 1, [declare("n", "durable")]);
    for queue in ["a", "b"] {
        story.say(1, 1, [declare(queue, "durable"), bind(queue, "amq.fanout", "")]);
    }
    story.wait(100).skip();
    story
}

/// Of `/`.
pub(crate) fn used(core: &mut Core) -> MemoryUse {
    core.update_stats();
    core.memory_by_vhost().next().unwrap().1
}

pub(crate) fn blocked(story: &Story) -> Vec<String> {
    story.core.blocked_vhosts().map(|(name, _)| name.to_string()).collect()
}

/// Repeats the publish on connection 1 until it has to wait, and returns how often it was taken.
fn fill(story: &mut Story, publish: &Command) -> u64 {
    for batches in 0..1000 {
        if story.core.waits_for_memory(ConnectionId(1), publish) {
            story.skip();
            return batches * 100;
        }
        story.say(1, 1, repeat_n(publish.clone(), 100));
    }
    panic!("the virtual host never filled");
}

pub(crate) fn with_header(exchange: &str, name: &'static str, value: i64) -> Command {
    let headers = Some(FieldTable::new().with(name, value));
    publish_with(exchange, "", "m", "", &BasicProperties { headers, ..BasicProperties::default() })
}

#[test]
fn a_backlog_blocks_only_its_own_publishers_until_it_is_purged() {
    let mut story = tenants();
    let empty = used(&mut story.core);
    fill(&mut story, &publish_to("amq.fanout", "", "m"));
    assert_eq!(blocked(&story), ["/"]);
    assert!((ALLOWANCE * 8 / 10..ALLOWANCE * 9 / 10).contains(&used(&mut story.core).state()));
    assert_eq!(used(&mut story.replica()), used(&mut story.core));
    assert!(!story.core.waits_for_memory(ConnectionId(2), &publish("n", "m")));
    assert!(story.say(1, 1, [declare("replies", ""), delete("replies", "")]).take_text().contains("delete-ok"));
    story.say(1, 1, [purge("a"), purge("b")]).wait(100);
    assert_eq!((blocked(&story), used(&mut story.core)), (Vec::new(), empty));
}

#[test]
fn a_new_primary_with_too_little_memory_blocks_only_the_holder() {
    let mut story = tenants();
    fill(&mut story, &publish_to("amq.fanout", "", "m"));
    let mut smaller = story.replica();
    smaller.set_memory_allowance(ALLOWANCE / 2, ALLOWANCE);
    assert_eq!(blocked(&story.taken_over_by(smaller)), ["/"]);
}

#[test]
fn a_leak_of_topology_is_refused_before_it_blocks_publishers() {
    type Make = fn(&str) -> Command;
    let leaks: [(&str, Make, Make); 4] = [
        ("queues", |name| declare(name, ""), |name| delete(name, "")),
        ("exchanges", |name| exchange(name, "direct", ""), |name| delete_exchange(name, "")),
        ("bindings", |key| bind("a", "amq.topic", key), |key| unbind("a", "amq.topic", key)),
        (
            "bindings",
            |key| bind_exchange("amq.direct", "amq.topic", key),
            |key| unbind_exchange("amq.direct", "amq.topic", key),
        ),
    ];
    for (what, add, remove) in leaks {
        let mut story = tenants();
        let text = story.say(1, 1, (0..1000).map(|number| add(&number.to_string()))).take_text();
        let last = text.lines().last().unwrap();
        assert!(last.contains("406 PRECONDITION_FAILED - vhost '/' is low on memory") && last.contains(what), "{last}");
        assert_eq!(blocked(&story), [""; 0]);
        story.say(2, 1, [declare("new", "")]).say(1, 2, [add("0")]);
        story.say(1, 2, (0..20).map(|number| remove(&number.to_string())).chain([add("new")]));
        assert!(!story.take_text().contains("channel.close"), "{what}");
    }
}

#[test]
fn delayed_messages_and_dead_letters_that_fan_out_wait_for_consumers_and_all_arrive() {
    let delaying = arguments(&[("x-delayed-type", text_value("fanout"))]);
    let dying =
        arguments(&[("x-message-ttl", FieldValue::I32(10)), ("x-dead-letter-exchange", text_value("amq.fanout"))]);
    let delayed = [exchange_with("x", "x-delayed-message", "", delaying), bind_exchange("amq.fanout", "x", "")];
    for (topology, message) in [
        (delayed.to_vec(), with_header("x", "x-delay", 10)),
        (vec![declare_with("short", "", dying)], publish("short", "m")),
    ] {
        let mut story = tenants();
        // The source alone fills the virtual host, so its first letters must not wait.
        let published = fill(story.say(1, 1, topology), &message);
        let mut arrived = 0;
        while arrived < published {
            (0..4).for_each(|_| _ = story.wait(100));
            assert!(used(&mut story.core).state() < ALLOWANCE);
            let ready = story.core.queue_stats().iter().find(|queue| queue.name == short("a")).unwrap().ready;
            assert!(ready > 0, "stuck after {arrived} of {published}");
            arrived += ready as u64;
            story.say(1, 1, [purge("a"), purge("b")]).skip();
        }
        assert_eq!(arrived, published);
    }
}

#[test]
fn the_letters_of_a_transaction_wait_too_but_its_commit_does_not() {
    let mut story = tenants();
    let dying = arguments(&[("x-dead-letter-exchange", text_value("amq.fanout"))]);
    story.say(1, 2, [declare_with("work", "", dying), publish("work", "m")]).say(1, 2, [get("work", "")]);
    fill(&mut story, &publish_to("amq.fanout", "", "m"));
    story.say(1, 2, [Command::TxSelect, nack(1, false, false), Command::TxCommit]).wait(100);
    assert!(story.take_text().contains("tx.commit-ok"));
    let work = story.core.find_queue(&short("/"), &short("work")).unwrap();
    assert_eq!(story.core.contents(work).map(|it| it.ready), Some(0));
    story.say(1, 1, [purge("a"), purge("b")]).wait(100);
    assert_eq!(story.core.stats().messages_ready, 2);
}

#[test]
fn an_idle_exchange_forgets_its_expired_keys_and_no_others() {
    let mut story = tenants();
    let cache = arguments(&[("x-cache-size", FieldValue::I32(1000)), ("x-cache-ttl", FieldValue::I32(1000))]);
    let keyed = |keys: std::ops::Range<i64>| keys.map(|key| with_header("x", "x-deduplication-header", key));
    story.say(1, 1, [exchange_with("x", "x-message-deduplication", "", cache)]);
    story.say(1, 1, keyed(0..100)).wait(500).say(1, 1, keyed(100..150)).wait(500);
    assert_eq!(story.core.remembered_keys(), 50);
    story.say(1, 1, [bind("a", "x", "")]).say(1, 1, keyed(100..150));
    assert_eq!(story.core.stats().messages_ready, 0);
    story.wait(500);
    assert_eq!((story.core.remembered_keys(), story.replica().digest()), (1, story.core.digest()));
    assert_eq!(story.say(1, 1, keyed(149..150)).core.stats().messages_ready, 1);
}

#[test]
fn forgotten_commits_fail_only_their_own_vhost() {
    let (mut story, body) = (tenants(), "x".repeat(10_000));
    for channel in 1..=50 {
        story.say(1, channel, [Command::TxSelect, publish("a", &body)]);
    }
    assert!(story.take_text().contains("the open transactions of this vhost"));
    story.say(2, 1, [Command::TxSelect]).say(2, 1, repeat_n(publish("n", &body), 5)).say(2, 1, [Command::TxCommit]);
    assert!(story.take_text().ends_with("tx.commit-ok\n"));
    assert_eq!(used(&mut story.close_connection(1).core).transactions, 0);
}

#[test]
fn an_alarm_stops_growth_and_leaves_room_for_a_small_topology() {
    let mut story = tenants();
    story.say(1, 1, (0..20).map(|number| declare(&number.to_string(), ""))).core.set_memory_alarm(true);
    assert!(story.wait(100).core.waits_for_memory(ConnectionId(2), &publish("n", "m")));
    assert!(story.say(1, 1, [declare("new", "")]).take_text().contains("is low on memory"));
    assert!(story.say(2, 1, [declare("new", "")]).take_text().contains("declare-ok"));
}

#[test]
fn a_waiting_message_does_not_keep_its_read_buffer() {
    for (first, mut message) in [
        (select(), publish("a", "")),
        (select(), publish_to("amq.fanout", "", "")),
        (Command::TxSelect, publish("a", "")),
    ] {
        let (mut story, buffer) = (tenants(), Bytes::from(vec![b'x'; 65_536]));
        let Command::BasicPublish(publish) = &mut message else { unreachable!() };
        publish.body = buffer.slice(..100).into();
        story.say(1, 1, [first, message]).wait(1000).wait(1000);
        // The story's own log refers to the buffer.
        let core = std::mem::replace(&mut story.core, Core::new(0));
        drop(story);
        assert!(core.resident_bytes() + core.transaction_bytes() >= 100 && buffer.is_unique());
    }
}

#[test]
fn a_record_does_not_keep_a_read_buffer_whose_other_messages_were_dropped() {
    let (mut story, buffer) = (tenants(), Bytes::from(vec![b'x'; 65_536]));
    let commands = [("missing", 100..60_000), ("a", 0..100)].map(|(queue, range)| {
        let Command::BasicPublish(mut publish) = publish(queue, "") else { unreachable!() };
        publish.body = buffer.slice(range).into();
        Command::BasicPublish(publish)
    });
    story.say(1, 1, commands);
    assert!(story.core.resident_bytes() >= 100 && buffer.is_unique());
}
