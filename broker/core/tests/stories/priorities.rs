//! Consumer priorities (`x-priority`) and single active consumers.

use expect_test::expect;
use understudy_core::Command;
use understudy_protocol::FieldValue;

use crate::harness::*;

pub(crate) fn with_priority(queue: &str, tag: &str, priority: i32) -> Command {
    let Command::BasicConsume { queue, consumer_tag, no_local, no_ack, exclusive, no_wait, .. } =
        consume(queue, tag, "")
    else {
        unreachable!()
    };
    let arguments = arguments(&[("x-priority", FieldValue::I32(priority))]);
    Command::BasicConsume { queue, consumer_tag, no_local, no_ack, exclusive, no_wait, arguments }
}

fn single_active(name: &str) -> Command {
    declare_with(name, "", arguments(&[("x-single-active-consumer", FieldValue::Bool(true))]))
}

/// A consumer gets messages only while those of higher priority are full. Consumers of equal priority take turns.
#[test]
fn messages_go_to_the_highest_priority_consumer_with_room() {
    story()
        .say(1, 1, [declare("a", ""), qos(2, false)])
        .say(1, 1, [consume("a", "plain", ""), with_priority("a", "high", 5), with_priority("a", "low", -1)])
        .say(2, 1, [qos(2, false), with_priority("a", "high-too", 5)])
        .skip()
        .say(3, 1, (1..=6).map(|n| publish("a", &n.to_string())))
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 publish '3' to #2
            log 6 publish '4' to #2
            log 7 publish '5' to #2
            log 8 publish '6' to #2
            log 9 mark #2 up to 8
            1/1 > deliver 1 to high: '1'
            2/1 > deliver 1 to high-too: '2'
            1/1 > deliver 2 to high: '3'
            2/1 > deliver 2 to high-too: '4'
            1/1 > deliver 3 to plain: '5'
            1/1 > deliver 4 to plain: '6'
        "#]])
        // The two acks make room at `high`, which again takes precedence over the lower priorities.
        .say(1, 1, [ack(1), ack(2)])
        .say(3, 1, [publish("a", "7"), publish("a", "8"), publish("a", "9")])
        .expect(expect![[r#"
            log 10 dequeue 3 5 from #2
            log 11 publish '7' to #2
            log 12 publish '8' to #2
            log 13 publish '9' to #2
            log 14 mark #2 up to 13
            1/1 > deliver 5 to high: '7'
            1/1 > deliver 6 to high: '8'
            1/1 > deliver 7 to low: '9'
        "#]]);
}

#[test]
fn the_next_consumer_becomes_active_when_the_active_one_leaves() {
    story()
        .say(1, 1, [single_active("a"), consume("a", "x", ""), consume("a", "y", "")])
        .say(2, 1, [with_priority("a", "z", 1), publish("a", "1"), publish("a", "2")])
        .expect(expect![[r#"
            log 2 declare queue a
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > consume-ok x
            1/1 > consume-ok y
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 mark #2 up to 4
            2/1 > consume-ok z
            1/1 > deliver 1 to x: '1'
            1/1 > deliver 2 to x: '2'
        "#]])
        // The next consumer waits until the cancelled consumer's deliveries are settled.
        .say(1, 1, [cancel("x"), publish("a", "3")])
        .expect(expect![[r#"
            log 6 publish '3' to #2
            log 7 mark #2 up to 6
            1/1 > cancel-ok x
        "#]])
        .say(1, 1, [ack_to(2)])
        .close_connection(2)
        .expect(expect![[r#"
            log 8 dequeue 3 4 from #2
            2/1 > deliver 1 to z: '3'
            log 9 requeue 6 in #2
            1/1 > deliver 3 to y: '3' redelivered x1
        "#]])
        .say(3, 1, [consume("a", "", "exclusive")])
        .expect(expect![[r#"
            3/1 > channel.close 403 ACCESS_REFUSED - queue 'a' in vhost '/' in exclusive use (60,20)
        "#]]);
}

/// The next consumer's `consume-ok` is still waiting for a commit.
#[test]
fn the_next_active_consumer_begins_after_its_consume_ok() {
    uncommitted_story()
        .say(1, 1, [single_active("a")])
        .commit()
        .skip()
        .say(1, 1, [consume("a", "x", ""), publish("a", "1")])
        .say(2, 1, [declare("other", ""), consume("a", "y", "")])
        .close_connection(1)
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 mark #2 up to 3
            1/1 > consume-ok x
            log 5 declare queue other
        "#]])
        .commit()
        .expect(expect![[r#"
            committed 5, confirmable 5
            2/1 > queue.declare-ok other, 0 messages, 0 consumers
            2/1 > consume-ok y
            2/1 > deliver 1 to y: '1'
        "#]]);
}

/// A cancelled consumer leaves the rotation, whether or not it was next. The others keep their order.
#[test]
fn round_robin_order_is_kept_when_consumers_are_cancelled() {
    story()
        .say(1, 1, [declare("a", "")])
        .say(1, 1, ["1", "2", "3", "4"].map(|tag| with_priority("a", tag, 7)))
        .say(2, 1, ["low", "lower", "low-too"].map(|tag| with_priority("a", tag, -i32::from(tag == "lower"))))
        .skip()
        .say(3, 1, [publish("a", "a"), publish("a", "b")])
        .say(1, 1, [cancel("1"), cancel("3")])
        .say(3, 1, (0..3).map(|number| publish("a", &number.to_string())))
        .say(1, 1, [cancel("2"), cancel("4")])
        .say(3, 1, [publish("a", "3"), publish("a", "4"), publish("a", "5")])
        .close_connection(1)
        .say(2, 1, [cancel("low"), cancel("low-too")])
        .expect(expect![[r#"
            log 3 publish 'a' to #2
            log 4 publish 'b' to #2
            log 5 mark #2 up to 4
            1/1 > deliver 1 to 1: 'a'
            1/1 > deliver 2 to 2: 'b'
            1/1 > cancel-ok 1
            1/1 > cancel-ok 3
            log 6 publish '0' to #2
            log 7 publish '1' to #2
            log 8 publish '2' to #2
            log 9 mark #2 up to 8
            1/1 > deliver 3 to 4: '0'
            1/1 > deliver 4 to 2: '1'
            1/1 > deliver 5 to 4: '2'
            1/1 > cancel-ok 2
            1/1 > cancel-ok 4
            log 10 publish '3' to #2
            log 11 publish '4' to #2
            log 12 publish '5' to #2
            log 13 mark #2 up to 12
            2/1 > deliver 1 to low: '3'
            2/1 > deliver 2 to low-too: '4'
            2/1 > deliver 3 to low: '5'
            log 14 requeue 3 4 6 7 8 in #2
            2/1 > deliver 4 to low-too: 'a' redelivered x1
            2/1 > deliver 5 to low: 'b' redelivered x1
            2/1 > deliver 6 to low-too: '0' redelivered x1
            2/1 > deliver 7 to low: '1' redelivered x1
            2/1 > deliver 8 to low-too: '2' redelivered x1
            2/1 > cancel-ok low
            2/1 > cancel-ok low-too
        "#]]);
}
