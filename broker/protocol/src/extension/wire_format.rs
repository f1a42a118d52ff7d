//! The encoding of the extensions. Gateways, libraries and brokers of release 0.3.0 use it too.
//!
//! They travel in two methods that a started session has no other use for: an
//! [`Extension`] in `session.restore-consumer`, and an [`Answer`] in `basic.return`. Both are encoded as field tables.

use bytes::Bytes;
use understudy_record::ShortStr;

use super::{Answer, Credit, Extension, NameInfo, QueueInfo, number};
use crate::xa::{XaAnswer, XaRequest};
use crate::{DeliveryTag, FieldTable, FieldValue, Method, ReplyCode, Return, session};

impl Extension {
    /// From the arguments of the carrying method. `None` if the command is unknown or malformed.
    pub fn decode(table: &FieldTable) -> Option<Self> {
        Some(match table.get("kind")?.as_str()? {
            "credit" => Self::Credit { consumer_tag: name(table, "consumer")?, credit: Credit::of_arguments(table)? },
            "release" if let Some(tags) = table.get("annotated") => Self::Annotate {
                tags: DeliveryTag::decode_all(tags.as_bytes()?)?,
                headers: FieldTable::from_bytes(table.get("headers")?.as_bytes()?).ok()?,
            },
            "release" if table.contains("declined") => {
                Self::Decline { tags: DeliveryTag::decode_all(table.get("tags")?.as_bytes()?)? }
            }
            "release" => Self::Release { tags: DeliveryTag::decode_all(table.get("tags")?.as_bytes()?)? },
            "identify" => Self::Identify {
                link: number(table, "link").and_then(|it| it.try_into().ok()),
                properties: table.get("properties")?.as_table()?.clone(),
            },
            "nack-returns" => Self::NackReturns,
            "xa" => Self::Xa(XaRequest::decode(table)?),
            "find-target" => Self::FindTarget { exchange: name(table, "exchange")?, key: name(table, "key") },
            "find-source" => Self::FindSource {
                exclusive: table.get("exclusive")?.as_bool()?,
                exchange: name(table, "exchange")?,
                key: name(table, "key")?,
                queue: name(table, "queue")?,
            },
            "find-bindings" => Self::FindBindings {
                source: name(table, "source")?,
                destination: name(table, "destination")?,
                to_queue: table.get("to-queue")?.as_bool()?,
                key: name(table, "key")?,
            },
            "describe-queue" => match table.get("successor").and_then(FieldValue::as_str) {
                Some("describe-name") => Self::DescribeName { name: name(table, "queue")? },
                Some("claim-client-id") => Self::ClaimClientId { id: name(table, "queue")? },
                _ => Self::DescribeQueue { queue: name(table, "queue")? },
            },
            "has-proxies" => Self::HasProxies(prefixes(table)?),
            "max-message-size" => Self::MaxMessageSize(number(table, "bytes")?),
            "no-session" => Self::NoSession,
            "leave" => Self::Leave,
            "route" => Self::Route(Box::new(method(table)?)),
            "routed" => Self::Routed(Box::new(Answer::from_bytes(table.get("answer")?.as_bytes()?)?)),
            _ => return None,
        })
    }
}

impl From<Extension> for Method {
    fn from(extension: Extension) -> Self {
        let arguments = match extension {
            Extension::Credit { consumer_tag, credit } => credit.add_to(kind("credit").with("consumer", consumer_tag)),
            Extension::Release { tags } => kind("release").with("tags", DeliveryTag::encode_all(tags)),
            Extension::Decline { tags } => {
                kind("release").with("tags", DeliveryTag::encode_all(tags)).with("declined", true)
            }
            Extension::Annotate { tags, headers } => kind("release")
                .with("tags", Bytes::new())
                .with("annotated", DeliveryTag::encode_all(tags))
                .with("headers", headers.to_bytes()),
            Extension::Identify { link, properties } => {
                kind("identify").with("link", link.map_or(FieldValue::Void, Into::into)).with("properties", properties)
            }
            Extension::NackReturns => kind("nack-returns"),
            Extension::Xa(request) => request.add_to(kind("xa")),
            Extension::FindTarget { exchange, key } => {
                kind("find-target").with("exchange", exchange).with("key", key.map_or(FieldValue::Void, Into::into))
            }
            Extension::FindSource { exchange, key, queue, exclusive } => kind("find-source")
                .with("exclusive", exclusive)
                .with("exchange", exchange)
                .with("key", key)
                .with("queue", queue),
            Extension::FindBindings { source, destination, to_queue, key } => kind("find-bindings")
                .with("source", source)
                .with("destination", destination)
                .with("to-queue", to_queue)
                .with("key", key),
            Extension::DescribeQueue { queue } => kind("describe-queue").with("queue", queue),
            Extension::DescribeName { name } => question_about("describe-name", name),
            Extension::ClaimClientId { id } => question_about("claim-client-id", id),
            Extension::HasProxies(prefixes) => with_prefixes(kind("has-proxies"), prefixes),
            Extension::MaxMessageSize(bytes) => kind("max-message-size").with("bytes", bytes.cast_signed()),
            Extension::NoSession => kind("no-session"),
            Extension::Leave => kind("leave"),
            Extension::Route(method) => with_method(kind("route"), &method),
            Extension::Routed(answer) => kind("routed").with("answer", answer.encode()),
        };
        session::RestoreConsumer { arguments, ..Default::default() }.into()
    }
}

fn question_about(question: &'static str, name: ShortStr) -> FieldTable {
    kind("describe-queue").with("successor", question).with("queue", name)
}

impl Answer {
    /// The reply code of the carrying `basic.return`.
    pub const CODE: ReplyCode = ReplyCode::ReplySuccess;

    /// The body of the carrying `basic.return`.
    pub fn encode(self) -> Bytes {
        let table = match self {
            Self::Found { wall_ms } => kind("found").with("time", wall_ms.cast_signed()),
            Self::Bindings(all) => {
                kind("bindings").with("all", Vec::from_iter(all.iter().map(|it| FieldValue::from(it.to_bytes()))))
            }
            Self::Missing => kind("missing"),
            Self::Name(info) => kind("name")
                .with("queue", info.is_queue)
                .with("declared", info.is_declared_topic)
                .with("subscribed", info.has_subscribers)
                .with("starts-with-topic", info.starts_with_topic)
                .with("bound", info.is_bound),
            Self::Xa(answer) => answer.add_to(kind("xa")),
            Self::Queue(queue) => kind("queue")
                .with("durable", queue.durable)
                .with("exclusive", queue.exclusive)
                .with("auto-delete", queue.auto_delete)
                // As bytes, because the arguments may be nested to the limit already.
                .with("arguments", queue.arguments.to_bytes())
                .with("messages", queue.messages.cast_signed())
                .with("consumers", queue.consumers.cast_signed()),
            Self::Route { steps, main, prefixes } => {
                let step = |(upstream, method): &(Option<String>, Method)| {
                    let upstream: FieldValue = upstream.as_deref().map_or(FieldValue::Void, Into::into);
                    FieldValue::Table(with_method(FieldTable::new().with("upstream", upstream), method))
                };
                with_prefixes(kind("route"), prefixes)
                    .with("steps", Vec::from_iter(steps.iter().map(step)))
                    .with("main", main as i64)
            }
            Self::Refused { code, text } => kind("refused").with("code", code.number()).with("text", text.as_str()),
            Self::RolledBack { code, text } => {
                kind("rolled-back").with("code", code.number()).with("text", text.as_str())
            }
            Self::Drained { consumer_tag, drain } => {
                kind("drained").with("consumer", consumer_tag).with("drain", drain.cast_signed())
            }
        };
        table.to_bytes()
    }

    /// `None` for a returned message or a malformed answer.
    pub fn decode(carrier: &Return) -> Option<Self> {
        (carrier.code == Self::CODE.number()).then(|| Self::from_bytes(&carrier.body.to_contiguous()))?
    }

    fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let table = &FieldTable::from_bytes(bytes).ok()?;
        let flag = |name| table.get(name)?.as_bool();
        let code = || ReplyCode::from_number(number(table, "code")?.try_into().ok()?);
        let text = || Some(table.get("text")?.as_str()?.to_owned());
        Some(match table.get("kind")?.as_str()? {
            "found" => Self::Found { wall_ms: number(table, "time")? },
            "bindings" => {
                let all = table.get("all")?.as_array()?.iter();
                Self::Bindings(all.map(|it| FieldTable::from_bytes(it.as_bytes()?).ok()).collect::<Option<_>>()?)
            }
            "missing" => Self::Missing,
            "name" => Self::Name(NameInfo {
                is_queue: flag("queue")?,
                is_declared_topic: flag("declared")?,
                has_subscribers: flag("subscribed")?,
                starts_with_topic: flag("starts-with-topic")?,
                is_bound: flag("bound")?,
            }),
            "xa" => Self::Xa(XaAnswer::decode(table)?),
            "queue" => Self::Queue(QueueInfo {
                durable: flag("durable")?,
                exclusive: flag("exclusive")?,
                auto_delete: flag("auto-delete")?,
                arguments: FieldTable::from_bytes(table.get("arguments")?.as_bytes()?).ok()?,
                messages: number(table, "messages")?,
                consumers: number(table, "consumers")?,
            }),
            "route" => {
                let step = |step: &FieldValue| {
                    let step: &FieldTable = step.as_table()?;
                    Some((step.get("upstream")?.as_str().map(str::to_owned), method(step)?))
                };
                let steps = table.get("steps")?.as_array()?.iter().map(step).collect::<Option<_>>()?;
                Self::Route { steps, main: number(table, "main")?.try_into().ok()?, prefixes: prefixes(table)? }
            }
            "refused" => Self::Refused { code: code()?, text: text()? },
            "rolled-back" => Self::RolledBack { code: code()?, text: text()? },
            "drained" => Self::Drained { consumer_tag: name(table, "consumer")?, drain: number(table, "drain")? },
            _ => return None,
        })
    }
}

fn kind(kind: &str) -> FieldTable {
    FieldTable::new().with("kind", kind)
}

fn name(table: &FieldTable, key: &str) -> Option<ShortStr> {
    ShortStr::new(table.get(key)?.as_bytes()?.clone())
}

fn with_method(table: FieldTable, method: &Method) -> FieldTable {
    let mut payload: Vec<u8> = Vec::new();
    method.encode(&mut payload);
    table.with("method", Bytes::from(payload))
}

fn method(table: &FieldTable) -> Option<Method> {
    Method::decode(table.get("method")?.as_bytes()?).ok()
}

fn with_prefixes(table: FieldTable, prefixes: Vec<ShortStr>) -> FieldTable {
    table.with("prefixes", Vec::from_iter(prefixes.into_iter().map(FieldValue::from)))
}

fn prefixes(table: &FieldTable) -> Option<Vec<ShortStr>> {
    let prefix = |it: &FieldValue| ShortStr::new(Bytes::copy_from_slice(it.as_bytes()?));
    table.get("prefixes")?.as_array()?.iter().map(prefix).collect()
}
