//! Exchanges, queues and bindings, as records and snapshots declare them. `fields.rs` has their encoding.

use bytes::Bytes;

use crate::{QueueId, ShortStr};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExchangeSpec {
    pub name: ShortStr,
    pub kind: ExchangeKind,
    pub durable: bool,
    pub auto_delete: bool,
    pub internal: bool,
    pub replicate: Replicate,
    /// Whether it drops duplicates. The record states this explicitly, because builds before cluster version 3 stored
    /// the arguments that request deduplication but ignored them.
    pub deduplicates: bool,
    /// An encoded AMQP table, without its length.
    pub arguments: Bytes,
}

/// The table entry that begins the stored arguments of an [`ExchangeKind::MODULUS_HASH`] exchange.
const MODULUS_HASH_MARK: &[u8] = b"\x19x-understudy-modulus-hasht\x01";

/// How much of a queue or exchange is replicated. Fixed when it is declared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Replicate {
    #[default]
    All,
    /// A queue and its bindings, but not its messages: a primary with another store empties it. An exchange in full.
    Configuration,
    /// Only the declaration, so that a primary with another store can delete the object.
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExchangeKind {
    Direct,
    Fanout,
    Topic,
    Headers,
    /// A fanout exchange that drops duplicates.
    MessageDeduplication,
    /// Routes each message to one destination, chosen by a hash. Binding keys are weights.
    ConsistentHash,
    /// Holds messages for their delay, and then routes them as the kind in its arguments. Its declaration also creates
    /// the internal queue that holds them, whose ID is the record's index. Its deletion deletes that queue.
    DelayedMessage,
}

impl ExchangeKind {
    /// The name of a type that is stored as [`Self::ConsistentHash`] with a mark in its arguments. It ignores binding keys.
    pub const MODULUS_HASH: &str = "x-modulus-hash";

    pub const ALL: &[Self] = &[
        Self::Direct,
        Self::Fanout,
        Self::Topic,
        Self::Headers,
        Self::MessageDeduplication,
        Self::ConsistentHash,
        Self::DelayedMessage,
    ];

    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name().as_bytes() == name)
    }

    /// The kind and the arguments to store for a declaration. `None` if the type is unknown.
    pub fn of_declaration(name: &[u8], arguments: &Bytes) -> Option<(Self, Bytes)> {
        match name == Self::MODULUS_HASH.as_bytes() {
            true => Some((Self::ConsistentHash, [MODULUS_HASH_MARK, arguments].concat().into())),
            false => Some((Self::from_name(name)?, arguments.clone())),
        }
    }

    /// The reverse of [`Self::of_declaration`]: the type's name and the arguments that were declared.
    pub fn declaration(self, arguments: &Bytes) -> (&'static str, Bytes) {
        match self.is_modulus_hash(arguments) {
            true => (Self::MODULUS_HASH, arguments.slice(MODULUS_HASH_MARK.len()..)),
            false => (self.name(), arguments.clone()),
        }
    }

    pub fn is_modulus_hash(self, arguments: &[u8]) -> bool {
        self == Self::ConsistentHash && arguments.starts_with(MODULUS_HASH_MARK)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
            Self::MessageDeduplication => "x-message-deduplication",
            Self::ConsistentHash => "x-consistent-hash",
            Self::DelayedMessage => "x-delayed-message",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSpec {
    pub name: ShortStr,
    pub durable: bool,
    /// Whether one connection owns it. A new primary deletes it, unless a session owns it.
    pub exclusive: bool,
    pub auto_delete: bool,
    pub replicate: Replicate,
    /// See [`ExchangeSpec::deduplicates`].
    pub deduplicates: bool,
    /// An encoded AMQP table, without its length.
    pub arguments: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Binding {
    pub source: ShortStr,
    pub destination: Destination,
    pub routing_key: ShortStr,
    /// An encoded AMQP table, without its length.
    pub arguments: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Destination {
    Queue(QueueId),
    Exchange(ShortStr),
}
