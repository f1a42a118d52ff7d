//! Dead letters that are still in their source queue when it is to be deleted.

use expect_test::expect;
use understudy_core::Command::{self, ChannelClose, TxCommit, TxSelect};
use understudy_protocol::FieldValue;

use crate::harness::*;

/// Queue `q`, whose dead letters go to queue `dead`.
fn source(flags: &str, more: &[(&str, FieldValue)]) -> Command {
    let to = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("dead"))];
    declare_with("q", flags, arguments(&[&to[..], more].concat()))
}

fn expires() -> (&'static str, FieldValue) {
    ("x-expires", FieldValue::I32(100))
}

/// Each queue's name and number of messages.
fn queues(story: &Story) -> Vec<String> {
    let both = story.core.queue_stats().into_iter().zip(story.core.queues());
    both.map(|(queue, (_, messages, _))| format!("{} {messages}", queue.name)).collect()
}

/// Consumer `c` has rejected a large message in a transaction. Its dead letter waits for [`Story::answer_parts`].
fn pending(mut story: Story, source: Command) -> Story {
    story.say(1, 1, [source, declare("dead", ""), part("lar"), publish("q", "ge"), consume("q", "c", "")]);
    story.hold_parts().say(1, 1, [TxSelect, nack(1, false, false), TxCommit]).skip();
    story
}

#[test]
fn if_empty_counts_a_pending_dead_letter() {
    let mut story = pending(story(), source("", &[]));
    assert!(story.say(2, 1, [delete("q", "if-empty")]).take_text().contains("not empty"));
    story.answer_parts().say(3, 1, [delete("q", "if-empty")]);
    assert_eq!(queues(&story), ["dead 1"]);
}

#[test]
fn auto_delete_waits_for_a_pending_dead_letter() {
    for new_story in [story, story] {
        for leave in [cancel("c"), ChannelClose] {
            let mut story = pending(new_story(), source("auto-delete", &[]));
            assert_eq!(queues(story.say(1, 1, [leave])), ["q 1", "dead 0"]);
            assert_eq!(queues(story.answer_parts()), ["dead 1"]);
        }
    }
}

#[test]
fn expiry_waits_for_a_pending_dead_letter() {
    let mut story = pending(story(), source("", &[expires()]));
    assert_eq!(queues(story.say(1, 1, [cancel("c")]).wait(100)), ["q 1", "dead 0"]);
    assert_eq!(queues(story.answer_parts()), ["dead 1"]);
}

#[test]
fn the_grace_period_of_a_new_primary_waits_for_a_logged_rejection() {
    let old = pending(story(), source("auto-delete", &[]));
    let core = old.replica();
    let mut new = old.successor(promoted(core));
    assert_eq!(queues(new.hold_parts().auto_commit(true).commit().wait(600_000)), ["q 1", "dead 0"]);
    assert_eq!(queues(new.answer_parts()), ["dead 1"]);
}

#[test]
fn using_the_queue_cancels_a_deletion_that_waits() {
    for new_story in [story, story] {
        for using in [source("auto-delete", &[]), consume("q", "d", ""), get("q", "")] {
            let mut story = pending(new_story(), source("auto-delete", &[]));
            story.say(1, 1, [cancel("c")]).say(2, 1, [using]);
            assert_eq!(queues(story.answer_parts()), ["q 0", "dead 1"]);
        }
    }
}

#[test]
fn auto_delete_and_expiry_wait_for_retained_letters() {
    let strategy =
        [("x-dead-letter-strategy", text_value("at-least-once")), ("x-overflow", text_value("reject-publish"))];
    for source in [source("auto-delete", &strategy), source("", &[&strategy[..], &[expires()]].concat())] {
        let mut story = story();
        story.say(1, 1, [source, publish("q", "x"), consume("q", "c", "")]).say(1, 1, [nack(1, false, false)]);
        assert_eq!(queues(story.say(1, 1, [cancel("c")]).wait(600_000).wait(20).wait(20)), ["q 1"]);
        assert_eq!(queues(story.say(1, 1, [declare("dead", "")]).wait(1000)), ["dead 1"]);
    }
}

#[test]
fn a_letter_in_memory_is_written_before_a_deletion_in_the_same_step() {
    for (flags, deletion) in [("auto-delete", ChannelClose), ("", delete("q", "if-empty")), ("", delete("q", ""))] {
        let mut story = story();
        story.say(1, 1, [source(flags, &[]), declare("dead", ""), publish("q", "x"), consume("q", "c", "")]);
        assert_eq!(queues(story.say(1, 1, [nack(1, false, false), deletion])), ["dead 1"]);
    }
}

#[test]
fn cancel_ok_follows_the_letter_and_the_deletion() {
    let mut story = story();
    story.say(1, 1, [source("auto-delete", &[]), declare("dead", ""), publish("q", "x"), consume("q", "c", "")]);
    story.auto_commit(false).skip().say(1, 1, [nack(1, false, false), cancel("c")]).commit().expect(expect![[r#"
        log 7 staged 'x' (rejected in q x1) for #3
        log 8 transaction of 1 staged, dequeue 4 from #2
        log 9 delete queue #2
        committed 9, confirmable 9
        1/1 > cancel-ok c
    "#]]);
}

#[test]
fn an_exclusive_queue_dead_letters_a_message_that_its_last_requeue_puts_over_the_limit() {
    let mut story = story();
    let limited = [("x-queue-type", text_value("quorum")), ("x-delivery-limit", FieldValue::I32(0))];
    story.say(1, 1, [source("exclusive", &limited), declare("dead", ""), publish("q", "x"), get("q", "")]);
    assert_eq!(queues(story.close_connection(1)), ["dead 1"]);
}

#[test]
fn expiry_of_the_queue_waits_for_all_messages_that_have_expired() {
    let messages = 2 * understudy_core::EXPIRIES_PER_TURN + 1;
    let mut story = story();
    story.say(1, 1, [source("", &[expires(), ("x-message-ttl", FieldValue::I32(50))]), declare("dead", "")]);
    story.say(1, 1, vec![publish("q", "x"); messages]).wait(100);
    (0..10).for_each(|_| _ = story.wait(100));
    assert_eq!(queues(&story), [format!("dead {messages}")]);
}

#[test]
fn a_queue_that_is_declared_again_while_its_deletion_waits_stays_until_its_next_consumer_leaves() {
    let mut story = pending(story(), source("auto-delete", &[]));
    story.say(1, 1, [cancel("c")]).say(2, 1, [source("auto-delete", &[]), publish("q", "new")]);
    assert_eq!(queues(story.answer_parts().wait(600_000)), ["q 1", "dead 1"]);
    assert_eq!(queues(story.say(2, 1, [consume("q", "d", ""), cancel("d")])), ["dead 1"]);
}

#[test]
fn a_pause_in_serving_does_not_cancel_a_deletion_that_waits() {
    let mut story = pending(story(), source("auto-delete", &[]));
    story.say(1, 1, [cancel("c")]);
    [false, true].into_iter().for_each(|serving| story.core.set_serving(serving));
    assert_eq!(queues(story.answer_parts()), ["dead 1"]);
}
