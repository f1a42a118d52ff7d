//! Auto-delete queues whose consumers do not return after a change of primary.

use std::time::Duration;

use understudy_core::{AutoDeleteGrace, Core};

use crate::harness::*;

fn names(story: &Story) -> Vec<String> {
    let name = |name: String| if name.starts_with("amq.gen-") { "generated".to_owned() } else { name };
    story.core.queue_stats().iter().map(|queue| name(queue.name.to_string())).collect()
}

fn with_consumers(mut story: Story) -> Story {
    story.say(1, 1, [declare("", "auto-delete"), consume("", "a", "")]);
    story.say(1, 1, [declare("named", "auto-delete"), consume("named", "b", "")]);
    story.say(1, 1, [declare("unused", "auto-delete"), declare("plain", ""), consume("plain", "c", "")]);
    story
}

#[test]
fn a_queue_whose_consumers_stay_away_is_deleted_after_its_grace_period() {
    let old = with_consumers(story());
    let mut restored = Core::new(4);
    checkpoint(&old.core, old.core.last_index()).into_iter().for_each(|piece| restored.apply_base(piece).unwrap());
    for replica in [old.replica(), restored] {
        let mut new = old.taken_over_by(replica);
        assert_eq!(names(new.wait(4_999)), ["generated", "named", "unused", "plain"]);
        assert_eq!(names(new.wait(1)), ["named", "unused", "plain"]);
        assert_eq!(names(new.wait(54_999)), ["named", "unused", "plain"]);
        assert_eq!(names(new.wait(1)), ["unused", "plain"]);
    }
}

#[test]
fn a_declare_restarts_the_grace_period_and_a_consumer_ends_it() {
    let old = with_consumers(story());
    let mut new = old.taken_over_by(old.replica());
    new.wait(59_000).say(1, 1, [declare("named", "auto-delete")]).wait(59_000).say(1, 1, [consume("named", "b", "")]);
    assert_eq!(names(new.wait(600_000)), ["named", "unused", "plain"]);
}

#[test]
fn a_grace_period_of_zero_keeps_the_queue() {
    let old = with_consumers(story());
    let mut replica = old.replica();
    replica.set_auto_delete_grace(AutoDeleteGrace { named: Duration::from_secs(1), server_named: Duration::ZERO });
    assert_eq!(names(old.taken_over_by(replica).wait(600_000)), ["generated", "unused", "plain"]);
}

#[test]
fn the_grace_period_does_not_run_while_clients_are_refused() {
    let old = with_consumers(story());
    let mut new = old.taken_over_by(old.replica());
    new.core.set_serving(false);
    assert_eq!(names(new.wait(600_000)), ["generated", "named", "unused", "plain"]);
    new.core.set_serving(true);
    assert_eq!(names(new.wait(4_999)), ["generated", "named", "unused", "plain"]);
    assert_eq!(names(new.wait(1)), ["named", "unused", "plain"]);
}
