//! The server properties, which a broker sends before the login and clients use to select features.

use understudy_protocol::FieldValue;

use crate::harness::Single;
use crate::harness::raw::Raw;

#[test]
fn server_properties_announce_rabbitmq_and_the_understudy_version() {
    let broker = Single::start();
    let mut raw = Raw::connect(broker.amqp());
    raw.send(b"AMQP\0\0\x09\x01");
    let properties = raw.start().server_properties;
    let text = |name| properties.get(name).and_then(FieldValue::as_str).unwrap_or_else(|| panic!("no {name}"));
    assert_eq!(text("product"), "RabbitMQ");
    // kombu needs at least 3.3 and NServiceBus 3.10. Version 4.0 would imply a default delivery limit for quorum
    // queues.
    let version: Vec<u32> = text("version").split('.').map(|part| part.parse().unwrap()).collect();
    assert!((vec![3, 10]..vec![4]).contains(&version), "{version:?}");
    assert_eq!(text("understudy_version"), env!("CARGO_PKG_VERSION"));
    assert_eq!(text("platform"), format!("Understudy {}", env!("CARGO_PKG_VERSION")));
}

#[test]
fn a_flag_makes_it_announce_its_own_product() {
    let broker = Single::start_with(|settings| settings.extra.push("--announce-own-product".into()));
    let mut raw = Raw::connect(broker.amqp());
    raw.send(b"AMQP\0\0\x09\x01");
    let properties = raw.start().server_properties;
    let announced = ["product", "version"].map(|name| properties.get(name).and_then(FieldValue::as_str));
    assert_eq!(announced, [Some("Understudy"), Some(env!("CARGO_PKG_VERSION"))]);
}
