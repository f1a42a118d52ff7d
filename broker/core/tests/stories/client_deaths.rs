//! An `x-death` header that a client publishes is kept and its counts continue, but it never causes a dead-letter
//! cycle.

use understudy_core::Command;
use understudy_protocol::{BasicProperties, FieldValue, Properties};
use understudy_record::Record;

use crate::harness::*;

fn delay(name: &str, next: &str) -> Command {
    let fields = [
        ("x-message-ttl", FieldValue::I32(10)),
        ("x-dead-letter-exchange", text_value("")),
        ("x-dead-letter-routing-key", text_value(next)),
    ];
    declare_with(name, "", arguments(&fields))
}

fn last_properties(story: &Story) -> BasicProperties {
    let last = story.log.iter().rev().find_map(|(_, record)| match record {
        Record::Publish { message, .. } | Record::Staged { message, .. } => Some(message.properties.clone()),
        _ => None,
    });
    Properties::from_raw(last.unwrap()).decode()
}

#[test]
fn every_retry_with_the_received_headers_arrives() {
    let mut story = story();
    story.say(1, 1, [delay("long", "short"), delay("short", "work"), declare("work", "")]);
    let mut properties = BasicProperties::default();
    for retry in 1..=3 {
        story.say(1, 1, [publish_with("", "long", "task", "", &properties)]).wait(100).wait(100).skip();
        let text = story.say(1, 1, [get("work", "no-ack")]).take_text();
        let expected = format!("get-ok {retry}: 'task' (expired in short x{retry}, expired in long x{retry})");
        assert!(text.contains(&expected), "{text}");
        properties = last_properties(&story);
    }
}

#[test]
fn a_real_cycle_ends_after_one_round_whatever_the_client_sent() {
    let mut story = story();
    story.say(1, 1, [delay("a", "b"), delay("b", "a")]);
    let mut properties = BasicProperties::default();
    for _ in 0..3 {
        story.say(1, 1, [publish_with("", "a", "m", "", &properties)]).wait(100);
        let messages: Vec<u64> = story.core.queues().into_iter().map(|(_, messages, _)| messages).collect();
        assert_eq!(messages, [0, 1]);
        properties = last_properties(&story);
        assert_eq!(story.wait(100).core.stats().messages_ready, 0);
    }
}
