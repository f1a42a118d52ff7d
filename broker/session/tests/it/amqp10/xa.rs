//! Distributed transactions. The link to `/$xa` has handle 8.

use super::*;

/// Transaction 2 takes a message from `q`, and sends one to `out`.
fn work(pair: &mut Pair) {
    pair.tell(1, [receiver(0, "q"), sender(1, "out"), sender(8, "/$xa"), coordinator(), allow(0, 1)]);
    pair.tell(1, [begin(0), dispose(0, within(2), true), transfer(1, 1, Some(within(2)), text("x"))]);
}

fn mark(id: u32, transaction: u64, request: &str) -> Frame {
    transfer(8, id, Some(within(transaction)), text(request))
}

#[test]
fn a_prepared_branch_takes_effect_with_its_decision() {
    let conversation = |pair: &mut Pair| {
        let faults = std::mem::take(&mut pair.faults);
        work(pair);
        pair.faults = faults;
        vec![
            pair.tell(1, [mark(2, 2, "prepare 1:aa:bb 0"), discharge(3, 2, false)]),
            pair.queues(),
            pair.tell(1, [send(8, 4, "commit 1:aa:bb")]),
        ]
    };
    let expected = expect![[r#"
        2 transactionalstate; 3 accepted
        q 0/1; out 0/0
        4 accepted
        queues: q 0/0; out 1/0
    "#]];
    check(&queue_with("a"), conversation, &expected);
}

#[test]
fn a_refused_branch_is_rolled_back_and_its_receiver_continues() {
    type Interference = fn(&mut Pair) -> String;
    let cases: [Interference; 7] = [
        |_| String::new(),
        |pair| pair.tell(1, [detach(8)]),
        |pair| pair.tell(1, [mark(2, 2, "abort")]),
        |pair| pair.tell(1, [mark(2, 2, "prepare 1:a: 0")]),
        |pair| pair.tell(1, [mark(2, 2, "commit 1:aa:")]),
        |pair| pair.tell(1, [mark(2, 2, "prepare 1:aa: 0"), mark(3, 2, "commit-one-phase 1:aa: 0")]),
        |pair| {
            pair.tell(1, [sender(2, "other"), sender(3, "/queues/other"), transfer(3, 2, Some(within(2)), text("y"))]);
            pair.tell(1, [mark(3, 2, "prepare 1:aa: 0")]) + &pair.say(0, 1, [delete("other")])
        },
    ];
    for (number, interfere) in cases.into_iter().enumerate() {
        let pair = &mut start(&queue_with("a"));
        work(pair);
        interfere(pair);
        assert_eq!(pair.tell(1, [discharge(4, 2, false)]), "4 rejected understudy:xa:100", "case {number}");
        assert_eq!(pair.tell(1, [allow(0, 2)]), "1 is a after 1", "case {number}");
        assert!(!pair.queues().contains("out 1"), "case {number}");
    }
}

#[test]
fn recovery_lists_the_longest_xids_in_the_smallest_frames() {
    let pair = &mut start(&queue_with(""));
    let xids = ["aa", "bb"].map(|byte| format!("{}:{id}:{id}", i32::MIN, id = byte.repeat(64)));
    pair.tell(1, [sender(1, "q"), sender(8, "/$xa"), coordinator()]);
    for (number, xid) in (1..).zip(&xids) {
        pair.tell(1, [begin(0), transfer(1, 1, Some(within(number)), text("x"))]);
        pair.tell(1, [mark(2, number, &format!("prepare {xid} 0")), discharge(3, number, false)]);
    }
    let [first, second] = xids;
    assert_eq!(pair.tell(1, [send(8, 4, "recover")]), format!("4 recovered {first}"));
    assert_eq!(pair.tell(1, [send(8, 5, &format!("recover {first}"))]), format!("5 recovered {second}"));
    assert_eq!(pair.tell(1, [send(8, 6, &format!("recover {second}"))]), "6 recovered");
    assert_eq!(pair.tell(1, [send(8, 7, &format!("forget {first}"))]), "7 rejected understudy:xa:-6");
    assert_eq!(pair.tell(1, [send(8, 8, &format!("rollback {first}"))]), "8 accepted");
}

#[test]
fn unanswered_requests_are_limited() {
    let pair = &mut start(&[]);
    pair.tell(1, [sender(8, "/$xa")]);
    let seen = pair.tell(1, (0..17).map(|id| send(8, id, "recover")));
    assert_eq!(seen.matches("recovered").count(), 16);
    assert!(seen.contains("16 rejected amqp:resource-limit-exceeded"), "{seen}");
}

#[test]
fn a_branch_is_rolled_back_when_the_last_queue_behind_its_exchange_is_deleted() {
    let (accepted, rolled_back) = ("4 accepted", "4 rejected understudy:xa:6");
    for (exchange, deleted, expected) in [
        ("amq.direct", &["a"][..], accepted),
        ("amq.direct", &["a", "b"], rolled_back),
        ("amq.topic", &["a", "b"], accepted),
    ] {
        let bind = |name| call(queue::Bind { queue: short(name), exchange: short(exchange), ..Default::default() });
        let pair = &mut start(&[declare("a"), declare("b"), bind("a"), bind("b")]);
        pair.tell(1, [sender(1, &format!("/exchanges/{exchange}")), sender(8, "/$xa"), coordinator(), begin(0)]);
        pair.tell(1, [transfer(1, 1, Some(within(1)), text("x")), mark(2, 1, "prepare 1:aa: 0")]);
        assert_eq!(pair.tell(1, [discharge(3, 1, false)]), "3 accepted");
        pair.say(0, 1, deleted.iter().map(|name| delete(name)));
        assert_eq!(pair.tell(1, [send(8, 4, "commit 1:aa:")]), expected, "{exchange} without {deleted:?}");
    }
}

#[test]
fn a_commit_whose_queue_was_deleted_reports_a_heuristic_rollback_and_loses_nothing() {
    let conversation = |pair: &mut Pair| {
        let faults = std::mem::take(&mut pair.faults);
        work(pair);
        pair.tell(1, [mark(2, 2, "prepare 1:aa:bb 0"), discharge(3, 2, false)]);
        pair.say(0, 1, [delete("out")]);
        pair.faults = faults;
        Vec::from_iter(
            (4..)
                .zip(["commit", "commit", "forget"])
                .map(|(id, it)| pair.tell(1, [send(8, id, &format!("{it} 1:aa:bb"))])),
        )
    };
    let expected = expect![[r#"
        4 rejected understudy:xa:6
        5 rejected understudy:xa:6
        6 accepted
        queues: q 1/0
    "#]];
    check(&queue_with("a"), conversation, &expected);
}
