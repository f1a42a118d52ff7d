//! Distributed transactions, with a fault before every record and frame.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use expect_test::expect;
use understudy_core::AdminCommand;
use understudy_protocol::extension::Extension;
use understudy_protocol::xa::XaRequest::{self, Abort, Commit, CommitOnePhase, Forget, Prepare, Rollback};
use understudy_protocol::xa::Xid;
use understudy_protocol::{ChannelId, FieldTable, confirm, tx};
use understudy_record::Index;
use understudy_record::branch::Decision;
use understudy_session::Request::{self, CloseChannel, OpenChannel};

use crate::conversations::check;
use crate::pair::Pair;
use crate::requests::*;

const PAST_TIMEOUT: Duration = Duration::from_millis(1500);

fn xid(number: u8) -> Xid {
    Xid::new(1, &[number], b"").unwrap()
}

fn xa(request: XaRequest) -> Request {
    call(Extension::Xa(request))
}

fn start(number: u8) -> Request {
    xa(XaRequest::Start { xid: xid(number), timeout_s: 1 })
}

fn recover() -> Request {
    xa(XaRequest::Recover { after: None })
}

/// Client 0 starts branch 1, which takes `a` from `in` and sends `b` to `out`. Faults wait until then, to save time.
fn start_transfer(pair: &mut Pair) {
    let faults = std::mem::take(&mut pair.faults);
    let letters = FieldTable::new().with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", "out");
    pair.say(0, 1, [declare_with("in", letters), declare("out"), publish("in", "a")]);
    let work = [call(tx::Select {}), start(1), get("in", false), ack(1, false), publish("out", "b")];
    assert_eq!(pair.say(0, 1, work), "got a; tx.select-ok");
    pair.faults = faults;
}

#[test]
fn a_prepared_branch_is_invisible_until_its_one_commit() {
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        vec![
            pair.say(0, 1, [xa(Prepare)]),
            pair.say(1, 1, [get("in", false), get("out", false), recover()]),
            pair.say(1, 1, [xa(Commit(xid(1))), xa(Commit(xid(1))), recover()]),
        ]
    };
    let expected = expect![[r#"
        Ok
        Ok 1:01:; basic.get-empty; basic.get-empty
        Ok; Ok; UnknownXid
        queues: in 0/0; out 1/0
    "#]];
    check(2, conversation, &expected);
}

#[test]
fn every_kind_of_rollback_requeues_once() {
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        vec![
            pair.say(0, 1, [xa(Abort), prefetch(1), consume("in", false)]),
            pair.say(0, 1, [start(2), ack(2, false), publish("out", "c"), xa(Prepare), xa(Rollback(xid(2)))]),
            pair.say(0, 1, [start(3), ack(3, false), publish("none", "d"), xa(Prepare)]),
            pair.say(0, 1, [start(4), reject(4, false), xa(CommitOnePhase), start(5), xa(Prepare), get("out", true)]),
        ]
    };
    let expected = expect![[r#"
        2 is a again; Ok; basic.consume-ok; basic.qos-ok
        3 is a again; Ok; Ok
        4 is a again; RolledBack
        Ok; ReadOnly; got a
        queues: in 0/0; out 0/0
    "#]];
    check(1, conversation, &expected);
}

#[test]
fn a_decision_leaves_its_channels_own_work_alone() {
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        vec![
            pair.say(0, 1, [xa(Prepare), start(2), publish("out", "c"), xa(Commit(xid(1))), xa(Prepare)]),
            pair.say(0, 1, [get("out", false), ack(2, false), publish("out", "d"), xa(Commit(xid(2)))]),
            pair.say(0, 1, [call(tx::Commit {}), start(3), publish("out", "e"), xa(Prepare)]),
            pair.say(0, 2, [OpenChannel, call(confirm::Select::default()), publish("out", "f"), xa(Commit(xid(3)))]),
            pair.say(0, 2, [consume("out", true)]),
        ]
    };
    let expected = expect![[r#"
        Ok; Ok; Ok
        Ok; got b
        Ok; tx.commit-ok
        Ok; ack 1; confirm.select-ok
        1 is c; 2 is d; 3 is f; 4 is e; basic.consume-ok
        queues: in 0/0; out 0/0
    "#]];
    check(1, conversation, &expected);
}

#[test]
fn a_close_waits_for_the_call_and_rolls_back_only_an_unprepared_branch() {
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        let closed = pair.say(0, 1, [xa(Prepare), start(2), publish("out", "c"), CloseChannel]);
        for request in [OpenChannel, recover(), xa(Commit(xid(1)))] {
            pair.clients[0].session.submit(ChannelId(1), request);
        }
        pair.clients[0].session.close();
        vec![closed, pair.say(0, 1, [])]
    };
    check(1, conversation, &expect!["Ok; channel closed\nClosed; Ok; Ok 1:01:\nqueues: in 0/0; out 1/0\n"]);
}

#[test]
fn a_channel_error_rolls_the_branch_back() {
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        vec![pair.say(0, 1, [publish_to_missing_exchange(), xa(Prepare)]), pair.say(0, 1, [OpenChannel, recover()])]
    };
    check(1, conversation, &expect!["channel error 404\nOk\nqueues: in 1/0; out 0/0\n"]);
}

#[test]
fn a_timed_out_branch_is_never_prepared_with_a_message_that_another_client_has() {
    let seen = RefCell::new(BTreeSet::new());
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        pair.wait(PAST_TIMEOUT);
        let taken = pair.say(1, 1, [get("in", false)]);
        seen.borrow_mut().insert(format!("{taken}: {}", pair.say(0, 1, [xa(Prepare)])));
        pair.say(1, 1, [xa(Rollback(xid(1))), CloseChannel]);
        vec![pair.say(0, 1, [recover()])]
    };
    check(2, conversation, &expect!["Ok\nqueues: in 1/0; out 0/0\n"]);
    // In the first case, a failover has undone the timeout. In the second, the resume has found the delivery gone.
    let expected = ["basic.get-empty: Ok", "got a again: RolledBack", "got a again: TimedOut"];
    assert_eq!(Vec::from_iter(seen.into_inner()), expected);
}

#[test]
fn a_heuristic_decision_is_forgotten_once() {
    let conversation = |pair: &mut Pair| {
        start_transfer(pair);
        let prepared = pair.say(0, 1, [xa(Prepare), xa(Forget(xid(1)))]);
        // Nothing would repeat the administrator's command.
        let faults = std::mem::take(&mut pair.faults);
        pair.administer(AdminCommand::ResolveBranch {
            vhost: short("/"),
            user: short("app"),
            xid: xid(1),
            decision: Some(Decision::Rollback),
        });
        pair.faults = faults;
        vec![prepared, pair.say(0, 1, [xa(Commit(xid(1))), xa(Forget(xid(1))), recover()])]
    };
    check(1, conversation, &expect!["Ok; WrongState\nHeuristicRollback; Ok; Ok\nqueues: in 1/0; out 0/0\n"]);
}

#[test]
fn an_answer_from_the_log_waits_until_it_may_be_confirmed() {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [OpenChannel]);
    start_transfer(&mut pair);
    for request in [Prepare, Commit(xid(1))] {
        pair.may_confirm = false;
        assert_eq!(pair.say(0, 1, [xa(request)]), "");
        pair.cut_link(0);
        assert_eq!(pair.say(0, 1, []), "");
        pair.fail_over(Index(0));
        assert_eq!(pair.say(0, 1, []), "");
        pair.may_confirm = true;
        assert_eq!(pair.say(0, 1, []), "Ok");
    }
    assert_eq!(pair.queues(), "in 0/0; out 1/0");
}

#[test]
fn a_prepared_branch_outlives_a_session_that_is_aborted_during_the_call() {
    let mut pair = Pair::new(2);
    pair.say(0, 1, [OpenChannel]);
    start_transfer(&mut pair);
    pair.may_commit = false;
    assert_eq!(pair.say(0, 1, [xa(Prepare)]), "");
    pair.clients[0].session.abort();
    pair.cut_link(0);
    pair.may_commit = true;
    assert_eq!(pair.say(0, 1, []), "Closed");
    assert_eq!(pair.say(1, 1, [OpenChannel, get("in", false), xa(Commit(xid(1)))]), "Ok; basic.get-empty");
    assert_eq!(pair.queues(), "in 0/0; out 1/0");
}
