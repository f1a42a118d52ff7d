//! `spec.service`, `spec.anyService` and `spec.gateway.service`.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of a Service for clients.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.externalTrafficPolicy) || (has(self.type) && self.type != 'ClusterIP')").message(
        "service.externalTrafficPolicy applies only to NodePort and LoadBalancer Services: change service.type or remove the field"
    ),
    validation = Rule::new(
        "!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges)) || (has(self.type) && self.type == 'LoadBalancer')"
    ).message("service.loadBalancerClass and service.loadBalancerSourceRanges apply only to LoadBalancer Services: change service.type or remove the fields"),
    validation = Rule::new(
        "!has(self.ipFamilies) || self.ipFamilies.size() < 2 || (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy) && self.ipFamilyPolicy != 'SingleStack')"
    ).message("service.ipFamilies can have two entries only if they differ and ipFamilyPolicy is PreferDualStack or RequireDualStack"),
    validation = Rule::new(
        "(!has(self.amqpNodePort) && !has(self.amqpsNodePort)) || (has(self.type) && self.type != 'ClusterIP')"
    ).message("node ports apply only to NodePort and LoadBalancer Services: change type or remove them")
)]
pub struct Service {
    /// Type of the Service. Default: `ClusterIP`.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,
    /// Additional Service annotations, for example to configure a cloud load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Additional Service labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Routing of external traffic. Requires type `NodePort` or `LoadBalancer`. `Local` accepts traffic only on nodes
    /// that run one of the Service's pods, and preserves the client's IP address. Default: `Cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// Load balancer implementation. Requires type `LoadBalancer`. Default: the Kubernetes cluster's default
    /// implementation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// CIDR ranges that may connect. Requires type `LoadBalancer`. Default: no restriction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Service port for unencrypted AMQP. Default: `5672`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub amqp_port: Option<i32>,
    /// Service port for AMQP over TLS. Must differ from `amqpPort`. Default: `5671`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub amqps_port: Option<i32>,
    /// Node port for unencrypted AMQP. Requires type `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub amqp_node_port: Option<i32>,
    /// Node port for AMQP over TLS. Requires type `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub amqps_node_port: Option<i32>,
    /// Whether Services use one IP family or both. `spec.service` sets this for all the cluster's Services, unless
    /// `spec.anyService` or `spec.gateway.service` sets this or `ipFamilies`. Default: `SingleStack`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// IP families of the Services that `ipFamilyPolicy` covers, with the primary family first. Two entries must differ
    /// and require a dual-stack policy. Kubernetes does not change the primary family of an existing Service. Default:
    /// chosen by Kubernetes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ip_families: Vec<IpFamily>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum ServiceType {
    #[default]
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    NodePort,
    LoadBalancer,
}

impl ServiceType {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClusterIp => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum TrafficPolicy {
    Cluster,
    Local,
}

impl TrafficPolicy {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Local => "Local",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum IpFamilyPolicy {
    SingleStack,
    PreferDualStack,
    RequireDualStack,
}

impl IpFamilyPolicy {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SingleStack => "SingleStack",
            Self::PreferDualStack => "PreferDualStack",
            Self::RequireDualStack => "RequireDualStack",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum IpFamily {
    #[serde(rename = "IPv4")]
    V4,
    #[serde(rename = "IPv6")]
    V6,
}

impl IpFamily {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}
