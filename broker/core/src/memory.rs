//! The memory that replicated state takes, and the rule by which virtual hosts share it.
//!
//! Memory is estimated from counts and fixed weights. Nothing about it is logged: every replica can count its own state.

use understudy_record::{Binding, ExchangeSpec, ShortStr};

/// A message's entry in one queue: a slot of 24 bytes, and its part of the ring and of the log's index.
pub(crate) const ENTRY_BYTES: u64 = 26;

/// The shared record of a message that is in several queues, in a hash table that is about to grow.
pub(crate) const SHARED_MESSAGE_BYTES: u64 = 80;

/// An entry in a B-tree, such as a retained dead letter, an unordered deadline or a stream's block.
pub(crate) const TREE_ENTRY_BYTES: u64 = 80;

/// The smallest allocations of a non-empty sequence or B-tree.
pub(crate) const COLLECTION_BYTES: u64 = 256;

/// A channel's record of an unacknowledged delivery.
pub(crate) const DELIVERY_BYTES: u64 = 64;

/// An empty queue, with what the primary and the management API keep for it.
pub(crate) const QUEUE_BYTES: u64 = 2048;

/// A consumer offset that a stream stores, with the longest name.
pub(crate) const OFFSET_BYTES: u64 = 384;

pub(crate) const EXCHANGE_BYTES: u64 = 1024;
const BINDING_BYTES: u64 = 360;

/// A node of a topic exchange's trie. Patterns with a common prefix share nodes, and take less.
const TOPIC_WORD_BYTES: u64 = 180;

/// A binding's arguments are also kept parsed, as header terms or as a selector.
const PARSED_ARGUMENTS_FACTOR: u64 = 16;

/// Arguments count twice beyond this size, because a long selector can compile to one operation per byte.
const SHORT_ARGUMENTS_BYTES: usize = 256;

/// A virtual host may grow until it holds this many times what is still free. One virtual host then gets 80% of a pool, and
/// two get 44% each, so a further one always finds room.
pub(crate) const SHARE_FACTOR: u64 = 4;

/// The estimated memory of a virtual host, in bytes. Message bodies are cached separately, and are not included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// The entries of queued, delayed and retained messages, and of streams.
    pub messages: u64,
    pub queues: u64,
    pub exchanges: u64,
    pub bindings: u64,
    /// Deduplication keys.
    pub keys: u64,
    /// Prepared XA branches.
    pub branches: u64,
    /// Open transactions, which are not replicated.
    pub transactions: u64,
    /// The bodies and properties in its queues and streams. They are on disk, so this is not one of the [parts](Self::parts).
    pub stored: u64,
    /// The names, arguments and annotations within the parts, which a checkpoint holds at their full size.
    pub verbatim: u64,
}

impl MemoryUse {
    /// The sum for the replicated state.
    pub fn state(&self) -> u64 {
        self.messages + self.topology() + self.keys + self.branches
    }

    /// An upper estimate of the state's size in a checkpoint.
    pub fn checkpoint_bytes(&self) -> u64 {
        (self.messages + self.keys + self.branches) / 2 + self.topology() / 4 + self.verbatim - self.verbatim / 4
    }

    /// Each use of memory with its name.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let Self { messages, queues, exchanges, bindings, keys, branches, transactions, stored: _, verbatim: _ } =
            *self;
        let names = ["messages", "queues", "exchanges", "bindings", "keys", "branches", "transactions"];
        names.into_iter().zip([messages, queues, exchanges, bindings, keys, branches, transactions])
    }

    pub(crate) fn topology(&self) -> u64 {
        self.queues + self.exchanges + self.bindings
    }

    pub(crate) fn only_topology(&self) -> Self {
        Self { queues: self.queues, exchanges: self.exchanges, bindings: self.bindings, ..Self::default() }
    }

    /// The reason for a block or a refusal at the virtual host's share.
    pub(crate) fn explain(&self, vhost: &ShortStr) -> String {
        format!("vhost '{vhost}' is low on memory: it holds {}, or raise the memory limit", self.largest_part())
    }

    /// Names the largest part of the state, and how to free it.
    pub(crate) fn largest_part(&self) -> String {
        let parts = [
            (self.messages, "queued messages; consume or purge them"),
            (self.queues, "queues; delete unused ones"),
            (self.exchanges, "exchanges; delete unused ones"),
            (self.bindings, "bindings; remove unused ones"),
            (self.keys, "deduplication keys; use smaller caches"),
            (self.branches, "prepared XA branches; decide them"),
        ];
        let (bytes, what) = parts.into_iter().max().unwrap_or_default();
        let megabytes: f64 = bytes as f64 / 1e6;
        format!("{megabytes:.1} MB for {what}")
    }
}

/// A virtual host whose publishers must wait, because it has used its share of memory or reached a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VhostBlock {
    /// The cause and the remedy, as of the start of the block.
    pub reason: String,
    /// Whether consumers may still publish, so that they can finish and acknowledge their deliveries.
    pub admits_workers: bool,
}

/// Whether a virtual host may hold `held` of a pool while all of them together hold `total`. `alone` is the most that it
/// could hold if no other used the pool.
pub(crate) fn is_within_share(held: u64, total: u64, alone: u64) -> bool {
    held <= (alone + alone / SHARE_FACTOR).saturating_sub(total) * SHARE_FACTOR
}

pub(crate) fn exchange_bytes(spec: &ExchangeSpec) -> u64 {
    EXCHANGE_BYTES + (spec.name.as_bytes().len() + spec.arguments.len()) as u64
}

pub(crate) fn binding_bytes(binding: &Binding, is_topic: bool) -> u64 {
    let key: &[u8] = binding.routing_key.as_bytes();
    let words: usize = if is_topic { key.split(|byte| *byte == b'.').count() } else { 0 };
    let long: usize = binding.arguments.len().saturating_sub(SHORT_ARGUMENTS_BYTES);
    let arguments: u64 = (binding.arguments.len() + long) as u64 * PARSED_ARGUMENTS_FACTOR;
    BINDING_BYTES + key.len() as u64 + words as u64 * TOPIC_WORD_BYTES + arguments
}
