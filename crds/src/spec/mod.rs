//! The spec as the API server stores it, with the schema's defaults and CEL rules.
//!
//! A field is here only if something acts on it. Defaults that depend on other fields (`minInSync`, limits) are not in the
//! schema: they are resolved by the parse.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

mod backup;
mod broker;
mod clients;
mod common_metadata;
mod consent;
mod contents;
mod disruption_budget;
mod failover;
mod gateway;
mod links;
mod management;
mod membership;
mod network;
mod network_policies;
mod operation;
mod pods;
mod resources;
mod service;
mod standby;
mod storage;
mod tokens;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::BrokerClusterStatus;

pub use backup::{Backup, ObjectStoreAccess, Restore};
pub use broker::{Broker, LogFormat};
pub use clients::{
    BackupConnections, ClientCertificates, ClientTls, Clients, IssuerRef, LoginFrom, Plaintext, SaslMechanism,
    SecretKeyRef, TlsVersion,
};
pub use common_metadata::CommonMetadata;
pub use consent::{Tenant, TopologyAccess};
pub use contents::{ConfigMapKeyRef, Users};
pub use disruption_budget::DisruptionBudget;
pub use failover::{
    Failover, Primary, Promotion, ReplaceLostBackups, Replicate, Replication, SlowReplicas, SnapshotSource,
};
pub use gateway::{Gateway, GatewayResources, Sidecars};
pub use links::Links;
pub use management::Management;
pub use membership::GroupMembership;
pub use network::ProxyProtocol;
pub use network_policies::{IpBlock, NetworkPolicies, Selector, SelectorOperator, SelectorRequirement, TrafficSource};
pub use operation::{Day, MaintenanceWindow, Monitoring, PodMonitor, Update, UpdateStrategy};
pub use pods::{
    LocalRef, Metadata, PodTemplate, PullPolicy, Scheduling, Spread, Toleration, TopologySpread, WhenUnsatisfiable,
};
pub use resources::{Memory, Resources};
pub use service::{IpFamily, IpFamilyPolicy, Service, ServiceType, TrafficPolicy};
pub use standby::{Promote, ReplicaOf, StandbyAccess};
pub use storage::{Retention, Storage, WhatToDo};
pub use tokens::{ConsoleLogin, OidcRole, OidcTokens, ServiceAccountTokens, Tokens};

/// Desired state of a broker cluster: one primary that serves clients, and backups that replicate its log.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "understudy.dev",
    version = "v1alpha1",
    kind = "BrokerCluster",
    plural = "brokerclusters",
    shortname = "bc",
    shortname = "ubc",
    category = "all",
    namespaced,
    derive = "PartialEq",
    status = "BrokerClusterStatus",
    doc = "A hot-standby AMQP 0-9-1 and 1.0 broker cluster. In-sync backups hold every confirmed message and take over if the primary fails.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Primary",
        type_ = "string",
        json_path = ".status.primary",
        description = "Pod that serves clients"
    ),
    printcolumn(
        name = "Epoch",
        type_ = "integer",
        json_path = ".status.epoch",
        description = "Increases with every change of primary"
    ),
    printcolumn(
        name = "In-Sync",
        type_ = "integer",
        json_path = ".status.inSyncReplicas",
        description = "Number of in-sync replicas, including the primary"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].status"#),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#,
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(
        "metadata.name is used in Service and pod names: use at most 40 lowercase letters, digits and '-', starting with a letter and not ending with '-'"
    ),
    // Here, where the status is seen: a size that no volume has got can be taken back.
    validation = Rule::new(
        "(has(self.spec.storage.replaceVolumes) && self.spec.storage.replaceVolumes) || quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.spec.storage.size))) >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.status.volumeSize))) >= 0)"
    ).message("storage.size can only grow, because volumes cannot shrink: use at least the previous size, or status.volumeSize after a failed expansion, or set storage.replaceVolumes").field_path(".spec.storage.size"),
    // A cluster that never had a primary may get the field back after it was removed by mistake.
    validation = Rule::new(
        "(has(self.spec.replicaOf) && has(self.spec.replicaOf.promote)) || !has(self.spec.replicaOf) || has(oldSelf.spec.replicaOf) || !has(oldSelf.status) || !has(oldSelf.status.epoch)"
    ).message("replicaOf cannot be added to a cluster that has its own data: remove the field, or create the standby as a new cluster with empty volumes").field_path(".spec.replicaOf"),
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.minInSync) || self.minInSync <= self.replicas").message(
    "minInSync must not be greater than replicas, or no message could be confirmed: lower minInSync or add replicas"
), validation = Rule::new(
    "!has(self.gateway) || !has(self.clients) || !has(self.clients.tls) || !has(self.clients.tls.clientCertificates) || self.clients.tls.clientCertificates != 'Required'"
).message(
    "gateway cannot be used when clients.tls.clientCertificates is Required, because a gateway cannot present a client's certificate to the brokers: set clientCertificates to Optional or remove gateway"
), validation = Rule::new(
    "!has(self.anyService) || !has(self.clients) || !has(self.clients.backupConnections) || self.clients.backupConnections == 'Relay'"
).message(
    "anyService sends clients to backups, so it requires clients.backupConnections: Relay"
), validation = Rule::new("!has(self.restore) || !has(self.replicaOf)").message(
    "restore cannot be used with replicaOf, because a standby gets its data from its source: remove one of them"
), validation = Rule::new("self.mode != 'SharedStore' || self.replicas == 1").message(
    "mode SharedStore runs one broker on one volume: set replicas to 1"
), validation = Rule::new("self.mode != 'SharedStore' || self.durability == 'Fsync'").message(
    "mode SharedStore keeps the only copy on its volume: set durability to Fsync"
), validation = Rule::new("self.mode != 'SharedStore' || !has(self.failover) || !has(self.failover.replaceLostBackups)").message(
    "mode SharedStore has no backups to replace: remove failover.replaceLostBackups"
))]
pub struct BrokerClusterSpec {
    /// How the cluster survives the loss of a node. `HotStandby`: backups replicate the log and take over.
    /// `SharedStore`: one broker uses one ReadWriteOncePod volume, and restarts on another node once the old one is
    /// fenced; this requires `replicas: 1`, `durability: Fsync` and no `failover.replaceLostBackups`. To switch modes,
    /// create a new cluster from a backup or as a standby. Default: `HotStandby`.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message(
        "mode cannot be changed: create a new cluster from a backup, or as a standby of this one"
    ))]
    pub mode: ClusterMode,
    /// Number of brokers, including the primary. An even number is fine, because elections need no majority. Default:
    /// `3`.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 9))]
    pub replicas: i32,
    /// Container image of the brokers. Default: the operator's `UNDERSTUDY_BROKER_IMAGE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Pull policy for the broker image. Default: `IfNotPresent`.
    #[serde(default)]
    pub image_pull_policy: PullPolicy,
    /// Secrets in the cluster's namespace for pulling the broker image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Vec<LocalRef>,
    /// Minimum number of in-sync replicas, including the primary, needed to confirm a message. With fewer, publishers
    /// receive no confirms. Must not exceed `replicas`. Changes apply without a restart. Default: `2`, or `1` with one
    /// replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 9))]
    pub min_in_sync: Option<i32>,
    /// When a persistent message is confirmed. `Fsync`: once it is on the disk of every in-sync replica. `Replicated`:
    /// once it is in the memory of every in-sync replica; confirmed messages can be lost if all of them crash together.
    /// To switch, move the messages to a new cluster. Default: `Fsync`.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message(
        "durability cannot be changed: create a new cluster and move the messages to it"
    ))]
    pub durability: Durability,
    /// Persistent volume of each replica.
    #[serde(default)]
    pub storage: Storage,
    /// Resource requests and limits of the broker container. By default, CPU and memory get both a request and a limit,
    /// so that a ResourceQuota admits the pod.
    #[serde(default)]
    pub resources: Resources,
    /// Message cache size and memory alarm threshold of each broker.
    #[serde(default)]
    pub memory: Memory,
    /// Advanced broker settings. A change starts a rolling update.
    #[serde(default)]
    pub broker: Broker,
    /// Placement of the broker pods on nodes.
    #[serde(default)]
    pub scheduling: Scheduling,
    /// The PodDisruptionBudget of the brokers. Default: one eviction at a time, or no budget with one replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disruption_budget: Option<DisruptionBudget>,
    /// Overrides merged into the generated pod template. Objects merge field by field. Containers, volumes, environment
    /// variables and image pull Secrets merge by name, ports by number, volume mounts by path and host aliases by IP
    /// address. Other lists are replaced.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// Labels and annotations for the objects that the operator creates, including pods and PersistentVolumeClaims but
    /// not the Lease and the EndpointSlices. A change starts a rolling update of the brokers and the gateways. Keys are
    /// never removed from claims.
    #[serde(default)]
    pub common_metadata: CommonMetadata,
    /// Settings of the Service that routes to the primary and has the cluster's name. For a cloud load balancer, use
    /// `anyService` instead.
    #[serde(default)]
    pub service: Service,
    /// Settings of the Service `NAME-any`, which covers all brokers. Its endpoints do not change in a failover, so it
    /// suits a cloud load balancer. Requires `clients.backupConnections: Relay`. Default: an internal Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub any_service: Option<Service>,
    /// Listeners, authentication and limits for AMQP clients.
    #[serde(default)]
    pub clients: Clients,
    /// Runs gateways behind the Service `NAME-gateway`. Their clients stay connected during a failover, a switchover or
    /// a rolling update of the brokers. Gateways cannot present a client's certificate, so
    /// `clients.tls.clientCertificates` must not be `Required`. `{}` uses the defaults. Removing the field deletes the
    /// gateways. Default: no gateways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Gateway>,
    /// Prepares namespaces for sidecar gateways. A pod there with the label `understudy.dev/gateway: NAME.NAMESPACE` gets a
    /// gateway at `localhost:5672`, and keeps its connections while other nodes are drained. Default: no namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecars: Option<Sidecars>,
    /// The management API, the web console and per-queue metrics.
    #[serde(default)]
    pub management: Management,
    /// The initial user, which has full access to every virtual host. The operator publishes its `username`,
    /// `password`, `host`, `port` and `uri` in the Secret `NAME-user`.
    #[serde(default)]
    pub users: Users,
    /// ConfigMap with virtual hosts, users, permissions, policies, exchanges, queues and bindings in RabbitMQ's JSON
    /// definitions format. It is imported when a primary first serves and whenever it changes. Unlisted objects are
    /// unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definitions: Option<ConfigMapKeyRef>,
    /// Namespaces that may manage this cluster's contents with topology resources, such as Vhost, User and Queue.
    #[serde(default)]
    pub topology: TopologyAccess,
    /// Failure detection timeouts and promotion mode.
    #[serde(default)]
    pub failover: Failover,
    /// Preferred placement of the primary.
    #[serde(default)]
    pub primary: Primary,
    /// Default replication mode, and limits for backups that are catching up.
    #[serde(default)]
    pub replication: Replication,
    /// Rolling update settings. When the pod template changes, the operator replaces the backups one at a time, waits
    /// for each to be in sync, performs a switchover, and replaces the old primary last.
    #[serde(default)]
    pub update: Update,
    /// Integration with the Prometheus Operator.
    #[serde(default)]
    pub monitoring: Monitoring,
    /// NetworkPolicies for the broker and gateway pods.
    #[serde(default)]
    pub network_policies: NetworkPolicies,
    /// Writes backups to an object store on a schedule, with the CronJob `NAME-backup`. Default: no backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Starts a new cluster from a backup. It never overwrites a volume, and has no effect once the cluster has
    /// started. Default: the cluster starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// Makes a new cluster with empty volumes a standby of another one. One pod follows the source and serves no
    /// clients; `replicas` applies after the promotion. Set its field `promote`, or run `kubectl understudy promote`.
    /// Cannot be combined with `restore`, or added to a cluster that has data. Default: not a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_of: Option<ReplicaOf>,
    /// Accepts remote standbys at the Service `NAME-replication`, port 7673. They need a copy of the Secret
    /// `NAME-standby-client`, which gives read access to all messages and password hashes. `{}` uses the defaults.
    /// Adding or removing the field starts a rolling update. Default: no standbys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_access: Option<StandbyAccess>,
    /// Credentials for shovels and federation links.
    #[serde(default)]
    pub links: Links,
    /// The BrokerGroup that this cluster belongs to. The operator sets this field: to join a group, add the cluster to
    /// the group's `spec.join`. Adding or removing it starts a rolling update. Default: no group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupMembership>,
}

fn default_replicas() -> i32 {
    3
}

impl Default for BrokerClusterSpec {
    fn default() -> Self {
        Self {
            mode: ClusterMode::default(),
            replicas: default_replicas(),
            image: None,
            image_pull_policy: PullPolicy::default(),
            image_pull_secrets: Vec::new(),
            min_in_sync: None,
            durability: Durability::default(),
            storage: Storage::default(),
            resources: Resources::default(),
            memory: Memory::default(),
            broker: Broker::default(),
            scheduling: Scheduling::default(),
            disruption_budget: None,
            pod_template: PodTemplate::default(),
            common_metadata: CommonMetadata::default(),
            service: Service::default(),
            any_service: None,
            clients: Clients::default(),
            gateway: None,
            sidecars: None,
            management: Management::default(),
            users: Users::default(),
            definitions: None,
            topology: TopologyAccess::default(),
            failover: Failover::default(),
            primary: Primary::default(),
            replication: Replication::default(),
            update: Update::default(),
            monitoring: Monitoring::default(),
            network_policies: NetworkPolicies::default(),
            backup: None,
            restore: None,
            replica_of: None,
            standby_access: None,
            links: Links::default(),
            group: None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum Durability {
    #[default]
    Fsync,
    Replicated,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum ClusterMode {
    #[default]
    HotStandby,
    SharedStore,
}
