//! A refused client leaves nothing on the disks and cannot forge lines in the log.

use understudy_protocol::{ClientConfig, FieldTable, basic, connection};

use crate::harness::raw::{Answer, HEADER, Raw, frame, handshake, header, method};
use crate::harness::{Client, Cluster, Single, short};

#[test]
fn a_large_publish_without_permission_is_refused_before_its_body() {
    let cluster = Cluster::start();
    cluster.understudy(&["user", "password", "guest", "guest"]).unwrap();
    cluster.understudy(&["permission", "set", "guest", "", "", ".*"]).unwrap();
    let mut raw = Raw::connect(cluster.brokers[cluster.primary()].amqp());
    raw.send(&handshake("/"));
    raw.send(&method(1, basic::Publish { routing_key: short("q"), ..Default::default() }));
    raw.send(&frame(HEADER, 1, &header(100 << 20)));
    let text = "ACCESS_REFUSED - access to exchange 'amq.default' in vhost '/' refused for user 'guest'".to_owned();
    assert_eq!(raw.close(), Answer::Closed { channel: 1, code: 403, text });
}

#[test]
fn names_from_clients_are_escaped_in_the_log() {
    let broker = Single::start();
    let name = |what: &str| format!("a\r\nforged \x1b{what}");
    let config = ClientConfig { virtual_host: name("vhost"), ..Default::default() };
    assert!(Client::connect(broker.amqp(), config).is_err());

    let mut raw = Raw::connect(broker.amqp());
    let (mechanism, locale) = (short(&name("mechanism")), short("en_US"));
    let start_ok = connection::StartOk { client_properties: FieldTable::new(), mechanism, response: "".into(), locale };
    raw.send(&[b"AMQP\0\0\x09\x01".to_vec(), method(0, start_ok)].concat());
    raw.close();

    let mut client = Client::guest(broker.amqp());
    client.declare("q").unwrap();
    let consume = basic::Consume { queue: short("q"), consumer_tag: short(&name("tag")), ..Default::default() };
    client.call(consume.clone()).unwrap();
    assert_eq!(client.call(consume).unwrap_err().code(), 530);

    broker.await_log("attempt to reuse consumer tag");
    let log = broker.log();
    assert!(!log.contains("\nforged") && !log.contains(['\r', '\x1b']), "{log}");
    for what in [r"\x1bvhost", r"\u{1b}mechanism", r"\x1btag"] {
        assert!(log.contains(&format!(r"a\r\nforged {what}")), "{what}: {log}");
    }
}
