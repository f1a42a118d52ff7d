//! Limits on the sizes of requests and responses.

/// The largest table of arguments or properties: what fits into an AMQP frame of the default size.
pub(crate) const MAX_TABLE_BYTES: usize = 120 << 10;

/// Parsed JSON can take ninety times its size in memory. Only payloads and definitions may be larger.
pub(crate) const MAX_OBJECT_BYTES: usize = 256 << 10;

/// Payload bytes in one response. A list of messages ends early once it has this much.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 16 << 20;

/// A page of damaged records ends early once it has this many entries, because a message can be in many queues.
pub(crate) const MAX_DAMAGE_ENTRIES: usize = 10_000;
