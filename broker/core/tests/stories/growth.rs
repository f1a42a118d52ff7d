//! Jobs that grow with queues, bindings and consumers are done in slices, or are bounded.

use understudy_core::{
    BINDINGS_PER_SLICE, ChannelId, Command, ConnectionId, EffectKind, MAX_EXPIRED_PER_STEP, MAX_TRANSACTION_COPIES,
    MESSAGES_PER_SLICE, Outputs, Time,
};
use understudy_protocol::FieldValue;
use understudy_record::Record;

use crate::desk::Desk;
use crate::harness::*;

const CONNECTION: ConnectionId = ConnectionId(1);
const CHANNEL: ChannelId = ChannelId(1);

/// One step with all the commands.
fn say_all(desk: &mut Desk, commands: impl IntoIterator<Item = Command>) {
    let mut out = Outputs::default();
    commands.into_iter().for_each(|command| desk.core.handle(CONNECTION, CHANNEL, command, &mut out));
    desk.end_step(out);
}

/// Carries the command out as the node does, and returns the number of slices before its last part.
fn say_in_slices(desk: &mut Desk, command: Command) -> usize {
    let (mut out, mut slices) = (Outputs::default(), 0);
    while desk.core.prepare(CONNECTION, CHANNEL, &command, &mut out) {
        desk.end_step(std::mem::take(&mut out));
        slices += 1;
    }
    desk.say(command);
    desk.core.assert_consistent();
    slices
}

fn fill(desk: &mut Desk, queue: &str, messages: usize) {
    say_all(desk, vec![publish(queue, "m"); messages]);
    desk.effects.clear();
}

fn fan_out(desk: &mut Desk, queues: usize) {
    let names: Vec<_> = (0..queues).map(|number| format!("q{number}")).collect();
    say_all(desk, names.iter().flat_map(|name| [declare(name, ""), bind(name, "amq.fanout", "")]));
    desk.effects.clear();
}

#[test]
fn a_long_queue_is_purged_in_slices_that_spare_unacknowledged_messages() {
    let mut desk = Desk::new();
    desk.say(declare("q", ""));
    fill(&mut desk, "q", 2 * MESSAGES_PER_SLICE + 5);
    desk.say(get("q", ""));
    assert_eq!(say_in_slices(&mut desk, purge("q")), 2);
    let purged = 2 * MESSAGES_PER_SLICE as u32 + 4;
    assert!(
        matches!(desk.effects.last(), Some(EffectKind::QueuePurgeOk { message_count }) if *message_count == purged)
    );
    let stats = desk.core.stats();
    assert_eq!((stats.messages_ready, stats.messages_unacked), (0, 1));
    desk.say(purge("q"));
    assert!(matches!(desk.effects.last(), Some(EffectKind::QueuePurgeOk { message_count: 0 })));
}

#[test]
fn no_slice_is_purged_for_a_connection_that_may_not_purge() {
    let mut desk = Desk::new();
    desk.say(declare("q", "exclusive"));
    fill(&mut desk, "q", MESSAGES_PER_SLICE + 1);
    let (other, mut out) = (ConnectionId(2), Outputs::default());
    desk.core.connection_opened(other, Default::default()).unwrap();
    desk.core.handle(other, CHANNEL, Command::ChannelOpen, &mut out);
    assert!(!desk.core.prepare(other, CHANNEL, &purge("q"), &mut out));
    assert!(!desk.core.prepare(CONNECTION, ChannelId(9), &purge("q"), &mut out));
    assert_eq!(desk.core.stats().messages_ready, MESSAGES_PER_SLICE + 1);
}

#[test]
fn a_long_queue_is_deleted_at_once_and_freed_in_slices() {
    let mut desk = Desk::new();
    desk.say(declare("q", ""));
    fill(&mut desk, "q", 2 * MESSAGES_PER_SLICE + 5);
    desk.say(delete("q", ""));
    let stats = desk.core.stats();
    assert_eq!((stats.queues, stats.messages_ready), (0, 0));
    for _ in 0..2 {
        desk.core.assert_consistent();
        assert!(desk.core.has_deleted());
        desk.core.free_deleted();
    }
    assert!(!desk.core.has_deleted());
    assert_eq!((desk.core.message_bytes(), desk.core.resident_messages()), (0, 0));
}

const MANY_BINDINGS: usize = 3 * BINDINGS_PER_SLICE;

fn keys() -> impl Iterator<Item = String> {
    (0..MANY_BINDINGS).map(|key| key.to_string())
}

fn bindings(desk: &Desk) -> usize {
    desk.core.definitions(true).bindings.len()
}

/// The check must hold before, between and after the slices that free deleted bindings.
fn while_freeing(desk: &mut Desk, check: impl Fn(&mut Desk)) {
    assert!(desk.core.has_deleted());
    while desk.core.has_deleted() {
        check(desk);
        desk.core.free_deleted();
    }
    check(desk);
}

/// The number of queues that a message reaches.
fn reached(desk: &mut Desk, exchange: &str, key: &str) -> usize {
    let before = desk.core.stats().messages_ready;
    desk.say(publish_to(exchange, key, "m"));
    desk.core.stats().messages_ready - before
}

#[test]
fn the_many_bindings_of_a_deleted_queue_end_at_once_and_are_freed_in_slices() {
    for kind in ["direct", "fanout", "topic", "headers"] {
        let mut desk = Desk::new();
        let alternate = arguments(&[("alternate-exchange", text_value("amq.fanout"))]);
        say_all(&mut desk, [exchange_with("x", kind, "", alternate), exchange("unused", kind, "auto-delete")]);
        say_all(&mut desk, [declare("q", ""), declare("rest", ""), bind("rest", "amq.fanout", "")]);
        say_all(&mut desk, keys().map(|key| bind("q", "x", &key)).chain([bind("q", "unused", "")]));
        say_all(&mut desk, [delete("q", ""), declare("q", "")]);
        assert_eq!(desk.core.definitions(true).exchanges.len(), 1, "the auto-delete exchange has gone");
        while_freeing(&mut desk, |desk| {
            assert_eq!(bindings(desk), 1);
            assert_eq!(reached(desk, "x", "7"), 1, "{kind}: the alternate exchange takes it");
        });
    }
}

#[test]
fn an_exchange_that_is_declared_again_has_none_of_its_many_old_bindings() {
    let mut desk = Desk::new();
    let declare_x = || [exchange("x", "direct", ""), bind("q", "x", "7"), bind_exchange("x", "amq.direct", "7")];
    desk.say(declare("q", ""));
    for _ in 0..2 {
        say_all(&mut desk, declare_x());
        say_all(&mut desk, keys().flat_map(|key| [bind("q", "x", &key), bind_exchange("x", "amq.direct", &key)]));
        desk.say(delete_exchange("x", ""));
        assert_eq!(bindings(&desk), 0);
    }
    say_all(&mut desk, declare_x());
    while_freeing(&mut desk, |desk| {
        assert_eq!(bindings(desk), 2);
        assert_eq!([reached(desk, "amq.direct", "7"), reached(desk, "x", "8")], [1, 0]);
        let (mut replica, mut out) = (from_checkpoint(&desk.core), Outputs::default());
        let mut pass = desk.core.begin_scrub();
        while desk.core.scrub(&mut pass, usize::MAX, &mut out).is_some() {}
        assert!(!out.records.is_empty());
        out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        assert_eq!(replica.take_difference(), None);
        desk.end_step(out);
    });
}

#[test]
fn a_get_behind_many_expired_messages_is_sliced() {
    let mut desk = Desk::new();
    let at = |wall_ms| Time { wall_ms, ..Time::default() };
    desk.core.set_time(at(1000));
    desk.say(declare_with("q", "", arguments(&[("x-message-ttl", FieldValue::I32(10))])));
    fill(&mut desk, "q", 2 * MAX_EXPIRED_PER_STEP);
    desk.core.set_time(at(2000));
    assert_eq!(say_in_slices(&mut desk, get("q", "")), 1);
    assert!(matches!(desk.effects[..], [EffectKind::BasicGetEmpty]));
}

#[test]
fn a_transaction_is_limited_by_the_copies_that_it_would_make() {
    const QUEUES: usize = 1024;
    let mut desk = Desk::new();
    fan_out(&mut desk, QUEUES);
    desk.say(Command::TxSelect);
    say_all(&mut desk, vec![publish_to("amq.fanout", "", "m"); MAX_TRANSACTION_COPIES / QUEUES]);
    assert!(matches!(desk.effects[..], [EffectKind::TxSelectOk]));
    desk.say(publish_to("amq.fanout", "", "m"));
    let Some(EffectKind::CloseChannel { error }) = desk.effects.last() else { panic!("{:?}", desk.effects) };
    assert!(error.to_string().contains("counted once per destination queue"), "{error}");
    assert_eq!(desk.core.stats().messages_ready, 0);
}

#[test]
fn dead_letters_to_a_wide_fanout_take_several_steps() {
    const QUEUES: usize = 400;
    const MESSAGES: usize = 100;
    let mut desk = Desk::new();
    fan_out(&mut desk, QUEUES);
    desk.say(declare_with("source", "", arguments(&[("x-dead-letter-exchange", text_value("amq.fanout"))])));
    fill(&mut desk, "source", MESSAGES);
    desk.say(consume("source", "c", ""));
    let mut out = Outputs::default();
    desk.core.handle(CONNECTION, CHANNEL, nack(0, true, false), &mut out);
    desk.core.deliver(&mut out);
    let letters = out.records.iter().filter(|(_, record)| matches!(record, Record::Staged { .. })).count();
    assert!((1..MESSAGES / 4).contains(&letters), "{letters} letters in one step");
    desk.end_step(out);
    assert_eq!(desk.core.stats().messages_ready, QUEUES * MESSAGES);
}

/// The tags of the consumers that got a message since the last call.
fn served(desk: &mut Desk) -> Vec<String> {
    let tag = |effect| match effect {
        EffectKind::BasicDeliver { consumer_tag, .. } => Some(consumer_tag.to_string()),
        _ => None,
    };
    std::mem::take(&mut desk.effects).into_iter().filter_map(tag).collect()
}

#[test]
fn many_consumers_under_a_shared_prefetch_are_served_in_rotation() {
    const CONSUMERS: usize = 100;
    let mut desk = Desk::new();
    say_all(&mut desk, [declare("q", ""), qos(1, true)]);
    say_all(&mut desk, (0..CONSUMERS).map(|number| consume("q", &number.to_string(), "")));
    say_all(&mut desk, vec![publish("q", "m"); 2 * CONSUMERS]);
    for number in 0..2 * CONSUMERS {
        assert_eq!(served(&mut desk), [(number % CONSUMERS).to_string()]);
        desk.say(ack(number as u64 + 1));
    }
}

#[test]
fn a_free_place_reaches_the_last_consumer_when_those_before_it_have_nothing_to_take() {
    const QUEUES: usize = 100;
    let mut desk = Desk::new();
    fan_out(&mut desk, QUEUES);
    desk.say(qos(1, true));
    say_all(&mut desk, (0..QUEUES).map(|number| consume(&format!("q{number}"), &number.to_string(), "")));
    desk.say(publish_to("amq.fanout", "", "m"));
    assert_eq!(served(&mut desk), ["0"]);
    say_all(&mut desk, (1..QUEUES - 1).map(|number| purge(&format!("q{number}"))));
    desk.say(ack(1));
    assert_eq!(served(&mut desk), [(QUEUES - 1).to_string()]);
}
