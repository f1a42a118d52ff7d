//! Expiry of messages and queues.

use expect_test::expect;
use understudy_core::{Command, Core, Outputs};
use understudy_protocol::{BasicProperties, FieldValue};
use understudy_record::Index;

use crate::harness::*;

fn with(queue: &str, more: &[(&str, FieldValue)]) -> Command {
    declare_with(queue, "durable", arguments(more))
}

fn number(name: &str, value: i32) -> (&str, FieldValue) {
    (name, FieldValue::I32(value))
}

/// A message with a TTL of `ms` milliseconds.
fn passing(queue: &str, body: &str, ms: &str) -> Command {
    let expiration = Some(short(ms));
    publish_with("", queue, body, "", &BasicProperties { expiration, ..BasicProperties::default() })
}

#[test]
fn the_shorter_of_the_message_ttl_and_the_queue_ttl_applies() {
    let mut story = story();
    story
        .say(1, 1, [with("a", &[number("x-message-ttl", 50)]), declare("b", "durable")])
        .say(1, 1, [publish("a", "one"), passing("a", "two", "10"), passing("a", "three", "90")])
        .say(1, 1, [publish("b", "four"), passing("b", "five", "+60")])
        .wait(9)
        .expect(expect![[r#"
            log 2 declare queue a durable
            log 3 declare queue b durable
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > queue.declare-ok b, 0 messages, 0 consumers
            log 4 it is 1000000
            log 5 publish 'one' to #2
            log 6 publish 'two' to #2
            log 7 publish 'three' to #2
            log 8 publish 'four' to #3
            log 9 publish 'five' to #3
        "#]])
        .wait(1)
        .wait(39)
        .expect(expect![[r#"
            log 10 dequeue 6 from #2
        "#]])
        .wait(1)
        .wait(10)
        .expect(expect![[r#"
            log 11 dequeue 5 7 from #2
            log 12 dequeue 9 from #3
        "#]])
        .say(1, 1, [get("a", ""), get("b", "")])
        .expect(expect![[r#"
            log 13 mark #3 up to 8
            1/1 > get-empty
            1/1 > get-ok 1: 'four', 0 left
        "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

/// RabbitMQ keeps an expired message until it reaches the head of the queue.
#[test]
fn a_message_expires_at_any_position_in_the_queue() {
    story()
        .say(1, 1, [declare("a", ""), publish("a", "one"), passing("a", "two", "10"), passing("a", "three", "5")])
        .say(1, 1, [passing("a", "four", "7")])
        .skip()
        .wait(5)
        .wait(2)
        .wait(3)
        .expect(expect![[r#"
            log 8 dequeue 6 from #2
            log 9 dequeue 7 from #2
            log 10 dequeue 5 from #2
        "#]]);
}

/// This holds even if the expiry check has not run yet.
#[test]
fn an_expired_message_is_never_delivered() {
    let mut story = uncommitted_story();
    story.say(1, 1, [declare("a", ""), passing("a", "one", "10"), publish("a", "two")]).commit().skip();
    story.core.set_time(understudy_core::Time { wall_ms: 1_000_010, steady: std::time::Duration::from_secs(2) });
    story.say(1, 1, [get("a", "no-ack"), consume("a", "c", "")]).commit().expect(expect![[r#"
        log 6 mark #2 up to 5
        log 7 dequeue 4 from #2
        committed 7, confirmable 7
        log 8 dequeue 5 from #2
        1/1 > get-ok 1: 'two', 0 left
        1/1 > consume-ok c
    "#]]);
}

#[test]
fn a_message_with_a_ttl_of_zero_reaches_only_a_waiting_consumer() {
    story()
        .say(1, 1, [with("a", &[number("x-message-ttl", 0)]), publish("a", "one")])
        .expect(expect![[r#"
            log 2 declare queue a durable
            log 3 it is 1000000
            log 4 publish 'one' to #2
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
        "#]])
        .say(1, 1, [consume("a", "c", "")])
        .say(1, 1, [publish("a", "two")])
        .expect(expect![[r#"
            log 5 dequeue 4 from #2
            1/1 > consume-ok c
            log 6 publish 'two' to #2
            log 7 mark #2 up to 6
            1/1 > deliver 1 to c: 'two'
        "#]]);
}

/// An unacknowledged message does not expire, but it keeps its deadline.
#[test]
fn a_message_requeued_after_its_deadline_expires_immediately() {
    story()
        .say(1, 1, [declare("a", ""), passing("a", "one", "10"), passing("a", "two", "30"), consume("a", "c", "")])
        .skip()
        .wait(20)
        .say(1, 1, [cancel("c"), nack(0, true, true)])
        .expect(expect![[r#"
            log 7 requeue 4 5 in #2
            log 8 dequeue 4 from #2
            1/1 > cancel-ok c
        "#]])
        .wait(10)
        .expect(expect![[r#"
            log 9 dequeue 5 from #2
        "#]]);
}

#[test]
fn expired_messages_are_dead_lettered() {
    let mut story = story();
    let rules = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("b"))];
    story
        .say(1, 1, [with("a", &rules), with("b", &[number("x-message-ttl", 100)])])
        .say(1, 1, [passing("a", "one", "20"), passing("a", "two", "10"), publish("a", "three")])
        .evict()
        .skip()
        .wait(10)
        .wait(10)
        .expect(expect![[r#"
            log 8 it is 1000010
            log 9 staged 'two' (expired in a x1) for #3
            log 10 transaction of 1 staged, dequeue 6 from #2
            log 11 it is 1000020
            log 12 staged 'one' (expired in a x1) for #3
            log 13 transaction of 1 staged, dequeue 5 from #2
        "#]])
        // The dead letter gets the target queue's TTL instead of its original one.
        .wait(89)
        .wait(1)
        .wait(10)
        .expect(expect![[r#"
            log 14 dequeue 9 from #3
            log 15 dequeue 12 from #3
        "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

/// A delay queue returns the message to the queue in which it was rejected.
#[test]
fn a_message_is_retried_after_each_rejection() {
    let to = |queue| [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value(queue))];
    story()
        .say(
            1,
            1,
            [with("work", &to("wait")), with("wait", &[&to("work")[..], &[number("x-message-ttl", 5)]].concat())],
        )
        .say(1, 1, [publish("work", "one"), consume("work", "c", "")])
        .skip()
        .say(1, 1, [nack(1, false, false)])
        .wait(5)
        .say(1, 1, [nack(2, false, false)])
        .wait(5)
        .say(1, 1, [publish("wait", "two")])
        .wait(5)
        .expect(expect![[r#"
            log 6 it is 1000000
            log 7 staged 'one' (rejected in work x1) for #3
            log 8 transaction of 1 staged, dequeue 4 from #2
            log 9 staged 'one' (expired in wait x1, rejected in work x1) for #2
            log 10 transaction of 1 staged, dequeue 7 from #3
            log 11 mark #2 up to 9
            1/1 > deliver 2 to c: 'one' (expired in wait x1, rejected in work x1)
            log 12 it is 1000005
            log 13 staged 'one' (rejected in work x2, expired in wait x1) for #3
            log 14 transaction of 1 staged, dequeue 9 from #2
            log 15 staged 'one' (expired in wait x2, rejected in work x2) for #2
            log 16 transaction of 1 staged, dequeue 13 from #3
            log 17 mark #2 up to 15
            1/1 > deliver 3 to c: 'one' (expired in wait x2, rejected in work x2)
            log 18 it is 1000010
            log 19 publish 'two' to #3
            log 20 staged 'two' (expired in wait x1) for #2
            log 21 transaction of 1 staged, dequeue 19 from #3
            log 22 mark #2 up to 20
            1/1 > deliver 4 to c: 'two' (expired in wait x1)
        "#]]);
}

#[test]
fn messages_that_expire_together_are_dead_lettered_in_order() {
    let mut story = story();
    let rules = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("b"))];
    story.say(1, 1, [with("a", &[&rules[..], &[number("x-message-ttl", 10)]].concat()), declare("b", "durable")]);
    story.say(1, 1, (0..5_000).map(|number| publish("a", &number.to_string()))).skip();
    story.wait(10);
    for _ in 0..20 {
        story.wait(20);
    }
    story.skip();
    story.say(1, 1, [declare("b", "passive"), declare("a", "passive")]).expect(expect![[r#"
        1/1 > queue.declare-ok b, 5000 messages, 0 consumers
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
    "#]]);
    let bodies: Vec<u32> = story
        .log
        .iter()
        .filter_map(|(_, record)| match record {
            understudy_record::Record::Staged { message, .. } => {
                String::from_utf8(message.body.to_contiguous().to_vec()).unwrap().parse().ok()
            }
            _ => None,
        })
        .collect();
    assert!(bodies.is_sorted() && bodies.len() == 5_000);
}

/// A new primary keeps the deadlines, and compares them with its own clock.
#[test]
fn deadlines_survive_a_failover() {
    let mut story = story();
    story.say(1, 1, [with("a", &[number("x-message-ttl", 100)]), publish("a", "one")]).wait(40);
    story.say(1, 1, [publish("a", "two"), passing("a", "three", "10")]);
    let last = story.core.last_index();
    let mut restored = Core::new(5);
    checkpoint(&story.core, last).into_iter().for_each(|piece| restored.apply_base(piece).unwrap());
    assert_eq!(restored.replicated_text(), story.core.replicated_text());
    for core in [story.replica(), restored] {
        let mut next = story.successor(promote(core));
        next.read_from(&story);
        next.commit().skip();
        // The successor's clock starts at the same time as the first story's did.
        next.wait(49).expect(expect![[r#""#]]);
        next.wait(1).commit().skip();
        next.wait(49).expect(expect![[r#""#]]);
        let text = next.wait(1).take_text();
        assert_eq!(text.trim(), "log 9 dequeue 4 from #2");
    }
}

fn promote(mut core: Core) -> Core {
    let mut out = Outputs::default();
    core.handle_committed(Index(0), Index(0), &mut out);
    core.promote(&mut out);
    core
}

#[test]
fn an_unused_queue_expires() {
    let rules = [number("x-expires", 100), ("x-dead-letter-exchange", text_value("amq.fanout"))];
    let mut story = story();
    story
        .say(1, 1, [with("a", &rules), declare("b", "durable"), bind("b", "amq.fanout", "")])
        .skip()
        .wait(90)
        .say(1, 1, [publish("a", "one"), get("a", "")])
        .wait(90)
        .say(1, 1, [declare("a", "passive")])
        .wait(90)
        .say(1, 1, [with("a", &rules), consume("a", "c", "")])
        .wait(900)
        .say(1, 1, [cancel("c")])
        .wait(90)
        .say(1, 1, [publish("a", "two")])
        .expect(expect![[r#"
            log 5 publish 'one' to #2
            log 6 mark #2 up to 5
            1/1 > get-ok 1: 'one', 0 left
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > consume-ok c
            1/1 > cancel-ok c
            log 7 publish 'two' to #2
        "#]])
        .wait(10)
        .expect(expect![[r#"
            log 8 delete queue #2
        "#]]);
}
