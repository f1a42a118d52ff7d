//! The result of a reconciliation, which is the input of the cluster's supervisor.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use understudy_crds::{Amount, BrokerClusterStatus, Promote, ValidatedCluster};

use super::backups::Backups;
use super::lineage::Lineage;
use super::names::Names;

/// Namespace and name of a BrokerCluster.
pub(crate) type ClusterKey = (String, String);

/// The reason and the message of a condition that is false.
pub(crate) type Warning = (&'static str, String);

/// The desired and applied state of one cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Assignment {
    pub(crate) target: Target,
    pub(crate) applied: Applied,
    /// Set if the latest spec could not be applied in full. Used only for the status.
    pub(crate) problem: Option<Problem>,
    /// The status as last read. A new supervisor resumes from it.
    pub(crate) status: Option<BrokerClusterStatus>,
    /// `spec.replicaOf.promote`, while the cluster is a standby and its latest spec is valid.
    pub(crate) promote: Option<Promote>,
    pub(crate) volumes: Volumes,
    /// When the brokers' ServiceAccount was created, in seconds since 1970.
    pub(crate) account_created: Option<i64>,
    pub(crate) warnings: Warnings,
}

impl Assignment {
    /// An assignment that directs no promotion or volume replacement, and reports nothing.
    pub(crate) fn new(target: Target, applied: Applied) -> Self {
        let (volumes, warnings) = (Volumes::default(), Warnings::default());
        Self { target, applied, problem: None, status: None, promote: None, volumes, account_created: None, warnings }
    }
}

/// Findings that only the status shows. Each is set while its condition is false.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Warnings {
    /// Why a namespace lacks the current settings for sidecars.
    pub(crate) sidecars: Option<String>,
    /// The condition `DefaultsCurrent`.
    pub(crate) defaults: Option<Warning>,
    /// The condition `NetworkOpen`.
    pub(crate) network: Option<Warning>,
    /// The condition `UsersManaged`. It comes from the topology controllers, so a reconciliation leaves it as it is.
    pub(crate) users: Option<Warning>,
}

/// How the claims compare with `spec.storage`. The keys are names of pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Volumes {
    /// `spec.storage.replaceVolumes`.
    pub(crate) may_replace: bool,
    pub(crate) mismatches: BTreeMap<String, Mismatch>,
    /// The StorageClass of each claim that has no volume.
    pub(crate) unbound: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mismatch {
    pub(crate) description: String,
    /// A new claim would match: the StatefulSet has the spec's template, and the claim is older than that.
    pub(crate) is_replaceable: bool,
}

/// A validated spec with all defaults resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    pub cluster: ValidatedCluster,
    pub image: String,
    /// Pods to run now: the spec's replicas, zero in hibernation, or more while a scale-down waits.
    pub pods: u8,
    /// The file that `spec.definitions` refers to, once it has been read.
    pub definitions: Option<GivenDefinitions>,
    /// The operator's namespace, if it runs in a cluster.
    pub operator_namespace: Option<String>,
}

/// A definitions file and the hash that identifies its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenDefinitions {
    pub text: Arc<str>,
    pub hash: String,
}

/// The state of a cluster's objects after they were applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub tls: TlsMaterial,
    /// Expiry of each certificate that the operator issued, in seconds since 1970.
    pub certificates_end: BTreeMap<&'static str, i64>,
    pub workload: Workload,
    /// Resource version of the primary's EndpointSlice, if it was read. A change makes the supervisor check the slice.
    pub slice_version: Option<String>,
}

/// The StatefulSet and the gateways as the API server returned them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Workload {
    /// Number of existing pods.
    pub pods: i32,
    /// The revision that pods should have, once the StatefulSet controller has seen the latest template.
    pub update_revision: Option<String>,
    /// Why a pod could not be created.
    pub pods_refused: Option<String>,
    /// The StatefulSet may not match the spec. No pod is replaced meanwhile: its replacement could be outdated too, or
    /// wait for a volume source that does not exist.
    pub is_behind: bool,
    /// The size that the volume claim templates request.
    pub volume_size: Option<Amount>,
    /// Why volume expansion was refused.
    pub growth_refused: Option<String>,
    /// Volumes whose expansion is still in progress.
    pub resizing: Option<String>,
    /// The gateways' Deployment, if it exists.
    pub gateways: Option<Gateways>,
    /// The IP families of the failover Service, such as `IPv4`. Empty until the Service has been read.
    pub ip_families: Vec<String>,
    /// The brokers' volume claims, by name.
    pub claims: BTreeMap<String, Claim>,
    /// The state of the backup CronJob, if it exists.
    pub backup: Option<Backups>,
    /// Why the StatefulSet waits for `spec.restore`.
    pub restoring: Option<Problem>,
    pub lineage: Lineage,
}

impl Workload {
    pub(crate) fn claim_of(&self, cluster: &ValidatedCluster, pod: &str) -> Option<&Claim> {
        self.claims.get(&Names::of(&cluster.name).claim(pod))
    }
}

/// A PersistentVolumeClaim as the API server returned it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    pub uid: String,
    pub is_bound: bool,
    pub is_deleting: bool,
}

impl Claim {
    pub(crate) fn of(claim: &PersistentVolumeClaim) -> Self {
        Self {
            uid: claim.uid().unwrap_or_default(),
            is_bound: claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some()),
            is_deleting: claim.metadata.deletion_timestamp.is_some(),
        }
    }
}

/// The gateways' Deployment as the API server returned it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gateways {
    /// Number of pods that are not terminating.
    pub pods: i32,
    pub ready: i32,
    /// Every pod has the Deployment's latest template, and none is surplus.
    pub is_updated: bool,
    pub image: Option<String>,
    /// Why the Deployment controller cannot create pods or finish a rolling update.
    pub failure: Option<String>,
}

/// PEM credentials for gRPC connections to the brokers.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsMaterial {
    /// One CA certificate, or the new and the old one during a rotation.
    pub authorities: String,
    pub certificate: String,
    pub key: String,
}

impl fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsMaterial(..)") // it holds a private key
    }
}

/// Why the operator cannot bring the cluster to its spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// A condition reason such as `InvalidSpec` or `ApplyFailed`. It determines whether the cluster is `Stalled`.
    pub reason: &'static str,
    pub message: String,
}
