//! Transient messages that are confirmed once the in-sync set has received them.

use expect_test::expect;
use understudy_core::Command::{TxCommit, TxSelect};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use crate::harness::*;

/// The durable queue `q`, the transient queue `t` and the quorum queue `quorum` are records 1 to 3.
fn from_memory(enabled: bool) -> Story {
    let mut story = uncommitted_story();
    story.core.set_confirm_from_memory(enabled);
    let quorum = declare_with("quorum", "durable", arguments(&[("x-queue-type", text_value("quorum"))]));
    story.say(1, 1, [declare("q", "durable"), declare("t", ""), quorum, select()]).commit().skip();
    story
}

#[test]
fn only_confirms_of_transient_messages_precede_the_commit() {
    let mut story = from_memory(true);
    story.say(2, 1, [consume("q", "c", "no-ack")]).say(1, 1, [publish("q", "1"), persistent("t", "2")]).skip();
    story.receive_to(5).receive_to(6).commit().expect(expect![[r#"
        received 5
        1/1 > confirm 1
        received 6
        1/1 > confirm 2
        committed 7, confirmable 7
        log 8 dequeue 5 from #2
        2/1 > deliver 1 to c: '1'
    "#]]);
}

#[test]
fn a_multiple_ack_never_covers_a_persistent_message_before_its_commit() {
    let mut story = from_memory(true);
    let publishes =
        [publish("q", "1"), publish("q", "2"), persistent("q", "3"), publish("q", "4"), publish("quorum", "5")];
    story.say(1, 1, publishes).skip().receive_to(9).commit_to(6, 6).commit_to(7, 7).commit().expect(expect![[r#"
        received 9
        1/1 > confirm up to 2
        committed 6, confirmable 6
        committed 7, confirmable 7
        1/1 > confirm up to 4
        committed 9, confirmable 9
        1/1 > confirm 5
    "#]]);
}

#[test]
fn the_commit_alone_confirms_a_transient_message_unless_too_few_replicas_are_in_sync() {
    let mut story = from_memory(true);
    story.say(1, 1, [publish("q", "1")]).skip().commit_to(5, 4).commit().expect(expect![[r#"
        committed 5, confirmable 4
        committed 5, confirmable 5
        1/1 > confirm 1
    "#]]);
}

#[test]
fn receipts_release_nothing_without_the_option() {
    let mut story = from_memory(false);
    story.say(1, 1, [publish("q", "1")]).skip().receive_to(5).commit().expect(expect![[r#"
        received 5
        committed 5, confirmable 5
        1/1 > confirm 1
    "#]]);
}

#[test]
fn a_transaction_waits_for_the_commit() {
    let mut story = from_memory(true);
    story.say(1, 2, [TxSelect, publish("t", "1"), TxCommit]).skip().receive_to(5).commit().expect(expect![[r#"
        received 5
        committed 5, confirmable 5
        1/2 > tx.commit-ok
    "#]]);
}

/// The second publish enters only the transient queue, but its confirm also covers the original in the durable one.
#[test]
fn the_duplicate_of_a_persistent_message_waits_for_the_commit() {
    let mut story = from_memory(true);
    let once = declare_with("once", "durable", arguments(&[("x-message-deduplication", FieldValue::Bool(true))]));
    story.say(1, 1, [once, bind("once", "amq.fanout", ""), bind("t", "amq.fanout", "")]).commit();
    let headers = Some(FieldTable::new().with("x-deduplication-header", "key"));
    let properties = BasicProperties { headers, delivery_mode: Some(2), ..BasicProperties::default() };
    story.say(2, 1, [publish_with("", "once", "original", "", &properties)]);
    story.say(1, 1, [publish_with("amq.fanout", "", "again", "", &properties)]).skip();
    let last = story.core.last_index().0;
    story.receive_to(last).commit().expect(expect![[r#"
        received 9
        committed 9, confirmable 9
        1/1 > confirm 1
    "#]]);
}
