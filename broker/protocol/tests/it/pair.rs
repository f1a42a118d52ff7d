//! This crate's client and server, connected in memory and running in virtual time.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use understudy_protocol::{
    BasicProperties, ChannelId, ClientConfig, ClientEnd, ClientEvent, DeliverRef, Delivery, End, Event, FieldTable,
    GetOkRef, Method, PublishRef, ReplyCode, ReturnRef, ServerConfig, basic, confirm, connection, queue, sasl,
};
use understudy_record::{Body, ShortStr};

use crate::harness::{Pair, tag};

const ONE: ChannelId = ChannelId(1);

fn short(text: &'static str) -> ShortStr {
    ShortStr::from_static(text)
}

fn persistent() -> Bytes {
    BasicProperties { delivery_mode: Some(2), ..Default::default() }.encode().as_bytes().clone()
}

#[test]
fn the_handshake_agrees_on_the_lower_limits_and_the_clients_heartbeat() {
    let server_properties = FieldTable::new().with("cluster_name", "orders");
    let server = ServerConfig { server_properties: server_properties.clone(), ..Default::default() };
    let client = ClientConfig { frame_max: 8192, heartbeat_seconds: 7, ..Default::default() };
    let mut pair = Pair::new(server, client);
    pair.step = 1;
    pair.drive();
    assert_eq!(pair.client_events, [ClientEvent::Connected { server_properties }]);
    assert_eq!((pair.server.channel_max(), pair.server.frame_max(), pair.server.heartbeat_seconds()), (2047, 8192, 7));
    assert!(pair.server.client_capability("consumer_cancel_notify"));
    assert!(!pair.server.client_capability("flying"));
}

/// The client expects the default limits.
fn pipelined(server: ServerConfig, supports_session_logins: bool, password: &str) -> Pair {
    let capabilities =
        FieldTable::new().with(if supports_session_logins { sasl::SESSION_LOGIN_CAPABILITY } else { "other" }, true);
    let server = ServerConfig { server_properties: FieldTable::new().with("capabilities", capabilities), ..server };
    let mut pair = Pair::new(server, ClientConfig { password: password.into(), ..Default::default() });
    let offer = connection::Tune { channel_max: 2047, frame_max: 131_072, heartbeat: 0 };
    pair.client.pipeline_session_login(&sasl::SessionLogin::new([7; 32], short("/")), offer);
    pair
}

#[test]
fn a_pipelined_login_takes_one_round_trip() {
    let mut pair = pipelined(ServerConfig::default(), true, "guest");
    assert!(pair.round_trip());
    assert!(matches!(pair.client_events[..], [ClientEvent::Connected { .. }]), "{:?}", pair.client_events);
    assert!(!pair.round_trip());
    assert!(pair.server.is_open() && pair.client.is_open());
    assert_eq!((pair.client.channel_max(), pair.client.frame_max()), (2047, 131_072));
    assert_eq!(pair.client.offer().map(|offer| offer.heartbeat), Some(ServerConfig::default().heartbeat_seconds));
    let Event::Authenticate { response, .. } = &pair.server_events[0] else { panic!("{:?}", pair.server_events) };
    assert_eq!(sasl::SessionLogin::split(response.clone()).0, Some(sasl::SessionLogin::new([7; 32], short("/"))));
}

#[test]
fn a_pipelined_login_reports_a_refusal_only_if_its_assumptions_held() {
    let with_channels = |channel_max| ServerConfig { channel_max, ..Default::default() };
    let small_frames = ServerConfig { frame_max: 8192, ..Default::default() };
    for (mut pair, expected) in [
        (pipelined(with_channels(100), true, "guest"), "its limits have changed"),
        (pipelined(with_channels(4000), true, "guest"), "its limits have changed"),
        (pipelined(small_frames, true, "guest"), "its limits have changed"),
        (pipelined(ServerConfig::default(), false, "wrong"), "it no longer supports session logins"),
        (pipelined(ServerConfig::default(), true, "wrong"), "closed by the server: 403"),
    ] {
        pair.drive();
        let [ClientEvent::Ended(end)] = &pair.client_events[..] else { panic!("{:?}", pair.client_events) };
        assert!(end.to_string().contains(expected), "{end}");
    }
}

#[test]
fn a_message_goes_in_and_out_and_is_confirmed() {
    let mut pair = Pair::connected();
    pair.client.send_method(ONE, &confirm::Select { no_wait: false }.into());
    pair.drive();
    assert_eq!(pair.server_events, [Event::Method(ONE, confirm::Select { no_wait: false }.into())]);
    pair.server_events.clear();

    let body = Body::new(Bytes::from(vec![b'x'; 300_000]));
    let properties = persistent();
    let message =
        PublishRef { exchange: b"", routing_key: b"q", mandatory: true, properties: &properties, body: &body };
    pair.client.publish(ONE, &message).unwrap();
    pair.drive();
    let Some(Event::Publish(ONE, publish)) = pair.server_events.pop() else { panic!("{:?}", pair.server_events) };
    assert!(publish.mandatory && publish.properties.is_persistent());
    assert_eq!((publish.routing_key.as_bytes(), &publish.body), (&b"q"[..], &body));

    let delivery = DeliverRef {
        consumer_tag: &short("c"),
        delivery_tag: tag(1),
        redelivered: false,
        exchange: &publish.exchange,
        routing_key: &publish.routing_key,
        properties: publish.properties.as_bytes(),
        body: &publish.body,
    };
    pair.server.send_deliver(ONE, &delivery).unwrap();
    pair.server.send_ack(ONE, tag(1), false);
    pair.drive();
    let expected = Delivery {
        consumer_tag: short("c"),
        delivery_tag: tag(1),
        redelivered: false,
        exchange: short(""),
        routing_key: short("q"),
        properties: publish.properties.clone(),
        body,
    };
    let ack = basic::Ack { delivery_tag: tag(1), multiple: false };
    assert_eq!(pair.client_events, [ClientEvent::Delivery(ONE, expected), ClientEvent::Method(ONE, ack.into())]);

    pair.client.send_ack(ONE, tag(1), false);
    pair.drive();
    let ack = basic::Ack { delivery_tag: tag(1), multiple: false };
    assert_eq!(pair.server_events, [Event::Method(ONE, ack.into())]);
}

#[test]
fn returned_and_fetched_messages_arrive_intact() {
    let mut pair = Pair::connected();
    let body = Body::new("hello".into());
    let (exchange, routing_key, properties) = (&short("amq.topic"), &short("k"), &persistent()[..]);
    let back = ReturnRef { code: ReplyCode::NoRoute, text: "NO_ROUTE", exchange, routing_key, properties, body: &body };
    pair.server.send_return(ONE, &back).unwrap();
    let got = GetOkRef {
        delivery_tag: tag(9),
        redelivered: true,
        exchange,
        routing_key,
        message_count: 3,
        properties,
        body: &Body::default(),
    };
    pair.server.send_get_ok(ONE, &got).unwrap();
    pair.server.send_nack(ONE, tag(2), true);
    pair.drive();
    let [ClientEvent::Return(ONE, returned), ClientEvent::GotMessage(ONE, got), ClientEvent::Method(ONE, nack)] =
        &pair.client_events[..]
    else {
        panic!("{:?}", pair.client_events)
    };
    assert_eq!((returned.code, &returned.text, &returned.body), (312, &short("NO_ROUTE"), &body));
    assert_eq!((got.delivery_tag, got.redelivered, got.message_count, got.body.len()), (tag(9), true, 3, 0));
    assert_eq!(*nack, Method::from(basic::Nack { delivery_tag: tag(2), multiple: true, requeue: false }));
}

#[test]
fn a_channel_error_spares_other_channels_and_frees_the_channel_number() {
    let mut pair = Pair::connected();
    pair.client.open_channel(ChannelId(2));
    pair.drive();
    pair.client_events.clear();
    pair.server.close_channel(ONE, ReplyCode::NotFound, "no exchange 'x' in vhost '/'", basic::Publish::ID);
    pair.server.send_ack(ONE, tag(1), false); // too late: nothing follows a channel.close
    pair.drive();
    let text = short("NOT_FOUND - no exchange 'x' in vhost '/'");
    assert_eq!(pair.client_events, [ClientEvent::ChannelClosed { channel: ONE, code: 404, text }]);
    pair.client_events.clear();
    pair.client.open_channel(ONE);
    pair.client.send_method(ChannelId(2), &queue::Purge::default().into());
    pair.drive();
    assert_eq!(pair.client_events, [ClientEvent::ChannelOpened(ONE)]);
    assert!(pair.server_events.contains(&Event::Method(ChannelId(2), queue::Purge::default().into())));
}

#[test]
fn closing_from_the_clients_side_is_answered() {
    let mut pair = Pair::connected();
    pair.client.close_channel(ONE);
    pair.drive();
    let closed = ClientEvent::ChannelClosed { channel: ONE, code: 200, text: short("") };
    assert_eq!(pair.client_events, [closed]);
    pair.client.close(pair.now, "bye");
    pair.drive();
    assert_eq!(pair.client_events.last(), Some(&ClientEvent::Ended(ClientEnd::ByUs)));
    assert_eq!(pair.server_events.last(), Some(&Event::Ended(End::ByPeer { code: 200, text: short("bye") })));
    assert!(pair.client.is_closed() && pair.server.is_closed());
    assert!(!pair.wait(), "nobody waits for anything");
}

#[test]
fn closing_from_the_servers_side_is_answered() {
    let mut pair = Pair::connected();
    pair.server.close_connection(
        pair.now,
        ReplyCode::ConnectionForced,
        "this broker is no longer the primary",
        connection::Open::ID,
    );
    pair.drive();
    let text = short("CONNECTION_FORCED - this broker is no longer the primary");
    assert_eq!(pair.client_events, [ClientEvent::Ended(ClientEnd::ByServer { code: 320, text })]);
    assert!(pair.server.is_closed());
}

/// Heartbeats keep an idle connection open in both directions.
#[test]
fn an_idle_connection_stays_open() {
    let mut pair = Pair::connected();
    let start = pair.now;
    while pair.now < start + Duration::from_secs(600) {
        assert!(pair.wait());
    }
    assert_eq!((&pair.client_events[..], &pair.server_events[..]), (&[][..], &[][..]));
}

/// The timeout uses the heartbeat interval that the client chose.
#[test]
fn a_silent_client_times_out_after_two_intervals() {
    let mut pair = Pair::connected();
    let start = pair.now;
    pair.client_is_mute = true;
    while pair.server_events.is_empty() {
        assert!(pair.wait());
    }
    assert_eq!(pair.server_events, [Event::Ended(End::HeartbeatMissed)]);
    assert_eq!(pair.now - start, Duration::from_secs(20));
    assert!(pair.server.is_closed());
}

#[test]
fn a_client_that_supports_connection_blocked_is_notified_once() {
    let mut pair = Pair::connected();
    pair.server.block("low on in-sync replicas");
    pair.server.block("still");
    pair.drive();
    pair.server.unblock();
    pair.server.unblock();
    pair.drive();
    let blocked = ClientEvent::Blocked { reason: short("low on in-sync replicas") };
    assert_eq!(pair.client_events, [blocked, ClientEvent::Unblocked]);

    let client = ClientConfig { client_properties: FieldTable::new(), ..Default::default() };
    let mut deaf = Pair::new(ServerConfig::default(), client);
    deaf.connect();
    deaf.server.block("x");
    deaf.drive();
    assert_eq!(deaf.client_events, []);
}

#[test]
fn a_client_property_with_too_many_values_is_omitted() {
    let usual = ClientConfig::default().client_properties;
    let list = understudy_protocol::FieldValue::Array(vec![true.into(); 1000]);
    let client = ClientConfig { client_properties: usual.clone().with("list", list), ..Default::default() };
    let mut pair = Pair::new(ServerConfig::default(), client);
    pair.connect();
    assert_eq!(*pair.server.client_properties(), usual);
}

#[test]
fn wrong_passwords_are_refused() {
    let client = ClientConfig { password: "wrong".into(), ..Default::default() };
    let mut pair = Pair::new(ServerConfig::default(), client);
    pair.drive();
    assert_eq!(pair.server_events.last(), Some(&Event::Ended(End::AuthenticationRefused)));
    let text = short("ACCESS_REFUSED - Login was refused using authentication mechanism PLAIN");
    assert_eq!(pair.client_events, [ClientEvent::Ended(ClientEnd::ByServer { code: 403, text })]);
}

proptest! {
    /// The same messages arrive however the stream is split into reads.
    #[test]
    fn messages_arrive_whatever_the_reads(
        step in 1usize..300, sizes in prop::collection::vec(0usize..10_000, 1..8), frame_max in 4096u32..6000,
    ) {
        let client = ClientConfig { frame_max, ..Default::default() };
        let mut pair = Pair::new(ServerConfig::default(), client);
        pair.step = step;
        pair.connect();
        let bodies: Vec<Body> = sizes.iter().enumerate().map(|(n, size)| Body::new(vec![n as u8; *size].into())).collect();
        for body in &bodies {
            let message = PublishRef { exchange: b"e", routing_key: b"k", mandatory: false, properties: &[], body };
            pair.client.publish(ONE, &message).unwrap();
        }
        pair.drive();
        let arrived: Vec<Body> = pair.server_events.drain(..).map(|event| match event {
            Event::Publish(ONE, publish) => publish.body,
            other => panic!("{other:?}"),
        }).collect();
        prop_assert_eq!(&arrived, &bodies);
        for body in &arrived {
            let (consumer_tag, exchange, routing_key) = (&short("c"), &short("e"), &short("k"));
            let message = DeliverRef { consumer_tag, delivery_tag: tag(1), redelivered: false, exchange, routing_key,
                                       properties: &[], body };
            pair.server.send_deliver(ONE, &message).unwrap();
        }
        pair.drive();
        let back: Vec<Body> = pair.client_events.drain(..).map(|event| match event {
            ClientEvent::Delivery(ONE, delivery) => delivery.body,
            other => panic!("{other:?}"),
        }).collect();
        prop_assert_eq!(back, bodies);
    }
}
