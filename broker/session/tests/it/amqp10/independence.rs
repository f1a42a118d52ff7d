//! What happens to one link, session or transaction leaves the others working.

use std::time::Duration;

use fe2o3_amqp_types::definitions::{AmqpError, Error, Handle};
use fe2o3_amqp_types::performatives::{Begin, Detach};

use super::*;

fn begin_session() -> Frame {
    let begin = Begin {
        remote_channel: None,
        next_outgoing_id: 0,
        incoming_window: 1000,
        outgoing_window: 1000,
        handle_max: Handle(u32::MAX),
        offered_capabilities: None,
        desired_capabilities: None,
        properties: None,
    };
    (Performative::Begin(begin), Vec::new())
}

fn end_session() -> Frame {
    (Performative::End(End { error: None }), Vec::new())
}

#[test]
fn unsettled_messages_count_as_failed_only_if_the_client_ends_with_an_error() {
    for (error, expected) in [(None, "0 is a"), (Some(Error::from(AmqpError::InternalError)), "0 is a after 1")] {
        for last in [
            Performative::Detach(Detach { handle: Handle(0), closed: true, error: error.clone() }),
            Performative::End(End { error: error.clone() }),
            Performative::Close(Close { error: error.clone() }),
        ] {
            let pair = &mut start(&queue_with("a"));
            pair.add_translated_client();
            assert_eq!(pair.tell(1, [receiver(0, "q"), allow(0, 5)]), "0 is a; attached 0");
            pair.tell(1, [(last.clone(), Vec::new())]);
            assert_eq!(pair.tell(2, [receiver(0, "q"), allow(0, 5)]), format!("{expected}; attached 0"), "{last:?}");
        }
    }
}

#[test]
fn the_consumer_timeout_spares_a_link_that_works_through_its_prefetch() {
    let timed = declare_with("q", FieldTable::new().with("x-consumer-timeout", 4000));
    let pair = &mut start(&Vec::from_iter([timed].into_iter().chain((0..10).map(|_| publish("q", "m")))));
    pair.tell(1, [receiver(0, "q"), allow(0, 10)]);
    for id in 0..9 {
        (0..3).for_each(|_| pair.wait(Duration::from_secs(1)));
        assert_eq!(pair.tell(1, [dispose(id, ACCEPTED, true)]), "", "message {id}");
    }
    (0..6).for_each(|_| pair.wait(Duration::from_secs(1)));
    assert_eq!(pair.tell(1, []), "detached 0 amqp:precondition-failed");
}

#[test]
fn the_consumer_timeout_detaches_only_the_slow_receiver_and_counts_no_failure() {
    let timed = declare_with("q", FieldTable::new().with("x-consumer-timeout", 2000).with("x-delivery-limit", 0));
    let pair = &mut start(&[timed, declare("r"), publish("q", "m")]);
    pair.tell(1, [receiver(0, "q"), receiver(1, "r"), allow(0, 1), allow(1, 1)]);
    (0..12).for_each(|_| pair.wait(Duration::from_secs(1)));
    assert_eq!(pair.tell(1, []), "detached 0 amqp:resource-deleted");
    pair.say(0, 1, [publish("r", "next")]);
    assert_eq!(pair.tell(1, []) + "; " + &pair.queues(), "1 is next; q 1/0; r 0/1");
}

#[test]
fn a_commit_to_a_deleted_durable_queue_fails_even_if_the_broker_named_it() {
    let pair = &mut start(&[call(queue::Declare { durable: true, ..Default::default() })]);
    let name: String = pair.core.queue_stats()[0].name.to_string();
    pair.tell(1, [coordinator(), sender(1, &format!("/queues/{name}")), begin(0)]);
    pair.tell(1, [transfer(1, 1, Some(within(1)), text("x"))]);
    pair.say(0, 1, [delete(&name)]);
    assert_eq!(pair.tell(1, [discharge(2, 1, false)]), "2 rejected amqp:transaction:rollback");
}

#[test]
fn the_broker_delivers_little_beyond_the_session_window() {
    for is_drain in [false, true] {
        let pair = &mut start(&queue_with(&"m ".repeat(100)));
        pair.tell(1, [receiver(0, "q"), flow(0, 200, is_drain, 10)]);
        assert_eq!(pair.queues(), "q 74/26");
        let seen = pair.tell(1, [flow(0, 200, is_drain, 1000)]);
        assert_eq!((seen.matches(" is m").count(), seen.contains("drained")), (90, is_drain));
    }
}

#[test]
fn a_backlog_behind_a_closed_window_returns_to_its_queue_in_order() {
    let pair = &mut start(&[declare("q")]);
    pair.tell(1, [receiver(0, "q"), flow(0, 100, false, 40)]);
    pair.may_commit = false;
    (0..60).for_each(|number| _ = pair.say(0, 1, [publish("q", &"x".repeat(600_000 + number))]));
    pair.may_commit = true;
    // The broker uses its credit before the translator has seen the size of a message.
    (0..60).for_each(|_| pair.commit());
    assert_eq!(pair.queues(), "q 4/56");
    pair.tell(1, []);
    assert_eq!(pair.queues(), "q 59/1");
    let seen = pair.tell(1, [flow(0, 3, false, 10_000)]).replace("; part", "");
    assert_eq!(seen, "0 is 600000 bytes; 1 is 600001 bytes; 2 is 600002 bytes");
}

/// Transaction 2 takes "a" from `q`, and sends to the full queue `one`.
fn commit_to_a_full_queue(pair: &mut Pair) -> String {
    let faults = std::mem::take(&mut pair.faults);
    pair.say(0, 1, [limited("one"), publish("one", "full")]);
    pair.tell(1, [receiver(0, "q"), sender(1, "one"), coordinator(), allow(0, 2)]);
    pair.tell(1, [begin(0), dispose(0, within(2), true), transfer(1, 1, Some(within(2)), text("x"))]);
    pair.faults = faults;
    pair.tell(1, [discharge(2, 2, false), begin(3), dispose(1, within(3), true), discharge(4, 3, false)])
}

#[test]
fn a_refused_commit_is_only_rolled_back() {
    let conversation = |pair: &mut Pair| {
        let refused = commit_to_a_full_queue(pair);
        let again = pair.tell(1, [allow(0, 3)]);
        pair.say(0, 1, [call(queue::Purge { queue: short("one"), no_wait: false })]);
        pair.tell(1, [begin(5), dispose(2, within(4), true), transfer(1, 6, Some(within(4)), text("x"))]);
        vec![refused, again, pair.tell(1, [discharge(7, 4, false)])]
    };
    let expected = expect![[r#"
        2 rejected amqp:transaction:rollback; 3 declared; 4 accepted
        2 is a after 1
        7 accepted
        queues: q 0/0; one 1/0
    "#]];
    check(&queue_with("a b"), conversation, &expected);
}

#[test]
fn a_refused_publish_rolls_back_its_transaction_or_branch() {
    for (is_xa, expected) in [(false, "4 rejected amqp:transaction:rollback"), (true, "4 rejected understudy:xa:100")] {
        let pair = &mut start(&[declare("q"), declare("out"), publish("q", "a")]);
        pair.tell(1, [receiver(0, "q"), sender(1, "out"), coordinator(), allow(0, 1)]);
        let forged = b"\0\x53\x73\xc0\x05\x02\x40\xa0\x01x\0\x53\x77\x40".to_vec();
        pair.tell(1, [begin(0), dispose(0, within(2), true), transfer(1, 1, Some(within(2)), forged)]);
        pair.tell(1, [transfer(1, 2, Some(within(2)), text("x"))]);
        if is_xa {
            pair.tell(1, [sender(8, "/$xa"), transfer(8, 3, Some(within(2)), text("prepare 1:aa: 0"))]);
        }
        assert_eq!(pair.tell(1, [discharge(4, 2, false)]), expected);
        assert_eq!(pair.tell(1, [allow(0, 2)]) + "; " + &pair.queues(), "1 is a after 1; q 0/1; out 0/0");
    }
}

#[test]
fn a_transaction_drops_the_reply_to_a_requester_that_has_gone() {
    let pair = &mut start(&queue_with("a"));
    let gone = "/queues/amq.gen-gone";
    assert_eq!(pair.tell(1, [sender(3, gone)]), "detached 3 amqp:not-found");
    pair.tell(1, [receiver(0, "q"), coordinator(), sender(1, ""), sender(2, gone), allow(0, 1)]);
    let (Performative::Transfer(_), addressed) = send_to(1, 1, "m", gone) else { unreachable!() };
    let replies = [transfer(1, 1, Some(within(2)), addressed), transfer(2, 2, Some(within(2)), text("x"))];
    pair.tell(1, [begin(0), dispose(0, within(2), true)].into_iter().chain(replies));
    assert_eq!(pair.tell(1, [discharge(3, 2, false)]) + "; " + &pair.queues(), "3 accepted; q 0/0");
    assert_eq!(pair.core.activity().unroutable_dropped, 2);
}

/// Session 1 has the coordinator. Transaction 2 takes "a" from `q`, and sends to `out`, both in session 0.
fn work_across_sessions(pair: &mut Pair) {
    pair.tell(1, [receiver(0, "q"), sender(1, "out"), allow(0, 1)]);
    pair.tell_on(1, 1, [begin_session(), coordinator(), begin(0)]);
    pair.tell(1, [dispose(0, within(2), true), transfer(1, 0, Some(within(2)), text("x"))]);
}

#[test]
fn a_transaction_spans_sessions() {
    let conversation = |pair: &mut Pair| {
        let faults = std::mem::take(&mut pair.faults);
        work_across_sessions(pair);
        pair.faults = faults;
        vec![pair.tell_on(1, 1, [discharge(1, 2, false)])]
    };
    check(&queue_with("a"), conversation, &expect![["1 accepted\nqueues: q 0/0; out 1/0\n"]]);
}

#[test]
fn a_transaction_across_sessions_is_rolled_back_as_a_whole() {
    type Ending = fn(&mut Pair) -> String;
    let cases: [(Ending, &str); 4] = [
        (|pair| pair.tell_on(1, 1, [discharge(1, 2, true)]), "1 accepted"),
        (|pair| pair.tell_on(1, 1, [end_session()]), "ended"),
        (
            |pair| pair.tell(1, [end_session()]) + &pair.tell_on(1, 1, [discharge(1, 2, false)]),
            "ended1 rejected amqp:transaction:rollback",
        ),
        (
            |pair| {
                pair.say(0, 1, [publish("q", "b")]);
                pair.tell_on(1, 1, [receiver(0, "q"), allow(0, 1)]);
                pair.tell_on(1, 1, [dispose(0, within(2), true), discharge(1, 2, false)])
            },
            "1 rejected amqp:transaction:rollback",
        ),
    ];
    for (number, (end, expected)) in cases.into_iter().enumerate() {
        let pair = &mut start(&queue_with("a"));
        work_across_sessions(pair);
        assert_eq!(end(pair), expected);
        assert_eq!(pair.queues(), format!("q {}/0; out 0/0", 1 + number / 3), "case {number}");
    }
}

#[test]
fn a_link_beyond_the_limit_is_refused_alone() {
    let pair = &mut start(&queue_with(""));
    let link = |handle| attach(handle, Role::Sender, None, Some(Coordinator { capabilities: None }.into()));
    assert_eq!(pair.tell(1, (0..4096).map(link)).matches("attached").count(), 4096);
    assert_eq!(pair.tell(1, [link(4096)]), "detached 4096 amqp:resource-limit-exceeded");
    assert_eq!(pair.tell(1, [detach(4096), detach(0), link(0)]), "attached 0; detached 0");
    assert!(pair.tell(1, (4096..8192).map(link)).ends_with("detached 8191 amqp:resource-limit-exceeded"));
    assert_eq!(pair.tell_on(1, 1, [begin_session(), link(0)]), "closed amqp:resource-limit-exceeded");
}

#[test]
fn a_null_body_in_place_of_the_header_is_tolerated() {
    let pair = &mut start(&queue_with(""));
    pair.tell(1, [sender(0, "/management"), receiver(1, "/management"), allow(1, 9)]);
    let request = b"\0\x53\x77\x40\0\x53\x73\xc0\x15\x04\xa1\x011\x40\xa1\x09/queues/q\xa1\x03GET";
    assert_eq!(pair.tell(1, [transfer(0, 0, None, request.to_vec())]), "0 accepted; 0 is 200");
}

#[test]
fn the_handle_of_a_refused_link_can_be_used_again_without_a_detach() {
    let pair = &mut start(&queue_with(""));
    assert_eq!(
        pair.tell(1, [sender(0, "/queues/none"), sender(0, "/queues/q")]),
        "attached 0; detached 0 amqp:not-found"
    );
}
