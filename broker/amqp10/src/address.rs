//! The addresses of sources and targets: RabbitMQ's versions 2 and 1, and the plain names that JMS uses.

use fe2o3_amqp_types::primitives::{Array, Symbol};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use understudy_protocol::FieldTable;
use understudy_protocol::extension::{DECLARED_ON_USE_ARGUMENT, NAME_SEPARATOR, NameInfo, PERMANENT_NAME_PREFIX};
use understudy_record::ShortStr;

use crate::error::{Error, invalid};

/// Everything except the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    Queue {
        name: ShortStr,
        /// Set if a missing queue is declared.
        creates: Option<Hint>,
    },
    Exchange {
        name: ShortStr,
        /// `None`: each message's subject.
        key: Option<ShortStr>,
    },
    /// A key of `amq.topic`. As JMS requires, a message is accepted even if nobody subscribes.
    Topic(ShortStr),
}

/// The kind of JMS destination that a client has named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hint {
    None,
    Queue,
    Topic,
}

/// A plain name whose meaning depends on the virtual host's queues, subscriptions and policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) text: ShortStr,
    hint: Hint,
}

impl Name {
    /// `None` if the address has only one meaning.
    pub(crate) fn of(address: &str, hint: Hint) -> Option<Self> {
        let is_open: bool = !address.starts_with('/') && (hint == Hint::None || address.contains(NAME_SEPARATOR));
        is_open.then(|| ShortStr::try_from(address).ok().filter(is_name).map(|text| Self { text, hint }))?
    }

    /// Also returns the topic that the queue subscribes to, for `TOPIC::QUEUE`.
    pub(crate) fn resolve(&self, info: NameInfo) -> (Address, Option<ShortStr>) {
        let queue = |name: ShortStr| Address::Queue { name, creates: Some(Hint::Queue) };
        let whole =
            |is_topic: bool| if is_topic { Address::Topic(self.text.clone()) } else { queue(self.text.clone()) };
        let is_queue: bool = info.is_queue && self.hint != Hint::Topic;
        let is_topic: bool = self.hint != Hint::Queue && (info.is_declared_topic || info.has_subscribers && !is_queue);
        let part = |text: &str| ShortStr::try_from(text).ok().filter(is_name);
        let parts = self.text.to_text().split_once(NAME_SEPARATOR).and_then(|(it, name)| part(it).zip(part(name)));
        match parts.filter(|_| !is_queue && !is_topic) {
            // Binding again would need more permissions, and would bypass the binding's selector.
            Some((_, name)) if info.is_bound => (Address::Queue { name, creates: None }, None),
            Some((address, name)) => {
                let is_of_topic: bool = self.hint == Hint::Topic || self.hint == Hint::None && info.starts_with_topic;
                (queue(name), is_of_topic.then_some(address))
            }
            None => (whole(is_topic || self.hint == Hint::Topic), None),
        }
    }
}

impl Hint {
    pub(crate) fn of_capabilities(capabilities: &Option<Array<Symbol>>) -> Self {
        let known = [
            ("topic", Self::Topic),
            ("temporary-topic", Self::Topic),
            ("queue", Self::Queue),
            ("temporary-queue", Self::Queue),
        ];
        known.into_iter().find(|(name, _)| has(capabilities, name)).map_or(Self::None, |(_, hint)| hint)
    }

    /// From the content of the annotation `x-opt-jms-dest`.
    pub(crate) fn of_annotation(content: &[u8]) -> Self {
        match content {
            [0 | 2] => Self::Queue,
            [1 | 3] => Self::Topic,
            _ => Self::None,
        }
    }

    pub(crate) fn queue_arguments(self) -> FieldTable {
        if self == Self::None { FieldTable::new() } else { jms_queue_arguments() }
    }

    /// For a missing queue that a link names.
    pub(crate) fn arguments_on_use(self) -> FieldTable {
        if self == Self::None { FieldTable::new() } else { jms_queue_arguments().with(DECLARED_ON_USE_ARGUMENT, true) }
    }
}

impl Address {
    pub(crate) fn parse(text: &str, hint: Hint) -> Result<Self, Error> {
        Self::try_parse(text, hint).ok_or_else(|| {
            invalid(format!(
                "an address must be /queues/QUEUE, /exchanges/EXCHANGE[/KEY] or a plain name, with percent-encoded parts of \
                 up to 255 bytes, not '{text}'"
            ))
        })
    }

    /// The exchange, and the routing key unless the subject gives it.
    pub(crate) fn route(&self) -> (ShortStr, Option<ShortStr>) {
        match self {
            Self::Queue { name, .. } => (ShortStr::EMPTY, Some(name.clone())),
            Self::Exchange { name, key } => (name.clone(), key.clone()),
            Self::Topic(key) => (topic_exchange(), Some(key.clone())),
        }
    }

    pub(crate) fn is_temporary_queue(&self) -> bool {
        let is_temporary =
            |name: &[u8]| name.starts_with(b"amq.gen-") && !name.starts_with(PERMANENT_NAME_PREFIX.as_bytes());
        matches!(self, Self::Queue { name, .. } if is_temporary(name.as_bytes()))
    }

    /// What must exist for a send. In a transaction, a temporary queue need not.
    pub(crate) fn to_check(&self, is_transacted: bool) -> Self {
        let is_optional: bool = is_transacted && self.is_temporary_queue();
        if is_optional { Self::Exchange { name: ShortStr::EMPTY, key: None } } else { self.clone() }
    }

    fn try_parse(text: &str, hint: Hint) -> Option<Self> {
        let plain = |text: &str| ShortStr::try_from(text).ok();
        // Version 1 escapes only slashes.
        let v1 = |text: &str| plain(&text.replace("%2F", "/"));
        let queue = |name: Option<ShortStr>, creates| Some(Self::Queue { name: name.filter(is_name)?, creates });
        let exchange = |name: Option<ShortStr>, key| Some(Self::Exchange { name: name.filter(is_name)?, key });
        let Some(path) = text.strip_prefix('/') else {
            return if hint == Hint::Topic { plain(text).map(Self::Topic) } else { queue(plain(text), Some(hint)) };
        };
        match path.splitn(4, '/').collect::<Vec<_>>()[..] {
            ["queues", name] => queue(decode(name), None),
            ["exchanges", name] => exchange(decode(name), Some(ShortStr::EMPTY)),
            ["exchanges", name, key] => exchange(decode(name), Some(decode(key)?)),
            ["topics", key] => decode(key).map(Self::Topic),
            ["amq", "queue", name] => queue(v1(name), None),
            ["queue", name] => queue(v1(name), Some(hint)),
            ["queue"] => Some(Self::Exchange { name: ShortStr::EMPTY, key: None }),
            ["exchange", name] => exchange(v1(name), None),
            ["exchange", name, key] => exchange(v1(name), Some(v1(key)?)),
            ["topic", key] => exchange(Some(topic_exchange()), Some(v1(key)?)),
            _ => None,
        }
    }
}

pub(crate) fn of_queue(name: &ShortStr) -> String {
    format!("/queues/{}", encode(name))
}

pub(crate) fn of_topic(key: &ShortStr) -> String {
    format!("/topics/{}", encode(key))
}

pub(crate) fn of_route(exchange: &ShortStr, key: &ShortStr) -> String {
    format!("/exchanges/{}/{}", encode(exchange), encode(key))
}

/// JMS has ten priorities.
pub(crate) fn jms_queue_arguments() -> FieldTable {
    FieldTable::new().with("x-max-priority", 9)
}

pub(crate) fn has(capabilities: &Option<Array<Symbol>>, name: &str) -> bool {
    capabilities.iter().flat_map(|all| all.iter()).any(|capability| capability.as_str() == name)
}

pub(crate) fn encode(segment: &ShortStr) -> impl std::fmt::Display {
    percent_encode(segment.as_bytes(), ESCAPED)
}

/// `None` if the segment is too long.
pub(crate) fn decode(segment: &str) -> Option<ShortStr> {
    ShortStr::new(percent_decode_str(segment).collect())
}

/// In AMQP 0-9-1 an empty name has a special meaning, and some methods strip line endings.
pub(crate) fn is_name(name: &ShortStr) -> bool {
    !name.is_empty() && !name.as_bytes().iter().any(|byte| matches!(byte, b'\r' | b'\n'))
}

pub(crate) fn topic_exchange() -> ShortStr {
    ShortStr::from_static("amq.topic")
}
