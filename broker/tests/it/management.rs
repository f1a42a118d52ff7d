//! The management API of real brokers. `make management-suites` compares it with RabbitMQ's.

mod access;
mod accounting;
mod cluster;
mod costs;
mod diagnosis;
pub(crate) mod http;
mod input;
mod limits;
mod memory;
mod messages;
mod monitoring;
mod objects;
mod own_permissions;
mod preview;
mod problems;
mod quotas;
mod revocation;
mod roles;
mod search;
mod streams;
mod tokens;
mod trace;

use crate::harness::{Settings, Single, free_ports, loopback};
use http::Api;

/// Opens the broker's management port, and returns a client that logs in as `guest`.
fn listen(settings: &mut Settings) -> Api {
    let [address] = free_ports().map(loopback);
    let flags = ["--management-listen", &address.to_string(), "--login-failure-delay-ms", "0"];
    settings.extra.extend(flags.map(str::to_owned));
    Api::guest(address)
}

pub(crate) fn single() -> (Single, Api) {
    let mut api = None;
    let broker = Single::start_with(|settings| api = Some(listen(settings)));
    (broker, api.unwrap())
}
