//! What a link does, independent of how it was configured and of the brokers' addresses.

use std::time::Duration;

use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Method, queue};
use understudy_record::ShortStr;

/// The client property with the `queue` and the `exchange` that a link uses at this end. If neither is a proxy, the link can have
/// its session although the virtual host has proxies.
pub const OBJECTS_PROPERTY: &str = "understudy.link-objects";

/// Bounds the messages in transit between two fragments.
const FRAGMENT_PREFETCH: u16 = 1000;

/// A new primary of the source holds the fragment until its links have returned.
const FRAGMENT_RETRY: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, PartialEq)]
pub struct LinkSpec {
    pub kind: Kind,
    pub source: Source,
    pub destination: Destination,
    /// The most messages that are taken from the source and not acknowledged. At least 1.
    pub prefetch: u16,
    /// The pause before a connection or a refused message is tried again. `None`: the link ends at its first failure.
    pub retry: Option<Duration>,
    /// Whether messages keep their `user_id` property.
    pub keeps_user_id: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    Shovel {
        /// Adds these fields to the header `x-shovelled`.
        forward_header: Option<FieldTable>,
        /// Adds the header `x-shovelled-timestamp`.
        timestamp_header: bool,
        /// Those that are set replace the message's own. Headers are merged.
        properties: Box<BasicProperties>,
        limit: Option<Limit>,
    },
    /// Copies what the local bindings select from the upstream's exchange.
    Exchange { max_hops: u16 },
    /// Takes messages from the upstream's queue while local consumers want them.
    Queue,
    /// Copies from a proxy exchange to the one local queue that is bound to it.
    Bridge,
    /// Moves messages unchanged from another set's fragment of a queue, as far as [`crate::Link::set_allowance`] says. Both ends
    /// must be pull connections.
    Fragment,
}

/// A shovel finishes after moving this many messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Messages(u64),
    /// As many as were ready in the source when the link first consumed from it.
    QueueLength,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Source {
    pub queue: Declaration,
    pub consumer_arguments: FieldTable,
    /// Set if the queue belongs to the link, and collects messages from an exchange.
    pub tap: Option<Tap>,
}

/// The exchange that a link copies messages from.
#[derive(Clone, Debug, PartialEq)]
pub struct Tap {
    pub exchange: ShortStr,
    /// The exchange is declared with this type if it is missing.
    pub exchange_type: Option<ShortStr>,
    /// Routes through an exchange of the link's own, which lets it remove bindings that it no longer knows.
    pub uses_own_exchange: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Declaration {
    pub name: ShortStr,
    /// A missing queue is declared durable with these arguments. `None`: it must exist.
    pub arguments: Option<FieldTable>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Destination {
    Queue(Declaration),
    /// A part that is `None` is taken from each message.
    Exchange {
        exchange: Option<ShortStr>,
        routing_key: Option<ShortStr>,
    },
}

/// A binding of a link's queue to the exchange of its [`Tap`].
#[derive(Clone, Debug, PartialEq)]
pub struct Binding {
    pub routing_key: ShortStr,
    pub arguments: FieldTable,
}

impl LinkSpec {
    /// A link of [`Kind::Fragment`].
    pub fn between_fragments(from: ShortStr, to: ShortStr) -> Self {
        let [queue, to] = [from, to].map(|name| Declaration { name, arguments: None });
        Self {
            kind: Kind::Fragment,
            source: Source { queue, consumer_arguments: FieldTable::new(), tap: None },
            destination: Destination::Queue(to),
            prefetch: FRAGMENT_PREFETCH,
            retry: Some(FRAGMENT_RETRY),
            keeps_user_id: true,
        }
    }
}

impl Source {
    /// The value of [`OBJECTS_PROPERTY`].
    pub(crate) fn objects(&self) -> FieldTable {
        let queue: FieldTable = FieldTable::new().with("queue", self.queue.name.clone());
        self.tap.iter().fold(queue, |table, tap| table.with("exchange", tap.exchange.clone()))
    }
}

impl Destination {
    /// The value of [`OBJECTS_PROPERTY`]. `None` if that depends on the messages.
    pub(crate) fn objects(&self) -> Option<FieldTable> {
        let (kind, name): (&str, &ShortStr) = match self {
            Self::Queue(queue) => ("queue", &queue.name),
            Self::Exchange { exchange: Some(exchange), .. } if !exchange.is_empty() => ("exchange", exchange),
            Self::Exchange { exchange, routing_key } => ("queue", exchange.as_ref().and(routing_key.as_ref())?),
        };
        Some(FieldTable::new().with(kind, name.clone()))
    }
}

pub(crate) fn declares_stream(arguments: &FieldTable) -> bool {
    arguments.get("x-queue-type").and_then(FieldValue::as_str) == Some("stream")
}

impl Declaration {
    /// The declaration of a missing queue, if the link may make one.
    pub fn method(&self) -> Option<Method> {
        let (queue, arguments) = (self.name.clone(), self.arguments.clone()?);
        Some(queue::Declare { queue, durable: true, arguments, ..Default::default() }.into())
    }
}
