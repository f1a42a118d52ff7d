//! The limits and server properties that the broker offers in the AMQP handshake.

use understudy_protocol::{FieldTable, FieldValue, ServerConfig};
use understudy_record::ShortStr;

use crate::config::Config;

/// The product and version announced to clients, some of which choose features by them. Kombu (Celery) needs RabbitMQ
/// 3.3 or later to raise the prefetch of existing consumers with `basic.qos`, and NServiceBus refuses versions before
/// 3.10. This is the last version whose quorum queues have no default delivery limit, like this broker's.
pub(crate) const BEHAVES_AS: (&str, &str) = ("RabbitMQ", "3.13.7");

pub(super) fn server_config(config: &Config) -> ServerConfig {
    let short = |text: &'static str| ShortStr::from_static(text);
    let long = |text: &str| FieldValue::Text(bytes::Bytes::copy_from_slice(text.as_bytes()));
    let mut capabilities = FieldTable::new();
    for name in [
        "publisher_confirms",
        "basic.nack",
        "consumer_cancel_notify",
        "connection.blocked",
        "exchange_exchange_bindings",
        "per_consumer_qos",
        "consumer_priorities",
        "direct_reply_to",
        "authentication_failure_close",
    ] {
        capabilities.insert(short(name), FieldValue::Bool(true));
    }
    let mut properties = FieldTable::new();
    properties.insert(short("capabilities"), FieldValue::Table(capabilities));
    properties.insert(short("cluster_name"), long(&config.cluster));
    properties.insert(short("node"), long(config.name.as_str()));
    properties.insert(short("platform"), long(concat!("Understudy ", env!("CARGO_PKG_VERSION"))));
    let (product, version) =
        if config.announce_own_product { ("Understudy", env!("CARGO_PKG_VERSION")) } else { BEHAVES_AS };
    properties.insert(short("product"), long(product));
    properties.insert(short("version"), long(version));
    properties.insert(short("understudy_version"), long(env!("CARGO_PKG_VERSION")));
    if config.users == crate::config::Users::OpenGuest {
        // Tells gateways to restrict the guest login to loopback, as the broker does.
        properties.insert(short("open_guest"), FieldValue::Bool(true));
    }
    properties.insert(short("max_message_size"), FieldValue::I64(config.max_message_size.cast_signed()));
    ServerConfig {
        server_properties: properties,
        channel_max: config.clients.channel_max,
        handshake_timeout: config.clients.handshake_timeout,
        max_message_bytes: config.max_message_size,
        ..ServerConfig::default()
    }
}
