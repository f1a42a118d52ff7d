//! The end of a gateway does not count against a delivery limit, but the end of its client does.

use rustix::process::Signal;
use understudy_protocol::queue;

use super::{Gateway, assert_closed};
use crate::delivery_limits::{assert_all_kept, hold_last_deliveries};
use crate::harness::{Single, await_true, short};

#[test]
fn a_drain_keeps_messages_on_their_last_delivery() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &["--session-timeout-ms=300000", "--drain-timeout-ms=5000"]);
    let mut holder = hold_last_deliveries(gateway.client());
    gateway.signal(Signal::TERM);
    assert_closed(&holder.await_ended(), 320, "the gateway is shutting down");
    broker.await_metric("sessions", 0);
    assert_all_kept(broker.client());
}

#[test]
fn a_killed_gateway_keeps_messages_on_their_last_delivery() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &["--session-timeout-ms=1000"]);
    let _holder = hold_last_deliveries(gateway.client());
    broker.await_metric("sessions", 1);
    gateway.signal(Signal::KILL);
    broker.await_metric("sessions", 0);
    assert_all_kept(broker.client());
}

#[test]
fn a_client_that_hangs_up_uses_up_their_last_delivery() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[]);
    drop(hold_last_deliveries(gateway.client()));
    await_true("the messages are dropped", || broker.metric("messages_unacknowledged") == Some(0));
    let passive = queue::Declare { queue: short("work"), passive: true, ..Default::default() };
    assert_eq!(broker.client().declare_as(passive).unwrap().message_count, 0);
}
