//! `spec.replicaOf` and `spec.standbyAccess`: the two ends of replication between clusters.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ServiceType, TrafficSource};

/// The cluster that a standby follows.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new(
        "has(self.queues) == has(oldSelf.queues) && (!has(self.queues) || self.queues == oldSelf.queues)"
    ).message("replicaOf.queues cannot be changed, because the standby has only the messages that it selected: create a new standby with empty volumes"),
    validation = Rule::new(
        "has(self.vhosts) == has(oldSelf.vhosts) && (!has(self.vhosts) || self.vhosts == oldSelf.vhosts)"
    ).message("replicaOf.vhosts cannot be changed, because the standby has only the messages that it selected: create a new standby with empty volumes")
)]
pub struct ReplicaOf {
    /// `HOST:PORT` addresses of the source's standby port, such as its Service `NAME-replication` with port 7673.
    #[schemars(length(min = 1, max = 16), inner(length(min = 3, max = 260)))]
    pub addresses: Vec<String>,
    /// Secret in the cluster's namespace with the keys `ca.crt`, `tls.crt` and `tls.key`: a copy of the source's Secret
    /// `NAME-standby-client`.
    #[schemars(length(min = 1, max = 253))]
    pub tls_secret_name: String,
    /// Copy only the messages of queues whose name matches this regular expression. Other queues are empty on the
    /// standby, so a promotion loses their messages. Cannot be changed. Default: all queues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub queues: Option<String>,
    /// Copy only the messages of virtual hosts whose name matches this regular expression. With `queues`, both must
    /// match. Cannot be changed. Default: all virtual hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub vhosts: Option<String>,
    /// Promotes the standby, which cannot be undone; `replicaOf` is then ignored. `Planned` waits until the source is sealed
    /// and the standby has its whole log. `Emergency` does not wait, and loses the messages that the standby lacks. Default:
    /// the standby keeps following.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promote: Option<Promote>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum Promote {
    Planned,
    Emergency,
}

/// How remote standbys reach this cluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(!has(self.nodePort)) || (has(self.serviceType) && self.serviceType != 'ClusterIP')").message(
    "node ports apply only to NodePort and LoadBalancer Services: change serviceType or remove them"
))]
pub struct StandbyAccess {
    /// Type of the Service `NAME-replication`. Default: `ClusterIP`.
    #[serde(default)]
    pub service_type: ServiceType,
    /// Additional Service annotations, for example to request an internal load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_annotations: BTreeMap<String, String>,
    /// Sources that the NetworkPolicy admits to the standby port. An empty list admits none. Default: all sources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub standbys_from: Option<Vec<TrafficSource>>,
    /// Node port for standbys. Requires `serviceType` `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
}
