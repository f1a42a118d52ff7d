//! Which messages a new primary flags as redelivered, and what delivery marks cost the old one.

use std::collections::BTreeSet;
use std::ops::Range;

use expect_test::expect;
use proptest::prelude::*;
use understudy_core::{Command, ConnectionId, Core, GETS_BEFORE_LOOK_AHEAD, MAX_LOOK_AHEAD, MIN_LOOK_AHEAD, Outputs};
use understudy_protocol::{BasicProperties, FieldValue};
use understudy_record::Record;

use crate::harness::*;

fn publishes(numbers: Range<usize>) -> impl Iterator<Item = Command> {
    numbers.map(|number| publish("a", &number.to_string()))
}

fn with_backlog(mut story: Story, messages: usize) -> Story {
    story.say(1, 1, [declare("a", "durable")]).say(1, 1, publishes(0..messages)).skip();
    story
}

fn with_priorities() -> Command {
    declare_with("a", "durable", arguments(&[("x-max-priority", FieldValue::I32(2))]))
}

fn publish_with_priority(number: usize, priority: u8) -> Command {
    let properties = BasicProperties { priority: Some(priority), ..BasicProperties::default() };
    publish_with("", "a", &number.to_string(), "", &properties)
}

/// The deliveries since the text was last taken: each message's number and flag.
fn deliveries(story: &mut Story) -> Vec<(usize, bool)> {
    let text = story.take_text();
    let lines = text.lines().filter(|line| line.contains("> deliver") || line.contains("> get-ok"));
    lines.map(|line| (line.split('\'').nth(1).unwrap().parse().unwrap(), line.contains("redelivered"))).collect()
}

/// The messages of queue `a` that `replica` flags as the next primary, in delivery order.
fn flagged_by(story: &Story, replica: Core) -> Vec<usize> {
    let mut next = story.taken_over_by(replica);
    let delivered = deliveries(next.say(1, 1, [consume("a", "all", "no-ack")]));
    assert_eq!(next.core.stats().messages_ready, 0);
    delivered.into_iter().filter_map(|(number, flagged)| flagged.then_some(number)).collect()
}

/// The same, from the log and from a snapshot.
fn flagged(story: &Story) -> Vec<usize> {
    let mut restored = Core::new(4);
    checkpoint(&story.core, story.core.last_index()).into_iter().for_each(|piece| restored.apply_base(piece).unwrap());
    let flagged = flagged_by(story, story.replica());
    assert_eq!(flagged_by(story, restored), flagged);
    flagged
}

fn numbers(range: Range<usize>) -> Vec<usize> {
    range.collect()
}

#[test]
fn a_queue_that_had_no_consumer_has_nothing_flagged() {
    assert_eq!(flagged(&with_backlog(story(), 300)), []);
}

#[test]
fn a_failover_flags_the_unacknowledged_and_the_look_ahead() {
    let mut story = with_backlog(story(), 300);
    story.say(2, 1, [qos(10, false), consume("a", "c", "")]).say(2, 1, [ack_to(4)]);
    assert_eq!(flagged(&story), numbers(4..14 + 14 + MIN_LOOK_AHEAD));
    story.wait(100).wait(100);
    assert_eq!(flagged(&story), numbers(4..14 + MIN_LOOK_AHEAD), "an idle consumer");
    story.close_connection(2);
    assert_eq!(flagged(&story), numbers(4..14), "no consumer");
}

#[test]
fn the_look_ahead_is_bounded() {
    let mut story = with_backlog(story(), 3 * MAX_LOOK_AHEAD);
    story.auto_commit(false).say(2, 1, [consume("a", "c", "")]);
    assert_eq!(deliveries(&mut story), []);
    assert_eq!(flagged(&story), numbers(0..MAX_LOOK_AHEAD));
    assert_eq!(deliveries(story.commit()).len(), MAX_LOOK_AHEAD);
    assert_eq!(flagged(&story), numbers(0..2 * MAX_LOOK_AHEAD));
}

#[test]
fn a_switchover_flags_only_the_unacknowledged_and_the_returned() {
    let mut story = with_backlog(story(), 300);
    story.say(2, 1, [qos(10, false), consume("a", "c", "")]).say(2, 1, [ack_to(4)]).switchover(true).skip();
    story.say(2, 1, [ack(5), ack(7), nack(6, false, true)]);
    assert_eq!(deliveries(&mut story), [(5, true)], "first deliveries pause");
    assert_eq!(flagged(&story), [5, 7, 8, 9, 10, 11, 12, 13]);
    assert_eq!(deliveries(story.switchover(false)), [(14, false), (15, false)], "it was given up");
}

#[test]
fn a_get_waits_for_the_outcome_of_a_switchover() {
    let mut story = with_backlog(story(), 5);
    story.switchover(true).say(2, 1, [get("a", "no-ack"), get("a", "")]);
    assert_eq!(deliveries(&mut story), []);
    assert_eq!((flagged(&story), story.replica().stats().messages_ready), (vec![], 5));
    assert_eq!(deliveries(story.auto_commit(false).switchover(false)), []);
    assert_eq!(deliveries(story.commit()), [(0, false), (1, false)]);
    assert_eq!(flagged(&story), [1]);
}

#[test]
fn a_mark_is_committed_together_with_the_publishes_that_it_covers() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), consume("a", "c", "")]).auto_commit(false).skip();
    story.say(1, 1, publishes(0..2)).commit().expect(expect![[r#"
        log 3 publish '0' to #2
        log 4 publish '1' to #2
        log 5 mark #2 up to 4
        committed 5, confirmable 5
        1/1 > deliver 1 to c: '0'
        1/1 > deliver 2 to c: '1'
    "#]]);
}

#[test]
fn a_consumer_of_a_backlog_does_not_wait_for_commits_and_needs_few_marks() {
    let mut story = with_backlog(story(), 600);
    story.say(2, 1, [qos(1, false), consume("a", "c", "")]).auto_commit(false).skip();
    for tag in 1..500 {
        assert_eq!(deliveries(story.say(2, 1, [ack(tag)])), [(tag as usize, false)]);
        if tag % 4 == 0 {
            story.commit();
        }
    }
    let marks = story.log.iter().filter(|(_, record)| matches!(record, Record::Marks { .. })).count();
    assert!(marks < 40, "{marks} records of marks");
}

#[test]
fn occasional_gets_mark_one_message_each_and_a_loop_of_gets_has_a_look_ahead() {
    let mut story = with_backlog(story(), 300);
    assert_eq!(deliveries(story.auto_commit(false).say(2, 1, [get("a", "")])), []);
    assert_eq!(deliveries(story.commit()), [(0, false)]);
    assert_eq!(flagged(&story), [0]);
    story.say(2, 1, (0..GETS_BEFORE_LOOK_AHEAD).map(|_| get("a", ""))).commit().skip();
    let taken = GETS_BEFORE_LOOK_AHEAD + 1;
    assert_eq!(deliveries(story.say(2, 1, [get("a", "")])), [(taken, false)]);
    assert_eq!(flagged(story.wait(100).wait(100)), numbers(0..taken + 1));
}

#[test]
fn older_messages_of_a_lower_priority_are_not_flagged() {
    let mut story = story();
    story.say(1, 1, [with_priorities()]).say(
        1,
        1,
        (0..6).map(|number| publish_with_priority(number, number as u8 / 2)),
    );
    story.say(2, 1, [get("a", ""), get("a", ""), get("a", "")]);
    assert_eq!(flagged(&story), [4, 5, 2]);
}

#[test]
fn flags_outlast_further_changes_of_primary() {
    let mut first = with_backlog(story(), 50);
    first.say(2, 1, (0..20).map(|_| get("a", "")));
    let mut second = first.taken_over_by(first.replica());
    second.say(2, 1, [qos(1, false), consume("a", "c", "")]).switchover(true);
    assert_eq!(flagged(&second), numbers(0..20));
}

#[test]
fn a_replica_that_may_lack_records_flags_everything_and_so_do_its_successors() {
    let story = with_backlog(story(), 3);
    let mut forced = story.replica();
    forced.trust_delivery_marks_from(forced.last_index().next());
    assert_eq!(flagged(story.taken_over_by(forced).say(1, 1, publishes(3..5))), [0, 1, 2]);
}

#[test]
fn an_unreplicated_queue_has_its_flags_after_a_restart_of_its_primary() {
    let mut story = story();
    let mut out = Outputs::default();
    story.core.append(epoch_start(), &mut out);
    story.take_outputs(out);
    let unreplicated = arguments(&[("x-understudy-replicate", text_value("configuration"))]);
    story.say(1, 1, [declare_with("a", "durable", unreplicated)]).say(1, 1, publishes(0..5)).say(2, 1, [get("a", "")]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    assert_eq!(flagged_by(&story, story.own()), [0]);
}

#[test]
fn an_exclusive_queue_waits_for_no_mark() {
    let mut story = story();
    story.say(1, 1, [declare("a", "exclusive"), publish("a", "0")]).auto_commit(false).skip();
    story.say(1, 1, [get("a", "")]).expect(expect!["1/1 > get-ok 1: '0', 0 left\n"]);
}

#[test]
fn a_message_that_waits_for_its_mark_neither_expires_nor_is_dropped() {
    for name in ["x-message-ttl", "x-max-length"] {
        let mut story = story();
        story.say(1, 1, [declare_with("a", "", arguments(&[(name, FieldValue::I32(0))])), consume("a", "c", "")]);
        story.auto_commit(false).say(1, 1, publishes(0..1));
        let before_mark = story.core.last_index().0 - 1;
        assert_eq!(deliveries(story.commit_to(before_mark, before_mark).wait(50)), []);
        assert_eq!(deliveries(story.commit()), [(0, false)], "{name}");
    }
}

#[test]
fn a_quorum_queue_reports_a_delivery_count_with_the_flag_and_drops_nothing_for_it() {
    let mut story = story();
    let quorum = arguments(&[("x-queue-type", text_value("quorum")), ("x-delivery-limit", FieldValue::I32(0))]);
    story.say(1, 1, [declare_with("a", "durable", quorum)]).say(1, 1, publishes(0..2)).say(2, 1, [get("a", "")]);
    let mut next = story.taken_over_by(story.replica());
    next.say(1, 1, [get("a", ""), get("a", "")]).expect(expect![[r#"
        log 7 mark #2 up to 4
        1/1 > get-ok 1: '0' redelivered x1, 1 left
        1/1 > get-ok 2: '1', 0 left
    "#]]);
}

#[derive(Clone, Debug)]
enum Step {
    Publish(u8, usize),
    Consume(u64, u16),
    Get(u64, usize),
    AckAll(u64),
    ReturnAll(u64),
    Close(u64),
    Commit(u64),
    Wait(u64),
    Evict,
    Switchover(bool),
    /// The successor has the committed records and this many more.
    Failover(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let client = || 2..5_u64;
    prop_oneof![
        4 => (0..3_u8, 1..30_usize).prop_map(|(priority, count)| Step::Publish(priority, count)),
        2 => (client(), 1..12_u16).prop_map(|(client, prefetch)| Step::Consume(client, prefetch)),
        2 => (client(), 1..40_usize).prop_map(|(client, count)| Step::Get(client, count)),
        2 => client().prop_map(Step::AckAll),
        1 => client().prop_map(Step::ReturnAll),
        1 => client().prop_map(Step::Close),
        6 => prop_oneof![1..4_u64, 1..200_u64].prop_map(Step::Commit),
        2 => (1..150_u64).prop_map(Step::Wait),
        1 => Just(Step::Evict),
        2 => any::<bool>().prop_map(Step::Switchover),
        1 => (0..4_u64).prop_map(Step::Failover),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_message_without_the_flag_was_never_delivered(steps in proptest::collection::vec(step(), 1..100)) {
        let mut story = story();
        story.say(1, 1, [with_priorities()]).auto_commit(false);
        let (mut committed, mut published, mut delivered) = (story.core.last_index().0, 0, BTreeSet::new());
        for step in steps {
            let last = story.core.last_index().0;
            match step {
                Step::Publish(priority, count) => {
                    published += count;
                    story.say(1, 1, (published - count..published).map(|number| publish_with_priority(number, priority)));
                }
                Step::Consume(client, prefetch) => _ = story.say(client, 1, [qos(prefetch, false), consume("a", "", "")]),
                Step::Get(client, count) => _ = story.say(client, 1, (0..count).map(|_| get("a", ""))),
                Step::AckAll(client) => _ = story.say(client, 1, [ack_to(0)]),
                // A client that returns a message before its get-ok has arrived may see the two deliveries in either order.
                Step::ReturnAll(client) if story.core.waiting_bytes(ConnectionId(client)) > 0 => {}
                Step::ReturnAll(client) => _ = story.say(client, 1, [nack(0, true, true)]),
                Step::Close(client) => _ = story.close_connection(client),
                Step::Commit(records) => {
                    committed = last.min(committed + records);
                    story.commit_to(committed, committed);
                }
                Step::Wait(ms) => _ = story.wait(ms),
                Step::Evict => _ = story.evict(),
                Step::Switchover(under_way) => _ = story.switchover(under_way),
                Step::Failover(more) => {
                    story.log.truncate((committed + more) as usize);
                    story = story.taken_over_by(story.replica());
                    committed = story.auto_commit(false).core.last_index().0;
                }
            }
            for (number, flagged) in deliveries(&mut story) {
                prop_assert!(delivered.insert(number) || flagged, "{} came again without the flag", number);
            }
        }
        // Nothing is left waiting for a mark.
        story.auto_commit(true).switchover(false).commit();
        (2..5).for_each(|client| _ = story.close_connection(client));
        story.say(1, 1, [consume("a", "all", "no-ack")]);
        prop_assert_eq!(story.core.queues()[0].1, 0);
    }
}

#[test]
fn a_no_ack_get_that_waits_for_its_mark_leaves_the_message_in_the_queue() {
    let mut story = with_backlog(story(), 1);
    assert_eq!(deliveries(story.auto_commit(false).say(1, 1, [get("a", "no-ack")])), []);
    assert_eq!(flagged(&story), [0], "a successor still has it");
    assert_eq!(deliveries(story.commit()), [(0, false)]);
    assert_eq!(story.replica().stats().messages_ready, 0);
}
