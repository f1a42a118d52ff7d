//! One application's faults do not stop the others on the same gateway.

use understudy_protocol::ClientConfig;

use super::Gateway;
use crate::bad_clients::cheap_hash;
use crate::client_memory::{assert_neighbour_works, fan_out, leak_channels, start, stuck_consumer};
use crate::harness::raw::Raw;
use crate::harness::{Client, await_true};

#[test]
fn stuck_consumers_hold_up_only_their_virtual_host() {
    let broker = start(&[]);
    let gateway = Gateway::start(&[broker.amqp()], &["--max-buffer-bytes=4194304"]);
    let queues = fan_out(&mut broker.client().publishing_to("work"), 4, 0, &[]);
    let _stuck: Vec<_> = queues.iter().map(|queue| stuck_consumer(gateway.address, queue)).collect();
    fan_out(&mut broker.client().publishing_to("work"), 0, 1, &vec![0; 12 << 20]);
    await_true("the buffer is exceeded", || gateway.metric("buffered_bytes") > 6 << 20);
    assert_neighbour_works(gateway.address);
    let held = gateway.metric(r#"vhost_memory_bytes{kind="messages",vhost="/"}"#);
    assert!((6 << 20..14 << 20).contains(&held), "{held} bytes are not about one message");
}

#[test]
fn leaked_channels_are_refused_and_refunded() {
    let broker = start(&[]);
    let gateway = Gateway::start(&[broker.amqp()], &["--max-buffer-bytes=1048576"]);
    let leaks = leak_channels(gateway.address, "raise the gateway's --max-buffer-bytes");
    let held = || gateway.metric(r#"vhost_memory_bytes{kind="connections",vhost="/"}"#);
    assert!(held() > 20 << 20);
    assert_neighbour_works(gateway.address);
    let mut client = gateway.client();
    client.consume("work", 1).unwrap();
    drop(leaks);
    await_true("one connection is left", || held() < 32 << 10);
}

#[test]
fn logins_do_not_wait_behind_clients_with_an_old_password() {
    const STALE: u64 = 240;
    let broker = start(&[]);
    broker.add_user("app", &cheap_hash("new"));
    let gateway = Gateway::start(&[broker.amqp()], &[]);
    let mut stale: Vec<_> = (0..STALE).map(|_| Raw::connect(gateway.address)).collect();
    stale.iter_mut().for_each(|raw| raw.send(&Raw::login_as("app", "old")));
    stale.iter_mut().for_each(|raw| _ = raw.start());
    gateway.client();
    Client::connect(gateway.address, ClientConfig { user: "app".into(), password: "new".into(), ..Default::default() })
        .unwrap();
    let refused = gateway.metric("refused_connections_total");
    assert!(refused < STALE * 3 / 4, "they have waited for {refused} refusals");
}
