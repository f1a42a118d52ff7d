//! Streams. The body of each message is its offset.

use std::ops::Range;

use understudy_core::{
    ChannelId, Command, ConnectionId, Core, EffectKind, MAX_STORED_OFFSETS, Outputs, Restore, SessionCommand,
};
use understudy_protocol::stream::{
    FILTER, FILTER_VALUE, MATCH_UNFILTERED, OFFSET, OFFSET_NAME, OFFSET_TRACKING, ReaderPosition, SINGLE_ACTIVE,
    index_of_offset,
};
use understudy_protocol::{BasicProperties, Claim, DeliveryId, DeliveryTag, FieldTable, FieldValue};
use understudy_record::{Index, QueueId};

use crate::harness::*;
use crate::sessions::{attach, start};

/// Ten messages make a chunk.
pub(crate) fn declare_stream(story: &mut Story, more: &[(&str, FieldValue)]) {
    let fixed = [("x-queue-type", text_value("stream")), ("x-stream-max-segment-size-bytes", FieldValue::I32(60))];
    story.say(1, 1, [declare_with("s", "durable", arguments(&[&fixed[..], more].concat()))]).skip();
}

fn with_stream(more: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    declare_stream(&mut story, more);
    story
}

pub(crate) fn append(story: &mut Story, offsets: Range<u64>) {
    story.say(1, 1, offsets.map(|offset| publish("s", &format!("{offset:04}"))));
}

pub(crate) fn subscribe(with: &[(&str, FieldValue)]) -> Command {
    let mut command = consume("s", "reader", "");
    let Command::BasicConsume { arguments: own, .. } = &mut command else { unreachable!() };
    *own = arguments(with);
    command
}

pub(crate) fn named() -> [(&'static str, FieldValue); 2] {
    [(OFFSET, text_value("first")), (OFFSET_TRACKING, true.into())]
}

fn delivered(story: &mut Story) -> Vec<u64> {
    let text = story.take_text();
    assert!(!text.contains(".close"), "{text}");
    let bodies = text.lines().filter_map(|line| line.split_once("to reader: ")).map(|(_, message)| message);
    let number = |text: &str| text.split(|it: char| !it.is_ascii_digit()).find(|it| it.len() == 4)?.parse().ok();
    bodies.map(|text| number(text).expect(text)).collect()
}

pub(crate) fn read(story: &mut Story, with: &[(&str, FieldValue)]) -> Vec<u64> {
    let all = delivered(story.skip().say(9, 1, [qos(1000, false), subscribe(with)]));
    story.say(9, 1, [cancel("reader")]).skip();
    all
}

fn id(core: &Core) -> QueueId {
    core.find_queue(&short("/"), &short("s")).unwrap()
}

pub(crate) fn bounds(core: &Core) -> Range<u64> {
    core.stream_figures(id(core)).map(|it| it.first_offset..it.next_offset).unwrap()
}

fn stored(core: &Core) -> Vec<u64> {
    core.stored_offsets(id(core)).into_iter().map(|(_, offset)| offset).collect()
}

/// A new primary whose log ends at `last`.
pub(crate) fn successor_at(story: &Story, last: Index) -> Story {
    let (mut core, mut out) = (story.replica_at(last), Outputs::default());
    core.apply(last.next(), &epoch_start()).unwrap();
    core.promote(&mut out);
    let mut next = story.successor(core);
    next.auto_commit(true).end_step(out);
    next
}

#[test]
fn every_form_of_the_offset_starts_at_its_message_in_chunks_and_in_the_tail() {
    let mut story = with_stream(&[]);
    (0..25).for_each(|offset| append(story.wait(1000), offset..offset + 1));
    assert_eq!(lengths(&story.evict().core), [2 + 5]);
    let named =
        [("first", 0), ("last", 24), ("next", 25), ("11s", 13), ("1Y", 0)].map(|(name, at)| (text_value(name), at));
    let numbers = (-1..27).map(|at: i64| (FieldValue::I64(at), at.max(0).cast_unsigned()));
    let times = (0..27).map(|at| (FieldValue::Timestamp(1001 + at), at));
    for (start, first) in named.into_iter().chain(numbers).chain(times) {
        assert_eq!(read(&mut story, &[(OFFSET, start.clone())]), Vec::from_iter(first..25), "{start:?}");
    }
    assert_eq!(story.core.resident_bytes(), 0, "readers use no memory of queues");
    assert_eq!(from_checkpoint(&story.core).replicated_text(), story.replica().replicated_text());
}

#[test]
fn a_log_that_ends_anywhere_has_each_message_once() {
    let mut story = with_stream(&[]);
    let (declared, mut length) = (story.core.last_index(), 0);
    append(&mut story, 0..13);
    story.say(1, 1, [part("00"), publish("s", "13"), publish("s", "0014 is too long for a chunk")]);
    append(&mut story, 15..27);
    for last in declared.0..=story.core.last_index().0 {
        let mut next = successor_at(&story, Index(last));
        assert!(bounds(&next.core).end >= length, "at {last}");
        length = bounds(&next.core).end;
        append(&mut next, length..60);
        assert_eq!(bounds(&next.core), 0..60);
        assert_eq!(read(&mut next, &[(OFFSET, FieldValue::I32(14))]), Vec::from_iter(14..60), "at {last}");
        assert!(lengths(&next.core)[0] <= 13, "the successor packs what it inherits");
    }
    assert_eq!(length, 27);
}

#[test]
fn nothing_is_delivered_before_its_commit_and_packing_delays_nothing() {
    let mut story = with_stream(&[]);
    story.say(2, 1, [qos(100, false), subscribe(&[])]).auto_commit(false);
    append(&mut story, 0..12);
    assert_eq!(delivered(&mut story), [0; 0]);
    assert_eq!(delivered(story.commit()), Vec::from_iter(0..12));
    assert_eq!(lengths(&story.core), [3]);
}

/// Runs commands of channel 1 as the node does with those that arrive in one turn.
fn in_one_turn(story: &mut Story, commands: impl IntoIterator<Item = (u64, Command)>) {
    let mut out = Outputs::default();
    for (connection, command) in commands {
        story.core.handle_in_batch(ConnectionId(connection), ChannelId(1), command, &mut out);
    }
    story.core.write_batch(&mut out);
    story.end_step(out);
}

fn publishes(connection: u64, offsets: Range<u64>) -> impl Iterator<Item = (u64, Command)> {
    offsets.map(move |offset| (connection, publish("s", &format!("{offset:04}"))))
}

#[test]
fn a_batch_is_written_once_and_reaches_nobody_before_its_decision() {
    let mut story = with_stream(&[]);
    story.say(2, 1, [qos(100, false), subscribe(&[])]).say(1, 1, [Command::ConfirmSelect { no_wait: true }]);
    let before = story.skip().auto_commit(false).core.last_index().0;
    in_one_turn(&mut story, publishes(1, 0..4).chain(publishes(2, 4..8)));
    for last in before..before + 3 {
        assert_eq!(bounds(&successor_at(&story, Index(last)).core), 0..0);
        let mut out = Outputs::default();
        story.core.handle_committed(Index(last), Index(last), &mut out);
        story.core.deliver(&mut out);
        assert!(out.effects.is_empty(), "at {last}: {out:?}");
    }
    assert_eq!(delivered(story.commit()), Vec::from_iter(0..8));
    assert_eq!((story.core.last_index().0, lengths(&story.core)), (before + 3, vec![1]));
}

#[test]
fn a_batch_precedes_other_publishes_commands_and_errors() {
    let mut story = with_stream(&[]);
    story.say(2, 1, []);
    let Command::BasicPublish(mut invalid) = publish("s", "9999") else { unreachable!() };
    invalid.exchange = short("missing");
    let first = publishes(1, 0..3).chain([(1, publish("s", "0003 is too long for a chunk"))]);
    let second = publishes(1, 4..7).chain([(1, Command::ChannelClose)]);
    in_one_turn(
        &mut story,
        first.chain(second).chain(publishes(2, 7..30)).chain([(2, Command::BasicPublish(invalid))]),
    );
    assert_eq!(read(&mut story, &named()), Vec::from_iter(0..30));
}

#[test]
fn small_batches_are_joined_into_one_chunk() {
    let mut story = story();
    story.say(1, 1, [declare_with("s", "durable", arguments(&[("x-queue-type", text_value("stream"))]))]);
    for first in (0..4200).step_by(100) {
        in_one_turn(&mut story, publishes(1, first..first + 99));
        append(&mut story, first + 99..first + 100);
    }
    assert_eq!(lengths(&story.evict().core), [1 + 3]);
    assert_eq!(read(&mut story, &[(OFFSET, FieldValue::I32(3850))]), Vec::from_iter(3850..4200));
}

#[test]
fn retention_by_age_empties_a_stream_and_its_offsets_continue() {
    let mut story = with_stream(&[("x-max-age", text_value("10s"))]);
    append(&mut story, 0..15);
    append(story.wait(5000), 15..23);
    story.say(2, 1, [qos(1, false), subscribe(&named())]);
    assert_eq!(bounds(&story.wait(5000).core), 0..23);
    assert_eq!(bounds(&story.wait(101).core), 10..23);
    assert_eq!(delivered(story.say(2, 1, [ack(1)])), [0, 10]);
    assert_eq!(story.core.stream_figures(id(&story.core)).unwrap().overtaken, 1);
    assert_eq!(bounds(&from_checkpoint(&story.wait(5000).core)), 23..23);
}

#[test]
fn a_policy_limits_the_size_and_a_policy_for_queues_removes_nothing() {
    let mut story = with_stream(&[]);
    append(&mut story, 0..40);
    let limit = ("max-length-bytes", FieldValue::I32(300));
    story.administer([policy("queues", "", 1, &[limit.clone(), ("message-ttl", FieldValue::I32(1))])]).wait(200);
    assert_eq!(bounds(&story.core), 0..40);
    story.administer([policy("size", "", 0, &[limit])]).wait(200);
    assert_eq!(bounds(&story.core), 20..40, "a chunk has 252 bytes");
}

#[test]
fn filter_values_are_exact_and_an_expiration_is_ignored() {
    let mut story = with_stream(&[]);
    for (offset, value) in ["a", "b", "", "c"].into_iter().enumerate() {
        let headers = Some(FieldTable::new().with(FILTER_VALUE, value));
        let properties = BasicProperties { headers, expiration: Some(short("1")), ..BasicProperties::default() };
        story.say(1, 1, [publish_with("", "s", &format!("{offset:04}"), "", &properties)]).wait(1000);
    }
    let (first, values) = ((OFFSET, text_value("first")), FieldValue::Array(["a", "c"].map(text_value).into()));
    assert_eq!(read(&mut story, &[first.clone(), (FILTER, values)]), [0, 3]);
    assert_eq!(read(&mut story, &[first, (FILTER, text_value("b")), (MATCH_UNFILTERED, true.into())]), [1, 2]);
}

#[test]
fn a_stored_offset_stops_at_the_first_unsettled_or_requeued_delivery() {
    let mut story = with_stream(&[]);
    append(&mut story, 0..8);
    story.say(2, 1, [qos(10, false), subscribe(&named())]);
    assert!(story.say(3, 1, [qos(1, false), subscribe(&named())]).take_text().contains("another consumer uses"));
    let steps = [
        (ack(2), 0),
        (ack(1), 2),
        (nack(3, false, false), 3),
        (nack(6, false, true), 3),
        (cancel("reader"), 3),
        (ack_to(8), 5),
    ];
    for (command, offset) in steps {
        assert_eq!(stored(&story.say(2, 1, [command.clone()]).replica()), [offset], "{command:?}");
    }
    assert_eq!(read(&mut successor_at(&story, story.core.last_index()), &named()), [5, 6, 7]);
}

#[test]
fn a_transaction_stores_the_offset_together_with_its_publishes() {
    let mut story = with_stream(&[]);
    append(&mut story, 0..2);
    story.say(2, 1, [qos(2, false), subscribe(&named()), Command::TxSelect]);
    story.say(2, 1, [ack_to(2), Command::TxRollback]).wait(1);
    let before = story.core.last_index();
    story.say(2, 1, [ack(1), publish("s", "0002"), Command::TxCommit]);
    for last in (before.0..=story.core.last_index().0).map(Index) {
        let mut next = successor_at(&story, last);
        // The chunk's transaction must not commit what the other one has staged.
        append(&mut next, 0..10);
        let expected = if last == story.core.last_index() { (vec![1], 0..13) } else { (vec![0], 0..12) };
        assert_eq!((stored(&next.core), bounds(&next.core)), expected, "at {last}");
    }
}

#[test]
fn stored_offsets_are_limited_and_can_be_deleted() {
    let (mut story, name) = (with_stream(&[]), |number: usize| (OFFSET_NAME, text_value(&number.to_string())));
    story.say(2, 1, [qos(1, false)]);
    story.say(2, 1, (0..MAX_STORED_OFFSETS).flat_map(|it| [subscribe(&[name(it)]), cancel("reader")])).skip();
    assert!(story.say(2, 1, [subscribe(&named())]).take_text().contains("limit of 10000 stored offsets"));
    read(&mut story, &[name(7), (OFFSET_TRACKING, false.into())]);
    assert_eq!(stored(&from_checkpoint(&story.core)).len(), MAX_STORED_OFFSETS - 1);
}

#[test]
fn a_stored_offset_passes_what_its_consumer_skips_but_not_the_end() {
    let mut story = with_stream(&[]);
    (0..15).for_each(|offset| append(story.wait(1000), offset..offset + 1));
    let [_, tracking] = named();
    let beyond = subscribe(&[tracking.clone(), (OFFSET, FieldValue::I32(16))]);
    assert!(story.say(2, 1, [qos(1, false), beyond]).take_text().contains("cannot start beyond"));
    read(&mut story, &[tracking.clone(), (OFFSET, FieldValue::Timestamp(1005))]);
    assert_eq!(stored(&story.core), [4]);
    read(&mut story, &[tracking, (FILTER, text_value("rare"))]);
    assert_eq!(stored(&story.core), [15]);
}

/// A session has received the first of three messages. It resumes on connection 3, one command per step.
fn resumed(restores_reader: bool, meanwhile: impl FnOnce(&mut Story)) -> Story {
    let mut story = with_stream(&[]);
    append(&mut story, 0..3);
    attach(&mut story, 2, "+root", 1);
    story.say(2, 1, [start(0), qos(1, false), subscribe(&named())]);
    attach(&mut story, 3, "+root", 2);
    meanwhile(&mut story);
    let (queue, tag, last_tag) = (short("s"), short("reader"), DeliveryTag(1));
    let arguments =
        ReaderPosition::new(1, 0).add_to(FieldTable::new().with(OFFSET_TRACKING, true)).to_bytes().slice(4..);
    let delivery = DeliveryId { queue: id(&story.core), index: index_of_offset(0, true), requeues: 0 };
    let channel =
        Restore::Channel { last_tag, prefetch: 0, shared_prefetch: 0, last_queue: short(""), transactional: true };
    let claims =
        Restore::Claims { consumer_tag: tag.clone(), no_ack: false, claims: vec![Claim { tag: last_tag, delivery }] };
    let reader =
        Restore::Consumer { queue, tag, prefetch: 2, no_ack: false, exclusive: false, paused: false, arguments };
    for restore in [Some(channel), restores_reader.then_some(reader), Some(claims)].into_iter().flatten() {
        assert_eq!(delivered(story.skip().say(3, 1, [Command::Session(SessionCommand::Restore(restore))])), [0; 0]);
    }
    story.say(3, 1, [start(2)]);
    story
}

#[test]
fn a_restored_reader_waits_for_its_claims() {
    let mut story = resumed(true, |_| {});
    assert_eq!((delivered(&mut story), stored(&story.core)), (vec![1], vec![0]));
    assert_eq!(stored(&story.say(3, 1, [ack(1), Command::TxCommit]).core), [1]);
}

#[test]
fn a_commit_fails_if_it_cannot_store_its_offset() {
    let take_over = |story: &mut Story| {
        story.say(4, 1, [qos(1, false), subscribe(&named())]).say(4, 1, [ack(1), cancel("reader")]);
    };
    for mut story in [resumed(false, |_| {}), resumed(true, take_over)] {
        let told = story.say(3, 1, [ack(1), publish("s", "0003"), Command::TxCommit]).take_text();
        assert!(told.contains("has lost its stored offset"), "{told}");
        assert_eq!(bounds(&story.core), 0..3);
    }
}

#[test]
fn the_offset_never_makes_properties_too_large_for_a_frame() {
    let (mut story, mut out) = (with_stream(&[]), Outputs::default());
    let headers = Some(FieldTable::new().with("h", text_value(&"x".repeat(131_032))));
    let properties = BasicProperties { headers, ..BasicProperties::default() };
    story.say(1, 1, [publish_with("", "s", "0000", "", &properties), qos(1, false)]);
    story.core.handle(ConnectionId(1), ChannelId(1), subscribe(&named()[..1]), &mut out);
    story.core.deliver(&mut out);
    let EffectKind::BasicDeliver { message, .. } = out.effects.pop().unwrap().kind else { panic!() };
    assert_eq!(message.properties.len(), properties.encode().as_bytes().len());
}

#[test]
fn a_policy_extends_the_retention_of_the_arguments() {
    let age = (("x-max-age", text_value("2s")), ("max-age", text_value("1h")));
    let size = (("x-max-length-bytes", FieldValue::I32(100)), ("max-length-bytes", FieldValue::I32(100_000)));
    for (argument, key) in [age, size] {
        let mut story = with_stream(&[argument]);
        append(story.administer([policy("longer", "", 0, &[key])]), 0..50);
        assert_eq!(bounds(&story.wait(3000).core), 0..50);
    }
}

#[test]
fn waiting_consumers_take_over_a_stored_offset_in_turn_once_it_is_settled_and_committed() {
    let waiting = || [qos(2, false), subscribe(&[&named()[..], &[(SINGLE_ACTIVE, true.into())]].concat())];
    let mut story = with_stream(&[]);
    append(&mut story, 0..8);
    let nameless = [qos(2, false), subscribe(&[(SINGLE_ACTIVE, true.into())])];
    assert!(story.say(5, 1, nameless).take_text().contains("needs 'x-stream-offset-name'"));
    assert_eq!(delivered(story.skip().say(2, 1, waiting())), [0, 1]);
    assert_eq!(delivered(story.say(3, 1, waiting()).say(4, 1, waiting()).wait(20)), [0; 0]);
    assert_eq!(delivered(story.say(2, 1, [cancel("reader"), ack(1)]).wait(20)), [0; 0]);
    assert_eq!(delivered(story.auto_commit(false).say(2, 1, [ack(2)]).wait(20)), [0; 0]);
    assert_eq!(delivered(story.commit().auto_commit(true)), [2, 3]);
    assert_eq!(delivered(story.say(3, 1, [ack(1)])), [4]);
    assert_eq!(delivered(story.close_connection(3).wait(20)), [3, 4]);
    assert_eq!(stored(&story.say(4, 1, [ack_to(2)]).replica()), [5]);
}
