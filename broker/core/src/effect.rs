//! The core's outputs. An effect that depends on a record is emitted only after that record is committed.

use std::sync::Arc;

use understudy_protocol::{ChannelId, DeliveryId, DeliveryTag, ReplyCode};
use understudy_record::{Index, Message, Outcome, PartRef, QueueId, SessionId, ShortStr};

use crate::command::ConnectionId;

/// Output for one connection. Effects must be sent in order.
#[derive(Clone, Debug)]
pub struct Effect {
    pub connection: ConnectionId,
    pub channel: ChannelId,
    pub kind: EffectKind,
}

#[derive(Clone, Debug)]
pub enum EffectKind {
    ExchangeDeclareOk,
    ExchangeDeleteOk,
    ExchangeBindOk,
    ExchangeUnbindOk,
    QueueDeclareOk {
        name: ShortStr,
        message_count: u32,
        consumer_count: u32,
    },
    QueueBindOk,
    QueueUnbindOk,
    QueuePurgeOk {
        message_count: u32,
    },
    QueueDeleteOk {
        message_count: u32,
    },
    BasicQosOk,
    BasicConsumeOk {
        consumer_tag: ShortStr,
    },
    BasicCancelOk {
        consumer_tag: ShortStr,
    },
    /// The broker cancels a consumer whose queue was deleted. Sent only to clients that declared
    /// `consumer_cancel_notify`.
    BasicCancel {
        consumer_tag: ShortStr,
    },
    BasicDeliver {
        consumer_tag: ShortStr,
        delivery_tag: DeliveryTag,
        redelivered: bool,
        /// How often the message was requeued, according to the log.
        delivery_count: u32,
        message: Arc<Message>,
    },
    BasicGetOk {
        delivery_tag: DeliveryTag,
        redelivered: bool,
        /// As in [`Self::BasicDeliver`].
        delivery_count: u32,
        message_count: u32,
        message: Arc<Message>,
    },
    BasicGetEmpty,
    /// Returns a mandatory message that reached no queue (312). It precedes the publish's ack.
    BasicReturn {
        code: ReplyCode,
        text: String,
        message: Arc<Message>,
    },
    BasicRecoverOk,
    ConfirmSelectOk,
    TxSelectOk,
    /// The transaction is committed, and meets the same condition as a publisher confirm.
    TxCommitOk,
    TxRollbackOk,
    /// A publisher confirm. With `multiple`, it covers every publish of the channel up to `delivery_tag`.
    PublisherAck {
        delivery_tag: DeliveryTag,
        multiple: bool,
    },
    PublisherNack {
        delivery_tag: DeliveryTag,
        multiple: bool,
    },
    /// A soft error. The core has removed the channel, and ignores its commands until the next `ChannelOpen`. If the
    /// client is closing the channel, send the error together with `close-ok`.
    CloseChannel {
        error: AmqpError,
    },
    /// A hard error. The core has removed the connection's channels and ignores its further commands.
    CloseConnection {
        error: AmqpError,
    },
    Session(SessionEffect),
}

/// What a resumable session gets in place of confirms, returns and channel errors. All but the last use channel 0.
#[derive(Clone, Debug)]
pub enum SessionEffect {
    /// Follows the outcomes that the client has missed. Its commands up to `sequence` have taken effect.
    Attached { session: SessionId, sequence: u64 },
    /// Precedes the [`Self::Done`] that covers its command.
    Outcome { number: u64, outcome: Box<Outcome> },
    /// The commands up to `committed` need not be repeated, and those up to `confirmed` may be confirmed.
    Done { committed: u64, confirmed: u64 },
    /// Identifies the channel's next `basic.deliver` or, with `is_get`, its next `basic.get-ok`. With `is_get` before a
    /// `basic.consume-ok`, the index is the consumer's encoded [`ConsumerTicket`](understudy_protocol::ConsumerTicket).
    Delivery { id: DeliveryId, is_get: bool },
}

/// The reason a channel or connection is closed. `class` and `method` identify the offending command, or are 0.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct AmqpError {
    pub code: ReplyCode,
    /// RabbitMQ's wording, starting with the code's name: `NOT_FOUND - no queue 'x' in vhost '/'`.
    pub text: String,
    pub class: u16,
    pub method: u16,
}

pub(crate) const REPLACED: &str = "the session continues on another connection";

impl AmqpError {
    /// Whether the connection is closed because its session has been resumed on another one.
    pub fn is_replacement(&self) -> bool {
        self.code == ReplyCode::ConnectionForced && self.text.ends_with(REPLACED)
    }
}

/// The outputs of one step. The caller drains them.
#[derive(Debug, Default)]
pub struct Outputs {
    /// New records in index order, already applied to the primary's own state.
    pub records: Vec<(Index, understudy_record::Record)>,
    pub effects: Vec<Effect>,
    /// Requests for messages from the log. Answer each with [`crate::Core::handle_loaded`].
    pub loads: Vec<Load>,
    /// Requests for parts of large messages. Answer each with [`crate::Core::handle_part_loaded`].
    pub part_loads: Vec<PartLoad>,
}

/// A request to read messages from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    /// Names the answer. It is no queue's ID if the messages belong to several streams.
    pub queue: QueueId,
    /// Ascending, at most [`crate::LOAD_MESSAGES`], all committed.
    pub indexes: Vec<Index>,
}

/// A request to read one part of a large message from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartLoad {
    /// The queue that needs the part for a dead letter or a move.
    pub queue: QueueId,
    pub part: PartRef,
}

/// The result of [`crate::Core::await_close`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseOutcome {
    /// Everything the client sent before the close is committed: send `close-ok`.
    Committed(ConnectionId, ChannelId),
    /// It was not committed within [`crate::CLOSE_TIMEOUT`]: end the connection without `close-ok`.
    TimedOut(ConnectionId),
}
