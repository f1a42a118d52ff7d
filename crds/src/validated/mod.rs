//! Parse, don't validate: a [`BrokerCluster`] becomes a [`ValidatedCluster`] or an error that names field, cause and cure.

mod amounts;
pub(crate) mod backup;
mod broker;
mod clients;
mod defaults;
mod gateway;
mod invalid;
mod labels;
mod management;
mod network;
mod orders;
mod pods;
mod shared_store;
mod sources;
mod standby;
mod times;
mod tokens;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use k8s_openapi::api::core::v1::Affinity;
use kube::ResourceExt;

use crate::amount::Amount;
use crate::spec::{
    Backup, BrokerCluster, ClusterMode, CommonMetadata, ConfigMapKeyRef, DisruptionBudget, Durability, Gateway,
    GroupMembership, PodMonitor, PodTemplate, Promotion, PullPolicy, ReplicaOf, Replicate, Resources, Restore,
    Retention, Scheduling, Service, Sidecars, SlowReplicas, SnapshotSource, Tenant, UpdateStrategy,
};

pub use broker::BrokerOptions;
pub use clients::{ClientSettings, ServicePorts};
pub use defaults::{DEFAULTS_ANNOTATION, DefaultsVersion, METRICS_KEY_LABEL};
pub use gateway::GatewaySettings;
pub use invalid::InvalidCluster;
pub use management::{MANAGEMENT_PORT, MANAGEMENT_TLS_PORT, ManagementSettings};
pub use orders::{
    FENCED_ANNOTATION, HIBERNATION_ANNOTATION, MAINTENANCE_ANNOTATION, Mistake, Orders, RECONCILE_ANNOTATION,
};
pub use sources::AllowedSources;
pub use standby::StandbyAccessSettings;
pub use tokens::TokenSettings;
pub use windows::UpdateWindows;

/// Longest name: derived ones such as `NAME-primary` and the label that carries a pod's revision stay under 63 bytes.
pub const MAX_NAME_BYTES: usize = 40;

/// A person accepts that messages may be lost, since not every replica can be asked any more. Set to the epoch that the
/// status shows, so that an annotation forgotten on the object forces nothing a second time.
pub const FORCE_RECOVERY_ANNOTATION: &str = "understudy.dev/force-recovery";

/// The pod that is to be the primary, though it may lack confirmed messages. The operator takes the annotation off once that
/// is so.
pub const FORCE_PRIMARY_ANNOTATION: &str = "understudy.dev/force-primary";

/// The in-sync pod that the role is to be handed over to. The operator takes the annotation off once it has answered.
pub const SWITCHOVER_ANNOTATION: &str = "understudy.dev/switchover";

const MIN_REPLICAS: i32 = 1;
/// Each record goes to every backup from the primary's one network card; more than eight copies help nobody.
const MAX_REPLICAS: i32 = 9;

/// Hundredths of the memory limit; the broker's own default too.
pub const DEFAULT_MEMORY_WATERMARK: u8 = 80;

/// The broker's own default too.
pub const DEFAULT_MAX_CATCH_UPS: u8 = 1;

/// Every replica but the primary.
const MAX_CATCH_UPS: i32 = 8;

/// The broker's own: below it its code would take all there is.
const MIN_MEMORY_WATERMARK: u8 = 10;

/// A cluster's name, short enough for everything derived from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName(String);

impl ClusterName {
    /// # Errors
    /// If it would not fit a Service's or a pod's name.
    pub fn parse(name: &str) -> Result<Self, InvalidCluster> {
        let starts_well = name.bytes().next().is_some_and(|b| b.is_ascii_lowercase());
        let ends_well = name.bytes().last().is_some_and(|b| b != b'-');
        let plain = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if starts_well && ends_well && plain && name.len() <= MAX_NAME_BYTES {
            Ok(Self(name.to_owned()))
        } else {
            Err(InvalidCluster::Name { name: name.chars().take(80).collect() })
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Everything the operator builds from, with defaults resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedCluster {
    pub name: ClusterName,
    pub namespace: String,
    pub uid: String,
    pub generation: Option<i64>,
    /// 1 while the cluster is a standby, like `min_in_sync`.
    pub replicas: u8,
    pub min_in_sync: u8,
    /// Absent: the operator's default.
    pub image: Option<String>,
    pub image_pull_policy: PullPolicy,
    pub image_pull_secrets: Vec<String>,
    pub durability: Durability,
    pub storage_size: Amount,
    pub storage_class: Option<String>,
    pub retention: Retention,
    pub replace_volumes: bool,
    /// Bytes; absent: the broker's own default, by the size of its volume.
    pub disk_free_watermark: Option<u64>,
    pub resources: ResourceAmounts,
    /// Bytes; absent: the broker's own default, a share of its memory limit.
    pub memory_budget: Option<u64>,
    /// Hundredths of the memory limit.
    pub memory_watermark: u8,
    pub scheduling: Scheduling,
    /// `scheduling.affinity`, as Kubernetes' type.
    pub affinity: Option<Affinity>,
    /// Brokers that may be evicted at once. Absent: no PodDisruptionBudget.
    pub max_unavailable: Option<i32>,
    pub pod_template: PodTemplate,
    pub service: Service,
    pub service_ports: ServicePorts,
    pub any_service: Service,
    pub any_service_ports: ServicePorts,
    pub common_metadata: CommonMetadata,
    pub clients: ClientSettings,
    pub tokens: TokenSettings,
    pub gateway: Option<GatewaySettings>,
    pub sidecars: Option<Sidecars>,
    pub management: ManagementSettings,
    pub broker: BrokerOptions,
    /// Somebody else's, with a user's name and password.
    pub users_secret: Option<String>,
    pub definitions: Option<ConfigMapKeyRef>,
    /// Use [`Self::allows_topology_from`] to check a namespace.
    pub topology_namespaces: Vec<String>,
    pub tenants: Vec<Tenant>,
    pub failover: FailoverTimes,
    /// Absent if lost backups are not replaced automatically.
    pub replace_lost_backups_after: Option<Duration>,
    pub promotion: Promotion,
    pub slow_replicas: SlowReplicas,
    pub update: UpdateStrategy,
    pub update_windows: UpdateWindows,
    pub pod_monitor: Option<PodMonitor>,
    pub network_policy: bool,
    pub allowed_sources: AllowedSources,
    pub orders: Orders,
    pub preferred_primary: Option<String>,
    /// The epoch a person has given with [`FORCE_RECOVERY_ANNOTATION`].
    pub forced_recovery: Option<u64>,
    /// What [`SWITCHOVER_ANNOTATION`] says. It may be no pod of this cluster: that is for whoever acts on it to tell.
    pub switchover_to: Option<String>,
    /// What [`FORCE_PRIMARY_ANNOTATION`] says; the same.
    pub forced_primary: Option<String>,
    /// What cannot be had of all this, and is left out.
    pub mistakes: Vec<Mistake>,
    /// Bytes a second; absent: no limit.
    pub catch_up_bandwidth: Option<u64>,
    pub max_catch_ups: u8,
    pub snapshot_source: SnapshotSource,
    pub replicate: Replicate,
    pub mode: ClusterMode,
    /// Its destination ends with a slash.
    pub backup: Option<Backup>,
    pub restore: Option<Restore>,
    pub replica_of: Option<ReplicaOf>,
    pub standby_access: Option<StandbyAccessSettings>,
    /// Sorted, so that reordering the list restarts no pod.
    pub link_secrets: BTreeSet<String>,
    /// The BrokerGroup that this cluster is a set of.
    pub group: Option<Membership>,
    /// Present only if this value stands for a BrokerGroup, whose gateways connect to this set.
    pub first_set: Option<ClusterName>,
    /// What a scraper must know to get the series that name virtual hosts. The operator sets it, not the spec.
    pub metrics_key: Option<String>,
}

/// A group's name and the name of its first set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub name: ClusterName,
    pub catalog: ClusterName,
}

/// Requests and limits, which include cpu and memory unless the CPU limit is omitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceAmounts {
    pub requests: BTreeMap<String, Amount>,
    pub limits: BTreeMap<String, Amount>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverTimes {
    pub lease_duration: Duration,
    pub backup_timeout: Duration,
    pub stall_timeout: Duration,
}

impl ValidatedCluster {
    /// # Errors
    /// Returns the first problem in the spec. The CRD schema rejects most of them earlier.
    pub fn parse(cluster: &BrokerCluster) -> Result<Self, InvalidCluster> {
        let spec = &cluster.spec;
        let name = ClusterName::parse(&cluster.name_any())?;
        let namespace = cluster.namespace().ok_or(InvalidCluster::NotStored("namespace"))?;
        let uid = cluster.uid().ok_or(InvalidCluster::NotStored("uid"))?;
        let replicas = parse_replicas(spec.replicas)?;
        let (mut preferred_primary, mut mistakes) = (spec.primary.preferred.clone(), Vec::new());
        let is_own = |pod: &str| (0..replicas).any(|ordinal| pod == format!("{name}-{ordinal}"));
        // It may have gone by `kubectl scale`, which knows nothing of it.
        if let Some(preferred) = preferred_primary.take_if(|preferred| !is_own(preferred)) {
            mistakes.push(Mistake::Preferred { preferred, name: name.to_string(), last: replicas - 1 });
        }
        shared_store::check(spec)?;
        pods::check_template(&spec.pod_template)?;
        pods::check_spread(&spec.scheduling)?;
        labels::check_common(&spec.common_metadata)?;
        if amounts::parse_amount("spec.storage.size", &spec.storage.size)?.is_zero() {
            return Err(InvalidCluster::Zero("spec.storage.size".into()));
        }
        let Resources { requests, limits, omit_cpu_limit } = &spec.resources;
        let resources = amounts::parse_resources(requests, limits, *omit_cpu_limit, amounts::BROKER_RESOURCES)?;
        let memory_watermark = amounts::parse_memory_watermark(spec.memory.watermark_percent)?;
        let max_catch_ups = amounts::parse_max_catch_ups(spec.replication.max_catch_ups)?;
        let clients = clients::parse(&spec.clients)?;
        let service_ports = clients::parse_service(&spec.service)?;
        let tokens = tokens::parse(&spec.clients, &namespace, &name)?;
        let mut valid = Self {
            name,
            namespace,
            uid,
            generation: None,
            replicas,
            min_in_sync: parse_min_in_sync(spec.min_in_sync, replicas)?,
            image: spec.image.clone(),
            image_pull_policy: spec.image_pull_policy,
            image_pull_secrets: spec.image_pull_secrets.iter().map(|secret| secret.name.clone()).collect(),
            durability: spec.durability,
            storage_size: spec.storage.size.clone(),
            storage_class: spec.storage.storage_class_name.clone(),
            retention: spec.storage.retention.clone(),
            replace_volumes: spec.storage.replace_volumes,
            disk_free_watermark: amounts::parse_free_watermark(&spec.storage)?,
            memory_budget: amounts::parse_memory_budget(spec.memory.budget.as_ref(), memory_watermark, &resources)?,
            memory_watermark,
            resources,
            affinity: pods::parse_affinity(&spec.scheduling)?,
            scheduling: spec.scheduling.clone(),
            max_unavailable: None,
            pod_template: spec.pod_template.clone(),
            service: spec.service.clone(),
            service_ports,
            any_service: spec.any_service.clone().unwrap_or_default(),
            any_service_ports: clients::parse_any_service(spec.any_service.as_ref(), &spec.clients)?,
            common_metadata: spec.common_metadata.clone(),
            gateway: spec.gateway.as_ref().map(|given| gateway::parse(given, &clients)).transpose()?,
            sidecars: spec.sidecars.clone(),
            management: management::parse(&spec.management, &clients, service_ports)?,
            clients,
            tokens,
            snapshot_source: spec.replication.snapshot_source,
            broker: broker::parse(&spec.broker)?,
            users_secret: spec.users.secret_name.clone(),
            definitions: spec.definitions.clone(),
            topology_namespaces: parse_topology_namespaces(&spec.topology.allowed_namespaces)?,
            tenants: spec.topology.tenants.clone(),
            failover: times::failover(&spec.failover)?,
            replace_lost_backups_after: times::replace_lost_backups_after(&spec.failover)?,
            promotion: spec.failover.promotion,
            slow_replicas: spec.failover.slow_replicas.unwrap_or(SlowReplicas::Avoid),
            update: spec.update.strategy,
            update_windows: UpdateWindows::parse(&spec.update.windows)?,
            pod_monitor: spec.monitoring.pod_monitor.clone(),
            network_policy: spec.network_policies.enabled,
            allowed_sources: sources::parse(&spec.network_policies)?,
            orders: Orders::default(),
            preferred_primary,
            forced_recovery: None,
            switchover_to: None,
            forced_primary: None,
            mistakes,
            catch_up_bandwidth: amounts::parse_catch_up_bandwidth(
                spec.replication.catch_up_bandwidth.as_ref(),
                max_catch_ups,
            )?,
            max_catch_ups,
            replicate: spec.replication.default,
            mode: spec.mode,
            backup: spec.backup.as_ref().map(backup::parse_backup).transpose()?,
            restore: backup::parse_restore(spec)?,
            replica_of: spec.replica_of.as_ref().map(standby::parse_replica_of).transpose()?,
            standby_access: spec.standby_access.as_ref().map(standby::parse_access).transpose()?,
            link_secrets: parse_link_secrets(&spec.links.credential_secrets)?,
            group: spec.group.as_ref().map(parse_group).transpose()?,
            first_set: None,
            metrics_key: None,
        };
        if valid.replica_of.is_some() {
            (valid.replicas, valid.min_in_sync, valid.preferred_primary) = (1, 1, None);
        }
        valid.max_unavailable = max_unavailable(spec.disruption_budget.as_ref(), valid.replicas, valid.min_in_sync);
        Ok(valid.ordered_by(&cluster.metadata))
    }

    /// Whether topology resources in `namespace` may refer to this cluster. Its own namespace always may.
    pub fn allows_topology_from(&self, namespace: &str) -> bool {
        namespace == self.namespace || self.topology_namespaces.iter().any(|it| it == "*" || it == namespace)
    }

    /// The settings of sidecars: those of the shared gateways or their defaults, with the overrides in `given`.
    ///
    /// # Errors
    /// If the brokers accept no login that can pass a gateway.
    pub fn sidecar_gateway(&self, given: &Sidecars) -> Result<GatewaySettings, InvalidCluster> {
        let (broker_ca, broker_server_name) = (given.broker_ca.clone(), given.broker_server_name.clone());
        let own = gateway::parse(&Gateway { broker_ca, broker_server_name, ..Gateway::default() }, &self.clients)?;
        let Some(shared) = self.gateway.clone() else { return Ok(own) };
        Ok(GatewaySettings {
            broker_ca: own.broker_ca.or(shared.broker_ca),
            broker_server_name: own.broker_server_name.or(shared.broker_server_name),
            ..shared
        })
    }

    /// The pods' names, in order.
    pub fn pod_names(&self) -> impl Iterator<Item = String> + '_ {
        (0..self.replicas).map(|ordinal| format!("{}-{ordinal}", self.name))
    }
}

fn max_unavailable(given: Option<&DisruptionBudget>, replicas: u8, min_in_sync: u8) -> Option<i32> {
    let Some(budget) = given else { return (replicas > 1).then_some(1) };
    Some(budget.evictions()?.min(replicas.saturating_sub(min_in_sync).max(1).into()))
}

fn parse_topology_namespaces(names: &[String]) -> Result<Vec<String>, InvalidCluster> {
    let is_namespace = |name: &str| labels::is_domain(name) && !name.contains('.');
    match names.iter().find(|name| *name != "*" && !is_namespace(name)) {
        Some(name) => {
            let remedy = "use the name of a namespace, or * for all";
            Err(InvalidCluster::value("spec.topology.allowedNamespaces", name, remedy))
        }
        None => Ok(names.to_vec()),
    }
}

fn parse_group(given: &GroupMembership) -> Result<Membership, InvalidCluster> {
    let remedy = "remove spec.group, and add the cluster to spec.join of a BrokerGroup";
    let parse = |name: &str| ClusterName::parse(name).map_err(|_| InvalidCluster::value("spec.group", name, remedy));
    Ok(Membership { name: parse(&given.name)?, catalog: parse(&given.catalog)? })
}

fn parse_link_secrets(names: &[String]) -> Result<BTreeSet<String>, InvalidCluster> {
    names.iter().try_for_each(|name| labels::check_object_name("spec.links.credentialSecrets", name))?;
    Ok(names.iter().cloned().collect())
}

fn parse_replicas(replicas: i32) -> Result<u8, InvalidCluster> {
    if !(MIN_REPLICAS..=MAX_REPLICAS).contains(&replicas) {
        return Err(InvalidCluster::Replicas(replicas));
    }
    u8::try_from(replicas).map_err(|_| InvalidCluster::Replicas(replicas))
}

fn parse_min_in_sync(min_in_sync: Option<i32>, replicas: u8) -> Result<u8, InvalidCluster> {
    let Some(min_in_sync) = min_in_sync else { return Ok(replicas.min(2)) };
    match u8::try_from(min_in_sync) {
        Ok(number) if (1..=replicas).contains(&number) => Ok(number),
        _ => Err(InvalidCluster::MinInSync { min_in_sync, replicas }),
    }
}
