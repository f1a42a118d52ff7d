//! Topology resources: a cluster's virtual hosts, users, permissions, queues, exchanges, bindings, policies, limits and
//! links.
//!
//! Field names follow RabbitMQ's Messaging Topology Operator. All kinds share [`ClusterReference`], [`DeletionPolicy`]
//! and [`TopologyStatus`]. Use [`definitions`] to get the CRDs: the derived `crd()` functions lack the shared rules.

mod access;
mod limits;
mod links;
mod messaging;
mod schema;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use access::{Patterns, Permission, PermissionSpec, Reference, User, UserSpec, UserTag, Vhost, VhostSpec};
pub use limits::{
    LimitName, OperatorPolicy, OperatorPolicySpec, QueueSelection, TopicPatterns, TopicPermission, TopicPermissionSpec,
    UsageLimit, UsageLimitSpec,
};
pub use links::{CleanupMode, Federation, FederationSpec, Shovel, ShovelSpec};
pub use messaging::{
    ApplyTo, Binding, BindingSpec, DestinationType, Exchange, ExchangeSpec, Policy, PolicySpec, Queue, QueueSpec,
    QueueType,
};
pub use schema::definitions;

use crate::status::Condition;

/// Arguments or policy keys, with values of any JSON type.
pub type Table = serde_json::Map<String, serde_json::Value>;

/// The BrokerCluster that holds the object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterReference {
    /// Name of the BrokerCluster.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
    /// Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
    /// `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum DeletionPolicy {
    Delete,
    Retain,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum ClassicOrQuorum {
    #[default]
    Classic,
    Quorum,
}

/// Observed state of the resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopologyStatus {
    /// The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
    /// present while the operator waits or retries, and `Stalled` while an administrator must act.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
    #[serde(default)]
    pub managed: bool,
    /// Name of the user in the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The Secret with the user's connection details.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Reference>,
}

fn default_vhost() -> String {
    "/".to_owned()
}

fn delete() -> DeletionPolicy {
    DeletionPolicy::Delete
}

fn retain() -> DeletionPolicy {
    DeletionPolicy::Retain
}
