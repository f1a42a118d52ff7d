//! Messages that the log cannot supply, and disks without room.

use std::collections::BTreeSet;

use understudy_core::{AdminCommand, ChannelId, Command, ConnectionId, DiskLevel, Outputs, RunLimits};
use understudy_protocol::FieldValue;
use understudy_protocol::stream::OFFSET;
use understudy_record::{BacklogCursor, Index};

use crate::harness::*;
use crate::streams::{append, bounds, declare_stream, read, subscribe};

/// The last record with this text in its body.
fn record_of(story: &Story, text: &str) -> Index {
    let has_text = |body: &[u8]| body.windows(text.len()).any(|it| it == text.as_bytes());
    story.log.iter().rfind(|(_, record)| has_text(&record.body().to_contiguous())).expect("it was published").0
}

fn give_up(story: &mut Story, record: Index) -> &mut Story {
    let mut out = Outputs::default();
    assert_eq!(story.core.administer(AdminCommand::GiveUp { records: vec![record] }, &mut out), Ok(true));
    assert_eq!(story.core.uses_of(&[record]), []);
    story.end_step(out)
}

fn expiring() -> [(&'static str, FieldValue); 3] {
    let (exchange, key) = (text_value(""), text_value("other"));
    [("x-message-ttl", 100_i32.into()), ("x-dead-letter-exchange", exchange), ("x-dead-letter-routing-key", key)]
}

/// The second of three messages in `q` is unreadable.
fn damaged(fields: &[(&str, FieldValue)]) -> (Story, Index) {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(fields)), declare("other", "durable")]);
    story.say(1, 1, ["one", "two", "three"].map(|body| publish("q", body))).evict();
    let record = record_of(&story, "two");
    story.unreadable.push(record);
    (story, record)
}

#[test]
fn a_queue_waits_at_an_unreadable_message_until_it_is_read_or_given_up() {
    for is_found in [true, false] {
        let (mut story, record) = damaged(&[]);
        let text = story.skip().say(2, 1, [consume("q", "c", "")]).wait(1500).evict().wait(1500).take_text();
        assert!(text.contains("'one'") && !text.contains("'three'"), "{text}");
        assert_eq!(drain(story.say(1, 1, [publish("other", "fine")]).evict(), "other"), ["fine"]);
        story.unreadable.retain(|_| !is_found);
        let text = if is_found { story.wait(1000) } else { give_up(&mut story, record).wait(1000) }.take_text();
        assert_eq!([text.contains("'two'"), text.contains("'three'"), text.contains("close")], [is_found, true, false]);
    }
}

#[test]
fn giving_up_ends_a_get_that_waits() {
    for flags in ["", "no-ack"] {
        let (mut story, record) = damaged(&[]);
        story.say(1, 1, [get("q", "no-ack")]).say(2, 1, [get("q", flags)]).wait(1500).skip();
        assert!(give_up(&mut story, record).take_text().contains("has given up a damaged message"));
        assert_eq!(drain(story.wait(1000), "q"), ["three"]);
    }
}

#[test]
fn dead_letters_continue_after_an_unreadable_one_is_given_up() {
    let (mut story, record) = damaged(&expiring());
    assert_eq!(drain(story.wait(1500).wait(1500), "other"), ["one"]);
    assert_eq!(drain(give_up(&mut story, record).wait(1000), "other"), ["three"]);
}

#[test]
fn a_part_stands_for_its_message() {
    let mut story = story();
    story.say(1, 1, [declare("q", "durable"), part("head"), publish("q", "tail"), publish("q", "next")]);
    let record = record_of(&story, "head");
    assert_eq!(Vec::from_iter(story.core.uses_of(&[record]).into_iter().map(|it| it.queue)), [short("q")]);
    assert_eq!(drain(give_up(&mut story, record), "q"), ["next"]);
}

#[test]
fn only_the_readers_of_an_unreadable_block_wait_and_its_offsets_outlive_it() {
    for (text, offsets) in [("0015", 10..20), ("0031", 31..32)] {
        let mut story = story();
        declare_stream(&mut story, &[]);
        append(&mut story, 0..35);
        let record = record_of(story.evict(), text);
        story.unreadable.push(record);
        assert_eq!(story.core.uses_of(&[record])[0].offsets, Some(offsets.clone()));
        let deliveries = |story: &mut Story| story.take_text().matches("to reader: ").count() as u64;
        story.skip().say(2, 1, [qos(100, false), subscribe(&[(OFFSET, text_value("first"))])]).wait(6000);
        assert_eq!(deliveries(&mut story), offsets.start);
        assert_eq!(read(&mut story, &[(OFFSET, FieldValue::I64(32))]), [32, 33, 34]);
        assert_eq!(deliveries(give_up(&mut story, record)), 35 - offsets.start);
        append(&mut story, 35..50);
        assert_eq!(deliveries(&mut story), 15);
        assert_eq!(bounds(&story.taken_over_by(from_checkpoint(&story.core)).core), 0..50);
    }
}

#[test]
fn without_room_only_commands_that_add_messages_wait() {
    let mut story = story();
    story.say(1, 1, [declare("q", "durable")]).say(2, 1, [Command::TxSelect, publish("q", "m")]).say(
        3,
        1,
        [Command::TxSelect],
    );
    let commands =
        [(1, publish("q", "m")), (1, part("m")), (2, Command::TxCommit), (3, Command::TxCommit), (1, get("q", ""))];
    let waiting = |story: &Story| {
        commands.each_ref().map(|(id, it)| story.core.waits_for_disk(ConnectionId(*id), ChannelId(1), it))
    };
    story.core.set_disk_room(1000, u64::MAX, DiskLevel::Alarm);
    assert_eq!(waiting(&story), [false; 5]);
    assert_eq!(waiting(story.say(1, 1, [publish("q", &"m".repeat(1000))])), [true, true, true, false, false]);
    story.core.set_disk_room(1000, u64::MAX, DiskLevel::Normal);
    assert_eq!((waiting(&story), story.core.disk_grants()), ([false; 5], 1));
}

#[test]
fn packing_waits_for_the_end_of_an_alarm() {
    let mut story = story();
    declare_stream(&mut story, &[]);
    story.core.set_disk_room(u64::MAX, u64::MAX, DiskLevel::Critical);
    append(&mut story, 0..30);
    for (level, stored) in [(DiskLevel::Critical, 30), (DiskLevel::Alarm, 30), (DiskLevel::Normal, 3)] {
        story.core.set_disk_room(u64::MAX, u64::MAX, level);
        assert_eq!(lengths(&story.wait(500).wait(500).core), [stored], "{level:?}");
    }
}

/// Their messages may be what keeps a segment, and with it the alarm.
#[test]
fn in_a_critical_alarm_dead_letters_move_only_as_fast_as_their_target_is_drained() {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(&expiring())), declare("other", "durable")]);
    story.say(1, 1, (0..2000).map(|_| publish("q", "m"))).core.set_disk_room(0, u64::MAX, DiskLevel::Critical);
    let moved = lengths(&story.wait(500).wait(500).core)[1];
    assert!((64..500).contains(&moved), "{moved}");
    let drained: usize = (0..40).map(|_| drain(story.wait(500), "other").len()).sum();
    assert_eq!((drained, lengths(&story.core)), (2000, vec![0, 0]));
}

#[test]
fn a_message_that_is_still_in_memory_is_not_given_up() {
    let mut story = story();
    let records = vec![record_of(story.say(1, 1, [declare("q", "durable"), publish("q", "one")]), "one")];
    assert_eq!(story.core.administer(AdminCommand::GiveUp { records }, &mut Outputs::default()), Ok(false));
    assert_eq!(drain(&mut story, "q"), ["one"]);
}

#[test]
fn a_transaction_that_cannot_fit_is_refused_with_both_sizes() {
    let mut story = story();
    story.say(1, 1, [declare("q", "durable"), Command::TxSelect, publish("q", &"m".repeat(3000))]);
    story.core.set_disk_room(100, 2000, DiskLevel::Normal);
    let text = story.skip().say(1, 1, [Command::TxCommit]).take_text();
    assert!(text.contains("needs 3002 bytes of disk space, and 2000 are available"), "{text}");
    assert_eq!(lengths(&story.core), [0]);
}

#[test]
fn a_large_dead_letter_begins_only_if_it_fits_and_then_ends() {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(&expiring())), declare("other", "durable")]);
    story.say(1, 1, [part(&"a".repeat(3000)), part(&"b".repeat(3000)), publish("q", "tail")]);
    story.core.set_disk_room(100, 5000, DiskLevel::Normal);
    let before = story.core.last_index();
    assert_eq!(story.wait(500).wait(500).core.last_index(), before);
    assert_eq!(story.core.take_warnings().len(), 1);
    story.core.set_disk_room(100, 7000, DiskLevel::Normal);
    story.hold_parts().wait(500).core.set_disk_room(0, 7000, DiskLevel::Critical);
    assert_eq!(lengths(&story.answer_parts().answer_parts().core), [0, 1]);
}

/// Two queues have every message, and a third has only the oldest.
#[test]
fn queues_pass_through_their_backlogs_in_step() {
    let mut story = story();
    story.say(1, 1, ["a", "b", "c"].map(|name| declare(name, "durable"))).say(1, 1, [publish("c", "old")]);
    story.say(1, 1, ["a", "b"].map(|name| bind(name, "amq.fanout", "")));
    story.say(
        1,
        1,
        [publish_to("amq.fanout", "", "one"), part("1234"), part("5678"), publish_to("amq.fanout", "", "9")],
    );
    let (core, last) = (&story.core, story.core.last_index());
    let runs = |limits: RunLimits| {
        let mut cursors = Vec::from_iter(core.queues().into_iter().map(|(queue, ..)| (queue, BacklogCursor::START)));
        Vec::from_iter(std::iter::from_fn(|| {
            let chunks = core.backlog_run(&cursors, last, limits);
            cursors.iter_mut().zip(&chunks).for_each(|((_, from), chunk)| *from = chunk.next);
            let counts = Vec::from_iter(chunks.iter().map(|chunk| chunk.items.len()));
            (counts != [0; 3] || chunks.iter().any(|chunk| !chunk.done)).then_some(counts)
        }))
    };
    let limits = RunLimits { items: 100, bytes: 1, copied_bytes: 100 };
    assert_eq!(runs(limits), [[1, 1, 0], [1, 1, 0], [1, 1, 0], [1, 1, 0], [0, 0, 1]]);
    assert_eq!(runs(RunLimits { items: 5, bytes: 100, ..limits }), [[3, 2, 0], [1, 2, 1]]);
    assert_eq!(runs(RunLimits { copied_bytes: 1, ..limits }).len(), 9);
    assert_eq!(core.distinct_bytes(&short("/"), Index(0)), (5 + 5 + 11, None));
}

/// Their runs are more than one round can hold, and more than the cache of blocks.
#[test]
fn slow_streams_are_packed_with_one_read_of_each_message() {
    let (mut story, names) = (story(), Vec::from_iter((0..150).map(|number| format!("s{number}"))));
    let (kind, body) = (|| arguments(&[("x-queue-type", text_value("stream"))]), "m".repeat(60_000));
    story.say(1, 1, names.iter().map(|name| declare_with(name, "durable", kind()))).say(1, 1, [Command::TxSelect]);
    let add = |story: &mut Story| {
        story.say(1, 1, names.iter().map(|name| publish(name, &body)).chain([Command::TxCommit])).skip();
    };
    (0..4).for_each(|_| add(&mut story));
    add(story.evict());
    // Packing continues when its chunks have left the memory.
    for _ in 0..3 {
        story.core.evict(story.core.last_index(), u64::MAX);
        story.wait(10);
    }
    assert_eq!(lengths(&story.core), [1; 150]);
    let loads = &story.loaded;
    let read = Vec::from_iter(loads.iter().flat_map(|load| &load.indexes));
    assert!(read.len() >= 150 * 4 && read.len() == BTreeSet::from_iter(&read).len(), "{} reads", read.len());
    let passes = loads.chunk_by(|one, next| one.indexes.last() < next.indexes.first()).count();
    assert!(passes <= 3, "{passes} passes over the log");
}

#[test]
fn packing_waits_for_an_unreadable_message_without_delaying_other_streams() {
    let mut story = story();
    declare_stream(&mut story, &[]);
    let small = [("x-queue-type", text_value("stream")), ("x-stream-max-segment-size-bytes", FieldValue::I32(60))];
    story.say(1, 1, [declare_with("t", "durable", arguments(&small))]);
    let both = |story: &mut Story, offsets: std::ops::Range<u64>| {
        offsets.for_each(|it| {
            _ = story.say(1, 1, [publish("s", &format!("s{it:03}")), publish("t", &format!("t{it:03}"))])
        });
    };
    both(&mut story, 0..5);
    let record = record_of(story.evict(), "s002");
    story.unreadable.push(record);
    both(&mut story, 5..10);
    assert_eq!(lengths(&story.wait(1500).core), [10, 1]);
    story.unreadable.clear();
    assert_eq!(lengths(&story.wait(1500).core), [1, 1]);
}
