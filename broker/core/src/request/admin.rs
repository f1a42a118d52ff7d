//! The operations that administrators and the broker's own tasks ask of a primary.

use understudy_record::branch::{Decision, Xid};
use understudy_record::{Index, ShortStr};

use crate::admin_command::AdminCommand;
use crate::group_repair::GroupRepair;
use crate::spread::SpreadObject;

/// The successor of [`AdminCommand`], which converts into it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminRequest {
    /// An operation that has its own variant in [`AdminCommand`]. Only the conversion creates this.
    #[non_exhaustive]
    Command { command: AdminCommand },
    /// Stops or resumes the deliveries of a queue, or of this set's fragment of it.
    PauseQueue { vhost: ShortStr, queue: ShortStr, pauses: bool },
    /// Decides a prepared branch of `user` heuristically or, without a decision, forgets such a decision.
    ResolveBranch { vhost: ShortStr, user: ShortStr, xid: Xid, decision: Option<Decision> },
    /// Closes all of a user's connections with code 320 and this text. None of its sessions can resume, even if it has not
    /// reached this primary yet.
    DisconnectUser { user: ShortStr, reason: String },
    /// A step of a set's recovery from a loss of data.
    RepairGroup(GroupRepair),
    /// Removes an object of a spread virtual host from this set, if it has it.
    RemoveSpreadObject(SpreadObject),
    /// Purges up to [`MESSAGES_PER_SLICE`](crate::bounds::MESSAGES_PER_SLICE) messages from this set's fragment of a queue.
    PurgeFragment(SpreadObject),
    /// Purges one slice of the messages up to this index that wait for no consumer: the delayed messages of an exchange, or
    /// the retained dead letters of a queue. Changes nothing once none is left.
    PurgeWaiting { vhost: ShortStr, name: ShortStr, is_exchange: bool, up_to: Index },
    /// Ends the delay of those of these messages that wait for a retry.
    RetryNow { vhost: ShortStr, queue: ShortStr, messages: Vec<Index> },
    /// Removes the messages that need these records, at most [`RECORDS_PER_LOOKUP`](crate::RECORDS_PER_LOOKUP), from all
    /// queues. The caller has found the records unreadable.
    GiveUp { records: Vec<Index> },
}

impl AdminRequest {
    pub(crate) fn sets_quota(&self) -> bool {
        matches!(self, Self::Command { command: AdminCommand::SetParameter { parameter, .. } } if parameter.is_quota())
    }
}
