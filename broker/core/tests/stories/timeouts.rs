//! What the consumer timeout ends, and that it discards nothing.

use understudy_core::{Command, ConnectionId};

use crate::balance::{number, queue};
use crate::harness::*;

/// On one channel, the consumer `slow` has a message of `q`, and `other` consumes from `r`.
fn holding(connection: u64, kind: &str, limit: i32) -> Story {
    let mut story = story();
    let rules =
        [("x-queue-type", text_value(kind)), number("x-consumer-timeout", 1000), number("x-delivery-limit", limit)];
    story.say(1, 1, [queue("q", &rules), queue("r", &[]), publish("q", "m")]);
    story.say(connection, 1, [consume("q", "slow", ""), consume("r", "other", "")]).skip();
    story
}

fn time_out(story: &mut Story) -> String {
    story.wait(1000).wait(1000).wait(1000).take_text()
}

#[test]
fn a_quorum_queue_cancels_only_the_slow_consumer_and_ignores_its_late_acknowledgement() {
    for late in [ack(1), ack_to(1), nack(1, false, false)] {
        let story = &mut holding(2, "quorum", 0);
        let text = time_out(story);
        assert!(text.contains("cancel slow") && !text.contains("close"), "{text}");
        let text = story.say(2, 1, [late, publish("r", "next")]).take_text();
        assert!(text.contains("to other: 'next'") && !text.contains("close"), "{text}");
        assert_eq!(drain(story, "q"), ["m"]);
    }
}

#[test]
fn the_channel_closes_where_a_cancellation_would_not_do() {
    let mut in_transaction = holding(2, "quorum", 0);
    in_transaction.say(2, 1, [Command::TxSelect]);
    // Connection 9 cannot be told of a cancellation.
    for mut story in [in_transaction, holding(9, "quorum", 0), holding(2, "classic", 0)] {
        assert!(time_out(&mut story).contains("channel.close 406"));
        assert_eq!(drain(&mut story, "q"), ["m"]);
    }
}

#[test]
fn a_timeout_uses_up_no_attempt_and_later_failures_do() {
    let story = &mut holding(2, "quorum", 1);
    time_out(story);
    let next = &mut story.failed_over(story.replica(), 0);
    assert_eq!(lengths(&next.say(3, 1, [get("q", ""), reject(1)]).core), [1, 0]);
    assert_eq!(lengths(&next.say(3, 1, [get("q", ""), reject(2)]).core), [0, 0]);
}

#[test]
fn a_translator_that_does_not_return_the_deliveries_loses_its_channel() {
    let story = &mut holding(ConnectionId::FIRST_TRANSLATOR.0, "classic", 0);
    let text = time_out(story);
    assert!(text.contains("cancel slow") && !text.contains("close"), "{text}");
    assert!(story.wait(5000).take_text().contains("channel.close 406"));
    assert_eq!(drain(story, "q"), ["m"]);
}
