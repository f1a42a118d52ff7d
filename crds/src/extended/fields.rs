//! The spec fields that were added after 0.2.0. They are nested as in the spec, so a field without a description only leads
//! to an object that the released types describe.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::single_sign_on::Clients;
use crate::spec::SecretKeyRef;

/// The additions to the spec of a BrokerCluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Additions {
    /// Prepares namespaces for sidecar gateways. A pod there with the label `understudy.dev/gateway: NAME.NAMESPACE` gets a
    /// gateway at `localhost:5672`, and keeps its connections while other nodes are drained. Default: no namespaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sidecars: Option<Sidecars>,
    /// The PodDisruptionBudget of the brokers. Default: one eviction at a time, or no budget with one replica.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disruption_budget: Option<DisruptionBudget>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub clients: Clients,
    #[serde(default, skip_serializing_if = "is_default")]
    pub storage: Storage,
    #[serde(default, skip_serializing_if = "is_default")]
    pub failover: Failover,
    #[serde(default, skip_serializing_if = "is_default")]
    pub topology: Topology,
    #[serde(default, skip_serializing_if = "is_default")]
    pub service: NodePorts,
    #[serde(default, skip_serializing_if = "is_default")]
    pub any_service: NodePorts,
    #[serde(default, skip_serializing_if = "is_default")]
    pub gateway: Gateway,
    #[serde(default, skip_serializing_if = "is_default")]
    pub standby_access: StandbyAccess,
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica_of: ReplicaOf,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Sidecars {
    /// Namespaces in which the operator keeps the Secret `NAME.NAMESPACE-sidecar`, with the brokers' addresses and CA. It
    /// holds no credentials. List the cluster's own namespace too if applications run there.
    #[schemars(length(max = 256), inner(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(max = 63)))]
    pub namespaces: Vec<String>,
    /// CA certificates with which sidecars verify the brokers. Default: as for `gateway.brokerCa`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub broker_ca: Option<SecretKeyRef>,
    /// Name that sidecars expect in the brokers' certificate. Default: as for `gateway.brokerServerName`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(min = 1, max = 253))]
    pub broker_server_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DisruptionBudget {
    /// Create the budget. Disable it to provide your own, because Kubernetes evicts no pod that two budgets select.
    /// Default: `true`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub enabled: Option<bool>,
    /// Pods that may be evicted at once. `0` blocks node drains. For brokers, a value above 1 is limited to `replicas` minus
    /// `minInSync`. Default: `1`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 0, max = 100))]
    pub max_unavailable: Option<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Storage {
    /// Lets the operator delete claims that have another StorageClass or a larger size than the spec, one replica at a time and
    /// only while all others are in sync. Each replica then resyncs onto a new volume. Needs three replicas, and one more than
    /// `minInSync`. Default: `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replace_volumes: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Failover {
    /// What the primary does about a replica that is much slower than the others. `Avoid` removes such a backup from the
    /// in-sync set at once if `minInSync` allows, and switches over if the primary's own disk is slow. `Tolerate` waits for
    /// it within `backupTimeout` and `stallTimeout`. A change needs no restart. Default: `Avoid`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slow_replicas: Option<SlowReplicas>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[non_exhaustive]
pub enum SlowReplicas {
    Avoid,
    Tolerate,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Topology {
    /// Other namespaces whose topology resources may refer to this cluster, each confined to named virtual hosts. An entry
    /// takes precedence over `allowedNamespaces`. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = 256))]
    pub tenants: Vec<Tenant>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Tenant {
    /// Name of the namespace. The cluster's own namespace is never confined.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(max = 63))]
    pub namespace: String,
    /// Exact names of the virtual hosts that its resources may create and use.
    #[schemars(length(max = 256), inner(length(min = 1, max = 255)))]
    pub vhosts: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodePorts {
    /// Node port for unencrypted AMQP. Requires type `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = 65_535))]
    pub amqp_node_port: Option<i32>,
    /// Node port for AMQP over TLS. Requires type `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = 65_535))]
    pub amqps_node_port: Option<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Gateway {
    /// The PodDisruptionBudget of the gateways. Default: one eviction at a time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disruption_budget: Option<DisruptionBudget>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub service: NodePorts,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StandbyAccess {
    /// Node port for standbys. Requires `serviceType` `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReplicaOf {
    /// Promotes the standby, which cannot be undone; `replicaOf` is then ignored. `Planned` waits until the source is sealed
    /// and the standby has its whole log. `Emergency` does not wait, and loses the messages that the standby lacks. Default:
    /// the standby keeps following.
    #[serde(default, skip_serializing_if = "is_default")]
    pub promote: Option<Promote>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[non_exhaustive]
pub enum Promote {
    Planned,
    Emergency,
}

impl Additions {
    /// The part of a group's additions that applies to each set.
    #[must_use]
    pub fn for_set(&self) -> Self {
        Self { sidecars: None, gateway: Gateway::default(), ..self.clone() }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
