//! A queue is not empty while messages with an AMQP 1.0 delivery delay are scheduled for it.

use understudy_core::{ChannelId, ConnectionId, Outputs};
use understudy_protocol::{BasicProperties, FieldTable};

use crate::balance::queue;
use crate::harness::*;

const DELAYS: &str = "understudy.delayed.amq.default";

/// The last of many scheduled messages is the only one for `q`.
fn scheduled() -> Story {
    let mut story = story();
    let to_queues = arguments(&[("x-delayed-type", text_value("direct")), ("alternate-exchange", text_value(""))]);
    story.say(1, 1, [exchange_with(DELAYS, "x-delayed-message", "durable", to_queues)]);
    story.say(1, 1, ["q", "busy", "idle"].map(|name| queue(name, &[])));
    let after = |ms: i64, name: &str| {
        let headers = Some(FieldTable::new().with("x-delay", ms));
        publish_with(DELAYS, name, "m", "", &BasicProperties { headers, ..BasicProperties::default() })
    };
    story.say(1, 1, vec![after(9000, "busy"); 2500]).say(1, 1, [after(1000, "q")]);
    story
}

fn deletes_if_empty(story: &mut Story, name: &str) -> bool {
    let (command, mut out) = (delete(name, "if-empty"), Outputs::default());
    story.say(2, 1, []);
    while story.core.prepare(ConnectionId(2), ChannelId(1), &command, &mut out) {
        assert_eq!(story.core.must_wait(ConnectionId(2), ChannelId(1), &command), !out.loads.is_empty());
        story.end_step(std::mem::take(&mut out));
    }
    story.skip().say(2, 1, [command]).take_text().contains("delete-ok")
}

#[test]
fn if_empty_spares_only_the_queues_with_scheduled_messages() {
    for mut story in [scheduled(), scheduled().restarted()] {
        assert_eq!(["q", "busy", "idle"].map(|name| deletes_if_empty(&mut story, name)), [false, false, true]);
        assert_eq!(drain(story.wait(1020), "q"), ["m"]);
        assert_eq!(["q", "busy"].map(|name| deletes_if_empty(&mut story, name)), [true, false]);
    }
}
