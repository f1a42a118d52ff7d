//! Recovery commands preserve data and report the remaining steps.

mod old_source;
mod own_brokers;
mod retention;

use crate::harness::{Client, Settings, loopback, understudy};

/// Runs the command line with the broker's address.
fn administer(broker: &Settings, arguments: &[&str]) -> Result<String, String> {
    let address = loopback(broker.grpc).to_string();
    understudy(&[arguments, &["--brokers", &address, "--tls-dir", broker.tls.to_str().unwrap()]].concat())
}

/// Publishes the numbers below `count` to the queue `work`.
pub(crate) fn fill(mut client: Client, count: u64) {
    client.declare("work").unwrap();
    client.select_confirms();
    (0..count).for_each(|number| client.publish("work", number.to_string()));
    client.await_confirms().unwrap();
}
