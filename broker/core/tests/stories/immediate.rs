//! The flag `immediate`.

use understudy_core::{Command, ConnectionId};
use understudy_protocol::extension::Credit;
use understudy_protocol::{BasicProperties, FieldTable};
use understudy_selector::SELECTOR_ARGUMENT;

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

#[test]
fn a_consumer_with_a_selector_has_room_only_for_matching_messages() {
    let coloured = |colour: &str, flags: &str| {
        let headers = Some(FieldTable::new().with("colour", text_value(colour)));
        publish_with("", "q", colour, flags, &BasicProperties { headers, ..BasicProperties::default() })
    };
    // Messages that the selector has passed over take none of its credit.
    for (in_transaction, unwanted) in [(false, 0), (true, 0), (false, 3), (true, 3)] {
        let mut story = story();
        story.say(1, 1, [declare("q", "")]).say(1, 1, (0..unwanted).map(|_| coloured("green", "")));
        let table = Credit::up_to(2, None).add_to(FieldTable::new().with(SELECTOR_ARGUMENT, "colour = 'red'"));
        let mut subscribe: Command = consume("q", "c", "");
        if let Command::BasicConsume { arguments, .. } = &mut subscribe {
            *arguments = table.to_bytes().slice(4..);
        }
        story.say(ConnectionId::FIRST_TRANSLATOR.0, 1, [subscribe]).skip();
        story.say(2, 1, in_transaction.then_some(Command::TxSelect));
        story.say(2, 1, [coloured("blue", "immediate"), coloured("red", "immediate")]);
        let text = story.say(2, 1, in_transaction.then_some(Command::TxCommit)).take_text();
        let returns = Vec::from_iter(text.lines().filter_map(|line| Some(line.split_once("return ")?.1)));
        assert_eq!(returns, ["313 NO_CONSUMERS: 'blue'"], "{text}");
        assert!(text.contains("to c: 'red'"), "{text}");
    }
}
