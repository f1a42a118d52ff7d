//! No answer or effect reaches a client while a failover could still make it false.

use understudy_core::Command::{self, TxCommit, TxSelect};
use understudy_core::{ChannelId, ConnectionId};
use understudy_protocol::{BasicProperties, Properties};
use understudy_record::Record;

use crate::harness::*;

/// Everything so far is committed. Later steps are not committed automatically.
fn after(commands: impl IntoIterator<Item = Command>) -> Story {
    let mut story = uncommitted_story();
    story.say(1, 1, commands).commit().commit().skip();
    story
}

/// The effects since the last call.
fn effects(story: &mut Story) -> Vec<String> {
    story.take_text().lines().filter(|line| line.contains(" > ")).map(str::to_owned).collect()
}

#[track_caller]
fn assert_only_after_commit(story: &mut Story, expected: &[&str]) {
    assert_eq!(effects(story), [""; 0], "before the commit");
    assert_eq!(effects(story.commit()), expected);
}

#[test]
fn an_answer_that_shows_a_purge_waits_for_its_commit() {
    for (command, answer) in [
        (purge("q"), "2/1 > queue.purge-ok, 0 messages"),
        (get("q", ""), "2/1 > get-empty"),
        (declare("q", "passive"), "2/1 > queue.declare-ok q, 0 messages, 0 consumers"),
        (declare("q", ""), "2/1 > queue.declare-ok q, 0 messages, 0 consumers"),
    ] {
        let mut story = after([declare("q", ""), publish("q", "m")]);
        story.say(1, 1, [purge("q")]).say(2, 1, [command]);
        assert_only_after_commit(&mut story, &["1/1 > queue.purge-ok, 1 messages", answer]);
    }
}

#[test]
fn an_empty_queue_is_reported_after_the_commit_of_its_acknowledgements() {
    for (command, answer) in [(purge("q"), "1/1 > queue.purge-ok, 0 messages"), (get("q", ""), "1/1 > get-empty")] {
        let mut story = after([declare("q", ""), publish("q", "m"), get("q", "")]);
        story.say(1, 1, [ack(1), command]);
        assert_only_after_commit(&mut story, &[answer]);
    }
}

#[test]
fn only_a_passive_declare_waits_for_the_publishes_it_counts() {
    let mut story = after([declare("q", "")]);
    let answer = "1/1 > queue.declare-ok q, 1 messages, 0 consumers";
    assert_eq!(effects(story.say(1, 1, [publish("q", "m"), declare("q", "")])), [answer]);
    assert_only_after_commit(story.say(1, 1, [declare("q", "passive")]), &[answer]);
}

#[test]
fn an_answer_that_shows_a_deletion_waits_for_its_commit() {
    for (command, answer) in [
        (declare("q", "passive"), "2/1 > channel.close 404 NOT_FOUND - no queue 'q' in vhost '/' (50,10)"),
        (delete("q", ""), "2/1 > queue.delete-ok, 0 messages"),
        (unbind("q", "amq.direct", "k"), "2/1 > queue.unbind-ok"),
    ] {
        let mut story = after([declare("q", ""), bind("q", "amq.direct", "k")]);
        story.say(1, 1, [delete("q", "")]).say(2, 1, [command]);
        assert_only_after_commit(&mut story, &["1/1 > queue.delete-ok, 0 messages", answer]);
    }
}

#[test]
fn cancel_ok_waits_for_the_deletion_of_an_auto_delete_queue() {
    let mut story = after([declare("q", "auto-delete"), consume("q", "c", ""), consume("q", "d", "")]);
    assert_eq!(effects(story.say(1, 1, [cancel("c")])), ["1/1 > cancel-ok c"]);
    assert_only_after_commit(story.say(1, 1, [cancel("d")]), &["1/1 > cancel-ok d"]);
}

#[test]
fn a_direct_reply_waits_for_its_transaction() {
    let properties = BasicProperties { reply_to: Some(short("amq.rabbitmq.reply-to")), ..BasicProperties::default() };
    let request = publish_with("", "q", "request", "", &properties);
    let mut story = after([declare("q", ""), consume("amq.rabbitmq.reply-to", "c", "no-ack"), request]);
    let Some((_, Record::Publish { message, .. })) = story.log.last() else { panic!("{:?}", story.log) };
    let name = Properties::from_raw(message.properties.clone()).reply_to().unwrap().to_string();
    let before = story.core.last_index().0;
    story.say(2, 1, [TxSelect]).skip().say(2, 1, [publish("q", "result"), publish(&name, "reply"), TxCommit]);
    let last = story.core.last_index().0;
    assert!(!story.commit_to(last, before).take_text().contains(" > "), "committed, but below minInSync");
    assert_only_after_commit(&mut story, &["2/1 > tx.commit-ok", "1/1 > deliver 1 to c: 'reply'"]);
}

#[test]
fn a_return_waits_for_its_transaction_and_counts_as_memory() {
    let mut story = after([declare("q", ""), TxSelect]);
    let body = "x".repeat(10_000);
    let unroutable = publish_with("", "nowhere", &body, "mandatory", &BasicProperties::default());
    story.say(1, 1, [publish("q", "m"), unroutable, TxCommit]);
    assert!(story.core.waiting_bytes(ConnectionId(1)) > body.len());
    assert_only_after_commit(&mut story, &[&format!("1/1 > return 312 NO_ROUTE: '{body}'"), "1/1 > tx.commit-ok"]);
    assert_eq!(story.core.waiting_bytes(ConnectionId(1)), 0);
    assert!(story.core.has_channel(ConnectionId(1), ChannelId(1)));
}

#[test]
fn commit_ok_for_a_dropped_message_waits_for_a_later_commit() {
    let mut story = after([TxSelect]);
    story.say(1, 1, [publish("nowhere", "m"), TxCommit]);
    assert_only_after_commit(&mut story, &["1/1 > tx.commit-ok"]);
}

#[test]
fn commit_ok_waits_for_the_deletion_that_made_its_acknowledgement_unnecessary() {
    let mut story = after([declare("q", ""), publish("q", "m"), get("q", ""), TxSelect]);
    story.say(2, 1, [delete("q", "")]).say(1, 1, [ack(1), TxCommit]);
    assert_only_after_commit(&mut story, &["2/1 > queue.delete-ok, 0 messages", "1/1 > tx.commit-ok"]);
}

#[test]
fn commit_ok_waits_for_the_dead_letter_of_a_large_message() {
    let to = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("dead"))];
    let queues = [declare_with("q", "", arguments(&to)), declare("dead", "")];
    let mut story = after(queues.into_iter().chain([part("one"), publish("q", "two"), get("q", ""), TxSelect]));
    story.hold_parts().say(1, 1, [publish("dead", "other"), nack(1, false, false), TxCommit]).commit();
    assert_only_after_commit(story.answer_parts(), &["1/1 > tx.commit-ok"]);
    let messages: Vec<u64> = story.replica().queues().into_iter().map(|(_, messages, _)| messages).collect();
    assert_eq!(messages, [0, 2]);
}
