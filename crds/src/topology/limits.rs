//! Restrictions on top of permissions and policies: topic permissions, operator policies and usage limits.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterReference, DeletionPolicy, Reference, Table, TopologyStatus, default_vhost, delete};
use crate::Amount;

/// Desired state of the topic permission.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "TopicPermission", plural = "topicpermissions")]
#[kube(namespaced, status = "TopologyStatus", doc = "The routing keys that a user may use on a topic exchange.")]
#[serde(rename_all = "camelCase")]
pub struct TopicPermissionSpec {
    /// The BrokerCluster that holds the topic permission.
    pub cluster_reference: ClusterReference,
    /// Virtual host of the exchange.
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Name of a user in the broker. Set either this or `userReference`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub user: Option<String>,
    /// A User resource in this namespace. Set either this or `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_reference: Option<Reference>,
    /// The exchange, and regular expressions for the routing keys.
    pub permissions: TopicPatterns,
    /// Whether deleting this resource deletes the topic permission from the broker. The user may then use every routing
    /// key. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicPatterns {
    /// Name of the topic exchange.
    #[schemars(length(min = 1, max = 255))]
    pub exchange: String,
    /// Routing keys that the user may publish with. Default: none.
    #[serde(default)]
    pub write: String,
    /// Routing keys that the user may bind with. Default: none.
    #[serde(default)]
    pub read: String,
}

/// Desired state of the operator policy.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "OperatorPolicy", plural = "operatorpolicies")]
#[kube(namespaced, status = "TopologyStatus", doc = "Upper bounds for the arguments and policies of queues.")]
#[serde(rename_all = "camelCase")]
pub struct OperatorPolicySpec {
    /// The BrokerCluster that holds the operator policy. It must be in this namespace.
    pub cluster_reference: ClusterReference,
    /// Name of the operator policy in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Virtual host of the operator policy. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Regular expression for the names of the queues that the operator policy applies to.
    pub pattern: String,
    /// Types of queue that the operator policy applies to. Default: `queues`.
    #[serde(default)]
    pub apply_to: QueueSelection,
    /// Of several matching operator policies, the one with the highest priority applies. Default: `0`.
    #[serde(default)]
    #[schemars(range(min = -2_147_483_648, max = 2_147_483_647))]
    pub priority: i32,
    /// Policy keys and their values, such as `max-length: 100000`.
    pub definition: Table,
    /// Whether deleting this resource deletes the operator policy from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum QueueSelection {
    #[default]
    Queues,
    ClassicQueues,
    QuorumQueues,
    Streams,
}

/// Desired state of the limit.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "UsageLimit", plural = "usagelimits")]
#[kube(namespaced, status = "TopologyStatus", doc = "One limit of a virtual host or a user.")]
#[serde(rename_all = "camelCase")]
pub struct UsageLimitSpec {
    /// The BrokerCluster that holds the limit. It must be in this namespace.
    pub cluster_reference: ClusterReference,
    /// Name of the virtual host to limit. Set exactly one of `vhost`, `user` and `userReference`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: Option<String>,
    /// Name of the user to limit, as in the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub user: Option<String>,
    /// The User resource in this namespace whose user to limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_reference: Option<Reference>,
    /// What to limit. `max-queues`, `max-memory` and `max-stored-bytes` apply only to a virtual host, and
    /// `max-channels` only to a user.
    pub name: LimitName,
    /// The highest number allowed. `0` allows none. Required, except for `max-memory` and `max-stored-bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i32", range(min = 0, max = 2_147_483_647))]
    pub value: Option<i32>,
    /// The size for `max-memory` or `max-stored-bytes`, in bytes or as a quantity such as `512Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<Amount>,
    /// Whether deleting this resource removes the limit from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
pub enum LimitName {
    MaxConnections,
    MaxQueues,
    MaxChannels,
    MaxMemory,
    MaxStoredBytes,
}

impl LimitName {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MaxConnections => "max-connections",
            Self::MaxQueues => "max-queues",
            Self::MaxChannels => "max-channels",
            Self::MaxMemory => "max-memory",
            Self::MaxStoredBytes => "max-stored-bytes",
        }
    }
}
