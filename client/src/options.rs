//! The arguments and results of declarations and of `basic.consume`. The field names are those of AMQP 0-9-1.

use understudy_protocol::FieldTable;

/// The options of [`Channel::queue_declare`](crate::Channel::queue_declare). The default is a transient, shared queue.
///
/// ```
/// use understudy_client::{FieldTable, QueueOptions};
///
/// let options = QueueOptions { arguments: FieldTable::new().with("x-max-length", 1000), ..QueueOptions::durable() };
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueueOptions {
    /// Only check that the queue exists. If it does not, the broker closes the channel with 404.
    pub passive: bool,
    /// Keep the queue when the whole cluster restarts.
    pub durable: bool,
    /// Allow only this connection to use the queue, and delete it when the session ends.
    pub exclusive: bool,
    /// Delete the queue when its last consumer is cancelled.
    pub auto_delete: bool,
    /// Optional arguments, such as `x-message-ttl`.
    pub arguments: FieldTable,
}

impl QueueOptions {
    /// A durable queue.
    pub fn durable() -> Self {
        Self { durable: true, ..Self::default() }
    }

    /// An exclusive queue.
    pub fn exclusive() -> Self {
        Self { exclusive: true, ..Self::default() }
    }

    /// A check that the queue exists, which also reports its counts.
    pub fn passive() -> Self {
        Self { passive: true, ..Self::default() }
    }
}

/// The broker's answer to a queue declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Queue {
    /// The queue's name, chosen by the broker if the declaration had none.
    pub name: String,
    /// The number of messages that are ready for delivery.
    pub message_count: u32,
    /// The number of consumers.
    pub consumer_count: u32,
}

/// The conditions of [`Channel::queue_delete`](crate::Channel::queue_delete). If one is not met, the broker closes the
/// channel with 406. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueDeleteOptions {
    /// The queue must have no consumers.
    pub if_unused: bool,
    /// The queue must have no messages.
    pub if_empty: bool,
}

/// The way in which an exchange routes messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExchangeKind {
    /// To the bindings with the same routing key.
    Direct,
    /// To all bindings.
    Fanout,
    /// To the bindings whose pattern matches the routing key.
    Topic,
    /// To the bindings whose arguments match the headers.
    Headers,
    /// Another type, by name, such as `x-consistent-hash`.
    Custom(String),
}

impl ExchangeKind {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
            Self::Custom(name) => name,
        }
    }
}

/// The options of [`Channel::exchange_declare`](crate::Channel::exchange_declare). The default is a transient exchange.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExchangeOptions {
    /// Only check that the exchange exists. If it does not, the broker closes the channel with 404.
    pub passive: bool,
    /// Keep the exchange when the whole cluster restarts.
    pub durable: bool,
    /// Delete the exchange when its last binding is removed.
    pub auto_delete: bool,
    /// Accept messages only from other exchanges.
    pub internal: bool,
    /// Optional arguments, such as `alternate-exchange`.
    pub arguments: FieldTable,
}

impl ExchangeOptions {
    /// A durable exchange.
    pub fn durable() -> Self {
        Self { durable: true, ..Self::default() }
    }
}

/// The options of [`Channel::consume`](crate::Channel::consume). By default, the application acknowledges each delivery.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConsumeOptions {
    /// The consumer tag, unique within the channel. If it is empty, the library chooses one.
    pub consumer_tag: String,
    /// Acknowledge each delivery when the stream yields it. Unlike AMQP's `no-ack`, this keeps the prefetch limit in
    /// force, and messages that the application has not seen are not lost.
    pub auto_ack: bool,
    /// Refuse other consumers on the queue.
    pub exclusive: bool,
    /// Optional arguments, such as `x-priority`.
    pub arguments: FieldTable,
}
