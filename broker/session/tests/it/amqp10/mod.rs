//! AMQP 1.0 conversations. Each must stay the same under the faults of [`crate::conversations::check`].

mod addresses;
mod annotations;
mod client_ids;
mod independence;
mod jms;
pub(crate) mod peer;
mod retries;
mod streams;
mod xa;

use expect_test::{Expect, expect};
use fe2o3_amqp_types::definitions::{Role, SenderSettleMode};
use fe2o3_amqp_types::messaging::{Accepted, DeliveryState, Modified, Outcome, Rejected, Released, Source};
use fe2o3_amqp_types::performatives::{Close, End, Performative};
use fe2o3_amqp_types::transaction::{Coordinator, Declare, Discharge, TransactionalState};
use understudy_protocol::{BasicProperties, FieldTable, Publish, queue};
use understudy_record::{Index, Record};
use understudy_session::Request;

use self::peer::*;
use crate::pair::Pair;
use crate::requests::{call, declare, declare_with, message, publish, short};

const ACCEPTED: DeliveryState = DeliveryState::Accepted(Accepted {});
const RELEASED: DeliveryState = DeliveryState::Released(Released {});

/// Client 0 uses AMQP 0-9-1, and sends `setup` without faults. Client 1 uses AMQP 1.0.
fn prepare(pair: &mut Pair, setup: &[Request]) {
    let faults = std::mem::take(&mut pair.faults);
    pair.add_translated_client();
    pair.say(0, 1, setup.iter().cloned());
    pair.faults = faults;
}

fn check(setup: &[Request], conversation: impl Fn(&mut Pair) -> Vec<String>, expected: &Expect) {
    let whole = |pair: &mut Pair| {
        prepare(pair, setup);
        conversation(pair)
    };
    crate::conversations::check(1, whole, expected);
}

fn start(setup: &[Request]) -> Pair {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [Request::OpenChannel]);
    prepare(&mut pair, setup);
    pair
}

fn queue_with(bodies: &str) -> Vec<Request> {
    [declare("q")].into_iter().chain(bodies.split_whitespace().map(|body| publish("q", body))).collect()
}

fn limited(name: &str) -> Request {
    declare_with(name, FieldTable::new().with("x-max-length", 1).with("x-overflow", "reject-publish"))
}

fn delete(name: &str) -> Request {
    call(queue::Delete { queue: short(name), ..Default::default() })
}

/// The coordinator has handle 9.
fn coordinator() -> Frame {
    attach(9, Role::Sender, None, Some(Coordinator { capabilities: None }.into()))
}

fn begin(id: u32) -> Frame {
    transfer(9, id, None, [vec![0, 0x53, 0x77], serde_amqp::to_vec(&Declare { global_id: None }).unwrap()].concat())
}

fn discharge(id: u32, transaction: u64, fail: bool) -> Frame {
    let discharge = Discharge { txn_id: transaction.to_be_bytes().to_vec().into(), fail: Some(fail) };
    transfer(9, id, None, [vec![0, 0x53, 0x77], serde_amqp::to_vec(&discharge).unwrap()].concat())
}

/// Receivers and transactions share one sequence of numbers.
fn within(transaction: u64) -> DeliveryState {
    let (txn_id, outcome) = (transaction.to_be_bytes().to_vec().into(), Some(Outcome::Accepted(Accepted {})));
    DeliveryState::TransactionalState(TransactionalState { txn_id, outcome })
}

#[test]
fn each_message_gets_one_outcome() {
    let conversation = |pair: &mut Pair| {
        let targets = ["/queues/one", "/queues/one", "/queues/none", "/exchanges/none", "/bad", "new"];
        vec![pair.tell(1, [sender(0, "")]), pair.tell(1, (0..).zip(targets).map(|(id, to)| send_to(0, id, "m", to)))]
    };
    let expected = expect![[r#"
        attached 0
        0 accepted; 1 rejected amqp:resource-limit-exceeded; 2 released; 3 released; 4 rejected amqp:invalid-field; 5 accepted
        queues: one 1/0; new 1/0
    "#]];
    check(&[limited("one")], conversation, &expected);
}

#[test]
fn the_broker_delivers_only_within_the_credit_and_every_drain_ends() {
    let conversation = |pair: &mut Pair| {
        vec![
            pair.tell(1, [receiver(0, "/queues/q"), allow(0, 1)]),
            pair.tell(1, [dispose(0, ACCEPTED, true)]) + &pair.queues(),
            pair.tell(1, [drain(0, 2)]),
            pair.tell(1, [drain(0, 10)]),
            pair.say(0, 1, [publish("q", "d"), publish("q", "e")]) + &pair.queues(),
            pair.tell(1, [allow(0, 11)]),
        ]
    };
    let expected = expect![[r#"
        0 is a; attached 0
        q 2/0
        1 is b; drained to 2
        2 is c; drained to 10
        q 2/2
        3 is d
        queues: q 1/3
    "#]];
    check(&queue_with("a b c"), conversation, &expected);
}

#[test]
fn only_a_failed_delivery_is_counted() {
    let conversation = |pair: &mut Pair| {
        let failed = Modified { delivery_failed: Some(true), undeliverable_here: None, message_annotations: None };
        let states =
            [RELEASED, DeliveryState::Modified(failed), DeliveryState::Rejected(Rejected { error: None }), ACCEPTED];
        vec![
            pair.tell(1, [receiver(0, "/queues/q"), allow(0, 5)]),
            pair.tell(1, (0..).zip(states).map(|(id, state)| dispose(id, state, true)).chain([detach(0)])),
            pair.tell(1, [receiver(0, "/queues/q"), allow(0, 5)]),
        ]
    };
    let expected = expect![[r#"
        0 is a; 1 is b; 2 is c; 3 is d; 4 is e; attached 0
        detached 0
        5 is a; 6 is b after 1; 7 is e; attached 0
        queues: q 0/3
    "#]];
    check(&queue_with("a b c d e"), conversation, &expected);
}

#[test]
fn a_jms_client_can_settle_for_a_second_after_its_detach() {
    let pair = &mut start(&queue_with("a b"));
    let failed = Modified { delivery_failed: Some(true), undeliverable_here: None, message_annotations: None };
    let source = Source::builder().address("q").default_outcome(Outcome::Modified(failed.clone())).build();
    pair.tell(1, [attach(0, Role::Receiver, Some(source), None), allow(0, 5)]);
    assert_eq!(pair.tell(1, [detach(0)]), "detached 0");
    pair.tell(1, [dispose(1, DeliveryState::Modified(failed), true)]);
    assert_eq!(pair.queues(), "q 1/1");
    pair.wait(std::time::Duration::from_secs(1));
    assert_eq!(pair.queues(), "q 2/0");
    assert_eq!(pair.tell(1, [receiver(0, "q"), allow(0, 5)]), "2 is a; 3 is b after 1; attached 0");
}

#[test]
fn messages_whose_credit_was_withdrawn_return_to_their_queue() {
    let pair = &mut start(&queue_with("a b c"));
    pair.tell(1, [receiver(0, "q"), flow(0, 2, false, 0)]);
    assert_eq!(pair.tell(1, [allow(0, 0)]) + &pair.queues(), "q 1/2");
    pair.wait(std::time::Duration::from_secs(1));
    assert_eq!(pair.queues(), "q 3/0");
    assert_eq!(pair.tell(1, [allow(0, 1)]) + "; " + &pair.queues(), "0 is a; q 2/1");
}

#[test]
fn outcomes_that_arrive_during_a_commit_share_the_next_one() {
    let pair = &mut start(&queue_with("a b c d"));
    pair.tell(1, [receiver(0, "q"), allow(0, 4)]);
    pair.may_commit = false;
    (0..4).for_each(|id| assert_eq!(pair.tell(1, [dispose(id, ACCEPTED, false)]), ""));
    pair.may_commit = true;
    assert_eq!(pair.tell(1, []), "0 accepted; 1 accepted; 2 accepted; 3 accepted");
    assert_eq!(pair.log.iter().filter(|record| matches!(record, Record::Transaction { .. })).count(), 2);
}

#[test]
fn messages_that_were_never_sent_do_not_count_against_a_delivery_limit() {
    for last in [detach(0).0, Performative::End(End { error: None }), Performative::Close(Close { error: None })] {
        let strict = FieldTable::new().with("x-queue-type", "quorum").with("x-delivery-limit", 0);
        let pair = &mut start(&[declare_with("q", strict), publish("q", "a")]);
        pair.tell(1, [receiver(0, "q"), flow(0, 5, false, 0)]);
        pair.may_commit = false;
        pair.say(0, 1, [publish("q", "in transit")]);
        pair.may_commit = true;
        pair.commit();
        assert_eq!(pair.queues(), "q 0/2");
        pair.tell(1, [(last, Vec::new())]);
        assert_eq!(pair.queues(), "q 2/0");
    }
}

#[test]
fn a_drain_waits_for_messages_behind_an_uncommitted_one_of_higher_priority() {
    let pair = &mut start(&[declare_with("q", FieldTable::new().with("x-max-priority", 1))]);
    pair.tell(1, [receiver(0, "q")]);
    pair.may_commit = false;
    pair.say(0, 1, [publish("q", "low")]);
    pair.tell(1, [drain(0, 5)]);
    let properties = BasicProperties { priority: Some(1), ..Default::default() }.encode();
    pair.say(0, 1, [Request::Publish(Publish { properties, ..message("q", "high") })]);
    pair.may_commit = true;
    assert_eq!(pair.tell(1, []), "0 is high; 1 is low; drained to 5");
}

#[test]
fn a_released_message_reaches_another_client_once() {
    for (first, second) in [(1, 2), (2, 1)] {
        let conversation = |pair: &mut Pair| {
            pair.add_translated_client();
            pair.tell(first, [receiver(0, "/queues/q"), allow(0, 1)]);
            pair.tell(second, [receiver(0, "/queues/q"), allow(0, 5)]);
            vec![pair.tell(first, [dispose(0, RELEASED, true)]) + &pair.tell(second, [dispose(0, ACCEPTED, true)])]
        };
        check(&queue_with("a"), conversation, &expect![["0 is a\nqueues: q 0/0\n"]]);
    }
}

#[test]
fn an_error_on_one_link_leaves_the_others_alone() {
    let conversation = |pair: &mut Pair| {
        vec![
            pair.tell(
                1,
                [receiver(0, "/queues/q"), allow(0, 5), sender(1, "/queues/gone"), receiver(2, "/queues/gone")],
            ),
            pair.tell(1, [receiver(3, "/queues/none"), sender(4, "/exchanges/none")]),
            pair.say(0, 1, [delete("gone"), publish("q", "b")]),
            pair.tell(1, [send(1, 0, "x"), dispose(0, ACCEPTED, true)]),
        ]
    };
    let expected = expect![[r#"
        0 is a; attached 0; attached 1; attached 2
        detached 3 amqp:not-found; detached 4 amqp:not-found
        deleted 0
        0 released; 1 is b; detached 1 amqp:resource-deleted; detached 2 amqp:resource-deleted
        queues: q 0/1
    "#]];
    check(&[declare("gone"), declare("q"), publish("q", "a")], conversation, &expected);
}

#[test]
fn a_transaction_takes_effect_wholly_or_not_at_all() {
    let conversation = |pair: &mut Pair| {
        let work = |id, delivery, it| {
            [begin(id), dispose(delivery, within(it), true), transfer(1, id + 1, Some(within(it)), text("x"))]
        };
        pair.tell(1, [receiver(0, "/queues/q"), sender(1, "out"), coordinator(), allow(0, 5)]);
        vec![
            pair.tell(1, work(0, 0, 2).into_iter().chain([discharge(2, 2, true)])),
            pair.tell(1, work(3, 2, 3).into_iter().chain([discharge(5, 3, false), dispose(1, ACCEPTED, true)])),
        ]
    };
    let expected = expect![[r#"
        0 declared; 1 transactionalstate; 2 accepted; 2 is a after 1
        3 declared; 4 transactionalstate; 5 accepted
        queues: q 0/0; out 1/0
    "#]];
    check(&queue_with("a b"), conversation, &expected);
}

#[test]
fn a_transaction_that_cannot_be_completed_is_rolled_back() {
    type Interference = fn(&mut Pair) -> String;
    let cases: [Interference; 5] = [
        |pair| pair.say(0, 1, [delete("one")]),
        |pair| pair.say(0, 1, [publish("one", "full")]),
        |pair| pair.tell(1, [transfer(2, 3, Some(within(2)), vec![0xff])]),
        |pair| pair.tell(1, [transfer(2, 3, Some(within(2)), text(&"x".repeat(5000)))]),
        |pair| pair.tell(1, [dispose(7, within(2), true)]),
    ];
    for (number, interfere) in cases.into_iter().enumerate() {
        let pair = &mut start(&[declare("q"), declare("out"), limited("one"), publish("q", "a")]);
        pair.tell(1, [receiver(0, "q"), sender(1, "out"), sender(2, "/queues/one"), coordinator(), allow(0, 1)]);
        pair.tell(1, [begin(0), dispose(0, within(2), true)]);
        pair.tell(1, [1, 2].map(|link| transfer(link, link, Some(within(2)), text("x"))));
        interfere(pair);
        let seen = pair.tell(1, [discharge(4, 2, false)]);
        assert!(seen.starts_with("4 rejected amqp:transaction:rollback"), "case {number}: {seen}");
        assert!(pair.queues().starts_with("q 1/0; out 0/0"), "case {number}: {}", pair.queues());
    }
}

#[test]
fn a_commit_fails_if_its_queue_is_deleted_while_it_is_blocked() {
    let pair = &mut start(&queue_with(""));
    pair.tell(1, [sender(1, "q"), coordinator()]);
    pair.blocks_publishers = true;
    pair.tell(1, [begin(0), transfer(1, 1, Some(within(1)), text("x")), discharge(2, 1, false)]);
    pair.say(0, 1, [delete("q")]);
    pair.blocks_publishers = false;
    assert_eq!(pair.tell(1, []), "2 rejected amqp:transaction:rollback");
}

#[test]
fn nothing_is_accepted_before_it_may_be_confirmed() {
    let pair = &mut start(&queue_with("a"));
    pair.tell(1, [receiver(0, "q"), sender(1, "out"), coordinator(), allow(0, 1)]);
    pair.tell(1, [begin(0), transfer(1, 1, Some(within(2)), text("x"))]);
    pair.may_confirm = false;
    assert_eq!(pair.tell(1, [send(1, 2, "y"), discharge(3, 2, false), dispose(0, ACCEPTED, false)]), "");
    pair.may_confirm = true;
    assert_eq!(pair.tell(1, []), "0 accepted; 2 accepted; 3 accepted");
    assert_eq!(pair.queues(), "q 0/0; out 2/0");
}

#[test]
fn a_settled_delivery_stays_in_its_queue_until_the_session_window_has_let_it_through() {
    let pair = &mut start(&queue_with(&["x".repeat(1000), "y".repeat(1000)].join(" ")));
    let (Performative::Attach(mut link), payload) = receiver(0, "q") else { unreachable!() };
    link.snd_settle_mode = SenderSettleMode::Settled;
    assert_eq!(pair.tell(1, [(Performative::Attach(link), payload), flow(0, 5, true, 2)]), "attached 0; part; part");
    assert_eq!(pair.queues(), "q 0/2");
    assert_eq!(pair.tell(1, [flow(0, 5, true, 4)]), "0 is 1000 bytes; part");
    assert_eq!(pair.tell(1, [detach(0)]), "detached 0");
    assert_eq!(pair.queues(), "q 1/0");
}

#[test]
fn temporary_queues_end_with_their_links() {
    let conversation = |pair: &mut Pair| {
        let dynamic = attach(0, Role::Receiver, Some(Source::builder().dynamic(true).build()), None);
        vec![
            pair.tell(1, [dynamic, receiver(1, "/topic/a.*"), receiver(2, "/exchanges/none")]),
            pair.queues(),
            pair.tell(1, [detach(0), (Performative::End(End { error: None }), Vec::new())]),
        ]
    };
    let expected = expect![[r#"
        attached 0; attached 1; detached 2 amqp:not-found
        q 0/0; amq.gen- 0/0; amq.gen- 0/0
        detached 0; ended
        queues: q 0/0
    "#]];
    check(&queue_with(""), conversation, &expected);
}

#[test]
fn management_requests_take_effect_once() {
    let conversation = |pair: &mut Pair| {
        let requests = [
            ("GET", "/queues/n"),
            ("PUT", "/queues/n"),
            ("PUT", "/queues/one"),
            ("DELETE", "/queues/one"),
            ("GET", "/"),
        ];
        pair.tell(1, [sender(0, "/management"), receiver(1, "/management"), allow(1, 9)]);
        (0..).zip(requests).map(|(id, (method, path))| pair.tell(1, [send_to(0, id, method, path)])).collect()
    };
    let expected = expect![[r#"
        0 accepted; 0 is 404
        1 accepted; 1 is 201
        2 accepted; 2 is 409
        3 accepted; 3 is 200
        4 accepted; 4 is 501
        queues: n 0/0
    "#]];
    check(&[limited("one")], conversation, &expected);
}

#[test]
fn a_close_follows_the_work_before_it() {
    let pair = &mut start(&queue_with("a"));
    pair.tell(1, [receiver(0, "q"), allow(0, 1), sender(1, "")]);
    let close = (Performative::Close(Close { error: None }), Vec::new());
    assert_eq!(pair.tell(1, [send_to(1, 0, "m", "new"), dispose(0, ACCEPTED, true), close]), "0 accepted; closed");
    assert_eq!(pair.queues(), "q 0/0; new 1/0");
}

#[test]
fn misuse_gets_the_specified_error() {
    let cases = [
        (allow(7, 1), "ended amqp:session:unattached-handle"),
        (sender(0, "q"), "closed amqp:session:handle-in-use"),
        (sender(8192, "q"), "closed amqp:connection:framing-error"),
        (sender(1, "/queues/"), "detached 1 amqp:invalid-field"),
        (send(0, 0, &"x".repeat(5000)), "detached 0 amqp:link:message-size-exceeded"),
        (transfer(0, 0, None, vec![0, 0x53]), "0 rejected amqp:decode-error"),
        (transfer(0, 0, Some(within(7)), text("x")), "0 rejected amqp:transaction:unknown-id"),
    ];
    for (frame, expected) in cases {
        let pair = &mut start(&queue_with("a"));
        pair.tell(1, [sender(0, "q")]);
        assert_eq!(pair.tell(1, [frame]), expected);
        assert_eq!(pair.queues(), "q 1/0");
    }
}

#[test]
fn the_connection_is_closed_if_an_older_broker_becomes_the_primary() {
    let pair = &mut start(&queue_with("a b"));
    pair.tell(1, [receiver(0, "q"), allow(0, 1)]);
    pair.has_extensions = false;
    pair.fail_over(Index(0));
    assert_eq!(pair.tell(1, []), "closed amqp:connection:forced");
    assert_eq!(pair.queues(), "q 2/0");
}
