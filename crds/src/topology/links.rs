//! Shovels and federation upstreams.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ClassicOrQuorum, ClusterReference, DeletionPolicy, Reference, Table, TopologyStatus, default_vhost, delete,
};

/// Desired state of the shovel.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Shovel", plural = "shovels", namespaced)]
#[kube(status = "TopologyStatus", doc = "A shovel, which moves messages between brokers or virtual hosts.")]
#[serde(rename_all = "camelCase")]
pub struct ShovelSpec {
    /// The BrokerCluster that runs the shovel. It must be in this namespace.
    pub cluster_reference: ClusterReference,
    /// Name of the shovel in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Virtual host of the shovel. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// A Secret in this namespace with the key `srcUri` or `destUri`, for each of these fields that is omitted. Its URIs
    /// may contain passwords.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uri_secret: Option<Reference>,
    /// URI of the source without a password, or several separated by commas. `amqp://` is the shovel's virtual host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub src_uri: Option<String>,
    /// URI of the destination, in the form of `srcUri`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub dest_uri: Option<String>,
    /// Queue to move messages from. Set either this or `srcExchange`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub src_queue: Option<String>,
    /// Exchange to copy messages from. Set either this or `srcQueue`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub src_exchange: Option<String>,
    /// Binding key for `srcExchange`. Default: empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255))]
    pub src_exchange_key: Option<String>,
    /// Arguments with which a missing source queue is declared.
    #[serde(default)]
    pub src_queue_args: Table,
    /// Wait for a missing source queue instead of declaring it. Default: `false`.
    #[serde(default)]
    pub src_predeclared: bool,
    /// Arguments of the consumer at the source.
    #[serde(default)]
    pub src_consumer_args: Table,
    /// Messages in flight. Default: `1000`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub src_prefetch_count: Option<i32>,
    /// Queue to publish to. Cannot be combined with `destExchange`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub dest_queue: Option<String>,
    /// Exchange to publish to. Default: each message's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255))]
    pub dest_exchange: Option<String>,
    /// Routing key to publish with. Default: each message's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255))]
    pub dest_exchange_key: Option<String>,
    /// Arguments with which a missing destination queue is declared.
    #[serde(default)]
    pub dest_queue_args: Table,
    /// Wait for a missing destination queue instead of declaring it. Default: `false`.
    #[serde(default)]
    pub dest_predeclared: bool,
    /// Message properties to replace, such as `delivery_mode: 2`.
    #[serde(default)]
    pub dest_publish_properties: Table,
    /// Add the header `x-shovelled`. Default: `false`.
    #[serde(default)]
    pub dest_add_forward_headers: bool,
    /// Add the header `x-shovelled-timestamp`. Default: `false`.
    #[serde(default)]
    pub dest_add_timestamp_header: bool,
    /// Seconds between connection attempts. Default: `1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub reconnect_delay: Option<i32>,
    /// Whether deleting this resource removes the shovel from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

/// Desired state of the upstream.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Federation", plural = "federations", namespaced)]
#[kube(status = "TopologyStatus", doc = "A federation upstream, which a policy selects for exchanges and queues.")]
#[serde(rename_all = "camelCase")]
pub struct FederationSpec {
    /// The BrokerCluster that runs the upstream. It must be in this namespace.
    pub cluster_reference: ClusterReference,
    /// Name of the upstream in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Virtual host of the upstream. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// A Secret in this namespace with the key `uri`, which may contain a password. Set either this or `uri`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uri_secret: Option<Reference>,
    /// URI of the upstream without a password, or several separated by commas. Set either this or `uriSecret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub uri: Option<String>,
    /// Name of the exchange at the upstream. Default: the local exchange's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub exchange: Option<String>,
    /// Name of the queue at the upstream. Default: the local queue's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub queue: Option<String>,
    /// Federated exchanges that a message may pass. Default: `1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 32))]
    pub max_hops: Option<i32>,
    /// Milliseconds after which a link's unused queue at the upstream is deleted with its messages. Default: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub expires: Option<i32>,
    /// Milliseconds after which a message in that queue is dropped. Default: never.
    #[serde(rename = "messageTTL", default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub message_ttl: Option<i32>,
    /// Type of that queue. Default: `classic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_type: Option<ClassicOrQuorum>,
    /// `never` keeps that queue when its link is removed. Default: `default`, which drains and deletes it.
    #[serde(default)]
    pub resource_cleanup_mode: CleanupMode,
    /// Messages in flight on each link. Default: `1000`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub prefetch_count: Option<i32>,
    /// Seconds between connection attempts. Default: `1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub reconnect_delay: Option<i32>,
    /// Keep the `user_id` property of messages. Default: `false`.
    #[serde(default)]
    pub trust_user_id: bool,
    /// Whether deleting this resource removes the upstream from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum CleanupMode {
    #[default]
    Default,
    Never,
}
