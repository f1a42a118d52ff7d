//! `spec.gateway` and `spec.sidecars`.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{DisruptionBudget, LocalRef, LogFormat, PodTemplate, ProxyProtocol, PullPolicy, SecretKeyRef, Service};
use crate::amount::Amount;

/// Settings of a cluster's gateways.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gateway {
    /// Number of gateway pods. An autoscaler or `kubectl scale` may run more. Default: `2`.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 100))]
    pub replicas: i32,
    /// Container image of the gateways: a broker image, which contains `understudy-gateway`. A change replaces the
    /// gateway pods, whose clients must reconnect. Default: the brokers' image, pinned once a gateway is first ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Pull policy for the gateway image. Default: the brokers' policy, pinned once a gateway is first ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<PullPolicy>,
    /// Secrets in the cluster's namespace for pulling the gateway image. Default: the brokers' Secrets, pinned once a
    /// gateway is first ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Option<Vec<LocalRef>>,
    /// Resource requests and limits of the gateway container. A gateway slows its clients down when their buffered
    /// messages exceed a quarter of the memory limit.
    #[serde(default)]
    pub resources: GatewayResources,
    /// How long the primary keeps a client's session after losing its gateway. If a gateway dies, its clients'
    /// unacknowledged messages and exclusive queues stay reserved for this long. From `1s` to `5m`. Default: `10s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub session_timeout: Option<String>,
    /// How long a gateway keeps its clients waiting for a primary before disconnecting them with reply code 320. From
    /// `1s` to `60m`. Default: `60s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub resume_timeout: Option<String>,
    /// Time that a terminating gateway has to close its clients' connections gracefully. The pod's termination grace
    /// period is 10 seconds longer. At most `60m`. Default: `30s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub drain_timeout: Option<String>,
    /// How long a terminating gateway still accepts connections and closes none, so that a load balancer can remove it
    /// first. At most half of `drainTimeout`. Default: `2s`, or a quarter of `drainTimeout` if less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub accept_delay: Option<String>,
    /// Maximum number of client connections per gateway. Each also counts towards `spec.clients.maxConnections`.
    /// Default: `16384`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_048_576))]
    pub max_connections: Option<i32>,
    /// Format of the gateways' logs. `Json` writes one object per line. Default: `Text`.
    #[serde(default)]
    pub log_format: LogFormat,
    /// Secret key with the PEM-encoded CA certificates that verify the brokers' server certificate. Used only with
    /// `spec.clients.tls`. Default: the key `ca.crt` in the server certificate's Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_ca: Option<SecretKeyRef>,
    /// DNS name that gateways expect in the brokers' server certificate. Used only with `spec.clients.tls`. Set it if
    /// your own certificate does not cover the default. Default: `NAME.NAMESPACE.svc`, or the first of `dnsNames`
    /// with `onlyDnsNames`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub broker_server_name: Option<String>,
    /// Reads the client's address from a PROXY protocol header on the gateways' AMQP ports. Requires a gateway image
    /// that supports it. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Settings of the Service `NAME-gateway`.
    #[serde(default)]
    pub service: Service,
    /// Overrides merged into the gateways' pod template, as in `spec.podTemplate`. Use it for node selectors,
    /// tolerations and affinity: gateways do not inherit `spec.scheduling`.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// The PodDisruptionBudget of the gateways. Default: one eviction at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disruption_budget: Option<DisruptionBudget>,
}

fn default_replicas() -> i32 {
    2
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            replicas: default_replicas(),
            image: None,
            image_pull_policy: None,
            image_pull_secrets: None,
            resources: GatewayResources::default(),
            session_timeout: None,
            resume_timeout: None,
            drain_timeout: None,
            accept_delay: None,
            max_connections: None,
            log_format: LogFormat::default(),
            broker_ca: None,
            broker_server_name: None,
            proxy_protocol: None,
            service: Service::default(),
            pod_template: PodTemplate::default(),
            disruption_budget: None,
        }
    }
}

/// Resource requests and limits of the gateway container.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.omitCpuLimit) || !self.omitCpuLimit || !has(self.limits) || !('cpu' in self.limits)").message(
    "resources cannot have both omitCpuLimit and limits.cpu: remove one"
))]
pub struct GatewayResources {
    /// Resource requests of the gateway container. Default: `cpu: 100m` and `memory: 128Mi`, or the limit if lower.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, Amount>,
    /// Resource limits of the gateway container. Default: `cpu: 2` and `memory: 1Gi`, or the request if higher.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Amount>,
    /// Set no CPU limit. Cannot be combined with `limits.cpu`. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omit_cpu_limit: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Sidecars {
    /// Namespaces in which the operator keeps the Secret `NAME.NAMESPACE-sidecar`, with the brokers' addresses and CA. It
    /// holds no credentials. List the cluster's own namespace too if applications run there.
    #[schemars(length(max = 256), inner(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(max = 63)))]
    pub namespaces: Vec<String>,
    /// CA certificates with which sidecars verify the brokers. Default: as for `gateway.brokerCa`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_ca: Option<SecretKeyRef>,
    /// Name that sidecars expect in the brokers' certificate. Default: as for `gateway.brokerServerName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub broker_server_name: Option<String>,
}
