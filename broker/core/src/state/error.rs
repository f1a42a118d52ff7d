//! Why a record or snapshot piece cannot be applied.

use understudy_record::{Index, QueueId, ShortStr, VhostId};

/// A record that does not fit what this replica has: it has diverged and must start over from its primary.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("record {found} where {expected} is next")]
    OutOfOrder { expected: Index, found: Index },
    #[error("record {index} names queue {queue}, which does not exist here")]
    UnknownQueue { index: Index, queue: QueueId },
    #[error("record {index} names exchange {name}, which does not exist here")]
    UnknownExchange { index: Index, name: ShortStr },
    #[error("record {index} declares {name}, which exists here")]
    Exists { index: Index, name: ShortStr },
    #[error("record {index} binds what is bound, or unbinds what is not, at exchange {source_exchange}")]
    Binding { index: Index, source_exchange: ShortStr },
    #[error("record {index} names virtual host {vhost}, which does not exist here")]
    UnknownVhost { index: Index, vhost: VhostId },
    #[error("record {index} names user {user}, or what one may do, which does not exist here")]
    UnknownUser { index: Index, user: ShortStr },
    #[error("record {index} names policy {name}, which does not exist here")]
    UnknownPolicy { index: Index, name: ShortStr },
    #[error("record {index} is of no kind that stands in a virtual host")]
    NotInVhost { index: Index },
    #[error("record {index} lists its target queues, or its message's parts, out of order or twice")]
    Targets { index: Index },
    #[error("record {index} names part {part}, which is not here, is claimed, or has another length")]
    UnknownPart { index: Index, part: Index },
    #[error("record {index} decides over {expected} staged messages where {found} are")]
    Staged { index: Index, expected: u32, found: usize },
    #[error("record {index} stands between a transaction's messages and its decision")]
    AmidTransaction { index: Index },
    #[error("a piece of a sync point came out of place: {what}")]
    Base { what: &'static str },
}
