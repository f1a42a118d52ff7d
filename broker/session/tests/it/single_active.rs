//! A queue's single active consumer and the order of its successors, at every point of failure. Clients resume in the order of
//! their numbers, so these subscribe in another.

use expect_test::expect;
use understudy_protocol::{FieldTable, basic};
use understudy_session::Request::{self, CloseChannel};

use crate::conversations::check;
use crate::pair::Pair;
use crate::requests::*;

fn declare_single(queue_type: &str) -> Request {
    declare_with("q", FieldTable::new().with("x-single-active-consumer", true).with("x-queue-type", queue_type))
}

fn consume_with_priority(priority: i32) -> Request {
    let arguments = FieldTable::new().with("x-priority", priority);
    call(basic::Consume { queue: short("q"), consumer_tag: short("c"), arguments, ..Default::default() })
}

/// Client 0 publishes a message. Returns what each client has seen.
fn offer(pair: &mut Pair, body: &str) -> String {
    let first = pair.say(0, 1, [publish("q", body)]);
    let others = (1..pair.clients.len()).map(|client| pair.say(client, 1, []));
    format!("{:?}", [first].into_iter().chain(others).collect::<Vec<_>>())
}

#[test]
fn idle_consumers_keep_their_places_in_line() {
    let conversation = |pair: &mut Pair| {
        pair.say(0, 1, [declare_single("classic")]);
        [2, 1, 0].into_iter().for_each(|client| _ = pair.say(client, 1, [consume("q", true)]));
        vec![offer(pair, "a"), pair.say(2, 1, [cancel()]), offer(pair, "b")]
    };
    check(
        3,
        conversation,
        &expect![[r#"
        ["", "", "1 is a"]
        basic.cancel-ok
        ["", "1 is b", ""]
        queues: q 0/0
    "#]],
    );
}

#[test]
fn a_higher_priority_waits_for_the_active_consumer_of_a_classic_queue_and_is_next() {
    let conversation = |pair: &mut Pair| {
        pair.say(0, 1, [declare_single("classic")]);
        for (client, priority) in [(2, 0), (0, 0), (1, 5)] {
            pair.say(client, 1, [consume_with_priority(priority)]);
        }
        vec![offer(pair, "a"), pair.say(2, 1, [ack(1, false), cancel()]), offer(pair, "b")]
    };
    check(
        3,
        conversation,
        &expect![[r#"
        ["", "", "1 is a"]
        basic.cancel-ok
        ["", "1 is b", ""]
        queues: q 0/1
    "#]],
    );
}

#[test]
fn a_higher_priority_takes_over_a_quorum_queue_once_the_active_consumer_has_settled() {
    for (active, urgent) in [(1, 2), (2, 1)] {
        let conversation = |pair: &mut Pair| {
            pair.say(active, 1, [declare_single("quorum"), publish("q", "a"), consume_with_priority(0)]);
            vec![
                pair.say(urgent, 1, [consume_with_priority(5), publish("q", "b")]),
                pair.say(active, 1, [ack(1, false)]),
                pair.say(urgent, 1, []),
            ]
        };
        check(3, conversation, &expect!["basic.consume-ok\n\n1 is b\nqueues: q 0/1\n"]);
    }
}

#[test]
fn a_higher_priority_that_arrives_while_a_cancelled_consumer_settles_is_next() {
    let conversation = |pair: &mut Pair| {
        pair.say(0, 1, [declare_single("quorum"), consume_with_priority(0)]);
        pair.say(1, 1, [consume_with_priority(9), publish("q", "a")]);
        pair.say(1, 1, [cancel()]);
        pair.say(2, 1, [consume_with_priority(5)]);
        pair.say(1, 1, [ack(1, false)]);
        vec![offer(pair, "b")]
    };
    check(3, conversation, &expect!["[\"\", \"\", \"1 is b\"]\nqueues: q 0/1\n"]);
}

#[test]
fn the_next_consumer_waits_for_the_messages_of_a_cancelled_one_and_not_for_a_get() {
    let conversation = |pair: &mut Pair| {
        pair.say(0, 1, [declare_single("classic"), publish("q", "got"), get("q", false)]);
        pair.say(1, 1, [prefetch(1), publish("q", "a"), publish("q", "b"), consume("q", false)]);
        vec![
            pair.say(1, 1, [cancel()]),
            pair.say(0, 1, [consume("q", false)]),
            pair.say(1, 1, [CloseChannel]),
            pair.say(0, 1, []),
        ]
    };
    check(
        2,
        conversation,
        &expect![[r#"
        basic.cancel-ok
        basic.consume-ok
        channel closed
        2 is a again; 3 is b
        queues: q 0/3
    "#]],
    );
}
