//! The conditions under which a session survives a failover, and those that end it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use rustix::process::Signal;
use understudy_protocol::sasl::SessionLogin;
use understudy_protocol::{ChannelId, ClientConnection, ClientEnd, ClientEvent, session};

use super::handshake::login;
use super::{Gateway, assert_closed};
use crate::harness::{CHANNEL, Client, Cluster, PATIENCE, Single, await_true, short};

/// A stopped gateway's sessions outlast any test.
const LONG_TIMEOUT: &str = "--session-timeout-ms=300000";

fn with_anna(flags: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(|settings| settings.extra.extend(flags.iter().map(|it| (*it).to_owned())));
    cluster.understudy_with(&["user", "add", "anna"], "secret\n").unwrap();
    cluster.understudy(&["permission", "set", "anna", ".*", ".*", ".*"]).unwrap();
    cluster
}

fn fail_over(cluster: &mut Cluster) -> SocketAddr {
    let old = cluster.primary();
    cluster.brokers[old].kill();
    cluster.brokers[cluster.await_other_primary(old)].amqp()
}

/// Logs in as anna with a wrong password and this secret, sends nothing more, and returns how the broker ends that.
fn log_in_by_secret(address: SocketAddr, secret: [u8; 32]) -> ClientEnd {
    let mut link = ClientConnection::new(Duration::ZERO, login("anna", "wrong", "/"));
    link.set_session_login(SessionLogin::new(secret, short("/")));
    let (mut stream, mut input, mut read) = (TcpStream::connect(address).unwrap(), BytesMut::new(), [0; 4096]);
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    loop {
        let output = link.output();
        stream.write_all(&output.copy_to_bytes(output.remaining())).unwrap();
        let count = stream.read(&mut read).unwrap();
        assert!(count > 0, "the broker hung up without a reason");
        input.extend_from_slice(&read[..count]);
        link.handle_bytes(Duration::ZERO, &mut input);
        while let Some(event) = link.poll_event() {
            if let ClientEvent::Ended(end) = event {
                return end;
            }
        }
    }
}

#[test]
fn a_new_password_ends_no_session_and_deleting_the_user_does() {
    let mut cluster = with_anna(&[]);
    let gateway = Gateway::start(&cluster.addresses(), &[LONG_TIMEOUT]);
    let mut client = Client::connect(gateway.address, login("anna", "secret", "/")).unwrap();
    cluster.understudy(&["user", "password", "anna", "other"]).unwrap();
    fail_over(&mut cluster);
    client.declare("work").unwrap();
    assert_closed(&Client::connect(gateway.address, login("anna", "secret", "/")).err().unwrap(), 403, "refused");
    cluster.understudy(&["user", "delete", "anna"]).unwrap();
    assert_closed(&client.await_ended(), 320, "anna");
}

#[test]
fn a_login_without_the_password_needs_the_sessions_secret_and_must_attach() {
    let cluster = with_anna(&["--login-failure-delay-ms=0"]);
    let address = cluster.brokers[cluster.primary()].amqp();
    let mut owner = Client::connect(address, login("anna", "secret", "/")).unwrap();
    assert_eq!(owner.publish_and_close_channel("amq.fanout"), 200);
    let attach =
        session::Attach { secret: vec![7; 32].into(), generation: 1, timeout_ms: 300_000, ..Default::default() };
    owner.call_on(ChannelId::CONNECTION, attach).unwrap();
    assert_closed(&log_in_by_secret(address, [8; 32]), 403, "Login was refused");
    assert_closed(&log_in_by_secret(address, [7; 32]), 320, "session.attach did not follow in time");
}

#[test]
fn a_session_keeps_its_connection_and_channels_whatever_the_limits_are_now() {
    let mut cluster = with_anna(&[]);
    let gateway = Gateway::start(&cluster.addresses(), &[LONG_TIMEOUT]);
    let mut client = Client::connect(gateway.address, login("anna", "secret", "/")).unwrap();
    client.open_channel(ChannelId(2));
    client.declare("work").unwrap();
    cluster.understudy(&["limit", "set", "max-connections", "1", "--vhost", "/"]).unwrap();
    cluster.understudy(&["limit", "set", "max-channels", "1", "--user", "anna"]).unwrap();
    gateway.signal(Signal::STOP);
    let _newcomer = Client::guest(fail_over(&mut cluster));
    gateway.signal(Signal::CONT);
    client.declare("work").unwrap();
}

#[test]
fn a_resume_assumes_the_last_limits_and_negotiates_if_they_have_changed() {
    // Only the first attempt assumes them, and only after the primary's own report. So there is no backup that could report
    // first, and the gateway cannot reach the old process while it dies.
    let mut broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[LONG_TIMEOUT]);
    let mut client = gateway.client();
    client.declare("work").unwrap();
    gateway.signal(Signal::STOP);
    broker.kill();
    gateway.signal(Signal::CONT);
    await_true("the gateway has lost the broker", || gateway.log().contains("cannot watch a broker"));
    broker.settings.extra.push("--channel-max=100".into());
    broker.restart();
    client.declare("work").unwrap();
    broker.await_log("negotiated channel_max = 2047 is higher than the maximum allowed value (100)");
}

#[test]
fn a_close_reports_the_channels_error_with_and_without_the_gateway() {
    let broker = Single::start();
    let gateway = Gateway::start(&[broker.amqp()], &[]);
    for mut client in [broker.client(), gateway.client()] {
        for (exchange, code) in [("missing", 404), ("amq.fanout", 200), ("missing", 404)] {
            assert_eq!(client.publish_and_close_channel(exchange), code);
            client.open_channel(CHANNEL);
        }
        client.declare("work").unwrap();
    }
}
