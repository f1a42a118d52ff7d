//! The warnings about replies that wait.

use expect_test::expect;

use crate::harness::*;

/// Each warning of the next 20 s.
fn warnings(story: &mut Story) -> String {
    (0..4).flat_map(|_| story.wait(5000).core.take_warnings()).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_wait_for_a_commit_is_reported_once() {
    let mut story = uncommitted_story();
    story.say(1, 1, [declare("q", "durable")]);
    expect!["slow request: channel 1 of user 'guest' in vhost '/' has waited more than 5 s for the commit of record 2 (committed: 1); newly delayed channels: 1"].assert_eq(&warnings(&mut story));
}

#[test]
fn a_wait_for_the_log_names_the_message_and_its_queue() {
    let mut story = story();
    story.say(1, 1, [declare("q", "durable"), persistent("q", "one")]).evict().hold_loads().say(1, 1, [get("q", "")]);
    expect!["slow request: channel 1 of user 'guest' in vhost '/' has waited more than 5 s for message 3 of queue 'q' in vhost '/' to be read from the log (a read is in progress); newly delayed channels: 1"].assert_eq(&warnings(&mut story));
}

#[test]
fn a_channel_that_always_has_a_new_request_is_not_reported() {
    let mut story = uncommitted_story();
    for name in ["a", "b", "c", "d"] {
        story.commit().say(1, 1, [declare(name, "durable")]).wait(5000);
    }
    assert_eq!(story.core.take_warnings(), [""; 0]);
}
