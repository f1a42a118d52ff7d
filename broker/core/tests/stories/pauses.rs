//! Paused queues.

use understudy_core::AdminCommand;
use understudy_protocol::{BasicProperties, FieldValue};

use crate::harness::*;

fn pause(pauses: bool) -> AdminCommand {
    AdminCommand::PauseQueue { vhost: short("/"), queue: short("q"), pauses }
}

fn with_queue(fields: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(fields))]).skip();
    story
}

fn delivered(story: &mut Story) -> Vec<String> {
    let text = story.take_text();
    text.lines().filter(|it| it.contains("> deliver")).map(|it| it.split('\'').nth(1).unwrap().to_owned()).collect()
}

#[test]
fn a_paused_queue_or_stream_accepts_messages_and_delivers_them_when_resumed() {
    for kind in ["classic", "stream"] {
        let mut story = with_queue(&[("x-queue-type", text_value(kind))]);
        story.say(1, 1, [qos(9, false), consume("q", "c", "")]).say(2, 1, [persistent("q", "a")]);
        assert_eq!(delivered(&mut story), ["a"]);
        story.administer([pause(true)]).say(2, 1, [persistent("q", "b"), persistent("q", "c")]).say(1, 1, [ack(1)]);
        assert_eq!(delivered(story.wait(5000)), [""; 0]);
        assert_eq!(delivered(story.administer([pause(false)])), ["b", "c"]);
    }
}

#[test]
fn the_consumers_of_a_paused_queue_make_no_room_for_messages() {
    let mut story = with_queue(&[("x-max-length", FieldValue::I32(1))]);
    story.say(1, 1, [consume("q", "c", "")]).administer([pause(true)]);
    let text = story.say(2, 1, [publish_with("", "q", "x", "immediate", &BasicProperties::default())]).take_text();
    assert!(text.contains("return 313"), "{text}");
    story.say(2, 1, [publish("q", "a"), publish("q", "b")]);
    assert_eq!(delivered(story.administer([pause(false)])), ["b"]);
}

#[test]
fn a_pause_survives_a_failover_and_a_snapshot_but_not_its_queue() {
    let mut story = with_queue(&[]);
    story.say(1, 1, [persistent("q", "a")]).administer([pause(true)]);
    for core in [story.replica(), from_checkpoint(&story.core)] {
        let mut next = story.taken_over_by(core);
        assert_eq!(drain(&mut next, "q"), [""; 0]);
        assert_eq!(drain(next.administer([pause(false)]), "q"), ["a"]);
    }
    story.say(1, 1, [delete("q", ""), declare("q", "durable"), persistent("q", "b")]);
    assert_eq!(drain(&mut story, "q"), ["b"]);
    story.administer([pause(true)]);
    assert_eq!(story.core.internal_parameters(&short("understudy.paused-queue")).len(), 1);
}
