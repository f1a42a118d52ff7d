//! Errors from applying a record or snapshot piece.

use understudy_record::{Index, QueueId, ShortStr, VhostId};

/// A record or snapshot piece does not fit this replica's state. The replica has diverged and needs a full resync.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("got record {found}, but record {expected} is next")]
    OutOfOrder { expected: Index, found: Index },
    #[error("record {index} names queue {queue}, which does not exist on this replica")]
    UnknownQueue { index: Index, queue: QueueId },
    #[error("record {index} names exchange {name}, which does not exist on this replica")]
    UnknownExchange { index: Index, name: ShortStr },
    #[error("record {index} declares {name}, which already exists on this replica")]
    Exists { index: Index, name: ShortStr },
    #[error("record {index} adds an existing binding, or removes a missing one, at exchange {source_exchange}")]
    Binding { index: Index, source_exchange: ShortStr },
    #[error("record {index} names virtual host {vhost}, which does not exist on this replica")]
    UnknownVhost { index: Index, vhost: VhostId },
    #[error("record {index} names user {user} or one of its permissions, which does not exist on this replica")]
    UnknownUser { index: Index, user: ShortStr },
    #[error("record {index} names policy {name}, which does not exist on this replica")]
    UnknownPolicy { index: Index, name: ShortStr },
    #[error("record {index} names session {session}, which does not exist on this replica")]
    UnknownSession { index: Index, session: Index },
    #[error("record {index} is of a kind that cannot belong to a virtual host")]
    NotInVhost { index: Index },
    #[error("record {index} lists its target queues, or its message's parts, out of order or twice")]
    Targets { index: Index },
    #[error("record {index} names part {part}, which is missing, is already claimed, or has another length")]
    UnknownPart { index: Index, part: Index },
    #[error("record {index} commits {expected} staged messages, but {found} are staged")]
    Staged { index: Index, expected: u32, found: usize },
    #[error("record {index} is between a transaction's messages and its decision")]
    AmidTransaction { index: Index },
    #[error("a snapshot piece arrived out of order: {what}")]
    Base { what: &'static str },
}
