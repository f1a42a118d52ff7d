//! A transaction that rejects a message whose dead letter is written later survives a failover completely or not at all.

use understudy_core::Command::{self, TxCommit, TxSelect};
use understudy_core::Core;
use understudy_protocol::FieldValue;
use understudy_record::{Index, Record};

use crate::harness::*;

/// The queues `q`, `dead` and `out`. A transactional channel has got `first`, the rejected message and `third` from `q`, and
/// `fourth` is still ready.
fn prepared(mut story: Story, more: &[(&str, FieldValue)], rejected: Vec<Command>) -> Story {
    let to = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("dead"))];
    let source = declare_with("q", "durable", arguments(&[&to[..], more].concat()));
    story.say(1, 1, [source, declare("dead", ""), declare("out", ""), publish("q", "first")]).say(1, 1, rejected);
    story.say(1, 1, [publish("q", "third"), publish("q", "fourth")]);
    story.say(1, 1, [get("q", ""), get("q", ""), get("q", ""), TxSelect]).evict().skip();
    story
}

fn large() -> Vec<Command> {
    vec![part("one"), part("two"), publish("q", "rejected")]
}

fn small() -> Vec<Command> {
    vec![publish("q", "rejected")]
}

fn replica_of(records: &[(Index, Record)]) -> Core {
    let mut core = Core::new(2);
    records.iter().for_each(|(index, record)| core.apply(*index, record).unwrap());
    core
}

/// The length of the log up to and including the first decision after `before` records.
fn decided_at(story: &Story, before: usize) -> usize {
    let decides = |(_, record): &(Index, Record)| describe_record(record).starts_with("transaction");
    before + story.log[before..].iter().position(decides).unwrap() + 1
}

fn restored_from_checkpoint(core: &Core) -> Core {
    let mut restored = Core::new(3);
    checkpoint(core, core.last_index()).into_iter().for_each(|piece| restored.apply_base(piece).unwrap());
    restored
}

fn death_reason(story: &Story) -> String {
    let letter = story.log.iter().rev().find_map(|(_, record)| match record {
        Record::Staged { message, .. } => Some(message.properties.clone()),
        _ => None,
    });
    let headers = understudy_protocol::Properties::from_raw(letter.unwrap()).headers().unwrap();
    headers.get("x-last-death-reason").and_then(FieldValue::as_str).unwrap().to_owned()
}

#[test]
fn a_failover_at_any_record_keeps_all_of_the_transaction_or_nothing() {
    for rejected in [large(), small()] {
        let mut story = prepared(story(), &[], rejected);
        let before = story.log.len();
        story.say(1, 1, [publish("out", "result"), nack(2, false, false), ack(3), TxCommit]);
        let decided = decided_at(&story, before);
        for end in before..=story.log.len() {
            let next = story.taken_over_by(replica_of(&story.log[..end]));
            let expected = if end < decided { [4, 0, 0] } else { [2, 1, 1] };
            assert_eq!(lengths(&next.core), expected, "{end} records");
            assert_eq!(next.replica().replicated_text(), next.core.replicated_text());
            assert!(!next.core.replicated_text().contains("Rejection"));
        }
    }
}

#[test]
fn a_single_publish_does_not_precede_the_rejection() {
    let mut story = prepared(story(), &[], large());
    let before = story.log.len();
    story.say(1, 1, [publish("out", "result"), nack(2, false, false), TxCommit]);
    for end in before..=story.log.len() {
        let lengths = lengths(&story.taken_over_by(replica_of(&story.log[..end])).core);
        assert!(lengths == [4, 0, 0] || lengths == [3, 1, 1], "{end} records: {lengths:?}");
    }
}

#[test]
fn a_new_primary_delivers_the_other_messages_while_the_dead_letter_is_pending() {
    let mut story = prepared(story(), &[("x-message-ttl", FieldValue::I64(60_000))], large());
    story.hold_parts().say(1, 1, [nack(2, false, false), TxCommit]);
    let core = story.replica();
    let mut next = story.successor(promoted(core));
    next.hold_parts().auto_commit(true).commit().skip().say(1, 1, [consume("q", "c", "")]);
    let text = next.take_text();
    let delivered: Vec<_> = text.lines().filter(|line| line.contains("> deliver")).collect();
    let bodies: Vec<_> = delivered.iter().map(|line| line.split('\'').nth(1).unwrap()).collect();
    assert_eq!(bodies, ["first", "third", "fourth"]);
    assert_eq!(lengths(&next.answer_parts().answer_parts().core), [3, 1, 0]);
}

#[test]
fn a_checkpoint_keeps_the_rejection_and_its_reason() {
    let limited = [("x-queue-type", text_value("quorum")), ("x-delivery-limit", FieldValue::I64(0))];
    for (more, requeue, reason) in [(&[][..], false, "rejected"), (&limited[..], true, "delivery_limit")] {
        let mut story = prepared(story(), more, large());
        story.hold_parts().say(1, 1, [nack(2, false, requeue), TxCommit]);
        let next = story.taken_over_by(restored_from_checkpoint(&story.replica()));
        assert_eq!(lengths(&next.core), [3, 1, 0]);
        assert_eq!(death_reason(&next), reason);
    }
}

#[test]
fn only_the_primary_keeps_the_rejection_of_an_unreplicated_message() {
    let mut story = story();
    let mut out = understudy_core::Outputs::default();
    story.core.append(epoch_start(), &mut out);
    story.take_outputs(out);
    let mut story = prepared(story, &[("x-understudy-replicate", text_value("configuration"))], large());
    story.hold_parts().say(1, 1, [publish("out", "result"), nack(2, false, false), TxCommit]);
    assert_eq!(story.replica().unreplicated_rejections(), []);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    for restarted in [story.own(), restored_from_checkpoint(&story.core)] {
        assert_eq!(lengths(&story.taken_over_by(restarted).core), [3, 1, 1]);
    }
}

/// A client can guess the tag of a `get-ok` that waits for a switchover, so no delivery mark covers the rejected message.
#[test]
fn a_new_primary_delivers_the_messages_before_an_unmarked_rejection() {
    let mut story = story();
    let source = declare_with("q", "", arguments(&[("x-dead-letter-exchange", text_value("amq.fanout"))]));
    story.say(1, 1, [source, publish("q", "first"), publish("q", "rejected")]).evict().hold_loads().switchover(true);
    story.say(1, 1, [get("q", ""), get("q", ""), TxSelect, nack(2, false, false), TxCommit]);
    let text = story.taken_over_by(story.replica()).say(1, 1, [consume("q", "c", "")]).take_text();
    let delivered: Vec<_> = text.lines().filter(|line| line.contains("> deliver")).collect();
    assert_eq!(delivered, ["1/1 > deliver 1 to c: 'first'"]);
}
