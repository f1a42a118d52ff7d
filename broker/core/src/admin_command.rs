//! Administrative commands and their refusals.

use bytes::Bytes;
use understudy_record::branch::{Decision, Xid};
use understudy_record::{
    ExchangeKind, Index, ParameterSpec, PasswordHash, Permission, PolicySpec, QueueType, ShortStr, TopicPermission,
    UserSpec, VhostSpec,
};

use crate::arguments;
use crate::command::ConnectionId;
use crate::definitions::BindingDefinition;
use crate::group_repair::GroupRepair;
use crate::policy::keys::{check_max_age, keys_without_effect};
use crate::spread_object::SpreadObject;
use crate::transfer::Assignment;
use crate::unenforced::{exchange_arguments_without_effect, queue_arguments_without_effect, without_effect};

/// What administrators and the broker's own tasks ask of a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// An existing virtual host is left unchanged. It counts as a match if its description and tags equal these, or if
    /// none are given.
    AddVhost(VhostSpec),
    DeleteVhost {
        name: ShortStr,
    },
    /// Refused if the user exists.
    AddUser(UserSpec),
    /// Creates or replaces the user.
    PutUser(UserSpec),
    SetPassword {
        user: ShortStr,
        password: PasswordHash,
    },
    SetTags {
        user: ShortStr,
        tags: Vec<ShortStr>,
    },
    DeleteUser {
        name: ShortStr,
    },
    SetPermission {
        user: ShortStr,
        vhost: ShortStr,
        permission: Permission,
    },
    ClearPermission {
        user: ShortStr,
        vhost: ShortStr,
    },
    SetTopicPermission {
        user: ShortStr,
        vhost: ShortStr,
        exchange: ShortStr,
        permission: TopicPermission,
    },
    /// Without an exchange, clears all of the user's topic permissions in the virtual host.
    ClearTopicPermission {
        user: ShortStr,
        vhost: ShortStr,
        exchange: Option<ShortStr>,
    },
    /// A `value` of `None` removes the limit.
    SetLimit {
        of: LimitOf,
        limit: Limit,
        value: Option<u64>,
    },
    /// Replaces any policy of the same name. `operator`, here and in `ClearPolicy`, selects the operator policies.
    SetPolicy {
        vhost: ShortStr,
        operator: bool,
        policy: PolicySpec,
    },
    ClearPolicy {
        vhost: ShortStr,
        operator: bool,
        name: ShortStr,
    },
    DeclareExchange {
        vhost: ShortStr,
        name: ShortStr,
        kind: ExchangeKind,
        durable: bool,
        auto_delete: bool,
        internal: bool,
        arguments: Bytes,
    },
    DeclareQueue {
        vhost: ShortStr,
        name: ShortStr,
        durable: bool,
        auto_delete: bool,
        arguments: Bytes,
    },
    Bind(BindingDefinition),
    /// Applies to queues that are created from then on.
    SetDefaultQueueType {
        vhost: ShortStr,
        queue_type: QueueType,
    },
    /// `value` is JSON text. An empty one removes the parameter.
    SetGlobalParameter {
        name: ShortStr,
        value: String,
    },
    /// Replaces the description and tags of an existing virtual host.
    DescribeVhost(VhostSpec),
    /// Adds or replaces a runtime parameter, or removes it if the value is empty. The caller validates the value. A replaced
    /// parameter keeps its origin.
    SetParameter {
        vhost: ShortStr,
        parameter: ParameterSpec,
    },
    /// Closes a client's connection with code 320 and this text, and ends its session. It may be closed already.
    CloseConnection {
        id: ConnectionId,
        reason: String,
    },
    /// Stores JSON text about the group. While there is one, a virtual host without a placement refuses clients. An empty text
    /// leaves the group: copies of unfinished moves are discarded, and this cluster serves all its virtual hosts.
    SetGroup {
        state: String,
    },
    /// Applies an entry of the cluster map. A stale one changes nothing, and none discards an owner's messages.
    Assign {
        vhost: ShortStr,
        generation: u64,
        to: Assignment,
    },
    /// Starts to move a virtual host that this set owns.
    MoveVhost {
        vhost: ShortStr,
        to: ShortStr,
    },
    /// Refused once the virtual host is sealed.
    CancelMove {
        vhost: ShortStr,
    },
    /// Spreads an empty virtual host that this set owns over all sets.
    SpreadVhost {
        vhost: ShortStr,
    },
    /// Stops or resumes the deliveries of a queue, or of this set's fragment of it.
    PauseQueue {
        vhost: ShortStr,
        queue: ShortStr,
        pauses: bool,
    },
    /// Decides a prepared branch of `user` heuristically or, without a decision, forgets such a decision.
    ResolveBranch {
        vhost: ShortStr,
        user: ShortStr,
        xid: Xid,
        decision: Option<Decision>,
    },
    /// Closes all of a user's connections with code 320 and this text. None of its sessions can resume, even if it has not
    /// reached this primary yet.
    DisconnectUser {
        user: ShortStr,
        reason: String,
    },
    /// A step of a set's recovery from a loss of data.
    RepairGroup(GroupRepair),
    /// Removes an object of a spread virtual host from this set, if it has it.
    RemoveSpreadObject(SpreadObject),
    /// Purges up to [`MESSAGES_PER_SLICE`](crate::MESSAGES_PER_SLICE) messages from this set's fragment of a queue.
    PurgeFragment(SpreadObject),
    /// Makes this primary refuse additions to its group's catalog with this reason, or accept them again. It is not logged.
    LimitCatalog(Option<String>),
    /// Purges one slice of the messages up to this index that wait for no consumer: the delayed messages of an exchange, or
    /// the retained dead letters of a queue. Changes nothing once none is left.
    PurgeWaiting {
        vhost: ShortStr,
        name: ShortStr,
        is_exchange: bool,
        up_to: Index,
    },
    /// Ends the delay of those of these messages that wait for a retry.
    RetryNow {
        vhost: ShortStr,
        queue: ShortStr,
        messages: Vec<Index>,
    },
    /// Removes the messages that need these records, at most [`RECORDS_PER_LOOKUP`](crate::RECORDS_PER_LOOKUP), from all
    /// queues. The caller has found the records unreadable.
    GiveUp {
        records: Vec<Index>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitOf {
    Vhost(ShortStr),
    User(ShortStr),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Applies to a virtual host or a user.
    MaxConnections,
    /// Applies to a virtual host.
    MaxQueues,
    /// Applies to a user.
    MaxChannels,
}

/// The reason a command was refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The object exists and does not match the request.
    #[error("{0}")]
    Differs(String),
    #[error("{0}")]
    Refused(String),
}

impl From<GroupRepair> for AdminCommand {
    fn from(repair: GroupRepair) -> Self {
        Self::RepairGroup(repair)
    }
}

impl AdminCommand {
    /// The policy keys in this command that the broker stores but does not act on.
    pub fn keys_without_effect(&self) -> Vec<&'static str> {
        let Self::SetPolicy { policy, .. } = self else { return Vec::new() };
        keys_without_effect(&arguments::decode(&policy.definition).unwrap_or_default())
    }

    /// Validates the policy values that the core accepts only because earlier releases have stored them.
    ///
    /// # Errors
    /// If an administrator may not set one of them.
    pub fn check_new_policy(&self) -> Result<(), String> {
        let Self::SetPolicy { policy, operator: false, .. } = self else { return Ok(()) };
        check_max_age(&arguments::decode(&policy.definition).unwrap_or_default())
    }

    /// A warning about the policy keys or arguments in this command that the broker stores but does not act on.
    pub fn warning(&self) -> Option<String> {
        match self {
            Self::DeclareQueue { arguments, .. } => queue_arguments_without_effect(arguments),
            Self::DeclareExchange { kind, arguments, .. } => exchange_arguments_without_effect(*kind, arguments),
            _ => without_effect("key", &self.keys_without_effect()),
        }
    }
}

pub(crate) fn refused<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Refused(why.into()))
}
