//! Consumers: delivery order, prefetch limits, round-robin dispatch and cancellation.

use std::time::Duration;

use expect_test::expect;
use rustix::time::{ClockId, clock_gettime};
use understudy_core::{Command, ConnectionId, MAX_DELIVERIES_PER_STEP, Outputs};
use understudy_protocol::FieldValue;

use crate::harness::*;

#[test]
fn deliveries_come_after_consume_ok_and_after_the_commit() {
    uncommitted_story()
        .say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2"), consume("a", "c", "")])
        .expect(expect![[r#"
            log 2 declare queue a
            log 3 publish '1' to #2
            log 4 publish '2' to #2
        "#]])
        .commit_to(3, 3)
        .expect(expect![[r#"
            committed 3, confirmable 3
            log 5 mark #2 up to 4
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > consume-ok c
        "#]])
        .commit()
        .expect(expect![[r#"
            committed 5, confirmable 5
            1/1 > deliver 1 to c: '1'
            1/1 > deliver 2 to c: '2'
        "#]]);
}

#[test]
fn consumers_take_turns() {
    story()
        .say(1, 1, [declare("a", ""), consume("a", "x", ""), consume("a", "y", "")])
        .say(2, 1, [consume("a", "z", "no-ack")])
        .skip()
        .say(3, 1, (1..=7).map(|n| publish("a", &n.to_string())))
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 publish '3' to #2
            log 6 publish '4' to #2
            log 7 publish '5' to #2
            log 8 publish '6' to #2
            log 9 publish '7' to #2
            log 10 mark #2 up to 9
            log 11 dequeue 5 8 from #2
            1/1 > deliver 1 to x: '1'
            1/1 > deliver 2 to y: '2'
            2/1 > deliver 1 to z: '3'
            1/1 > deliver 3 to x: '4'
            1/1 > deliver 4 to y: '5'
            2/1 > deliver 2 to z: '6'
            1/1 > deliver 5 to x: '7'
        "#]]);
}

/// Without `global`, the limit applies only to consumers that are created afterwards.
#[test]
fn prefetch_is_the_limit_of_each_later_consumer() {
    story()
        .say(1, 1, [declare("a", ""), consume("a", "unlimited", ""), qos(2, false), consume("a", "two", "")])
        .skip()
        .say(2, 1, (1..=6).map(|n| publish("a", &n.to_string())))
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 publish '3' to #2
            log 6 publish '4' to #2
            log 7 publish '5' to #2
            log 8 publish '6' to #2
            log 9 mark #2 up to 8
            1/1 > deliver 1 to unlimited: '1'
            1/1 > deliver 2 to two: '2'
            1/1 > deliver 3 to unlimited: '3'
            1/1 > deliver 4 to two: '4'
            1/1 > deliver 5 to unlimited: '5'
            1/1 > deliver 6 to unlimited: '6'
        "#]])
        .say(1, 1, [ack(2)])
        .say(2, 1, [publish("a", "7"), publish("a", "8")])
        .expect(expect![[r#"
            log 10 dequeue 4 from #2
            log 11 publish '7' to #2
            log 12 publish '8' to #2
            log 13 mark #2 up to 12
            1/1 > deliver 7 to unlimited: '7'
            1/1 > deliver 8 to two: '8'
        "#]]);
}

/// With `global`, the channel's consumers share the limit. Raising it resumes deliveries, and lowering it
/// stops them until enough are acknowledged.
#[test]
fn a_global_prefetch_is_shared_by_the_channel_and_may_change() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", ""), qos(2, true), consume("a", "x", ""), consume("b", "y", "")]);
    story.say(2, 1, (1..=5).flat_map(|n| [publish("a", &format!("a{n}")), publish("b", &format!("b{n}"))]));
    story.skip();
    story.say(1, 1, [ack(1)]).expect(expect![[r#"
        log 15 dequeue 4 from #2
        1/1 > deliver 3 to y: 'b1'
    "#]]);
    story.say(1, 1, [qos(4, true)]).expect(expect![[r#"
        1/1 > qos-ok
        1/1 > deliver 4 to x: 'a3'
        1/1 > deliver 5 to x: 'a4'
    "#]]);
    story.say(1, 1, [qos(1, true)]).say(1, 1, [ack_to(4)]).expect(expect![[r#"
        1/1 > qos-ok
        log 16 dequeue 6 8 from #2
        log 17 dequeue 5 from #3
    "#]]);
    story.say(1, 1, [ack(5)]).expect(expect![[r#"
        log 18 dequeue 10 from #2
        1/1 > deliver 6 to y: 'b2'
    "#]]);
    story.say(1, 1, [qos(0, true)]).expect(expect![[r#"
        1/1 > qos-ok
        1/1 > deliver 7 to x: 'a5'
        1/1 > deliver 8 to y: 'b3'
        1/1 > deliver 9 to y: 'b4'
        1/1 > deliver 10 to y: 'b5'
    "#]]);
}

#[test]
fn a_prefetch_of_65535_is_enforced() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), qos(65_535, false), consume("a", "c", "")]).skip();
    story.say(2, 1, (0..65_600).map(|_| publish("a", "x")));
    assert_eq!(story.take_text().matches("1/1 > deliver").count(), 65_535);
    story.say(1, 1, [ack(1), ack(65_535)]);
    assert_eq!(story.take_text().matches("1/1 > deliver").count(), 2);
}

/// A cancelled consumer's unacknowledged deliveries do not count against the new consumer's limit.
#[test]
fn a_new_consumer_has_its_own_limit() {
    story()
        .say(1, 1, [declare("a", ""), qos(1, false), consume("a", "old", "")])
        .say(2, 1, (1..=4).map(|n| publish("a", &n.to_string())))
        .skip()
        .say(1, 1, [cancel("old"), qos(2, false), consume("a", "new", "")])
        .say(1, 1, [ack(1)])
        .say(1, 1, [ack(2)])
        .expect(expect![[r#"
            1/1 > cancel-ok old
            1/1 > qos-ok
            1/1 > consume-ok new
            1/1 > deliver 2 to new: '2'
            1/1 > deliver 3 to new: '3'
            log 8 dequeue 3 from #2
            log 9 dequeue 4 from #2
            1/1 > deliver 4 to new: '4'
        "#]]);
}

/// Also covers a client's cancel and ack that race with the deletion.
#[test]
fn consumers_of_a_deleted_queue_get_a_cancel_if_they_support_it() {
    story()
        .say(1, 1, [declare("a", ""), consume("a", "understands", ""), publish("a", "1")])
        .say(9, 1, [consume("a", "does not", "")])
        .skip()
        .say(2, 1, [delete("a", "")])
        .say(1, 1, [cancel("understands"), ack(1), cancel("never was")])
        .expect(expect![[r#"
            log 5 delete queue #2
            1/1 > cancel understands
            2/1 > queue.delete-ok, 0 messages
            1/1 > cancel-ok understands
            1/1 > cancel-ok never was
        "#]]);
}

#[test]
fn a_tag_is_unique_on_its_channel_only() {
    let mut story = story();
    story.say(1, 1, [declare("a", "")]);
    (1..=100).for_each(|channel| _ = story.say(1, channel, [consume("a", "tag", "")]));
    story.skip().say(1, 7, [consume("a", "tag", "")]).expect(expect![[r#"
        1/7 > connection.close 530 NOT_ALLOWED - attempt to reuse consumer tag 'tag' (60,20)
    "#]]);
}

#[test]
fn a_tag_is_free_again_after_its_cancel() {
    story()
        .say(1, 1, [declare("a", ""), consume("a", "tag", ""), cancel("tag"), consume("a", "tag", "")])
        .say(1, 1, [consume("a", "", "")])
        .expect(expect![[r#"
            log 2 declare queue a
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > consume-ok tag
            1/1 > cancel-ok tag
            1/1 > consume-ok tag
            1/1 > consume-ok amq.ctag-…
        "#]]);
}

#[test]
fn an_exclusive_consumer_cannot_share_its_queue() {
    let mut story = story();
    story.say(
        1,
        1,
        [declare("a", ""), declare("b", ""), consume("a", "only", "exclusive"), consume("b", "shared", "")],
    );
    story.skip();
    story.say(2, 1, [consume("a", "second", "")]).say(2, 1, [consume("b", "only", "exclusive")]);
    story.say(1, 1, [cancel("only")]).say(2, 1, [consume("a", "second", "")]);
    story.expect(expect![[r#"
        2/1 > channel.close 403 ACCESS_REFUSED - queue 'a' in vhost '/' in exclusive use (60,20)
        2/1 > channel.close 403 ACCESS_REFUSED - queue 'b' in vhost '/' in exclusive use (60,20)
        1/1 > cancel-ok only
        2/1 > consume-ok second
    "#]]);
}

#[test]
fn deliveries_skip_a_client_that_does_not_read() {
    story()
        .say(1, 1, [declare("a", ""), consume("a", "slow", "no-ack")])
        .say(2, 1, [consume("a", "quick", "no-ack")])
        .skip()
        .writable(1, false)
        .say(3, 1, (1..=3).map(|n| publish("a", &n.to_string())))
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 publish '3' to #2
            log 6 mark #2 up to 5
            log 7 dequeue 3 4 5 from #2
            2/1 > deliver 1 to quick: '1'
            2/1 > deliver 2 to quick: '2'
            2/1 > deliver 3 to quick: '3'
        "#]])
        .writable(1, true)
        .say(3, 1, [publish("a", "4"), publish("a", "5")])
        .expect(expect![[r#"
            log 8 publish '4' to #2
            log 9 publish '5' to #2
            log 10 mark #2 up to 9
            log 11 dequeue 8 9 from #2
            2/1 > deliver 4 to quick: '4'
            1/1 > deliver 1 to slow: '5'
        "#]]);
}

#[test]
fn no_ack_deliveries_are_dequeued_in_batches() {
    story()
        .say(1, 1, [declare("a", "")])
        .say(1, 1, (1..=4).map(|n| publish("a", &n.to_string())))
        .skip()
        .say(1, 1, [consume("a", "c", "no-ack")])
        .expect(expect![[r#"
            log 7 mark #2 up to 6
            1/1 > consume-ok c
            log 8 dequeue 3 4 5 6 from #2
            1/1 > deliver 1 to c: '1'
            1/1 > deliver 2 to c: '2'
            1/1 > deliver 3 to c: '3'
            1/1 > deliver 4 to c: '4'
        "#]]);
}

#[test]
fn get_returns_one_message_and_the_remaining_count() {
    uncommitted_story()
        .say(1, 1, [declare("a", ""), get("a", "")])
        .commit()
        .expect(expect![[r#"
            log 2 declare queue a
            committed 2, confirmable 2
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > get-empty
        "#]])
        // A get finds an uncommitted message, and returns it after the commit.
        .say(1, 1, [publish("a", "1"), publish("a", "2"), get("a", ""), get("a", "no-ack"), get("a", "")])
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            log 5 mark #2 up to 3
            log 6 mark #2 up to 4
            log 7 dequeue 4 from #2
        "#]])
        .commit()
        .say(1, 1, [ack(1)])
        .expect(expect![[r#"
            committed 7, confirmable 7
            1/1 > get-ok 1: '1', 1 left
            1/1 > get-ok 2: '2', 0 left
            1/1 > get-empty
            log 8 dequeue 3 from #2
        "#]]);
}

#[test]
fn a_step_delivers_a_bounded_number_of_messages_from_each_queue_in_turn() {
    let mut story = uncommitted_story();
    story.say(1, 1, [declare("a", ""), declare("b", "")]);
    story.say(1, 1, (0..MAX_DELIVERIES_PER_STEP).flat_map(|_| [publish("a", "a"), publish("b", "b")])).commit().skip();
    let mut out = Outputs::default();
    let (connection, channel) = (understudy_core::ConnectionId(1), understudy_core::ChannelId(1));
    for queue in ["a", "b"] {
        story.core.handle(connection, channel, consume(queue, queue, "no-ack no-wait"), &mut out);
    }
    // The first step only writes the delivery marks.
    story.core.deliver(&mut out);
    story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
    assert!(story.core.deliver(&mut out), "there is more");
    assert_eq!(out.effects.len(), MAX_DELIVERIES_PER_STEP);
    let bodies = |out: &Outputs| {
        let deliveries = out.effects.iter().filter_map(|effect| match &effect.kind {
            understudy_core::EffectKind::BasicDeliver { message, .. } => Some(message.body.to_contiguous()),
            _ => None,
        });
        deliveries.filter(|body| body == "a").count()
    };
    assert_eq!(bodies(&out), MAX_DELIVERIES_PER_STEP / 2, "both queues had their turns");
    let mut rest = Outputs::default();
    assert!(!story.core.deliver(&mut rest) || rest.effects.len() == MAX_DELIVERIES_PER_STEP);
    story.core.assert_consistent();
}

#[test]
fn a_cancelled_consumer_s_deliveries_can_still_be_settled() {
    story()
        .say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2"), consume("a", "c", ""), cancel("c")])
        .say(1, 1, [consume("a", "c", "")])
        .say(1, 1, [cancel("c"), ack(1), nack(2, false, true)])
        .say(1, 1, [Command::ChannelClose])
        .expect(expect![[r#"
            log 2 declare queue a
            log 3 publish '1' to #2
            log 4 publish '2' to #2
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > consume-ok c
            1/1 > cancel-ok c
            log 5 mark #2 up to 4
            1/1 > consume-ok c
            1/1 > deliver 1 to c: '1'
            1/1 > deliver 2 to c: '2'
            log 6 dequeue 3 from #2
            log 7 requeue 4 in #2
            1/1 > cancel-ok c
        "#]]);
}

/// As in RabbitMQ, a client that deletes a queue it consumes from receives `delete-ok` first.
#[test]
fn the_delete_ok_comes_before_the_cancel() {
    story()
        .say(1, 1, [declare("a", ""), consume("a", "c", "")])
        .say(2, 1, [consume("a", "d", "")])
        .skip()
        .say(1, 1, [delete("a", "")])
        .expect(expect![[r#"
            log 3 delete queue #2
            1/1 > queue.delete-ok, 0 messages
            1/1 > cancel c
            2/1 > cancel d
        "#]]);
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// The CPU time to close a connection with this many consumers of one queue, as the best of three runs.
fn end_of_consumers(consumers: u32, rules: &[(&str, FieldValue)]) -> Duration {
    let once = || {
        let mut story = story();
        story.say(1, 1, [declare_with("a", "", arguments(rules))]);
        story.say(2, 1, (0..consumers).map(|number| consume("a", &format!("{number:05}"), ""))).skip();
        let (mut out, started) = (Outputs::default(), cpu_time());
        story.core.connection_closed(ConnectionId(2), &mut out);
        let took = cpu_time() - started;
        story.core.assert_consistent();
        took
    };
    (0..3).map(|_| once()).min().unwrap()
}

/// If removing a consumer scanned all the others, closing a connection would block the core thread for seconds.
#[test]
fn removing_many_consumers_takes_linear_time() {
    let single = [("x-single-active-consumer", FieldValue::Bool(true))];
    for rules in [&[][..], &single] {
        let (few, many) = (end_of_consumers(2000, rules), end_of_consumers(32_000, rules));
        // The expected ratio is a little over 16. Quadratic time would make it 256.
        assert!(many < few * 64, "{few:?} for 2000, {many:?} for 32000");
    }
}

#[test]
fn no_delivery_overtakes_the_answer_to_a_get() {
    for flags in ["", "no-ack"] {
        let mut story = story();
        story.say(1, 1, [declare("a", ""), declare("b", ""), publish("a", "delivered")]).auto_commit(false);
        story.say(1, 1, [consume("a", "c", flags), publish("b", "got"), get("b", "")]);
        assert!(!story.take_text().contains(" to c: "));
        let text = story.commit().take_text();
        assert!(text.find("get-ok 1: 'got'").unwrap() < text.find("2 to c: 'delivered'").unwrap(), "{text}");
    }
}
