//! The unacknowledged deliveries of all channels have one limit, which virtual hosts share.

use std::time::Duration;

use understudy_core::{
    Account, ChannelId, Command, ConnectionId, ConnectionInfo, EffectKind, LINK_USER, Outputs, Time,
};

use crate::desk::Desk;
use crate::harness::*;

/// Room for 50,000 deliveries, of which one virtual host gets 40,000.
const ALLOWANCE: u64 = 50_000 * 6 * 64;
const MESSAGES: usize = 10_000;

/// Returns the number of deliveries to all connections.
fn say(desk: &mut Desk, connection: u64, channel: u16, commands: impl IntoIterator<Item = Command>) -> usize {
    let mut out = Outputs::default();
    desk.effects.clear();
    commands.into_iter().for_each(|it| desk.core.handle(ConnectionId(connection), ChannelId(channel), it, &mut out));
    desk.end_step(out);
    desk.effects.iter().filter(|it| matches!(it, EffectKind::BasicDeliver { .. })).count()
}

/// Fills a queue, and consumes it on channel 1 of connection 2. Returns the number of deliveries.
fn consume_as(desk: &mut Desk, info: ConnectionInfo, messages: usize) -> usize {
    desk.core.connection_opened(ConnectionId(2), info).unwrap();
    say(desk, 2, 1, [Command::ChannelOpen, declare("own", ""), consume("own", "c", "")]);
    say(desk, 2, 1, vec![publish("own", "m"); messages])
}

/// Eight channels of connection 1 each have a queue with [`MESSAGES`], and acknowledge nothing.
fn exhausted() -> Desk {
    let mut desk = Desk::new();
    desk.core.set_memory_allowance(ALLOWANCE, ALLOWANCE);
    // The allowance applies from the next periodic review.
    desk.core.set_time(Time { steady: Duration::from_millis(100), ..Time::default() });
    for channel in 1..=8 {
        let name = channel.to_string();
        let setup = [Command::ChannelOpen, declare(&name, ""), bind(&name, "amq.fanout", ""), consume(&name, "c", "")];
        say(&mut desk, 1, channel, setup);
    }
    let delivered = say(&mut desk, 1, 1, vec![publish_to("amq.fanout", "", "m"); MESSAGES]);
    assert!((35_000..40_000).contains(&delivered), "{delivered}");
    desk
}

#[test]
fn the_channels_that_hold_most_pause_with_one_warning() {
    let mut desk = exhausted();
    assert_eq!(consume_as(&mut desk, ConnectionInfo::default(), 1000), 1000);
    let warnings = desk.core.take_warnings();
    assert!(matches!(&warnings[..], [only] if only.starts_with("vhost '/': too many unacknowledged")), "{warnings:?}");
}

#[test]
fn another_virtual_host_has_room() {
    let (mut desk, mut out) = (exhausted(), Outputs::default());
    desk.core.administer(add_vhost("other"), &mut out).unwrap();
    desk.end_step(out);
    assert_eq!(consume_as(&mut desk, ConnectionInfo { vhost: short("other"), ..Default::default() }, 5000), 5000);
}

#[test]
fn a_paused_channel_continues_when_the_others_have_closed() {
    let mut desk = exhausted();
    (2..=8).for_each(|channel| _ = say(&mut desk, 1, channel, [Command::ChannelClose]));
    desk.core.set_time(Time { steady: Duration::from_secs(1), ..Time::default() });
    say(&mut desk, 1, 1, []);
    assert_eq!(desk.core.stats().messages_unacked, MESSAGES);
}

#[test]
fn paused_channels_drain_their_queues_by_acknowledging() {
    let mut desk = exhausted();
    (1..=8).cycle().take(32).for_each(|channel| _ = say(&mut desk, 1, channel, [ack_to(0)]));
    assert_eq!(desk.core.stats().messages_ready, 0);
}

#[test]
fn a_throttled_link_gets_one_delivery_at_a_time() {
    let mut desk = Desk::new();
    desk.core.throttle_links("/", true);
    let link = ConnectionInfo { user: LINK_USER.into(), account: Account::Elsewhere, ..Default::default() };
    assert_eq!(consume_as(&mut desk, link, 10), 1);
    assert_eq!(say(&mut desk, 2, 1, [ack(1)]), 1);
    assert_eq!(say(&mut desk, 1, 1, [qos(3, false), consume("own", "client", "")]), 3);
    desk.core.throttle_links("/", false);
    assert_eq!(say(&mut desk, 2, 1, []), 5);
}
