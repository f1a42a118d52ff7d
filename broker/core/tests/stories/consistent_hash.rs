//! Exchanges of type `x-consistent-hash`.

use expect_test::expect;
use understudy_core::{BINDINGS_PER_SLICE, Command};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::Record;

use crate::harness::*;

const TYPE: &str = "x-consistent-hash";

/// Exchange `x`, with a queue for each name and weight.
fn hashing(fields: &[(&str, FieldValue)], weights: &[(&str, &str)]) -> Story {
    let mut story = story();
    story.say(1, 1, [exchange_with("x", TYPE, "durable", arguments(fields))]);
    for (queue, weight) in weights {
        story.say(1, 1, [declare(queue, "durable"), bind(queue, "x", weight)]);
    }
    story.skip();
    story
}

/// The one-letter name of the queue that each message reaches. Fails if a message reaches several.
fn destinations(story: &mut Story, publishes: impl IntoIterator<Item = Command>) -> String {
    let before = story.log.len();
    let queues = story.say(1, 1, publishes).skip().core.queue_stats();
    let name = |(_, record): &(_, Record)| match record {
        Record::Publish { targets, .. } => {
            assert_eq!(targets.len(), 1, "{record:?}");
            Some(queues.iter().find(|queue| queue.id == targets[0]).unwrap().name.to_string())
        }
        _ => None,
    };
    story.log[before..].iter().filter_map(name).collect()
}

fn mapping(story: &mut Story, keys: usize) -> String {
    destinations(story, (0..keys).map(|key| publish_to("x", &format!("key-{key}"), "")))
}

/// A change of this text sends applications' keys to other queues after an upgrade.
#[test]
fn the_mapping_is_pinned() {
    let mut story = hashing(&[], &[("a", "1"), ("b", "2"), ("c", "3")]);
    expect!["cccbbacbbacaccbbcbbccabcccccaccaccaabccbaacbcbcaaababcbcbcbcccacacbabccbccbbcbca"]
        .assert_eq(&mapping(&mut story, 80));
}

#[test]
fn shares_follow_the_weights() {
    let mapped = mapping(&mut hashing(&[], &[("a", "1"), ("b", "2"), ("c", "+007")]), 10_000);
    for (queue, share) in [('a', 1000), ('b', 2000), ('c', 7000)] {
        let found = mapped.matches(queue).count();
        assert!(found.abs_diff(share) < 150, "{queue} got {found} of 10000");
    }
}

#[test]
fn the_mapping_depends_only_on_names_and_weights() {
    let mut story = hashing(&[], &[("a", "1"), ("b", "2"), ("c", "3")]);
    let expected = mapping(&mut story, 200);
    for successor in [story.replica(), from_checkpoint(&story.core)] {
        assert_eq!(successor.replicated_text(), story.core.replicated_text());
        assert_eq!(mapping(&mut story.taken_over_by(successor), 200), expected);
    }
    let mut reordered = hashing(&[], &[("d", "5"), ("c", "3"), ("b", "1"), ("a", "1"), ("b", "2"), ("c", "1")]);
    reordered.say(1, 1, [unbind("d", "x", "5")]);
    assert_eq!(mapping(&mut reordered, 200), expected);
}

#[test]
fn a_new_queue_takes_keys_and_no_other_key_moves() {
    let mut story = hashing(&[], &[("a", "1"), ("b", "1"), ("c", "1")]);
    let before = mapping(&mut story, 1000);
    let after = mapping(story.say(1, 1, [declare("d", ""), bind("d", "x", "1")]), 1000);
    assert!(before.chars().zip(after.chars()).all(|(before, after)| after == before || after == 'd'));
    assert!(after.matches('d').count().abs_diff(250) < 50, "{after}");
    assert_eq!(mapping(story.say(1, 1, [delete("d", "")]), 1000), before);
}

#[test]
fn the_hidden_bindings_of_a_deleted_queue_take_no_keys() {
    let mut story = hashing(&[], &[("a", "1"), ("b", "1")]);
    story.say(1, 1, (2..2 * BINDINGS_PER_SLICE).map(|weight| bind("b", "x", &weight.to_string())));
    assert_eq!(mapping(story.say(1, 1, [delete("b", "")]), 20), "a".repeat(20));
}

#[test]
fn a_header_or_property_replaces_the_routing_key() {
    fn header(value: impl Into<FieldValue>) -> BasicProperties {
        BasicProperties { headers: Some(FieldTable::new().with("user", value)), ..BasicProperties::default() }
    }
    fn text(number: u8) -> Option<understudy_record::ShortStr> {
        Some(short(&number.to_string()))
    }
    type Properties = fn(u8) -> BasicProperties;
    let cases: [(&str, &str, Properties); 6] = [
        ("hash-header", "user", |number| header(text_value(&number.to_string()))),
        ("hash-header", "user", |number| header(FieldValue::U8(number))),
        ("hash-header", "user", |number| header(FieldValue::I64(number.into()))),
        ("hash-property", "message_id", |number| BasicProperties { message_id: text(number), ..Default::default() }),
        ("hash-property", "correlation_id", |number| BasicProperties {
            correlation_id: text(number),
            ..Default::default()
        }),
        ("hash-property", "timestamp", |number| BasicProperties {
            timestamp: Some(number.into()),
            ..Default::default()
        }),
    ];
    let weights = [("a", "1"), ("b", "1"), ("c", "1")];
    let expected = destinations(&mut hashing(&[], &weights), (0..50).map(|key| publish_to("x", &key.to_string(), "")));
    for (argument, value, properties) in cases {
        let mut story = hashing(&[(argument, text_value(value))], &weights);
        let publishes = (0..50).map(|number| publish_with("x", "same", "", "", &properties(number)));
        assert_eq!(destinations(&mut story, publishes), expected, "{value}");
        let without = mapping(&mut story, 20);
        assert_eq!(without, without[..1].repeat(20), "messages without {value} go to one queue");
        assert_eq!(story.core.take_warnings(), [""; 0]);
    }
}

#[test]
fn a_hash_exchange_routes_to_exchanges_and_without_bindings_to_its_alternate() {
    let mut story = hashing(&[("alternate-exchange", text_value("amq.fanout"))], &[]);
    story.say(1, 1, [declare("a", ""), bind("a", "amq.fanout", ""), declare("b", ""), bind("b", "amq.topic", "#")]);
    assert_eq!(mapping(&mut story, 3), "aaa");
    assert_eq!(mapping(story.say(1, 1, [bind_exchange("amq.topic", "x", "1")]), 3), "bbb");
}

#[test]
fn bad_weights_and_arguments_are_refused() {
    let mut story = hashing(&[], &[("a", "4294967295")]);
    for weight in ["", "one", "1.5", " 1", "0", "-3", "4294967296"] {
        story.say(1, 1, [bind("a", "x", weight)]);
    }
    story.say(1, 1, [bind_exchange("amq.topic", "x", "#")]);
    let (header, property) = (("hash-header", text_value("h")), ("hash-property", text_value("app_id")));
    for fields in [vec![header, property.clone()], vec![property], vec![("hash-header", FieldValue::I32(1))]] {
        story.say(1, 1, [exchange_with("y", TYPE, "", arguments(&fields))]);
    }
    story.expect(expect![[r##"
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be an integer: <<>> (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be an integer: <<"one">> (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be an integer: <<"1.5">> (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be an integer: <<" 1">> (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be greater than 0 (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be greater than 0 (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be at most 4294967295 (50,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be an integer: <<"#">> (40,30)
        1/1 > channel.close 406 PRECONDITION_FAILED - hash-header and hash-property are mutually exclusive (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - Unsupported property: app_id (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid type 'signedint' for arg 'hash-header'; set it to a string (40,10)
    "##]]);
}

#[test]
fn a_modulus_hash_exchange_gives_each_binding_a_share_whatever_its_key() {
    let declaration = || exchange_with("x", "x-modulus-hash", "durable", arguments(&[]));
    let mut story = story();
    story.say(1, 1, [declaration(), declaration(), declare("a", "durable"), declare("b", "durable")]);
    let text = story.say(1, 1, [bind("a", "x", ""), bind("b", "x", "one"), bind("b", "x", "9")]).take_text();
    assert!(!text.contains(".close"), "{text}");
    let mapped = mapping(&mut story, 3000);
    assert!(mapped.len() == 3000 && mapped.matches('a').count().abs_diff(1000) < 100, "{mapped}");
    // A change of this text sends applications' keys to other queues after an upgrade.
    expect!["ababbbabbbbbbabaabbbaaabbbbbbabaababbbbbbbbbbaabaababbbbbabb"].assert_eq(&mapped[..60]);
    assert_eq!(mapping(&mut story.failed_over(story.replica(), 0), 3000), mapped);
    let text = story.say(3, 1, [exchange_with("x", TYPE, "durable", arguments(&[]))]).take_text();
    assert!(text.contains("received 'x-consistent-hash' but current is 'x-modulus-hash'"), "{text}");
}
