//! Types for exported definitions and logins. Definitions list, by name, the objects that administrators and clients
//! have created, so that another broker can import them.

use std::collections::BTreeMap;

use bytes::Bytes;
use understudy_record::{
    ExchangeSpec, ParameterSpec, PasswordHash, Permission, PolicySpec, QueueSpec, QueueType, ShortStr, TopicPermission,
    UserLimits, UserSpec, VhostLimits, VhostSpec,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindingDefinition {
    pub vhost: ShortStr,
    pub source: ShortStr,
    /// A queue name or an exchange name.
    pub destination: ShortStr,
    pub to_queue: bool,
    pub routing_key: ShortStr,
    /// An encoded AMQP table, without its length.
    pub arguments: Bytes,
}

/// The broker's configuration and topology, without built-in exchanges and exclusive queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    pub vhosts: Vec<VhostDefinition>,
    pub users: Vec<UserDefinition>,
    /// Whether the implicit `guest` user exists, which has no record.
    pub has_open_guest: bool,
    /// User, virtual host and permission.
    pub permissions: Vec<(ShortStr, ShortStr, Permission)>,
    /// User, virtual host, exchange and permission.
    pub topic_permissions: Vec<(ShortStr, ShortStr, ShortStr, TopicPermission)>,
    /// Virtual host, whether it is an operator policy, and the policy. Each kind is ordered by descending priority.
    pub policies: Vec<(ShortStr, bool, PolicySpec)>,
    /// Exchanges and queues are each paired with their virtual host.
    pub exchanges: Vec<(ShortStr, ExchangeSpec)>,
    pub queues: Vec<(ShortStr, QueueSpec)>,
    pub bindings: Vec<BindingDefinition>,
    /// By virtual host. Those whose default is classic are omitted.
    pub default_queue_types: Vec<(ShortStr, QueueType)>,
    /// JSON text by name.
    pub global_parameters: Vec<(ShortStr, String)>,
    /// Each with its virtual host. The values include passwords.
    pub parameters: Vec<(ShortStr, ParameterSpec)>,
}

/// Some definitions of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionSelection {
    pub kind: DefinitionKind,
    /// Only this virtual host, or what belongs to it.
    pub vhost: Option<ShortStr>,
    /// Only the user, policy or parameter of this name, or this user's permissions.
    pub name: Option<ShortStr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefinitionKind {
    /// With their limits and default queue types.
    Vhosts,
    Users,
    Permissions,
    TopicPermissions,
    /// Including operator policies.
    Policies,
    /// Shovels and upstreams.
    Parameters,
    GlobalParameters,
}

impl DefinitionSelection {
    pub fn new(kind: DefinitionKind, vhost: Option<ShortStr>, name: Option<ShortStr>) -> Self {
        Self { kind, vhost, name }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VhostDefinition {
    pub spec: VhostSpec,
    pub limits: VhostLimits,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserDefinition {
    pub spec: UserSpec,
    pub limits: UserLimits,
}

/// The users who may log in, according to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    pub users: BTreeMap<ShortStr, PasswordHash>,
    /// Whether the implicit `guest` user exists, which has no record.
    pub has_open_guest: bool,
}
