//! Definitions: what administrators and clients have made, written down by names, so that another broker can be made the same;
//! and such a list brought in. What ends with its connection, and what every broker has by itself, is in none.

use std::collections::BTreeMap;

use bytes::Bytes;
use understudy_record::{
    ExchangeSpec, PasswordHash, Permission, PolicySpec, QueueSpec, QueueType, ShortStr, TopicPermission, UserLimits,
    UserSpec, VhostLimits, VhostSpec,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindingDefinition {
    pub vhost: ShortStr,
    pub source: ShortStr,
    /// A queue's name, or an exchange's.
    pub destination: ShortStr,
    pub to_queue: bool,
    pub routing_key: ShortStr,
    /// An encoded AMQP table, without its length.
    pub arguments: Bytes,
}

/// What is there, without what a broker has by itself and what ends with its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    pub vhosts: Vec<VhostDefinition>,
    pub users: Vec<UserDefinition>,
    /// `guest` is there without a record.
    pub has_open_guest: bool,
    /// User, virtual host, and what the one may do in the other.
    pub permissions: Vec<(ShortStr, ShortStr, Permission)>,
    /// The same with the exchange.
    pub topic_permissions: Vec<(ShortStr, ShortStr, ShortStr, TopicPermission)>,
    /// Each with its virtual host and whether it is an operator's, the first to count first.
    pub policies: Vec<(ShortStr, bool, PolicySpec)>,
    /// Each with its virtual host, here and below.
    pub exchanges: Vec<(ShortStr, ExchangeSpec)>,
    pub queues: Vec<(ShortStr, QueueSpec)>,
    pub bindings: Vec<BindingDefinition>,
    /// By virtual host, where it is not classic.
    pub default_queue_types: Vec<(ShortStr, QueueType)>,
    /// JSON text by name.
    pub global_parameters: Vec<(ShortStr, String)>,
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

/// Who may log in, as far as the log says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    pub users: BTreeMap<ShortStr, PasswordHash>,
    /// `guest` is there without a record.
    pub has_open_guest: bool,
}
