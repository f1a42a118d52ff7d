//! Queue length limits, which apply to ready messages.

use bytes::Bytes;
use expect_test::expect;
use understudy_core::{Command, ConnectionId, MAX_DROPPED_PER_STEP, Outputs};
use understudy_protocol::FieldValue;

use crate::harness::*;

fn limit(name: &str, value: i32) -> (&str, FieldValue) {
    (name, FieldValue::I32(value))
}

fn limited(queue: &str, limits: &[(&str, FieldValue)]) -> Command {
    declare_with(queue, "", arguments(limits))
}

fn publishes(queue: &str, numbers: std::ops::RangeInclusive<u32>) -> Vec<Command> {
    numbers.map(|number| publish(queue, &number.to_string())).collect()
}

#[test]
fn the_oldest_messages_are_dropped_and_unacknowledged_ones_do_not_count() {
    story()
        .say(1, 1, [limited("a", &[limit("x-max-length", 2)])])
        .say(1, 1, publishes("a", 1..=4))
        .expect(expect![[r#"
            log 2 declare queue a
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 publish '3' to #2
            log 6 publish '4' to #2
            log 7 dequeue 3 4 from #2
        "#]])
        .say(2, 1, [qos(1, false), consume("a", "c", "")])
        .say(1, 1, publishes("a", 5..=6))
        .expect(expect![[r#"
            log 8 mark #2 up to 6
            2/1 > qos-ok
            2/1 > consume-ok c
            2/1 > deliver 1 to c: '3'
            log 9 publish '5' to #2
            log 10 publish '6' to #2
            log 11 dequeue 6 from #2
            log 12 mark #2 up to 10
        "#]])
        // The requeued message is the oldest in a full queue, so it is dropped.
        .close_connection(2)
        .expect(expect![[r#"
            log 13 requeue 5 in #2
            log 14 dequeue 5 from #2
            log 15 mark #2 up to 6
        "#]]);
}

/// A consumer without a prefetch limit receives every message, even if the maximum length is 0.
#[test]
fn immediately_delivered_messages_do_not_count_against_the_limit() {
    story()
        .say(1, 1, [limited("a", &[limit("x-max-length", 0)]), consume("a", "c", "")])
        .skip()
        .say(1, 1, publishes("a", 1..=3))
        .say(1, 1, [cancel("c")])
        .say(1, 1, [publish("a", "4")])
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 publish '3' to #2
            log 6 mark #2 up to 5
            1/1 > deliver 1 to c: '1'
            1/1 > deliver 2 to c: '2'
            1/1 > deliver 3 to c: '3'
            1/1 > cancel-ok c
            log 7 publish '4' to #2
            log 8 dequeue 7 from #2
        "#]]);
}

/// A limit of ten bytes has room for two bodies of four bytes, but never for one of eleven.
#[test]
fn bytes_are_limited_too() {
    story()
        .say(1, 1, [limited("a", &[limit("x-max-length-bytes", 10)])])
        .say(1, 1, ["four", "more", "last", "eleven byte"].map(|body| publish("a", body)))
        .expect(expect![[r#"
            log 2 declare queue a
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            log 3 publish 'four' to #2
            log 4 publish 'more' to #2
            log 5 publish 'last' to #2
            log 6 publish 'eleven byte' to #2
            log 7 dequeue 3 4 5 6 from #2
        "#]]);
}

#[test]
fn reject_publish_nacks_a_message_and_other_queues_keep_their_copy() {
    let full = [limit("x-max-length", 1), ("x-overflow", text_value("reject-publish"))];
    story()
        .say(1, 1, [limited("a", &full), declare("b", ""), select()])
        .say(1, 1, [bind("a", "amq.fanout", ""), bind("b", "amq.fanout", "")])
        .skip()
        .say(1, 1, [publish_to("amq.fanout", "", "1"), publish_to("amq.fanout", "", "2"), publish("a", "3")])
        .expect(expect![[r#"
            log 6 publish '1' to #2 #3
            log 7 publish '2' to #3
            1/1 > refuse 2
            1/1 > refuse 3
            1/1 > confirm 1
        "#]])
        // Delivering a message makes room for another.
        .say(2, 1, [get("a", "")])
        .say(1, 1, [publish("a", "4")])
        .say(3, 1, [publish("a", "to nobody's knowledge")])
        .expect(expect![[r#"
            log 8 mark #2 up to 6
            2/1 > get-ok 1: '1', 0 left
            log 9 publish '4' to #2
            1/1 > confirm 4
        "#]]);
}

/// The transaction is atomic.
#[test]
fn a_transaction_that_a_queue_refuses_is_refused() {
    let full = [limit("x-max-length", 1), ("x-overflow", text_value("reject-publish"))];
    story()
        .say(1, 1, [limited("a", &full), declare("b", ""), Command::TxSelect])
        .skip()
        .say(1, 1, [publish("b", "1"), publish("a", "2"), publish("a", "3"), Command::TxCommit])
        .expect(expect![[r#"
            1/1 > channel.close 406 PRECONDITION_FAILED - tx.commit: queue 'a' in vhost '/' is full (90,20)
        "#]]);
}

/// A new primary of queue `a`, whose 100 messages of 3 bytes each were all unacknowledged.
fn failed_over_with_100_unacknowledged(limits: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.say(1, 1, [limited("a", limits)]);
    for number in 100..200 {
        story.say(1, 1, [publish("a", &number.to_string())]).say(1, 1, [get("a", "")]);
    }
    story.restarted()
}

fn ready(story: &Story) -> usize {
    story.core.stats().messages_ready
}

#[test]
fn a_failover_drops_nothing_and_then_each_publish_drops_one_until_the_limit_is_reached() {
    for limits in [limit("x-max-length", 10), limit("x-max-length-bytes", 30)] {
        let mut story = failed_over_with_100_unacknowledged(&[limits]);
        assert_eq!(ready(story.wait(1000)), 100);
        assert_eq!(ready(story.say(1, 1, publishes("a", 200..=202))), 100);
        story.skip().say(1, 1, [get("a", "")]).expect(expect!["1/1 > get-ok 1: '103' redelivered, 99 left\n"]);
        assert_eq!(ready(story.say(1, 1, [nack(1, false, true)])), 100, "a return drops nothing either");
        story.say(1, 1, (0..50).map(|_| get("a", "no-ack")));
        assert_eq!(ready(story.say(1, 1, publishes("a", 203..=203))), 50);
        story.say(1, 1, (0..45).map(|_| get("a", "no-ack")));
        assert_eq!(ready(story.say(1, 1, publishes("a", 204..=223))), 10);
        story.say(2, 1, [get("a", "")]).say(1, 1, publishes("a", 224..=224));
        assert_eq!(ready(story.close_connection(2)), 10, "the limit is enforced in full again");
    }
}

#[test]
fn a_limit_that_a_policy_lowers_after_a_failover_is_enforced_in_full() {
    let mut story = failed_over_with_100_unacknowledged(&[limit("x-max-length", 10)]);
    assert_eq!(ready(story.administer([policy("other", "^b$", 0, &[limit("max-length", 5)])])), 100);
    assert_eq!(ready(story.administer([policy("lower", "^a$", 0, &[limit("max-length", 5)])])), 5);
}

#[test]
fn a_primary_that_closes_its_clients_drops_nothing() {
    let mut story = story();
    story.say(1, 1, [limited("a", &[limit("x-max-length", 1)]), consume("a", "c", "")]).say(
        1,
        1,
        publishes("a", 1..=5),
    );
    let mut out = Outputs::default();
    story.core.connection_closed(ConnectionId(1), &mut out);
    story.core.keep_excess_messages();
    story.take_outputs(out);
    assert_eq!(ready(story.wait(1)), 5);
}

/// The queue keeps every message that it accepted, even if requeues take it over its limit.
#[test]
fn a_reject_publish_queue_drops_nothing() {
    let full = [limit("x-max-length", 1), ("x-overflow", text_value("reject-publish"))];
    let mut story = story();
    story.say(1, 1, [limited("a", &full)]);
    for number in ["1", "2", "3"] {
        story.say(1, 1, [publish("a", number)]).say(2, 1, [get("a", "")]);
    }
    story.say(1, 1, [publish("a", "4")]).skip();
    let passive = || [declare_with("a", "passive", Bytes::new())];
    story.restarted().say(1, 1, passive()).expect(expect![[r#"
        1/1 > queue.declare-ok a, 4 messages, 0 consumers
    "#]]);
    story.close_connection(2).say(3, 1, passive()).expect(expect![[r#"
        log 10 requeue 3 5 7 in #2
        3/1 > queue.declare-ok a, 4 messages, 0 consumers
    "#]]);
}

#[test]
fn a_step_drops_a_bounded_number() {
    let mut story = uncommitted_story();
    let count = MAX_DROPPED_PER_STEP as u32 + 10;
    story.say(1, 1, [limited("a", &[limit("x-max-length", 0)])]).say(1, 1, publishes("a", 1..=count)).skip();
    story.commit();
    let dropped: Vec<usize> = story
        .log
        .iter()
        .filter_map(|(_, record)| match record {
            understudy_record::Record::Dequeue { messages, .. } => Some(messages.len()),
            _ => None,
        })
        .collect();
    assert_eq!(dropped, [MAX_DROPPED_PER_STEP, 10]);
}

/// The limit still applies. The module `dead_letters` tests the routing of dead letters.
#[test]
fn a_queue_with_a_missing_dead_letter_exchange_drops_its_oldest_messages() {
    let arguments = [limit("x-max-length", 1), ("x-dead-letter-exchange", text_value("dlx"))];
    let mut story = story();
    story.say(1, 1, [limited("a", &arguments)]).say(1, 1, publishes("a", 1..=3)).skip();
    story.say(1, 1, [declare_with("a", "passive", Bytes::new())]).expect(expect![[r#"
        1/1 > queue.declare-ok a, 1 messages, 0 consumers
    "#]]);
}

#[test]
fn the_byte_limit_counts_bodies_only_on_every_primary() {
    let headers = Some(understudy_protocol::FieldTable::new().with("long", text_value(&"x".repeat(100))));
    let properties = understudy_protocol::BasicProperties { headers, ..Default::default() };
    let five_bytes = || [publish_with("", "a", "12345", "", &properties)];
    for overflow in ["drop-head", "reject-publish"] {
        let mut story = story();
        story.say(1, 1, [limited("a", &[limit("x-max-length-bytes", 15), ("x-overflow", text_value(overflow))])]);
        assert_eq!(ready(story.say(1, 1, five_bytes()).say(1, 1, five_bytes())), 2, "{overflow}");
        for successor in [story.replica(), from_checkpoint(&story.core)] {
            let mut next = story.taken_over_by(successor);
            assert_eq!(ready(next.say(1, 1, five_bytes())), 3, "{overflow}");
            assert_eq!(ready(next.say(1, 1, five_bytes())), 3, "{overflow}");
        }
    }
}
