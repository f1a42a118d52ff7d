//! Which requeues count against a delivery limit.

use understudy_core::{AdminCommand, Command, ConnectionId, Outputs};
use understudy_protocol::FieldValue;

use crate::harness::*;

const APPLICATION: u64 = 2;
const LINK: u64 = ConnectionId::FIRST_LINK.0;
const ADMINISTRATOR: u64 = ConnectionId::FIRST_INTERNAL.0;
const PULL: u64 = ConnectionId::FIRST_PULL.0;

/// A way for a connection to give up its deliveries.
type Release = fn(&mut Story, u64);

const OWN_FAILURES: [(&str, Release); 5] = [
    ("nack", |story, holder| _ = story.say(holder, 1, [nack(1, false, true)])),
    ("recover", |story, holder| _ = story.say(holder, 1, [Command::BasicRecover { requeue: true }])),
    ("channel close", |story, holder| _ = story.say(holder, 1, [Command::ChannelClose])),
    ("channel error", |story, holder| _ = story.say(holder, 1, [ack(99)])),
    ("lost connection", |story, holder| _ = story.close_connection(holder)),
];

const INTERRUPTIONS: [(&str, Release); 2] = [
    ("seal", |story, holder| {
        let mut out = Outputs::default();
        story.core.connection_interrupted(ConnectionId(holder), &mut out);
        story.end_step(out);
    }),
    ("forced close", |story, holder| {
        story.administer([AdminCommand::CloseConnection { id: ConnectionId(holder), reason: "maintenance".into() }]);
    }),
];

/// `holder` has the only message of the queue `q`.
fn held(holder: u64, rules: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(rules)), persistent("q", "one")]);
    story.say(holder, 1, [get("q", "")]);
    assert_eq!(depth(&story), (0, 1));
    story
}

fn limited(limit: i32) -> [(&'static str, FieldValue); 2] {
    [("x-delivery-limit", limit.into()), ("x-consumer-timeout", 1000_i32.into())]
}

/// Ready and unacknowledged messages.
fn depth(story: &Story) -> (usize, usize) {
    let queue = &story.core.queue_stats()[0];
    (queue.ready, queue.unacked)
}

/// The next message is flagged, on this primary and on the next, and has all of its deliveries left.
#[track_caller]
fn assert_not_counted(story: &mut Story, case: &str) {
    for story in [&mut story.taken_over_by(story.replica()), story] {
        let text = story.skip().say(5, 1, [get("q", "")]).take_text();
        assert!(text.contains("get-ok 1: 'one' redelivered, 0 left"), "{case}: {text}");
    }
}

#[test]
fn an_applications_own_failure_counts() {
    for (case, release) in OWN_FAILURES {
        let mut story = held(APPLICATION, &limited(0));
        release(&mut story, APPLICATION);
        assert_eq!(depth(&story), (0, 0), "{case}");
    }
}

#[test]
fn an_interruption_does_not_count() {
    for (case, release) in INTERRUPTIONS {
        let mut story = held(APPLICATION, &limited(0));
        release(&mut story, APPLICATION);
        assert_not_counted(&mut story, case);
    }
}

#[test]
fn requeues_by_a_link_or_an_administrative_request_do_not_count() {
    for holder in [LINK, ADMINISTRATOR, PULL] {
        for (case, release) in OWN_FAILURES.into_iter().chain(INTERRUPTIONS) {
            let mut story = held(holder, &limited(0));
            release(&mut story, holder);
            assert_not_counted(&mut story, &format!("{case} of {holder:x}"));
        }
    }
}

#[test]
fn a_link_has_no_consumer_timeout() {
    assert_eq!(depth(held(LINK, &limited(0)).wait(1000).wait(2000)), (0, 1));
}

#[test]
fn a_requeue_that_does_not_count_displaces_no_message() {
    let mut story = held(LINK, &[("x-max-length", 1_i32.into())]);
    story.say(1, 1, [persistent("q", "two")]).close_connection(LINK);
    assert_eq!(depth(&story), (2, 0));
    story.say(1, 1, [persistent("q", "three")]);
    assert_eq!(depth(&story), (2, 0), "a publish still drops one message");
}

#[test]
fn the_connection_of_a_proxy_counts_only_if_it_is_closed_properly() {
    let proxy = ConnectionId::FIRST_GATEWAY.0 + 2;
    assert_not_counted(held(proxy, &limited(0)).close_connection(proxy), "lost");
    let mut story = held(proxy, &limited(0));
    story.core.note_closed_by_client(ConnectionId(proxy));
    assert_eq!(depth(story.close_connection(proxy)), (0, 0));
}

#[test]
fn the_consumer_timeout_leaves_time_to_read_acknowledgements_after_a_stall() {
    let mut story = held(APPLICATION, &limited(0));
    assert_eq!(depth(story.stall(3000)), (0, 1));
    assert_eq!(depth(story.wait(1000)), (1, 0));
}
