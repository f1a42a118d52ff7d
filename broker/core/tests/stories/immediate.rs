//! The flag `immediate`.

use understudy_core::Command;
use understudy_protocol::BasicProperties;

use crate::harness::*;

#[test]
fn only_consumers_with_room_get_an_immediate_message() {
    for in_transaction in [false, true] {
        let mut story = story();
        story.say(
            1,
            1,
            ["idle", "busy"].into_iter().flat_map(|queue| [declare(queue, ""), bind(queue, "amq.direct", "k")]),
        );
        story.say(1, 1, [qos(2, false), consume("busy", "c", "")]);
        let messages = [
            ("k", "immediate"),
            ("k", "immediate"),
            ("k", "immediate mandatory"),
            ("none", "immediate"),
            ("none", "immediate mandatory"),
        ];
        let publishes =
            messages.map(|(key, flags)| publish_with("amq.direct", key, "x", flags, &BasicProperties::default()));
        story.skip().say(2, 1, in_transaction.then_some(Command::TxSelect)).say(2, 1, publishes);
        let text = story.say(2, 1, in_transaction.then_some(Command::TxCommit)).take_text();
        let returns = Vec::from_iter(text.split("return ").skip(1).map(|rest| &rest[..3]));
        assert_eq!((returns, lengths(&story.core)), (vec!["313", "313", "312"], vec![0, 2]), "{text}");
    }
}
