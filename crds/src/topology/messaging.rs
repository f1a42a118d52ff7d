//! Queues, exchanges, bindings and policies.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterReference, DeletionPolicy, Table, TopologyStatus, default_vhost, delete, retain};

/// Desired state of the queue.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Queue", plural = "queues", namespaced)]
#[kube(status = "TopologyStatus", doc = "A queue in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct QueueSpec {
    /// The BrokerCluster that holds the queue.
    pub cluster_reference: ClusterReference,
    /// Name of the queue in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Virtual host of the queue. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Type of the queue. Default: the virtual host's default type for a new queue, and any type for an existing one.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub queue_type: Option<QueueType>,
    /// Whether the queue is durable. Default: `true`.
    #[serde(default = "yes")]
    pub durable: bool,
    /// Delete the queue and its messages when its last consumer leaves. The operator then creates it again. Default:
    /// `false`.
    #[serde(default)]
    pub auto_delete: bool,
    /// Queue arguments, such as `x-max-length: 1000`. Use a Policy for settings that may change.
    #[serde(default)]
    pub arguments: Table,
    /// Whether deleting this resource deletes the queue from the broker. `delete` also deletes its messages. Default:
    /// `retain`.
    #[serde(default = "retain")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum QueueType {
    Classic,
    Quorum,
    Stream,
}

/// Desired state of the exchange.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Exchange", plural = "exchanges", namespaced)]
#[kube(status = "TopologyStatus", doc = "An exchange in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct ExchangeSpec {
    /// The BrokerCluster that holds the exchange.
    pub cluster_reference: ClusterReference,
    /// Name of the exchange in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Virtual host of the exchange. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Type of the exchange, such as `direct`, `fanout`, `topic` or `headers`. Default: `direct`.
    #[serde(rename = "type", default = "direct")]
    #[schemars(length(min = 1, max = 255))]
    pub exchange_type: String,
    /// Whether the exchange is durable. Default: `true`.
    #[serde(default = "yes")]
    pub durable: bool,
    /// Delete the exchange when its last binding is removed. The operator then creates it again. Default: `false`.
    #[serde(default)]
    pub auto_delete: bool,
    /// Accept messages only from other exchanges, not from publishers. Default: `false`.
    #[serde(default)]
    pub internal: bool,
    /// Exchange arguments, such as `alternate-exchange: unrouted`.
    #[serde(default)]
    pub arguments: Table,
    /// Whether deleting this resource deletes the exchange and its bindings from the broker. Default: `delete`, or
    /// `retain` for the type `x-delayed-message`, which holds messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
}

/// Desired state of the binding.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Binding", plural = "bindings", namespaced)]
#[kube(status = "TopologyStatus", doc = "A binding in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct BindingSpec {
    /// The BrokerCluster that holds the binding.
    pub cluster_reference: ClusterReference,
    /// Virtual host of the binding. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Name of the exchange that messages come from.
    #[schemars(length(min = 1, max = 255))]
    pub source: String,
    /// Name of the queue or exchange that messages go to.
    #[schemars(length(min = 1, max = 255))]
    pub destination: String,
    /// Whether the destination is a queue or an exchange. Default: `queue`.
    #[serde(default)]
    pub destination_type: DestinationType,
    /// Routing key or topic pattern. Default: empty.
    #[serde(default)]
    #[schemars(length(max = 255))]
    pub routing_key: String,
    /// Binding arguments, such as the headers to match.
    #[serde(default)]
    pub arguments: Table,
    /// Whether deleting this resource deletes the binding from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum DestinationType {
    #[default]
    Queue,
    Exchange,
}

/// Desired state of the policy.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Policy", plural = "policies", namespaced)]
#[kube(status = "TopologyStatus", doc = "A policy in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct PolicySpec {
    /// The BrokerCluster that holds the policy.
    pub cluster_reference: ClusterReference,
    /// Name of the policy in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Virtual host of the policy. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Regular expression for the names of the queues and exchanges that the policy applies to.
    pub pattern: String,
    /// Kinds of object that the policy applies to. Default: `all`.
    #[serde(default)]
    pub apply_to: ApplyTo,
    /// Of several matching policies, the one with the highest priority applies. Default: `0`.
    #[serde(default)]
    #[schemars(range(min = -2_147_483_648, max = 2_147_483_647))]
    pub priority: i32,
    /// Policy keys and their values, such as `message-ttl: 60000`.
    pub definition: Table,
    /// Whether deleting this resource deletes the policy from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum ApplyTo {
    #[default]
    All,
    Queues,
    ClassicQueues,
    QuorumQueues,
    Exchanges,
    Streams,
}

fn yes() -> bool {
    true
}

fn direct() -> String {
    "direct".to_owned()
}
