//! `BCC` keys route dead letters, and no client sees them.

use bytes::Bytes;
use understudy_core::{ChannelId, Command, ConnectionId, EffectKind, Outputs};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Properties};

use crate::harness::*;

const SECRET: &str = "secret";

fn properties(headers: FieldTable) -> BasicProperties {
    BasicProperties { headers: Some(headers), app_id: Some(short("app")), ..BasicProperties::default() }
}

fn blind() -> BasicProperties {
    properties(FieldTable::new().with("kept", 1_i32).with("BCC", FieldValue::Array(vec![text_value(SECRET)])))
}

/// A queue that dead-letters to the direct exchange `to`.
fn source(name: &str, to: &str, key: Option<&str>) -> [Command; 2] {
    let mut rules = vec![("x-dead-letter-exchange", text_value(to))];
    rules.extend(key.map(|key| ("x-dead-letter-routing-key", text_value(key))));
    [exchange(to, "direct", ""), declare_with(name, "", arguments(&rules))]
}

/// `a` has a message with a `BCC` key and dead-letters to `b`, which dead-letters to `c`. Only that key leads to `c`.
fn chain(mut story: Story, key: Option<&str>, parts: &[&str]) -> Story {
    story.say(1, 1, source("a", "first", key)).say(1, 1, source("b", "second", None)).say(1, 1, [declare("c", "")]);
    story.say(1, 1, [bind("b", "first", key.unwrap_or(SECRET)), bind("c", "second", SECRET)]);
    story.say(1, 1, parts.iter().map(|body| part(body))).say(1, 1, [publish_with("", "a", "x", "", &blind())]);
    story
}

/// Rejects the next message of `queue`, and returns the number of messages in each queue.
fn reject(story: &mut Story, queue: &str) -> Vec<u64> {
    story.say(2, 1, [get(queue, "")]).say(2, 1, [nack(0, true, false)]);
    story.core.queues().into_iter().map(|(_, messages, _)| messages).collect()
}

fn has_secret(properties: &Bytes) -> bool {
    properties.windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes())
}

/// The properties of the messages that these commands send to the client.
fn received(story: &mut Story, commands: impl IntoIterator<Item = Command>) -> Vec<Bytes> {
    let mut out = Outputs::default();
    commands.into_iter().for_each(|command| story.core.handle(ConnectionId(1), ChannelId(1), command, &mut out));
    for _ in 0..3 {
        story.core.deliver(&mut out);
        story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
    }
    let messages = out.effects.into_iter().filter_map(|effect| match effect.kind {
        EffectKind::BasicDeliver { message, .. }
        | EffectKind::BasicGetOk { message, .. }
        | EffectKind::BasicReturn { message, .. } => Some(message.properties.clone()),
        _ => None,
    });
    messages.collect()
}

#[test]
fn bcc_keys_route_every_dead_letter_even_after_a_failover() {
    for parts in [&[][..], &["large"]] {
        let mut old = chain(story(), None, parts);
        assert_eq!(reject(&mut old, "a"), [0, 1, 0]);
        for replica in [old.replica(), from_checkpoint(&old.core)] {
            assert_eq!(reject(&mut old.taken_over_by(replica), "b"), [0, 0, 1]);
        }
    }
}

#[test]
fn a_dead_letter_routing_key_replaces_the_bcc_keys() {
    let mut story = chain(story(), Some("other"), &[]);
    assert_eq!(reject(&mut story, "a"), [0, 1, 0]);
    assert_eq!(reject(&mut story, "b"), [0, 0, 0]);
}

#[test]
fn deliveries_gets_and_returns_hide_bcc_keys() {
    let expected = properties(FieldTable::new().with("kept", 1_i32)).encode().as_bytes().clone();
    for command in [get("a", ""), consume("a", "c", ""), publish_with("", "nowhere", "x", "mandatory", &blind())] {
        assert_eq!(received(&mut chain(story(), None, &[]), [command]), std::slice::from_ref(&expected));
    }
}

#[test]
fn a_dead_letter_hides_bcc_keys() {
    let mut story = chain(story(), None, &[]);
    reject(&mut story, "a");
    let received = received(&mut story, [get("b", "")]);
    assert_eq!(received.iter().map(has_secret).collect::<Vec<_>>(), [false]);
    assert!(Properties::parse(received[0].clone()).unwrap().headers().unwrap().contains("x-death"));
}
