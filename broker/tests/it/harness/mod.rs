//! What the tests stand on: real broker processes with their ports, certificates and directories, a small AMQP client, and
//! waiting for conditions. Everything that is started ends with the test, however it ends.

mod broker;
mod bucket;
mod client;
mod cluster;
mod command_line;
mod control;
mod dev;
pub(crate) mod issuer;
mod ledger;
mod places;
mod ports;
pub(crate) mod raw;
pub(crate) mod raw10;
mod signals;
mod silent_door;
mod small_disk;
pub(crate) mod tls;

use std::time::{Duration, Instant};

pub(crate) use broker::{Broker, Settings, Single, loopback};
pub(crate) use bucket::Bucket;
pub(crate) use client::{CHANNEL, Client, Refused, short};
pub(crate) use cluster::Cluster;
pub(crate) use command_line::{debug_broker, program, understudy};
pub(crate) use control::call;
pub(crate) use dev::Dev;
pub(crate) use ledger::{Consumer, Load, drain_numbers, number_of};
pub(crate) use places::Places;
pub(crate) use ports::free_ports;
pub(crate) use signals::send_signal;
pub(crate) use silent_door::SilentDoor;
pub(crate) use small_disk::SmallDisk;
pub(crate) use tls::Stream;
pub(crate) use understudy_testkit::write_certificates;

/// Every wait ends within this, well or badly. Far above what anything here takes, for machines that are busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Between two looks at a condition.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Looks until there is something to see.
#[track_caller]
pub(crate) fn await_some<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < deadline, "still not after {} s: {what}", PATIENCE.as_secs());
        std::thread::sleep(LOOK_AGAIN);
    }
}

#[track_caller]
pub(crate) fn await_true(what: &str, mut look: impl FnMut() -> bool) {
    await_some(what, || look().then_some(()));
}
