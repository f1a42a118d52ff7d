//! What a queue's arguments and policies make of it, read from them once, and again when policies change.

use bytes::Bytes;
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::ShortStr;

use crate::arguments::{
    self, AT_LEAST_ONCE, CONSUMER_TIMEOUT, DEAD_LETTER_EXCHANGE, DEAD_LETTER_ROUTING_KEY, DEAD_LETTER_STRATEGY,
    DELIVERY_LIMIT, EXPIRES, MAX_LENGTH, MAX_LENGTH_BYTES, MAX_PRIORITY, MESSAGE_TTL, OVERFLOW, Overflow,
    SINGLE_ACTIVE_CONSUMER,
};
use crate::policy::keys;
use crate::policy::selection::{Settings, Target};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueRules {
    pub(crate) limits: Option<Limits>,
    pub(crate) dead_letter: Option<Box<DeadLetterTo>>,
    /// The dead-letter strategy is `at-least-once`. See [`Self::dead_letters_at_least_once`] for whether it takes effect.
    pub(crate) asks_at_least_once: bool,
    /// Also where there is no limit.
    overflow: Overflow,
    /// A message that came back more often leaves the queue. `None` unless somebody asks for a limit, as before RabbitMQ 4.
    pub(crate) delivery_limit: Option<u32>,
    /// Of its consumers one gets messages, until it goes.
    pub(crate) single_active_consumer: bool,
    /// How long a message stays, in milliseconds, unless it says less.
    pub(crate) message_ttl: Option<u64>,
    /// The highest priority that messages have here; 0: they have none.
    pub(crate) max_priority: u8,
    /// How long a channel may hold a delivery, in milliseconds.
    pub(crate) consumer_timeout: Option<u64>,
    /// How long the queue is there without being used, in milliseconds.
    pub(crate) expires: Option<u64>,
    /// Declared as a quorum queue.
    pub(crate) is_quorum: bool,
}

/// Where messages go that leave a queue without having been consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeadLetterTo {
    pub(crate) exchange: ShortStr,
    /// `None`: the message's own keys.
    pub(crate) routing_key: Option<ShortStr>,
}

impl QueueRules {
    /// `arguments`: of a queue, checked. See [`crate::policy`] for what counts where both say something.
    pub(crate) fn of(arguments: &Bytes, settings: Settings<'_>) -> Self {
        if arguments.is_empty() && settings.is_empty() {
            return Self::default();
        }
        let Some(table) = arguments::decode(arguments) else { return Self::default() };
        let number = |name| table.get(name).and_then(FieldValue::as_int).and_then(|value| u64::try_from(value).ok());
        let least = |name, key| number(name).into_iter().chain(settings.number(key)).min();
        let flag = |name| table.get(name).and_then(FieldValue::as_bool).unwrap_or(false);
        let by_policy = Target::of_queue(&table) == Target::Quorum;
        let own = table.get(OVERFLOW).and_then(FieldValue::as_str);
        let set = settings.text(keys::OVERFLOW);
        let overflow = if by_policy { set.or(own) } else { own.or(set) }.and_then(Overflow::from_name);
        let exchange = text(&table, DEAD_LETTER_EXCHANGE).or_else(|| kept(settings, keys::DEAD_LETTER_EXCHANGE));
        let routing_key =
            text(&table, DEAD_LETTER_ROUTING_KEY).or_else(|| kept(settings, keys::DEAD_LETTER_ROUTING_KEY));
        // Negative ones say that there is none, and are not among these.
        let delivery_limit = least(DELIVERY_LIMIT, keys::DELIVERY_LIMIT);
        let (length, bytes) = (least(MAX_LENGTH, keys::MAX_LENGTH), least(MAX_LENGTH_BYTES, keys::MAX_LENGTH_BYTES));
        let timeouts = number(CONSUMER_TIMEOUT).into_iter().chain(settings.number(keys::CONSUMER_TIMEOUT));
        let strategy = table.get(DEAD_LETTER_STRATEGY).and_then(FieldValue::as_str);
        let overflow = overflow.unwrap_or_default();
        Self {
            limits: Limits::new(length, bytes, overflow),
            asks_at_least_once: strategy.or(settings.text(keys::DEAD_LETTER_STRATEGY)) == Some(AT_LEAST_ONCE),
            overflow,
            dead_letter: exchange.map(|exchange| Box::new(DeadLetterTo { exchange, routing_key })),
            delivery_limit: delivery_limit.map(|limit| u32::try_from(limit).unwrap_or(u32::MAX)),
            single_active_consumer: flag(SINGLE_ACTIVE_CONSUMER),
            is_quorum: by_policy,
            consumer_timeout: timeouts.filter(|timeout| *timeout > 0).min(),
            message_ttl: least(MESSAGE_TTL, keys::MESSAGE_TTL),
            max_priority: number(MAX_PRIORITY).map_or(0, |most| u8::try_from(most).unwrap_or(u8::MAX)),
            expires: least(EXPIRES, keys::EXPIRES),
        }
    }

    /// As in RabbitMQ, not with `drop-head`: retained letters could then grow beyond any length limit.
    pub(crate) fn dead_letters_at_least_once(&self) -> bool {
        self.asks_at_least_once && self.dead_letter.is_some() && self.overflow != Overflow::DropHead
    }
}

fn kept(settings: Settings<'_>, key: &str) -> Option<ShortStr> {
    settings.text(key).and_then(|text| ShortStr::try_from(text).ok())
}

/// It is kept as long as the queue: not with the buffer that the arguments came in.
fn text(table: &FieldTable, name: &str) -> Option<ShortStr> {
    table.get(name).and_then(FieldValue::as_str).and_then(|text| ShortStr::try_from(text).ok())
}

/// Of one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Messages that are ready.
    messages: u64,
    /// Their bodies, in bytes.
    pub(super) bytes: u64,
    pub(super) overflow: Overflow,
}

impl Limits {
    /// `None`: there is no limit.
    pub(crate) fn new(messages: Option<u64>, bytes: Option<u64>, overflow: Overflow) -> Option<Self> {
        messages.or(bytes)?;
        Some(Self { messages: messages.unwrap_or(u64::MAX), bytes: bytes.unwrap_or(u64::MAX), overflow })
    }

    /// What is refused goes where dead letters go.
    pub(crate) fn dead_letters_refused(self) -> bool {
        self.overflow == Overflow::RejectPublishAndDeadLetter
    }

    pub(crate) fn are_passed(self, messages: u64, bytes: u64) -> bool {
        messages > self.messages || bytes > self.bytes
    }
}
