//! The gateway process in front of real brokers. The client has no reconnect logic.

mod delivery_limits;
mod failover;
mod groups;
mod handshake;
mod lifecycle;
mod limits;
mod process;
mod resuming;
mod tenants;
mod tokens;

use std::time::Instant;

use understudy_protocol::{ClientEnd, Delivery};

use crate::harness::{Client, PATIENCE};
pub(crate) use process::Gateway;

#[track_caller]
fn next_delivery(client: &mut Client) -> Delivery {
    let delivery = client.next_delivery(Instant::now() + PATIENCE);
    delivery.unwrap_or_else(|| panic!("no delivery; the connection's end: {:?}", client.ended()))
}

#[track_caller]
fn assert_closed(end: &ClientEnd, expected_code: u16, expected_text: &str) {
    let ClientEnd::ByServer { code, text } = end else { panic!("{end}") };
    assert!(*code == expected_code && text.to_text().contains(expected_text), "{end}");
}
