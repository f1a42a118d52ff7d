//! Administrative commands and their refusals.

use bytes::Bytes;
use understudy_record::{
    ExchangeKind, PasswordHash, Permission, PolicySpec, QueueType, ShortStr, TopicPermission, UserSpec, VhostSpec,
};

use crate::arguments;
use crate::definitions::BindingDefinition;
use crate::policy::keys::keys_without_effect;
use crate::unenforced::{ENFORCED_ON_EXCHANGES, ENFORCED_ON_QUEUES, arguments_without_effect, without_effect};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// One that is there is left as it is. It is as it should be if its description and tags are these, or none are given.
    AddVhost(VhostSpec),
    DeleteVhost {
        name: ShortStr,
    },
    /// One that is not there yet.
    AddUser(UserSpec),
    /// As it is from here on, whether it is there or not.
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
    /// Without an exchange: all of the user's in that virtual host.
    ClearTopicPermission {
        user: ShortStr,
        vhost: ShortStr,
        exchange: Option<ShortStr>,
    },
    /// `value` `None`: no limit any more.
    SetLimit {
        of: LimitOf,
        limit: Limit,
        value: Option<u64>,
    },
    /// In the place of the one of this name, if there is one; here and below of operators' policies, or of the others.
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
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitOf {
    Vhost(ShortStr),
    User(ShortStr),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Of either.
    MaxConnections,
    /// Of a virtual host.
    MaxQueues,
    /// Of a user.
    MaxChannels,
}

/// Why nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It is there, and is not what is asked for.
    #[error("{0}")]
    Differs(String),
    #[error("{0}")]
    Refused(String),
    /// The cluster version is too low to store this setting.
    #[error("{0}")]
    Unsupported(String),
}

impl AdminCommand {
    /// The policy keys in this command that the broker stores but does not act on.
    pub fn keys_without_effect(&self) -> Vec<&'static str> {
        let Self::SetPolicy { policy, .. } = self else { return Vec::new() };
        keys_without_effect(&arguments::decode(&policy.definition).unwrap_or_default())
    }

    /// A warning about the policy keys or arguments in this command that the broker stores but does not act on.
    pub fn warning(&self) -> Option<String> {
        match self {
            Self::DeclareQueue { arguments, .. } => arguments_without_effect(arguments, ENFORCED_ON_QUEUES),
            Self::DeclareExchange { arguments, .. } => arguments_without_effect(arguments, ENFORCED_ON_EXCHANGES),
            _ => without_effect("key", &self.keys_without_effect()),
        }
    }
}

pub(crate) fn refused<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Refused(why.into()))
}
