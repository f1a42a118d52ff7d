//! The placement of virtual hosts in a group, and the steps by which one moves between two sets.
//!
//! A move is a two-phase commit that the source decides. The source copies the virtual host while it serves it, closes its
//! connections, and copies the rest and its sessions. The target logs that its copy is complete, the source logs its seal, and the target begins
//! to serve. Any failure before the seal starts a new attempt under a higher generation. After the seal, only the activation
//! is repeated.

use std::sync::Arc;

use understudy_record::{Index, Message, PartRef, QueueId, Record, ShortStr, VhostPlacement};

/// Where the group's catalog says that a virtual host is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignment {
    Here,
    Set(ShortStr),
    Spread,
    /// Spread, and this set sends its clients to the named one.
    Draining(ShortStr),
    Deleting,
}

/// What this set has of one virtual host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    pub name: ShortStr,
    pub placement: Option<VhostPlacement>,
    /// It has no queues, and only the built-in exchanges.
    pub is_empty: bool,
    pub queues: u64,
    /// Including unacknowledged and delayed ones.
    pub messages: u64,
    pub bytes: u64,
    pub connections: u64,
}

/// The move of which this set is the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    pub vhost: ShortStr,
    pub to: ShortStr,
    pub phase: MovePhase,
    /// In the current attempt.
    pub bytes_copied: u64,
    pub bytes_left: u64,
    /// On this primary.
    pub attempts: u64,
    /// Why the last attempt failed.
    pub problem: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MovePhase {
    Copying,
    Paused,
    Sealed,
}

/// One step of an attempt. `T` is [`TransferItem`] at the source, and [`TransferRecord`] once the log has been read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferStep<T> {
    Begin,
    Records(Vec<T>),
    /// The copy is complete if its queues have these numbers of messages.
    Finish(Vec<(QueueId, u64)>),
    /// The source has sealed the virtual host.
    Activate,
}

/// A change to the copy. Queues, messages and parts have the source's IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferRecord {
    /// The ID of what the record creates, if anything.
    pub index: Index,
    /// The deadline of a published message, in Unix milliseconds, or 0. With an empty [`Record::Marks`], it is the expiry of
    /// the deduplication key of the message `index`, which follows.
    pub expires_ms: u64,
    pub record: Record,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferItem {
    Record(Box<TransferRecord>),
    Message {
        queue: QueueId,
        index: Index,
        expires_ms: u64,
        /// `None` if it has to be read from the log. If the log no longer has it, it has left its queue and is skipped.
        message: Option<Arc<Message>>,
        /// Holding this list keeps the parts in the log.
        parts: Option<Arc<[PartRef]>>,
    },
}

impl From<Record> for TransferItem {
    fn from(record: Record) -> Self {
        Self::Record(Box::new(TransferRecord { index: Index(0), expires_ms: 0, record }))
    }
}

/// Ties an answer to the step that it is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferTicket {
    pub generation: u64,
    pub(crate) step: u64,
}

/// A step for the caller to send, at most once, when the log up to its end is confirmable.
#[derive(Clone, Debug)]
pub struct OutgoingTransfer {
    pub vhost: ShortStr,
    pub to: ShortStr,
    pub ticket: TransferTicket,
    pub step: TransferStep<TransferItem>,
    /// The clients are closed, and are served again if this attempt fails.
    pub is_paused: bool,
}

/// The target's answer to a step, or why there is none.
pub type TransferAnswer = (TransferTicket, Result<(), String>);

/// A step as the target receives it. It is answered when the log up to its end is confirmable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferRequest {
    pub vhost: ShortStr,
    pub from: ShortStr,
    pub generation: u64,
    pub step: TransferStep<TransferRecord>,
}
