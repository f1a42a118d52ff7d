//! Recognizes the Vert.x AMQP client, on which SmallRye Reactive Messaging and Quarkus are built.

use understudy_protocol::FieldTable;

/// Whether the client is blocked by not reading its connection, instead of by credit, until it also receives messages.
///
/// SmallRye's sender polls its credit after it has seen none. Its next message makes the credit negative, which fails the
/// sender until the application restarts. SmallRye gives each sender a connection, so no acknowledgement waits behind it.
pub fn keeps_credit_when_blocked(client_properties: &FieldTable) -> bool {
    client_properties.get("product").and_then(|it| it.as_str()) == Some("vertx-amqp-client")
}
