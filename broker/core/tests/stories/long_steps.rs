//! No connection, message or virtual host makes one step long enough for a failover.

use std::time::Duration;

use understudy_core::{
    AdminCommand, BINDINGS_PER_SLICE, ChannelId, Command, ConnectionId, ConnectionInfo, EffectKind,
    MAX_MESSAGES_PER_RECORD, MAX_UNACKED_PER_CHANNEL, MESSAGES_PER_SLICE, Outputs, Time,
};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use crate::desk::Desk;
use crate::harness::*;

const CLIENT: ConnectionId = ConnectionId(2);

/// Three channels with this many deliveries take more than one slice.
const HELD: usize = MESSAGES_PER_SLICE / 2;

/// [`CLIENT`] has channel 1 open in the virtual host `shop`.
fn shop() -> Desk {
    let mut desk = Desk::new();
    let out = administer(&mut desk, add_vhost("shop"));
    desk.end_step(out);
    desk.core.connection_opened(CLIENT, ConnectionInfo { vhost: short("shop"), ..Default::default() }).unwrap();
    say(&mut desk, 1, [Command::ChannelOpen]);
    desk
}

fn administer(desk: &mut Desk, command: AdminCommand) -> Outputs {
    let mut out = Outputs::default();
    desk.core.administer(command, &mut out).unwrap();
    out
}

fn say(desk: &mut Desk, channel: u16, commands: impl IntoIterator<Item = Command>) {
    let mut out = Outputs::default();
    desk.effects.clear();
    commands.into_iter().for_each(|command| desk.core.handle(CLIENT, ChannelId(channel), command, &mut out));
    desk.end_step(out);
}

/// Each channel holds all messages of its own queue, which is named by its number.
fn holding(channels: u16, messages: usize) -> Desk {
    let mut desk = shop();
    for channel in 1..=channels {
        let name = channel.to_string();
        let queue = declare_with(&name, "", arguments(&[("x-consumer-timeout", FieldValue::I32(60_000))]));
        say(&mut desk, channel, [Command::ChannelOpen, queue, bind(&name, "amq.fanout", ""), consume(&name, "c", "")]);
    }
    say(&mut desk, 1, vec![publish_to("amq.fanout", "", "m"); messages]);
    desk
}

fn channel_error(desk: &Desk) -> String {
    let Some(EffectKind::CloseChannel { error }) = desk.effects.last() else { panic!("the channel is open") };
    error.to_string()
}

#[test]
fn a_connection_error_requeues_one_slice_per_commit() {
    let (mut desk, mut out) = (holding(3, HELD), Outputs::default());
    desk.core.handle(CLIENT, ChannelId(1), consume("1", "c", ""), &mut out);
    assert!(matches!(out.effects.pop().unwrap().kind, EffectKind::CloseConnection { .. }));
    desk.core.handle_writable(CLIENT, true, &mut out);
    while desk.core.deliver(&mut out) {}
    assert_eq!(desk.core.stats().messages_unacked, HELD);
    desk.core.assert_consistent();
    desk.end_step(out);
    assert_eq!(desk.core.stats().messages_ready, 3 * HELD);
}

#[test]
fn a_forced_close_deletes_exclusive_queues_in_slices() {
    let mut desk = shop();
    say(&mut desk, 1, (0..5000).map(|number| declare(&number.to_string(), "exclusive")));
    let mut out = administer(&mut desk, AdminCommand::CloseConnection { id: CLIENT, reason: "leak".into() });
    desk.core.deliver(&mut out);
    assert!((1..5000).contains(&desk.core.stats().queues));
    desk.end_step(out);
    assert_eq!(desk.core.stats().queues, 0);
}

#[test]
fn channels_that_time_out_together_are_closed_over_several_checks() {
    let mut desk = holding(17, MAX_UNACKED_PER_CHANNEL / 16);
    for (seconds, unacked) in [(100, MAX_UNACKED_PER_CHANNEL / 16), (102, 0)] {
        desk.core.set_time(Time { steady: Duration::from_secs(seconds), ..Time::default() });
        desk.end_step(Outputs::default());
        assert_eq!(desk.core.stats().messages_unacked, unacked);
    }
}

#[test]
fn a_deleted_vhost_keeps_no_channel() {
    let mut desk = holding(3, HELD);
    let out = administer(&mut desk, delete_vhost("shop"));
    assert!(!desk.core.has_channel(CLIENT, ChannelId(3)));
    desk.end_step(out);
    desk.core.assert_consistent();
}

#[test]
fn the_bindings_of_a_deleted_vhost_are_freed_in_slices() {
    let mut desk = shop();
    say(&mut desk, 1, [declare("q", "")]);
    say(&mut desk, 1, (0..4 * BINDINGS_PER_SLICE).map(|key| bind("q", "amq.topic", &key.to_string())));
    administer(&mut desk, delete_vhost("shop"));
    assert!(desk.core.definitions(true).bindings.is_empty());
    for _ in 0..4 {
        assert!(desk.core.has_deleted());
        desk.core.free_deleted();
    }
    assert!(!desk.core.has_deleted());
}

#[test]
fn a_purge_behind_many_unacknowledged_messages_is_sliced() {
    let (mut desk, mut out) = (holding(1, MAX_MESSAGES_PER_RECORD + 2), Outputs::default());
    say(&mut desk, 1, [cancel("c"), nack(7, false, true)]);
    say(&mut desk, 1, vec![publish("1", "m"); MESSAGES_PER_SLICE + 4]);
    assert!(desk.core.prepare(CLIENT, ChannelId(1), &purge("1"), &mut out));
    assert_eq!(desk.core.stats().messages_ready, 5);
    say(&mut desk, 1, [purge("1")]);
    let purged = MESSAGES_PER_SLICE as u32 + 5;
    assert!(matches!(desk.effects[..], [EffectKind::QueuePurgeOk { message_count }] if message_count == purged));
    let stats = desk.core.stats();
    assert_eq!((stats.messages_ready, stats.messages_unacked), (0, MAX_MESSAGES_PER_RECORD + 1));
}

/// Binds `q` so that each word of a key visits 100 trie nodes.
fn bind_costly_pattern(desk: &mut Desk, exchange: &str) {
    say(desk, 1, [declare("q", ""), bind("q", exchange, &["#"; 100].join("."))]);
}

/// A publish with this many `CC` keys of 100 words.
fn with_keys(exchange: &str, key: &str, count: usize, headers: FieldTable) -> Command {
    let keys = (0..count).map(|number| text_value(&format!("{}{number}", "a.".repeat(99))));
    let headers = Some(headers.with("CC", FieldValue::Array(keys.collect())));
    let Command::BasicPublish(mut publish) = publish_to(exchange, key, "m") else { unreachable!() };
    publish.properties = BasicProperties { headers, ..Default::default() }.encode().as_bytes().clone();
    Command::BasicPublish(publish)
}

#[test]
fn a_publish_that_takes_too_long_to_route_is_refused() {
    let mut desk = shop();
    bind_costly_pattern(&mut desk, "amq.topic");
    say(&mut desk, 1, [60, 300].map(|keys| with_keys("amq.topic", "", keys, FieldTable::new())));
    assert!(channel_error(&desk).contains("routing this message takes too long"));
    assert_eq!(desk.core.stats().messages_ready, 1);
}

#[test]
fn a_delayed_message_that_takes_too_long_to_route_waits_for_simpler_bindings() {
    let mut desk = shop();
    let at = |seconds| Time { wall_ms: 1000 * seconds, steady: Duration::from_secs(seconds) };
    desk.core.set_time(at(1));
    let kind = arguments(&[("x-delayed-type", text_value("topic"))]);
    say(&mut desk, 1, [exchange_with("x", "x-delayed-message", "", kind)]);
    bind_costly_pattern(&mut desk, "x");
    say(&mut desk, 1, [with_keys("x", "", 300, FieldTable::new().with("x-delay", 10))]);
    desk.core.set_time(at(2));
    say(&mut desk, 1, []);
    assert_eq!(desk.core.stats().messages_ready, 0);
    say(&mut desk, 1, [unbind("q", "x", &["#"; 100].join(".")), bind("q", "x", "#")]);
    desk.core.set_time(at(5));
    say(&mut desk, 1, []);
    while desk.answer_next() {}
    assert_eq!(desk.core.stats().messages_ready, 1);
}

#[test]
fn a_transaction_is_limited_by_the_routing_that_its_commit_repeats() {
    let mut desk = shop();
    bind_costly_pattern(&mut desk, "amq.topic");
    let once = exchange_with("x", "x-message-deduplication", "", arguments(&[("x-cache-size", FieldValue::I32(9))]));
    say(&mut desk, 1, [once, bind_exchange("amq.topic", "x", ""), Command::TxSelect]);
    say(&mut desk, 1, (0..5).map(|key| with_keys("x", "", 60, FieldTable::new().with("x-deduplication-header", key))));
    assert!(channel_error(&desk).contains("routing this transaction takes too long"));
}

#[test]
fn a_commit_leaves_costly_dead_letters_to_later_steps() {
    let (mut desk, mut out) = (shop(), Outputs::default());
    bind_costly_pattern(&mut desk, "amq.topic");
    let source = declare_with("source", "", arguments(&[("x-dead-letter-exchange", text_value("amq.topic"))]));
    say(&mut desk, 1, [source, consume("source", "c", "")]);
    say(&mut desk, 1, vec![with_keys("", "source", 60, FieldTable::new()); 3]);
    say(&mut desk, 1, [Command::TxSelect, nack(0, true, false)]);
    desk.core.handle(CLIENT, ChannelId(1), Command::TxCommit, &mut out);
    assert!(desk.core.stats().messages_ready < 3);
    desk.end_step(out);
    assert_eq!(desk.core.stats().messages_ready, 3);
}

#[test]
fn full_queues_that_dead_letter_to_each_other_take_bounded_work() {
    let mut desk = shop();
    let rules = arguments(&[
        ("x-max-length", FieldValue::I32(0)),
        ("x-overflow", text_value("reject-publish-dlx")),
        ("x-dead-letter-exchange", text_value("amq.fanout")),
    ]);
    for name in (0..800).map(|number| number.to_string()) {
        say(&mut desk, 1, [declare_with(&name, "", rules.clone()), bind(&name, "amq.fanout", "")]);
    }
    desk.core.take_work();
    say(&mut desk, 1, [publish_to("amq.fanout", "", "m")]);
    assert!(desk.core.take_work() < 1 << 18);
}

#[test]
fn a_dead_letter_that_takes_too_long_to_route_waits_for_simpler_bindings() {
    let mut desk = shop();
    bind_costly_pattern(&mut desk, "amq.topic");
    let source = declare_with("source", "", arguments(&[("x-dead-letter-exchange", text_value("amq.topic"))]));
    say(&mut desk, 1, [source, consume("source", "c", ""), with_keys("", "source", 300, FieldTable::new())]);
    say(&mut desk, 1, [nack(0, true, false)]);
    assert!(desk.core.take_warnings().concat().contains("messages stay here because routing them takes too long"));
    say(&mut desk, 1, [unbind("q", "amq.topic", &["#"; 100].join(".")), bind("q", "amq.topic", "#")]);
    desk.core.set_time(Time { steady: Duration::from_secs(5), ..Time::default() });
    say(&mut desk, 1, []);
    while desk.answer_next() {}
    assert_eq!(desk.core.stats().messages_ready, 1);
    desk.core.assert_consistent();
}
