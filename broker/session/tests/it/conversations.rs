//! Each conversation must stay the same when the primary or the link fails before any record or frame, and when a second
//! fault interrupts the resume.

use expect_test::{Expect, expect};
use understudy_protocol::{BasicProperties, ChannelId, FieldTable, Publish, basic, confirm, queue, tx};
use understudy_record::Index;
use understudy_session::Request::{self, CloseChannel, OpenChannel};

use crate::pair::{Fault, Pair};
use crate::requests::*;

pub(crate) fn check(clients: u8, conversation: impl Fn(&mut Pair) -> Vec<String>, expected: &Expect) {
    let run = |faults: &[(usize, Fault)]| {
        let mut pair = Pair::new(clients);
        pair.faults = faults.iter().copied().collect();
        (0..usize::from(clients)).for_each(|at| _ = pair.say(at, 1, [OpenChannel]));
        let lines = conversation(&mut pair);
        (format!("{}\nqueues: {}\n", lines.join("\n"), pair.queues()), pair.faults.len())
    };
    let (undisturbed, _) = run(&[]);
    expected.assert_eq(&undisturbed);
    for (first, second) in [(Fault::Failover, Fault::Reconnect), (Fault::Reconnect, Fault::Failover)] {
        for moment in 0.. {
            let (seen, unused) = run(&[(moment, first)]);
            assert_eq!(seen, undisturbed, "{first:?} at {moment}");
            if unused > 0 {
                assert!(moment > 10, "only {moment} opportunities for {first:?}");
                break;
            }
            let faults = [(moment, first), (moment * 7 % 23, if moment % 3 == 0 { first } else { second })];
            assert_eq!(run(&faults).0, undisturbed, "{faults:?}");
        }
    }
}

#[test]
fn each_publish_is_stored_returned_or_refused_once() {
    let limit = FieldTable::new().with("x-max-length", 1).with("x-overflow", "reject-publish");
    let conversation = |pair: &mut Pair| {
        let targets = [("q", "a"), ("q", "b"), ("none", "c"), ("one", "d"), ("one", "e"), ("q", "f")];
        vec![
            pair.say(0, 1, [declare("q"), declare_with("one", limit.clone()), call(confirm::Select::default())]),
            pair.say(0, 1, targets.map(|(queue, body)| publish(queue, body))),
            pair.say(0, 1, [consume("q", true)]),
        ]
    };
    check(
        1,
        conversation,
        &expect![[r#"
        confirm.select-ok; one has 0; q has 0
        ack 1; ack 2; ack 3; ack 4; ack 6; nack 5; returned c
        1 is a; 2 is b; 3 is f; basic.consume-ok
        queues: q 0/0; one 1/0
    "#]],
    );
}

#[test]
fn deliveries_keep_their_tags_and_flags() {
    let letters = FieldTable::new().with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", "dead");
    let conversation = |pair: &mut Pair| {
        vec![
            pair.say(0, 1, [declare("dead"), declare_with("q", letters.clone()), prefetch(2)]),
            pair.say(0, 1, ["a", "b", "c", "d", "e", "f"].map(|body| publish("q", body))),
            pair.say(0, 1, [consume("q", false)]),
            pair.say(1, 1, [prefetch(1), consume("q", false)]),
            pair.say(0, 1, [reject(1, true)]),
            pair.say(0, 1, [reject(2, false)]),
            pair.say(0, 1, [call(basic::Recover { requeue: true })]),
            pair.say(0, 1, [ack(6, true)]),
            pair.say(1, 1, [ack(1, false), get("dead", true), get("dead", true)]),
        ]
    };
    check(
        2,
        conversation,
        &expect![[r#"
        basic.qos-ok; dead has 0; q has 0

        1 is a; 2 is b; basic.consume-ok
        1 is c; basic.consume-ok; basic.qos-ok
        3 is a again
        4 is d
        5 is a again; 6 is d again; basic.recover-ok
        7 is e; 8 is f
        basic.get-empty; got b
        queues: dead 0/0; q 0/2
    "#]],
    );
}

#[test]
fn a_transaction_commits_once() {
    let conversation = |pair: &mut Pair| {
        let (commit, rollback) = (|| call(tx::Commit {}), || call(tx::Rollback {}));
        vec![
            pair.say(0, 1, [declare("in"), declare("out"), publish("in", "a"), call(tx::Select {}), get("in", false)]),
            pair.say(0, 1, [ack(1, false), publish("out", "b"), rollback()]),
            pair.say(0, 1, [ack(1, false), publish("out", "c"), publish("none", "d"), publish("out", "e")]),
            pair.say(0, 1, [commit(), publish("out", "f"), commit(), publish("none", "g"), commit(), commit()]),
            pair.say(0, 1, [publish("out", "h"), CloseChannel, OpenChannel, consume("out", true)]),
        ]
    };
    check(
        1,
        conversation,
        &expect![[r#"
        got a; in has 0; out has 0; tx.select-ok
        tx.rollback-ok

        returned d; returned g; tx.commit-ok; tx.commit-ok; tx.commit-ok; tx.commit-ok
        1 is c; 2 is e; 3 is f; basic.consume-ok; channel closed
        queues: in 0/0; out 0/0
    "#]],
    );
}

#[test]
fn counts_names_and_errors_are_reported_once() {
    let conversation = |pair: &mut Pair| {
        let (purge, delete) = (call(queue::Purge::default()), call(queue::Delete::default()));
        let lost = Request::Publish(Publish { exchange: short("none"), ..message("q", "x") });
        vec![
            pair.say(0, 1, [declare_exclusive(""), declare("q"), publish("q", "a"), publish("q", "b"), purge]),
            pair.say(0, 1, [publish("q", "c"), delete]),
            pair.say(0, 1, [declare("q"), publish("q", "d"), get("q", false)]),
            pair.say(0, 1, [publish("q", "e"), lost, publish("q", "f")]),
            pair.say(0, 1, [OpenChannel, count("q"), ack(9, false)]),
            pair.say(0, 1, [OpenChannel, get("q", true), get("q", true), count("none")]),
        ]
    };
    check(
        1,
        conversation,
        &expect![[r#"
        amq.gen- has 0; purged 2; q has 0
        deleted 1
        got d; q has 0
        channel error 404
        channel error 406; q has 2
        channel error 404; got d again; got e
        queues: amq.gen- 0/0; q 0/0
    "#]],
    );
}

#[test]
fn exclusive_and_auto_delete_queues_live_as_long_as_they_should() {
    let conversation = |pair: &mut Pair| {
        let temporary = call(queue::Declare { queue: short("auto"), auto_delete: true, ..Default::default() });
        let mut lines = vec![
            pair.say(0, 1, [declare_exclusive("own"), temporary, consume("auto", false)]),
            pair.say(1, 1, [publish("own", "a"), publish("auto", "b"), get("own", true)]),
            pair.say(0, 1, [get("own", false)]),
            pair.say(0, 1, [call(basic::Cancel { consumer_tag: short("c"), no_wait: false })]),
            pair.queues(),
        ];
        pair.clients[0].session.close();
        lines.push(pair.say(0, 1, []));
        lines
    };
    check(
        2,
        conversation,
        &expect![[r#"
        auto has 0; basic.consume-ok; own has 0
        channel error 405
        1 is b; got a
        basic.cancel-ok
        own 0/1
        Closed
        queues: 
    "#]],
    );
}

#[test]
fn a_direct_reply_arrives_once() {
    let conversation = |pair: &mut Pair| {
        let properties = BasicProperties { reply_to: Some(short("amq.rabbitmq.reply-to")), ..Default::default() };
        let request = Request::Publish(Publish { properties: properties.encode(), ..message("rpc", "ping") });
        let mut lines = vec![
            pair.say(1, 1, [declare("rpc"), consume("rpc", true)]),
            pair.say(0, 1, [consume("amq.rabbitmq.reply-to", true), request]),
            pair.say(1, 1, []),
        ];
        let reply_to = pair.clients[1].reply_to.to_text().into_owned();
        lines.push(pair.say(1, 1, [count(&reply_to), publish(&reply_to, "pong")]));
        lines.push(pair.say(0, 1, [CloseChannel]));
        lines
    };
    check(
        2,
        conversation,
        &expect![[r#"
        basic.consume-ok; rpc has 0
        basic.consume-ok
        1 is ping
        amq.rabbitmq.reply-to. has 0
        1 is pong; channel closed
        queues: rpc 0/0
    "#]],
    );
}

#[test]
fn the_single_active_consumer_stays_active_and_a_deletion_cancels_it() {
    let conversation = |pair: &mut Pair| {
        let single = FieldTable::new().with("x-single-active-consumer", true);
        vec![
            pair.say(1, 1, [declare_with("q", single), publish("q", "a"), consume("q", false)]),
            pair.say(0, 1, [consume("q", false), publish("q", "b"), publish("q", "c")]),
            pair.say(
                0,
                2,
                [OpenChannel, call(queue::Delete { queue: short("q"), ..Default::default() }), declare("q")],
            ),
            pair.say(1, 1, [ack(3, true), publish("q", "d")]),
        ]
    };
    check(
        2,
        conversation,
        &expect![[r#"
        1 is a; basic.consume-ok; q has 0
        basic.consume-ok
        basic.cancel; deleted 0; q has 0
        2 is b; 3 is c; basic.cancel
        queues: q 1/0
    "#]],
    );
}

#[test]
fn a_refused_commit_stays_refused_and_requeues_only_what_was_unacknowledged() {
    let limit = FieldTable::new().with("x-max-length", 1).with("x-overflow", "reject-publish");
    let conversation = |pair: &mut Pair| {
        vec![
            pair.say(0, 1, [declare("in"), declare_with("one", limit.clone()), publish("one", "a")]),
            pair.say(0, 1, [publish("in", "b"), call(tx::Select {}), get("in", false)]),
            pair.say(0, 1, [ack(1, false), publish("one", "d"), call(tx::Commit {})]),
            pair.say(0, 1, [OpenChannel, get("in", true), get("one", true), get("one", true)]),
        ]
    };
    check(
        1,
        conversation,
        &expect![[r#"
        in has 0; one has 0
        got b; tx.select-ok
        channel error 406
        basic.get-empty; got a; got b again
        queues: in 0/0; one 0/0
    "#]],
    );
}

#[test]
fn a_close_waits_for_the_confirms_before_it() {
    let conversation = |pair: &mut Pair| {
        let prepared = pair.say(0, 1, [declare("q"), call(confirm::Select::default())]);
        ["a", "b"].into_iter().for_each(|body| pair.clients[0].session.submit(ChannelId(1), publish("q", body)));
        pair.clients[0].session.close();
        vec![prepared, pair.say(0, 1, [])]
    };
    check(1, conversation, &expect!["confirm.select-ok; q has 0\nClosed; ack 1; ack 2\nqueues: q 2/0\n"]);
}

#[test]
fn a_held_queue_has_room_for_what_would_fit_after_its_claims() {
    let limit = FieldTable::new().with("x-max-length", 1).with("x-overflow", "reject-publish");
    let letters = FieldTable::new().with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", "dead");
    let conversation = |pair: &mut Pair| {
        vec![
            pair.say(1, 1, [declare_with("dead", limit.clone()), publish("dead", "a"), get("dead", false)]),
            pair.say(0, 1, [declare_with("q", letters.clone()), publish("q", "b"), get("q", false)]),
            pair.say(0, 1, [reject(1, false)]),
            pair.say(1, 1, [get("dead", false)]),
            pair.say(0, 1, [call(confirm::Select::default()), publish("dead", "c")]),
        ]
    };
    check(
        2,
        conversation,
        &expect![[r#"
        dead has 0; got a
        got b; q has 0

        got b
        ack 1; confirm.select-ok
        queues: dead 1/2; q 0/0
    "#]],
    );
}

#[test]
fn a_failed_get_requeues_no_message_that_has_arrived() {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [OpenChannel, declare("q"), consume("q", true)]);
    pair.may_commit = false;
    pair.say(0, 1, [publish("q", "b")]);
    pair.clients[0].session.submit(ChannelId(1), get("none", true));
    pair.commit();
    pair.may_commit = true;
    assert_eq!(pair.say(0, 1, []), "1 is b; channel error 404");
    assert_eq!(pair.queues(), "q 0/0");
}

#[test]
fn a_close_reports_the_error_of_an_earlier_publish() {
    let conversation = |pair: &mut Pair| {
        vec![
            pair.say(0, 1, [declare("q")]),
            pair.say(0, 1, [publish_to_missing_exchange(), publish("q", "a"), CloseChannel]),
            pair.say(0, 1, [OpenChannel, count("q")]),
        ]
    };
    check(1, conversation, &expect!["q has 0\nchannel closed; channel error 404\nq has 0\nqueues: q 0/0\n"]);
}

#[test]
fn the_deliveries_of_a_cancelled_consumer_count_towards_the_channels_prefetch() {
    let conversation = |pair: &mut Pair| {
        let shared = call(basic::Qos { prefetch_count: 1, global: true, ..Default::default() });
        vec![
            pair.say(0, 1, [declare("q"), shared, publish("q", "a"), publish("q", "b"), consume("q", false)]),
            pair.say(0, 1, [cancel(), consume("q", false)]),
            pair.say(0, 1, [ack(1, false)]),
        ]
    };
    check(
        1,
        conversation,
        &expect![[r#"
        1 is a; basic.consume-ok; basic.qos-ok; q has 0
        basic.cancel-ok; basic.consume-ok
        2 is b
        queues: q 0/1
    "#]],
    );
}

#[test]
fn the_close_of_one_session_flags_only_its_own_messages() {
    let mut pair = Pair::new(2);
    pair.say(0, 1, [OpenChannel, declare("q"), prefetch(1)]);
    pair.say(0, 1, ["a", "b", "c"].map(|body| publish("q", body)));
    pair.say(0, 1, [consume("q", false)]);
    assert_eq!(pair.say(1, 1, [OpenChannel, get("q", false)]), "got b");
    pair.fail_over(Index(0));
    pair.say(1, 1, []);
    pair.clients[1].session.close();
    pair.say(1, 1, []);
    assert_eq!([1, 2].map(|tag| pair.say(0, 1, [ack(tag, false)])), ["2 is b again", "3 is c"]);
}

#[test]
fn an_immediate_message_is_delivered_or_returned_once() {
    let immediate = |(queue, body)| Request::Publish(Publish { immediate: true, ..message(queue, body) });
    let conversation = |pair: &mut Pair| {
        pair.say(0, 1, [declare("q"), prefetch(1), consume("q", false), call(confirm::Select::default())]);
        let confirmed = pair.say(0, 1, [("q", "a"), ("q", "b"), ("none", "c")].map(immediate));
        pair.say(0, 1, [ack(1, false)]);
        pair.say(0, 2, [OpenChannel, call(tx::Select {})]);
        pair.say(0, 2, [("none", "d"), ("q", "e"), ("q", "f")].map(immediate));
        vec![confirmed, pair.say(0, 2, [call(tx::Commit {})])]
    };
    let expected = expect![[r#"
        1 is a; ack 1; ack 2; ack 3; no consumer for b; returned c
        2 is e; no consumer for f; returned d; tx.commit-ok
        queues: q 0/1
    "#]];
    check(1, conversation, &expected);
}
