//! The `BrokerCluster` custom resource, `understudy.dev/v1alpha1`. The other kinds are in [`group`] and [`topology`].
//!
//! Two shapes of the same thing. [`BrokerCluster`] is what the API server stores: serde and schemars types, every field
//! as a person may have written it. [`ValidatedCluster`] is what the operator builds from: made only by
//! [`ValidatedCluster::parse`], with durations, quantities and defaults resolved, so that no later step has to doubt it.
//! The API server refuses most mistakes already, by the schema and CEL rules of `yaml/brokercluster.yaml` (generated from
//! these types; a test fails if it is stale); the parse repeats them, because an old object may predate a rule.
//!
//! What this crate does not do: it speaks to no API server and knows no other Kubernetes object.

mod amount;
pub mod group;
mod recovery_status;
pub mod sidecar;
mod spec;
mod status;
pub mod topology;
mod validated;

pub use amount::{Amount, AmountError, Quantity};
pub use group::{BrokerGroup, BrokerGroupStatus};
pub use recovery_status::{BackupStatus, ObserverStatus, ReplicationLag, StandbyStatus};
pub use spec::{
    Backup, BackupConnections, Broker, BrokerCluster, BrokerClusterSpec, ClientCertificates, ClientTls, Clients,
    ClusterMode, CommonMetadata, ConfigMapKeyRef, ConsoleLogin, Day, DisruptionBudget, Durability, Failover, Gateway,
    GatewayResources, GroupMembership, IpBlock, IpFamily, IpFamilyPolicy, IssuerRef, Links, LocalRef, LogFormat,
    LoginFrom, MaintenanceWindow, Management, Memory, Metadata, Monitoring, NetworkPolicies, ObjectStoreAccess,
    OidcRole, OidcTokens, Plaintext, PodMonitor, PodTemplate, Primary, Promote, Promotion, ProxyProtocol, PullPolicy,
    ReplaceLostBackups, ReplicaOf, Replicate, Replication, Resources, Restore, Retention, SaslMechanism, Scheduling,
    SecretKeyRef, Selector, SelectorOperator, SelectorRequirement, Service, ServiceAccountTokens, ServiceType,
    Sidecars, SlowReplicas, SnapshotSource, Spread, StandbyAccess, Storage, Tenant, TlsVersion, Tokens, Toleration,
    TopologyAccess, TopologySpread, TrafficPolicy, TrafficSource, Update, UpdateStrategy, Users, WhatToDo,
    WhenUnsatisfiable,
};
pub use status::{
    BrokerClusterStatus, CatchUpProgress, Condition, ConditionStatus, DefinitionsStatus, FailoverRecord, GatewayStatus,
    LastSwitchover, ReplicaRole, ReplicaStatus, SwitchoverOutcome, Timestamp,
};
pub use validated::{
    AllowedSources, BrokerOptions, ClientSettings, ClusterName, DEFAULT_MAX_CATCH_UPS, DEFAULT_MEMORY_WATERMARK,
    DEFAULTS_ANNOTATION, DefaultsVersion, FENCED_ANNOTATION, FORCE_PRIMARY_ANNOTATION, FORCE_RECOVERY_ANNOTATION,
    FailoverTimes, GatewaySettings, HIBERNATION_ANNOTATION, InvalidCluster, MAINTENANCE_ANNOTATION, MANAGEMENT_PORT,
    MANAGEMENT_TLS_PORT, MAX_NAME_BYTES, METRICS_KEY_LABEL, ManagementSettings, Membership, Mistake, Orders,
    RECONCILE_ANNOTATION, ResourceAmounts, SWITCHOVER_ANNOTATION, ServicePorts, StandbyAccessSettings, TokenSettings,
    UpdateWindows, ValidatedCluster,
};
