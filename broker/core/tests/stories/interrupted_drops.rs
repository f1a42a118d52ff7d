//! A change of primary between a publish to a full `drop-head` queue and its commit.

use understudy_core::Command;
use understudy_protocol::{BasicProperties, FieldValue};

use crate::harness::*;
use crate::sessions::{attach, start};

/// Has the queue `q` with these arguments, and the queue `dead`.
fn with_queue(fields: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(fields)), declare("dead", "durable")]);
    story
}

fn with_dead_letters(limit: i32) -> Story {
    with_queue(&[
        ("x-max-length", limit.into()),
        ("x-dead-letter-exchange", text_value("")),
        ("x-dead-letter-routing-key", text_value("dead")),
    ])
}

fn prioritised(body: &str, priority: u8) -> Command {
    publish_with("", "q", body, "", &BasicProperties { priority: Some(priority), ..BasicProperties::default() })
}

/// The lengths of `q` and `dead` on a new primary, whether it has replayed the log or loaded a snapshot.
#[track_caller]
fn check_successors(story: &Story, expected: [u64; 2]) {
    for replica in [story.replica(), from_checkpoint(&story.core)] {
        let next = story.taken_over_by(replica);
        assert_eq!(lengths(&next.core), expected);
        assert_eq!(lengths(&next.taken_over_by(next.replica()).core), expected, "after a second failover");
    }
}

#[test]
fn a_queue_without_consumers_stays_within_its_limit() {
    let mut story = with_queue(&[("x-max-length-bytes", 5_i32.into())]);
    story.say(1, 1, [publish("q", "old")]).auto_commit(false).say(1, 1, [publish("q", "too long")]);
    check_successors(&story, [0, 0]);
}

#[test]
fn a_priority_queue_with_a_busy_session_stays_within_its_limit() {
    let mut story = with_queue(&[("x-max-length", 1_i32.into()), ("x-max-priority", 5_i32.into())]);
    attach(&mut story, 2, "+root", 1);
    story.say(2, 1, [start(0), qos(1, false), consume("q", "c", "")]);
    story.say(1, 1, [prioritised("held", 5)]).say(1, 1, [prioritised("ready", 5)]);
    story.auto_commit(false).say(1, 1, [prioritised("least", 0)]);
    check_successors(&story, [2, 0]);
}

#[test]
fn a_new_primary_writes_the_letter_that_waited_for_the_disk_and_keeps_the_unacknowledged() {
    let mut story = with_dead_letters(1);
    story.say(1, 1, [publish("q", "held")]).say(2, 1, [get("q", "")]).say(1, 1, [publish("q", "old")]);
    story.evict().hold_loads().say(1, 1, [publish("q", "new")]);
    assert_eq!(lengths(&story.core), [3, 0]);
    check_successors(&story, [2, 1]);
    let text = story.taken_over_by(story.replica()).say(1, 1, [get("dead", "")]).take_text();
    assert!(text.contains("'old'"), "{text}");
}

#[test]
fn the_parts_of_a_displaced_message_are_read_only_after_its_commit() {
    let mut story = with_dead_letters(0);
    story.auto_commit(false).say(1, 1, [part("head"), publish("q", "tail")]);
    assert_eq!(lengths(&story.core), [1, 0]);
    check_successors(&story, [0, 1]);
    assert_eq!(lengths(&story.commit().core), [0, 1]);
}

#[test]
fn nothing_is_dropped_that_a_consumer_may_take() {
    for (is_session, has_started) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut story = with_queue(&[("x-max-length", 0_i32.into())]);
        if is_session {
            attach(&mut story, 2, "+root", 1);
            story.say(2, 1, [start(0)]);
        }
        story.auto_commit(has_started).say(2, 1, [consume("q", "c", "")]);
        story.auto_commit(false).say(1, 1, [publish("q", "one"), publish("q", "two")]);
        check_successors(&story, [2, 0]);
        assert_eq!(story.commit().commit().core.queue_stats()[0].unacked, 2, "{is_session} {has_started}");
    }
}
