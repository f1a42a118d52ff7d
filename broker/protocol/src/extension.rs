//! Session commands that AMQP 1.0, XA and proxies need, and AMQP 0-9-1 lacks. `docs/sessions.md` describes them.

mod wire_format;

use understudy_record::{Index, QueueId, ShortStr};

use crate::xa::{XaAnswer, XaRequest};
use crate::{DeliveryId, DeliveryTag, FieldTable, FieldValue, Method, ReplyCode};

/// The server capability that announces this module's commands.
pub const EXTENSIONS_CAPABILITY: &str = "understudy.session-extensions";

/// The client capability of a session that can use proxies. It may get [`Extension::HasProxies`].
pub const PROXIES_CAPABILITY: &str = "understudy.session-proxies";

/// The client property of a connection that the primary passes on to the named upstream of its proxies.
pub const UPSTREAM_PROPERTY: &str = "understudy.upstream";

/// The client property of a session that understands [`Answer::RolledBack`]. Otherwise the primary closes the channel.
pub const ROLLBACKS_PROPERTY: &str = "understudy.rollbacks";

/// The prefix of the generated names of durable queues that nothing deletes automatically. Other generated names are those of
/// temporary queues, which a name must reveal even after its queue has gone.
pub const PERMANENT_NAME_PREFIX: &str = "amq.gen-durable-";

/// The prefix of the exchanges in which AMQP 1.0 messages wait for their delivery time.
pub const DELAY_EXCHANGE_PREFIX: &[u8] = b"understudy.delayed.";

/// That time, in Unix milliseconds. The primary derives `x-delay` from this header when it stores the message.
pub const DELIVERY_TIME: &str = "x-opt-delivery-time";

/// Set in the position of a logged return if the message was immediate, and no consumer could take it.
pub const NO_CONSUMERS_FLAG: u32 = 1 << 31;

/// The queue argument that defines a JMS subscription. A redeclaration must have the same value.
pub const SUBSCRIPTION_ARGUMENT: &str = "x-understudy-subscription";

/// The argument of a queue that an AMQP 1.0 link has declared by naming it. A redeclaration may omit its priorities.
pub const DECLARED_ON_USE_ARGUMENT: &str = "x-understudy-declared-on-use";

/// The header that lists the names of those that [`Extension::Annotate`] has set.
pub const ANNOTATED_HEADER: &str = "x-understudy-modified";

/// The deliveries in one [`Extension::Annotate`], which the broker handles in one step.
pub const MAX_ANNOTATED: usize = 256;

/// Separates the parts of Artemis's names of the form `ADDRESS::QUEUE`.
pub const NAME_SEPARATOR: &str = "::";

/// In the [`Extension::Identify`] of a client, the ID that no other connection to its virtual host may have.
pub const CLIENT_ID_PROPERTY: &str = "sole_container_id";

/// The argument of `basic.consume` and `session.restore-consumer` that holds a [`Credit`].
const CREDIT_ARGUMENT: &str = "x-understudy-credit";

#[derive(Clone, Debug, PartialEq)]
pub enum Extension {
    /// Describes a link, or else the client, for the management API. Empty properties remove a link. The session repeats
    /// the descriptions after a resume.
    Identify { link: Option<u32>, properties: FieldTable },
    /// Replaces the limit and the drain of a consumer that has subscribed with a credit.
    Credit { consumer_tag: ShortStr, credit: Credit },
    /// Returns messages as if they had not been delivered, even during a transaction.
    Release { tags: Vec<DeliveryTag> },
    /// A release that the application has asked for, which delayed retry may defer.
    Decline { tags: Vec<DeliveryTag> },
    /// Sets headers of these unsettled deliveries' messages at once, even during a transaction.
    Annotate { tags: Vec<DeliveryTag>, headers: FieldTable },
    /// The session reports the channel's returned publishes as `basic.nack` with `requeue`. The broker never sees this.
    NackReturns,
    /// Checks that the user may publish to the exchange, and with the key. For the default exchange, looks for that queue.
    /// Answered by [`Answer::Found`] or [`Answer::Missing`].
    FindTarget { exchange: ShortStr, key: Option<ShortStr> },
    /// Checks that the user may bind the queue and read from it. Looks only for the exchange, with the same answers.
    FindSource { exchange: ShortStr, key: ShortStr, queue: ShortStr, exclusive: bool },
    /// Answered by [`Answer::Bindings`].
    FindBindings { source: ShortStr, destination: ShortStr, to_queue: bool, key: ShortStr },
    /// Answered by [`Answer::Queue`] or [`Answer::Missing`].
    DescribeQueue { queue: ShortStr },
    /// Answered by [`Answer::Name`].
    DescribeName { name: ShortStr },
    /// Follows an [`Self::Identify`] with this [`CLIENT_ID_PROPERTY`]. Answered by [`Answer::Refused`] if another connection has
    /// the ID, and otherwise by [`Answer::Missing`].
    ClaimClientId { id: ShortStr },
    /// Answered by [`Answer::Xa`], except for a start.
    Xa(XaRequest),
    /// From the broker, before the first `attach-ok`: the virtual host has proxies, so requests need a [`Self::Route`].
    /// Their names start with one of these.
    HasProxies(Vec<ShortStr>),
    /// From a tunnel, before `attach-ok`: the upstream's limit on a message's body, in bytes.
    MaxMessageSize(u64),
    /// From the broker, in place of `attach-ok`: the upstream has no sessions, and the connection continues without one.
    NoSession,
    /// From the broker to a link: the virtual host is about to move. The link finishes its messages and disconnects.
    Leave,
    /// Asks which broker has the method's queue or exchange. Answered by [`Answer::Route`] or [`Answer::Refused`].
    Route(Box<Method>),
    /// Replaces a `Route` within the broker, so that the answer takes its place among the session's commands.
    Routed(Box<Answer>),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// With the primary's time, in Unix milliseconds.
    Found {
        wall_ms: u64,
    },
    /// The arguments of each binding.
    Bindings(Vec<FieldTable>),
    Missing,
    Queue(QueueInfo),
    Name(NameInfo),
    Xa(XaAnswer),
    /// The methods to send in turn, each with its upstream, or `None` for this broker. `main` is the position of the one
    /// whose reply the client gets. `prefixes` replace those of [`Extension::HasProxies`].
    Route {
        steps: Vec<(Option<String>, Method)>,
        main: usize,
        prefixes: Vec<ShortStr>,
    },
    /// A route, or a `basic.consume` with a credit, has failed. The channel stays open.
    Refused {
        code: ReplyCode,
        text: String,
    },
    /// In place of `tx.commit-ok`: a publish or the commit was refused, with the effect of `tx.rollback`. The channel stays open.
    RolledBack {
        code: ReplyCode,
        text: String,
    },
    /// The queue has no message for this drain, so the consumer's remaining credit is void.
    Drained {
        consumer_tag: ShortStr,
        drain: u64,
    },
}

/// Limits a consumer's deliveries since it subscribed. Unlike a prefetch limit, it is not renewed by acknowledgements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credit {
    delivered: u64,
    limit: u64,
    drain: Option<u64>,
    browsed: Option<DeliveryId>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueueInfo {
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub arguments: FieldTable,
    pub messages: u64,
    pub consumers: u64,
}

/// What a plain AMQP 1.0 address may stand for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameInfo {
    pub is_queue: bool,
    /// A policy declares it a topic.
    pub is_declared_topic: bool,
    /// An AMQP 1.0 subscription has exactly this topic.
    pub has_subscribers: bool,
    /// One of the last two holds for the part before [`NAME_SEPARATOR`].
    pub starts_with_topic: bool,
    /// The queue after [`NAME_SEPARATOR`] has a binding to the topic before it.
    pub is_bound: bool,
}

impl Credit {
    /// `drain` is a number that [`Answer::Drained`] repeats.
    pub fn up_to(limit: u64, drain: Option<u64>) -> Self {
        Self { delivered: 0, limit, drain, browsed: None }
    }

    /// Subscribes a browser. It gets copies, which need no acknowledgement.
    pub fn for_browser() -> Self {
        Self { browsed: Some(DeliveryId { queue: QueueId(Index(0)), index: Index(0), requeues: 0 }), ..Self::default() }
    }

    /// A browser's last copy, with the priority in place of the requeue count. Its index is 0 before the first.
    pub fn browsed(&self) -> Option<DeliveryId> {
        self.browsed
    }

    pub fn browsed_mut(&mut self) -> Option<&mut DeliveryId> {
        self.browsed.as_mut()
    }

    pub fn of_arguments(arguments: &FieldTable) -> Option<Self> {
        let table = arguments.get(CREDIT_ARGUMENT)?.as_table()?;
        let browsed = || {
            let (queue, index) = (QueueId(Index(number(table, "queue")?)), Index(number(table, "index")?));
            Some(DeliveryId { queue, index, requeues: number(table, "priority")?.try_into().ok()? })
        };
        Some(Self {
            browsed: browsed(),
            delivered: number(table, "delivered")?,
            limit: number(table, "limit")?,
            drain: number(table, "drain"),
        })
    }

    pub fn add_to(self, arguments: FieldTable) -> FieldTable {
        let mut table = FieldTable::new()
            .with("delivered", self.delivered.cast_signed())
            .with("limit", self.limit.cast_signed())
            .with("drain", self.drain.map_or(FieldValue::Void, |drain| drain.cast_signed().into()));
        if let Some(DeliveryId { queue, index, requeues }) = self.browsed {
            table = table
                .with("queue", queue.0.0.cast_signed())
                .with("index", index.0.cast_signed())
                .with("priority", requeues);
        }
        arguments.with(CREDIT_ARGUMENT, table)
    }

    pub fn remaining(&self) -> u64 {
        self.limit.saturating_sub(self.delivered)
    }

    pub fn drain(&self) -> Option<u64> {
        self.drain
    }

    /// Takes the limit and the drain of `new`, and keeps the count of deliveries.
    pub fn update(&mut self, new: Self) {
        (self.limit, self.drain) = (new.limit, new.drain);
    }

    pub fn note_delivered(&mut self) {
        self.delivered = self.delivered.saturating_add(1);
    }

    pub fn end_drain(&mut self) {
        (self.limit, self.drain) = (self.delivered, None);
    }
}

/// Whether the server with these properties has [`EXTENSIONS_CAPABILITY`].
pub fn are_supported(server_properties: &FieldTable) -> bool {
    server_properties.has_capability(EXTENSIONS_CAPABILITY)
}

/// The arguments of the exchange with [`DELAY_EXCHANGE_PREFIX`] whose messages go to `target`.
pub fn delay_exchange_arguments(target: ShortStr) -> FieldTable {
    FieldTable::new().with("x-delayed-type", "direct").with("alternate-exchange", target)
}

fn number(table: &FieldTable, key: &str) -> Option<u64> {
    table.get(key)?.as_int().map(i64::cast_unsigned)
}
