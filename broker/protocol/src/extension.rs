//! Session commands that AMQP 1.0 needs and AMQP 0-9-1 lacks. `docs/sessions.md` describes them.
//!
//! [`Method`] is exhaustive and released, so they travel in two methods that a started session has no other use for: an
//! [`Extension`] in `session.restore-consumer`, and an [`Answer`] in `basic.return`. Both are encoded as field tables.

use bytes::Bytes;
use understudy_record::ShortStr;

use crate::{DeliveryTag, FieldTable, FieldValue, Method, ReplyCode, Return, session};

/// The server capability that announces this module's commands.
pub const EXTENSIONS_CAPABILITY: &str = "understudy.session-extensions";

/// The argument of `basic.consume` and `session.restore-consumer` that holds a [`Credit`].
const CREDIT_ARGUMENT: &str = "x-understudy-credit";

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Extension {
    /// Adds client properties, which an AMQP 1.0 client sends only after its login. The session repeats it after a resume.
    Identify { properties: FieldTable },
    /// Replaces the limit and the drain of a consumer that has subscribed with a credit.
    Credit { consumer_tag: ShortStr, credit: Credit },
    /// Returns messages as if they had not been delivered, even during a transaction.
    Release { tags: Vec<DeliveryTag> },
    /// The session reports the channel's returned publishes as `basic.nack` with `requeue`. The broker never sees this.
    NackReturns,
    /// Checks that the user may publish to the exchange. For the default exchange, also looks for `queue` unless it is empty.
    /// Answered by [`Answer::Found`] or [`Answer::Missing`].
    FindTarget { exchange: ShortStr, queue: ShortStr },
    /// Answered by [`Answer::Queue`] or [`Answer::Missing`].
    DescribeQueue { queue: ShortStr },
}

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Answer {
    Found,
    Missing,
    Queue(QueueInfo),
    /// A `basic.consume` with a credit has failed. The channel stays open.
    Refused {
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
}

#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct QueueInfo {
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub arguments: FieldTable,
    pub messages: u64,
    pub consumers: u64,
}

impl Credit {
    /// `drain` is a number that [`Answer::Drained`] repeats.
    pub fn up_to(limit: u64, drain: Option<u64>) -> Self {
        Self { delivered: 0, limit, drain }
    }

    pub fn of_arguments(arguments: &FieldTable) -> Option<Self> {
        let table = arguments.get(CREDIT_ARGUMENT)?.as_table()?;
        Some(Self {
            delivered: number(table, "delivered")?,
            limit: number(table, "limit")?,
            drain: number(table, "drain"),
        })
    }

    pub fn add_to(self, arguments: FieldTable) -> FieldTable {
        let table = FieldTable::new()
            .with("delivered", self.delivered.cast_signed())
            .with("limit", self.limit.cast_signed())
            .with("drain", self.drain.map_or(FieldValue::Void, |drain| drain.cast_signed().into()));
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

impl Extension {
    /// From the arguments of the carrying method. `None` if the command is unknown or malformed.
    pub fn decode(table: &FieldTable) -> Option<Self> {
        Some(match table.get("kind")?.as_str()? {
            "credit" => Self::Credit { consumer_tag: name(table, "consumer")?, credit: Credit::of_arguments(table)? },
            "release" => Self::Release { tags: DeliveryTag::decode_all(table.get("tags")?.as_bytes()?)? },
            "identify" => Self::Identify { properties: table.get("properties")?.as_table()?.clone() },
            "nack-returns" => Self::NackReturns,
            "find-target" => Self::FindTarget { exchange: name(table, "exchange")?, queue: name(table, "queue")? },
            "describe-queue" => Self::DescribeQueue { queue: name(table, "queue")? },
            _ => return None,
        })
    }
}

impl From<Extension> for Method {
    fn from(extension: Extension) -> Self {
        let arguments = match extension {
            Extension::Credit { consumer_tag, credit } => credit.add_to(kind("credit").with("consumer", consumer_tag)),
            Extension::Release { tags } => kind("release").with("tags", DeliveryTag::encode_all(tags)),
            Extension::Identify { properties } => kind("identify").with("properties", properties),
            Extension::NackReturns => kind("nack-returns"),
            Extension::FindTarget { exchange, queue } => {
                kind("find-target").with("exchange", exchange).with("queue", queue)
            }
            Extension::DescribeQueue { queue } => kind("describe-queue").with("queue", queue),
        };
        session::RestoreConsumer { arguments, ..Default::default() }.into()
    }
}

impl Answer {
    /// The reply code of the carrying `basic.return`.
    pub const CODE: ReplyCode = ReplyCode::ReplySuccess;

    /// The body of the carrying `basic.return`.
    pub fn encode(self) -> Bytes {
        let table = match self {
            Self::Found => kind("found"),
            Self::Missing => kind("missing"),
            Self::Queue(queue) => kind("queue")
                .with("durable", queue.durable)
                .with("exclusive", queue.exclusive)
                .with("auto-delete", queue.auto_delete)
                // As bytes, because the arguments may be nested to the limit already.
                .with("arguments", queue.arguments.to_bytes())
                .with("messages", queue.messages.cast_signed())
                .with("consumers", queue.consumers.cast_signed()),
            Self::Refused { code, text } => kind("refused").with("code", code.number()).with("text", text.as_str()),
            Self::Drained { consumer_tag, drain } => {
                kind("drained").with("consumer", consumer_tag).with("drain", drain.cast_signed())
            }
        };
        table.to_bytes()
    }

    /// `None` for a returned message or a malformed answer.
    pub fn decode(carrier: &Return) -> Option<Self> {
        if carrier.code != Self::CODE.number() {
            return None;
        }
        let table = &FieldTable::from_bytes(&carrier.body.to_contiguous()).ok()?;
        let flag = |name| table.get(name)?.as_bool();
        Some(match table.get("kind")?.as_str()? {
            "found" => Self::Found,
            "missing" => Self::Missing,
            "queue" => Self::Queue(QueueInfo {
                durable: flag("durable")?,
                exclusive: flag("exclusive")?,
                auto_delete: flag("auto-delete")?,
                arguments: FieldTable::from_bytes(table.get("arguments")?.as_bytes()?).ok()?,
                messages: number(table, "messages")?,
                consumers: number(table, "consumers")?,
            }),
            "refused" => Self::Refused {
                code: ReplyCode::from_number(number(table, "code")?.try_into().ok()?)?,
                text: table.get("text")?.as_str()?.to_owned(),
            },
            "drained" => Self::Drained { consumer_tag: name(table, "consumer")?, drain: number(table, "drain")? },
            _ => return None,
        })
    }
}

/// Whether the server with these properties has [`EXTENSIONS_CAPABILITY`].
pub fn are_supported(server_properties: &FieldTable) -> bool {
    let capabilities = server_properties.get("capabilities").and_then(FieldValue::as_table);
    capabilities.is_some_and(|table| table.contains(EXTENSIONS_CAPABILITY))
}

fn kind(kind: &str) -> FieldTable {
    FieldTable::new().with("kind", kind)
}

fn number(table: &FieldTable, key: &str) -> Option<u64> {
    table.get(key)?.as_int().map(i64::cast_unsigned)
}

fn name(table: &FieldTable, key: &str) -> Option<ShortStr> {
    ShortStr::new(table.get(key)?.as_bytes()?.clone())
}
