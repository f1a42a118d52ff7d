//! Distributed transactions. Anna's session on connection 2 takes `m` from the queue `in`, and publishes to `out`.

use understudy_core::{
    AdminCommand, ChannelId, Command, ConnectionId, Core, MAX_BRANCHES, Outputs, Restore, SessionCommand,
};
use understudy_protocol::extension::Extension;
use understudy_protocol::xa::{XaRequest, Xid};
use understudy_protocol::{BasicProperties, FieldValue, Method};
use understudy_record::branch::{BranchRecord, BranchSpec, Decision};
use understudy_record::{Index, Message, Record, VhostId};

use crate::harness::*;
use crate::sessions::{attach, start};
use crate::streams::{append, declare_stream, named, subscribe, successor_at};

fn xid(number: usize) -> Xid {
    Xid::new(7, &number.to_be_bytes(), b"").unwrap()
}

fn xa(request: XaRequest) -> Command {
    let Method::SessionRestoreConsumer(carrier) = Extension::Xa(request).into() else { unreachable!() };
    let (queue, tag, arguments) = (short(""), short(""), carrier.arguments.to_bytes().slice(4..));
    Command::Session(SessionCommand::Restore(Restore::Consumer {
        queue,
        tag,
        prefetch: 0,
        no_ack: false,
        exclusive: false,
        paused: false,
        arguments,
    }))
}

fn begin(number: usize) -> Command {
    xa(XaRequest::Start { xid: xid(number), timeout_s: 60 })
}

/// The answers.
fn ask(story: &mut Story, connection: u64, request: XaRequest) -> String {
    answers(story.skip().say(connection, 1, [xa(request)]))
}

fn answers(story: &mut Story) -> String {
    story.take_text().lines().filter_map(|line| Some(line.split_once("xa ")?.1.trim())).collect()
}

fn log_in(story: &mut Story, connection: u64, user: &str) {
    attach(story, connection, user, 1);
    story.say(connection, 1, [start(0), Command::TxSelect]);
}

fn started_with(of_input: &[(&str, FieldValue)], of_output: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.say(
        1,
        1,
        [
            declare_with("in", "durable", arguments(of_input)),
            declare_with("out", "durable", arguments(of_output)),
            publish("in", "m"),
        ],
    );
    log_in(&mut story, 2, "+anna");
    story.say(2, 1, [begin(0), get("in", "")]).say(
        2,
        1,
        [ack(1), publish("out", "small"), part("lar"), publish("out", "ge")],
    );
    story
}

fn prepared() -> Story {
    let mut story = started_with(&[], &[]);
    assert_eq!(ask(&mut story, 2, XaRequest::Prepare), "Ok");
    story
}

fn contents(core: &Core) -> (Vec<u64>, usize) {
    (lengths(core), core.branches().count())
}

#[test]
fn a_log_that_ends_anywhere_has_the_branch_or_all_its_effects_or_neither() {
    let mut story = started_with(&[], &[]);
    let before = story.core.last_index();
    story.say(2, 1, [xa(XaRequest::Prepare), xa(XaRequest::Commit(xid(0)))]);
    let mut stages = Vec::new();
    for last in before.0..=story.core.last_index().0 {
        let mut next = successor_at(&story, Index(last));
        stages.push(contents(&next.core));
        if next.wait(20_000).core.branches().count() == 1 {
            assert_eq!(drain(&mut next, "in"), [""; 0]);
            log_in(&mut next, 3, "+anna");
            assert_eq!(ask(&mut next, 3, XaRequest::Commit(xid(0))), "Ok");
            assert_eq!((contents(&next.core), next.core.parts()), ((vec![0, 2], 0), 1));
        }
    }
    stages.dedup();
    assert_eq!(stages, [(vec![1, 0], 0), (vec![1, 0], 1), (vec![0, 2], 0)]);
}

#[test]
fn the_queues_of_a_prepared_branch_expire_only_some_time_after_its_commit() {
    let expires = [("x-expires", FieldValue::I32(5000))];
    let mut story = started_with(&expires, &expires);
    story.say(2, 1, [xa(XaRequest::Prepare)]).wait(20_000).wait(20_000);
    let output = story.core.contents(story.core.queues()[1].0).unwrap();
    assert_eq!((output.prepared, output.branches), (2, 1));
    assert_eq!(ask(&mut story, 2, XaRequest::Commit(xid(0))), "Ok");
    assert_eq!(contents(&story.wait(4999).core), (vec![0, 2], 0));
    assert_eq!(contents(&story.wait(1).core), (vec![], 0));
}

#[test]
fn a_prepared_branch_outlasts_its_connection_its_timeout_a_ttl_and_a_purge() {
    let mut story = started_with(&[("x-message-ttl", FieldValue::I32(1000))], &[]);
    story.say(2, 1, [xa(XaRequest::Prepare)]).close_connection(2).wait(400_000).say(1, 1, [purge("in"), purge("out")]);
    assert!(story.say(1, 1, [delete("out", "if-empty")]).take_text().contains("not empty"));
    assert_eq!(contents(&story.core), (vec![1, 0], 1));
    assert_eq!(from_checkpoint(&story.core).replicated_text(), story.replica().replicated_text());
    log_in(&mut story, 3, "+anna");
    assert_eq!(ask(&mut story, 3, XaRequest::Recover { after: None }), "Ok 7:0000000000000000:");
    assert_eq!(ask(&mut story, 3, XaRequest::Recover { after: Some(xid(0)) }), "Ok");
}

#[test]
fn every_answer_waits_until_it_may_be_confirmed() {
    let mut story = started_with(&[], &[]);
    for request in
        [XaRequest::Prepare, XaRequest::Recover { after: None }, XaRequest::Commit(xid(0)), XaRequest::Commit(xid(0))]
    {
        let before = story.auto_commit(false).core.last_index().0;
        assert_eq!(ask(&mut story, 2, request), "");
        assert_eq!(answers(story.commit_to(story.core.last_index().0, before)), "");
        assert_ne!(answers(story.commit()), "");
    }
}

#[test]
fn a_rollback_counts_against_the_delivery_limit() {
    let limit = [
        ("x-queue-type", text_value("quorum")),
        ("x-delivery-limit", FieldValue::I32(0)),
        ("x-dead-letter-exchange", text_value("")),
        ("x-dead-letter-routing-key", text_value("out")),
    ];
    for (rules, holder) in [(&[][..], "in"), (&limit, "out")] {
        for requests in [vec![XaRequest::Abort], vec![XaRequest::Prepare, XaRequest::Rollback(xid(0))]] {
            let mut story = started_with(rules, &[]);
            requests.into_iter().for_each(|request| assert_eq!(ask(story.evict(), 2, request), "Ok"));
            assert_eq!(drain(&mut story, holder), ["m"]);
            assert_eq!((contents(&story.replica()), story.core.parts()), ((vec![0, 0], 0), 0));
        }
    }
}

#[test]
fn a_timeout_requeues_and_leaves_the_channel_open() {
    let mut story = started_with(&[], &[]);
    assert_eq!(drain(story.wait(59_999), "in"), [""; 0]);
    assert_eq!(drain(story.wait(1), "in"), ["m"]);
    assert!(ask(story.say(2, 1, [publish("out", "late")]), 2, XaRequest::CommitOnePhase).starts_with("TimedOut"));
    assert_eq!(ask(story.say(2, 1, [begin(1)]), 2, XaRequest::Prepare), "ReadOnly");
    assert_eq!(ask(story.say(2, 1, [begin(2), publish("out", "next")]), 2, XaRequest::CommitOnePhase), "Ok");
    assert_eq!(drain(&mut story, "out"), ["next"]);
}

#[test]
fn another_user_neither_sees_nor_decides_a_branch() {
    let mut story = prepared();
    log_in(&mut story, 3, "+bert");
    assert_eq!(ask(&mut story, 3, XaRequest::Recover { after: None }), "Ok");
    for request in [XaRequest::Commit, XaRequest::Rollback, XaRequest::Forget] {
        assert!(ask(&mut story, 3, request(xid(0))).starts_with("Denied"));
    }
    assert!(ask(story.say(3, 1, [begin(0), publish("out", "x")]), 3, XaRequest::Prepare).contains("prepared already"));
    assert_eq!(contents(&story.core), (vec![1, 0], 1));
}

#[test]
fn a_heuristic_decision_stays_until_it_is_forgotten() {
    let mut story = prepared();
    assert!(ask(&mut story, 2, XaRequest::Forget(xid(0))).starts_with("WrongState"));
    let user = story.core.branches().next().unwrap().user;
    let by_hand = |decision| AdminCommand::ResolveBranch {
        vhost: short("/"),
        user: user.clone(),
        xid: xid(0),
        decision: Some(decision),
    };
    let text = story.administer([Decision::Commit, Decision::Commit, Decision::Rollback].map(by_hand)).take_text();
    assert!(text.contains("decided the other way"), "{text}");
    assert_eq!(contents(&from_checkpoint(&story.core)), (vec![0, 2], 1));
    assert!(ask(&mut story, 2, XaRequest::Rollback(xid(0))).starts_with("HeuristicCommit"));
    assert_eq!(ask(&mut story, 2, XaRequest::Forget(xid(0))), "Ok");
    assert_eq!(contents(&story.replica()), (vec![0, 2], 0));
}

#[test]
fn a_commit_succeeds_after_its_target_was_filled_but_not_after_it_was_deleted() {
    let mut story =
        started_with(&[], &[("x-max-length", FieldValue::I32(2)), ("x-overflow", text_value("reject-publish"))]);
    story.say(2, 1, [xa(XaRequest::Prepare)]).say(1, 1, [publish("out", "first"), delete("in", "")]);
    assert_eq!(ask(&mut story, 2, XaRequest::Commit(xid(0))), "Ok");
    assert!(ask(story.say(2, 1, [begin(1), publish("out", "x")]), 2, XaRequest::Prepare).contains("is full"));
    assert_eq!(lengths(&story.core), [3]);

    let mut story = prepared();
    assert!(ask(story.say(1, 1, [delete("out", "")]), 2, XaRequest::Commit(xid(0))).starts_with("HeuristicRollback"));
    assert_eq!(ask(&mut story, 2, XaRequest::Forget(xid(0))), "Ok");
    assert_eq!((contents(&story.replica()), story.core.parts()), ((vec![1], 0), 0));
}

#[test]
fn an_exclusive_queue_is_a_target_for_as_long_as_it_exists() {
    let mut story = started_with(&[], &[]);
    story.say(1, 1, [declare("own", "exclusive")]).say(2, 1, [publish("own", "x"), xa(XaRequest::Prepare)]);
    let next = successor_at(&story, story.core.last_index());
    for (mut story, expected) in [(story, 3), (next, 2)] {
        log_in(story.close_connection(2).wait(20_000), 3, "+anna");
        assert_eq!(ask(&mut story, 3, XaRequest::Commit(xid(0))), "Ok");
        assert_eq!(story.core.stats().messages_ready, expected);
    }
}

fn assert_refused(cause: &str, spoil: impl FnOnce(&mut Story)) {
    let mut story = started_with(&[], &[]);
    spoil(&mut story);
    let answer = ask(&mut story, 2, XaRequest::Prepare);
    assert!(answer.starts_with("RolledBack") && answer.contains(cause), "{answer}");
    assert_eq!([drain(&mut story, "in"), drain(&mut story, "out")], [vec!["m"], vec![]]);
}

#[test]
fn a_branch_whose_commit_cannot_be_guaranteed_is_rolled_back() {
    let flagged = |queue, flag| [publish_with("", queue, "x", flag, &BasicProperties::default())];

    assert_refused("reaches no queue", |story| _ = story.say(2, 1, flagged("missing", "mandatory")));
    assert_refused("is immediate", |story| _ = story.say(2, 1, flagged("out", "immediate")));
    assert_refused("unreplicated queue 'own'", |story| {
        _ = story
            .say(1, 1, [declare_with("own", "", arguments(&[("x-understudy-replicate", text_value("none"))]))])
            .say(2, 1, flagged("own", ""))
    });
    assert_refused("requeued or deleted", |story| {
        story.say(1, 1, [declare("gone", ""), publish("gone", "x")]).say(2, 1, [get("gone", "")]);
        story.say(2, 1, [ack(2), delete("gone", "")]);
    });
    assert_refused("outside XA", |story| {
        declare_stream(story, &[]);
        append(story, 0..1);
        story.say(2, 1, [qos(1, false), subscribe(&named()[..1])]).say(2, 1, [ack(2)]);
    });
}

#[test]
fn the_number_and_the_memory_of_branches_are_limited_for_the_vhost_that_holds_them() {
    let limits = [(MAX_BRANCHES, 0, "10000 branches"), (64, 1 << 20, "64 MiB")];
    for ((branches, body_bytes, cause), is_own) in limits.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let (mut core, mut out) = (started_with(&[], &[]).core, Outputs::default());
        core.administer(add_vhost("other"), &mut out).unwrap();
        let holder = if is_own { VhostId::DEFAULT } else { VhostId(core.last_index()) };
        let (properties, body) = (arguments(&[]), bytes::Bytes::from(vec![0; body_bytes]).into());
        let message =
            Message { exchange: short(""), routing_key: short(""), properties, persistent: true, parts: None, body };
        for number in 1..=branches {
            let spec = BranchSpec::new(holder, xid(number), short("anna"), 0);
            for record in
                [BranchRecord::Message { targets: Vec::new(), message: message.clone() }, BranchRecord::Add(spec)]
            {
                core.append(Record::Branch(Box::new(record)), &mut out);
            }
        }
        core.handle(ConnectionId(2), ChannelId(1), xa(XaRequest::Prepare), &mut out);
        assert_eq!(core.take_warnings().concat().contains(cause), is_own);
        assert_eq!(core.branch_figures().in_doubt, branches + usize::from(!is_own));
    }
}

#[test]
fn unroutable_publishes_are_counted_when_their_transaction_commits() {
    let mut story = started_with(&[], &[]);
    let dropped = |story: &Story| story.core.activity().unroutable_dropped;
    ask(story.say(2, 1, [publish("nowhere", "x")]), 2, XaRequest::Prepare);
    assert_eq!(dropped(&story), 0);
    ask(&mut story, 2, XaRequest::Commit(xid(0)));
    assert_eq!(dropped(&story), 1);
    ask(story.say(2, 1, [begin(1), publish("nowhere", "x")]), 2, XaRequest::Abort);
    assert_eq!(dropped(&story), 1);
    story.say(2, 1, [publish("nowhere", "x"), Command::TxCommit]);
    assert_eq!(dropped(&story), 2);
}

/// Anna prepares one branch, after the `holders` have prepared theirs.
#[test]
fn users_with_few_branches_have_a_bounded_reserve_in_a_full_vhost() {
    let (all, reserve): (usize, usize) = (MAX_BRANCHES, MAX_BRANCHES / 8);
    let cases: [(&[(&str, usize)], bool); 7] = [
        (&[("anna", all - 1)], true),
        (&[("anna", all)], false),
        (&[("bert", all)], true),
        (&[("bert", all), ("anna", reserve / 2 - 1)], true),
        (&[("bert", all), ("anna", reserve / 2)], false),
        (&[("bert", all), ("carl", reserve - 1)], true),
        (&[("bert", all), ("carl", reserve)], false),
    ];
    for (holders, is_prepared) in cases {
        let (mut core, mut out) = (started_with(&[], &[]).core, Outputs::default());
        let users = holders.iter().flat_map(|(user, branches)| std::iter::repeat_n(*user, *branches));
        for (number, user) in (1..).zip(users) {
            let spec = BranchSpec::new(VhostId::DEFAULT, xid(number), short(user), 0);
            core.append(Record::Branch(Box::new(BranchRecord::Add(spec))), &mut out);
        }
        let before: usize = core.branch_figures().in_doubt;
        core.handle(ConnectionId(2), ChannelId(1), xa(XaRequest::Prepare), &mut out);
        assert_eq!(core.branch_figures().in_doubt - before, usize::from(is_prepared), "{holders:?}");
    }
}
