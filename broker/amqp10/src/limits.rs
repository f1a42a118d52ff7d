//! The limits that `docs/amqp-1-0.md` lists.

pub(crate) use understudy_selector::encoding::MAX_DEPTH;

/// The largest frame that a client may send, as in AMQP 0-9-1.
pub(crate) const MAX_FRAME_BYTES: u32 = 128 << 10;

/// The parts in which a large message is passed to the broker. A sender has about three of them in memory.
pub(crate) const PART_BYTES: usize = 256 << 10;

/// Sessions per connection. JMS applications use one for each listener thread.
pub(crate) const MAX_SESSIONS: u16 = 1024;

/// Links per connection. Each costs memory here and in the core.
pub(crate) const MAX_LINKS: usize = 4096;

/// Handles per session and per connection. A link beyond [`MAX_LINKS`] needs one for its refusal, until the client detaches it.
pub(crate) const MAX_HANDLES: u32 = 2 * MAX_LINKS as u32;

/// A message's sections other than the body. They are stored twice, as they are and converted.
pub(crate) const MAX_METADATA_BYTES: usize = 48 << 10;

/// The converted properties. They must fit into one AMQP 0-9-1 frame, together with a later dead-letter history.
pub(crate) const MAX_PROPERTIES_BYTES: usize = 112 << 10;

/// A request to `/management`, to `/$xa` or to a transaction coordinator. Even converted, it fits into one AMQP 0-9-1 frame.
pub(crate) const MAX_REQUEST_BYTES: u64 = 32 << 10;

/// A source's stream filters, as consumer arguments. They must fit into one AMQP 0-9-1 frame, together with a selector.
pub(crate) const MAX_STREAM_FILTER_BYTES: usize = 32 << 10;

/// Open transactions per session. JMS needs two, because it declares the next one with the discharge.
pub(crate) const MAX_TRANSACTIONS: usize = 16;

/// The broker's limit for the bodies of up to 1 MiB in one transaction. Beyond it, keeping them is useless.
pub(crate) const MAX_TRANSACTION_BYTES: usize = 64 << 20;

/// The messages of a connection's open transactions, apart from the last one.
pub(crate) const MAX_OPEN_BYTES: usize = MAX_HELD_BYTES as usize;

/// The largest commit while publishers are blocked. A larger one would not pass in transit, and would stop its connection.
pub(crate) const MAX_BLOCKED_COMMIT_BYTES: usize = 16 << 20;

/// Unanswered XA requests per session. They run one at a time, so more would gain nothing.
pub(crate) const MAX_XA_REQUESTS: usize = 16;

/// Management responses that wait for credit, per session.
pub(crate) const MAX_RESPONSES: usize = 256;

/// Input that waits for a job, or deliveries that wait for a session window or credit. Above this, their source is paused.
pub(crate) const BACKLOG_BYTES: usize = 16 << 20;

/// Everything that the translator holds, in addition to two messages of the largest size.
pub(crate) const MAX_HELD_BYTES: u64 = 128 << 20;
