//! When the next consumer of a queue with `x-single-active-consumer` takes over.

use understudy_core::Command;
use understudy_protocol::FieldValue;

use crate::harness::*;
use crate::priorities::with_priority;

/// Consumer `first` on connection 1 holds messages 0 to 2. Messages 3 to 5 are ready.
fn holding_three(queue_type: &str) -> Story {
    let rules = [("x-single-active-consumer", FieldValue::Bool(true)), ("x-queue-type", text_value(queue_type))];
    let mut story = story();
    story.say(1, 1, [declare_with("a", "durable", arguments(&rules)), qos(3, false), consume("a", "first", "")]);
    story.say(1, 1, (0..6).map(|number| publish("a", &number.to_string()))).skip();
    story
}

/// The bodies delivered to that consumer since the last call.
fn delivered(story: &mut Story, tag: &str) -> String {
    let (text, prefix) = (story.take_text(), format!(" to {tag}: '"));
    text.lines().filter_map(|line| line.split_once(&prefix)?.1.chars().next()).collect()
}

#[test]
fn the_next_consumer_waits_until_a_cancelled_one_has_settled_or_returned_its_messages() {
    let endings = [
        (vec![Command::ChannelClose], "012345"),
        (vec![ack(1), nack(3, true, true)], "12345"),
        (vec![nack(3, true, false)], "345"),
        (vec![Command::BasicRecover { requeue: true }], "012345"),
        (vec![Command::TxSelect, ack_to(3), Command::TxCommit], "345"),
        (vec![Command::TxSelect, ack_to(3), Command::ChannelClose], "012345"),
        (vec![ack(99)], "012345"),
    ];
    for (mut ending, expected) in endings {
        let mut story = holding_three("classic");
        let last = ending.pop();
        story.say(1, 1, [cancel("first")]).say(2, 1, [consume("a", "next", "")]).say(1, 1, ending);
        assert_eq!(delivered(&mut story, "next"), "");
        assert_eq!(delivered(story.say(1, 1, last), "next"), expected);
    }
}

#[test]
fn a_higher_priority_takes_over_a_quorum_queue_once_the_active_consumer_has_settled() {
    for (queue_type, expected) in [("quorum", "345"), ("classic", "")] {
        let mut story = holding_three(queue_type);
        story.say(2, 1, [with_priority("a", "urgent", 5)]).say(1, 1, [ack_to(2)]);
        assert_eq!(delivered(&mut story, "urgent"), "");
        assert_eq!(delivered(story.say(1, 1, [ack(3)]), "urgent"), expected);
    }
}

#[test]
fn a_replaced_consumer_is_active_again_when_the_other_one_leaves() {
    let mut story = holding_three("quorum");
    story.say(2, 1, [with_priority("a", "urgent", 5), cancel("urgent")]);
    assert_eq!(delivered(story.say(1, 1, [ack(1)]), "first"), "3");
    assert_eq!(delivered(story.say(1, 1, [ack_to(3)]), "first"), "45");
}
