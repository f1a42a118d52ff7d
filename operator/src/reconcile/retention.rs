//! Applies `spec.storage.retention` to the brokers' claims.
//!
//! A StatefulSet's own policy would delete them whenever anyone deletes or scales the StatefulSet. Instead, the BrokerCluster
//! owns the claims that go with it, and the operator deletes those that its own scale-down has left. The claims of
//! a group's set have the group as a second owner, because the group recreates a set that someone else deletes.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use understudy_crds::{ValidatedCluster, WhatToDo};
use understudy_election::Lease;

use super::apply::ApplyError;
use super::claim_metadata::ordinal;
use super::in_sync::read_lease;
use super::ownership::live_metadata;
use crate::model::names::{Names, owner, selector_text};

/// On the claim of a replica that is being removed: the cluster's UID.
const SURPLUS_ANNOTATION: &str = "understudy.dev/scaled-down-from";

/// The value for a claim that was retained earlier, so that it stays even if someone scales the StatefulSet up.
const RETAINED: &str = "retained";

const KIND: &str = "PersistentVolumeClaim";

/// A new cluster must not mount a claim that the garbage collector is about to delete.
pub(super) fn check_earlier(cluster: &ValidatedCluster, claims: &[PersistentVolumeClaim]) -> Result<(), ApplyError> {
    let found = claims.iter().find_map(|claim| Some((claim.name_any(), earlier_owner(cluster, claim)?)));
    found.map_or(Ok(()), |(name, earlier)| {
        let owner = format!("owned by the deleted {} {}, uid {}", earlier.kind, earlier.name, earlier.uid);
        Err(ApplyError::Earlier { kind: KIND.into(), name, owner })
    })
}

/// Whether someone has deleted the claim of a replica in the spec. Its volume lasts only as long as its pod.
pub(super) fn has_deleted_claim(cluster: &ValidatedCluster, claims: &[PersistentVolumeClaim]) -> bool {
    let is_deleted =
        |name: String| claims.iter().any(|it| it.name_any() == name && it.metadata.deletion_timestamp.is_some());
    cluster.pod_names().map(|pod| Names::of(&cluster.name).claim(&pod)).any(is_deleted)
}

/// Call it before `set` is scaled. Returns whether to call it again soon, because the in-sync set is not watched.
pub(super) async fn update(
    client: &Client,
    cluster: &ValidatedCluster,
    group: Option<&OwnerReference>,
    set: Option<&StatefulSet>,
    claims: &[PersistentVolumeClaim],
) -> Result<bool, ApplyError> {
    let mut is_pending = false;
    for claim in claims.iter().filter(|claim| !cluster.orders.paused && earlier_owner(cluster, claim).is_none()) {
        let Some(ordinal) = ordinal(cluster, claim) else { continue };
        let retention = Retention { cluster, group, set, claim, ordinal };
        let (verb, result) = match retention.patch() {
            Some(patch) => ("patch", retention.send(client, &patch).await),
            None if retention.is_surplus() && !has_deleted_claim(cluster, claims) => {
                ("delete", retention.delete_if_unused(client).await)
            }
            None => continue,
        };
        is_pending = true;
        match result {
            Ok(()) => {}
            // The claim has changed since it was read.
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            Err(source) => {
                return Err(ApplyError::Api { verb, kind: KIND.into(), name: claim.name_any(), source: source.into() });
            }
        }
    }
    Ok(is_pending)
}

fn earlier_owner<'a>(cluster: &ValidatedCluster, claim: &'a PersistentVolumeClaim) -> Option<&'a OwnerReference> {
    let own: OwnerReference = owner(cluster);
    claim.owner_references().iter().find(|it| it.kind == own.kind && it.name == own.name && it.uid != own.uid)
}

struct Retention<'a> {
    cluster: &'a ValidatedCluster,
    group: Option<&'a OwnerReference>,
    set: Option<&'a StatefulSet>,
    claim: &'a PersistentVolumeClaim,
    ordinal: u8,
}

impl Retention<'_> {
    fn patch(&self) -> Option<Value> {
        let owners: Vec<OwnerReference> = self.owners();
        let mark: Option<&str> =
            self.is_beyond_spec().then(|| if self.is_surplus() { &self.cluster.uid } else { RETAINED });
        let is_current = owners == self.claim.owner_references() && mark == self.mark();
        (!is_current).then(|| {
            json!({"metadata": {
                "resourceVersion": self.claim.resource_version(),
                "ownerReferences": owners,
                "annotations": {SURPLUS_ANNOTATION: mark},
            }})
        })
    }

    /// A migration: up to release 0.2.0, the StatefulSet or a pod owned the claim. Other owners stay.
    fn owners(&self) -> Vec<OwnerReference> {
        let is_set = |it: &OwnerReference| self.set.is_some_and(|set| set.metadata.uid.as_ref() == Some(&it.uid));
        let is_pod = |it: &OwnerReference| it.kind == "Pod" && it.name == self.pod();
        let mut owners: Vec<OwnerReference> = self.claim.owner_references().to_vec();
        // A claim that this cluster has never mounted may hold the retained messages of an earlier one.
        let is_used: bool = self.is_in_set() || owners.iter().any(is_set) || self.is_hibernated();
        let goes: bool = self.cluster.retention.when_deleted == WhatToDo::Delete;
        owners.retain(|it| !is_set(it) && !is_pod(it));
        for own in [owner(self.cluster)].into_iter().chain(self.group.cloned()) {
            owners.retain(|it| goes || it.uid != own.uid);
            if goes && is_used && owners.iter().all(|it| it.uid != own.uid) {
                // The StatefulSet controller warns of a claim that has another controller.
                owners.push(OwnerReference { controller: None, block_owner_deletion: None, ..own });
            }
        }
        owners
    }

    /// A standby has one replica whatever its spec says.
    fn is_beyond_spec(&self) -> bool {
        self.cluster.replica_of.is_none() && self.ordinal >= self.cluster.replicas
    }

    fn is_surplus(&self) -> bool {
        self.cluster.retention.when_scaled == WhatToDo::Delete
            && self.is_beyond_spec()
            && self.mark().map_or(self.is_in_set(), |mark| mark == self.cluster.uid)
    }

    fn is_in_set(&self) -> bool {
        self.set.and_then(|set| set.spec.as_ref()?.replicas) > Some(self.ordinal.into())
    }

    fn is_hibernated(&self) -> bool {
        self.set.is_some() && self.cluster.orders.hibernated && self.ordinal < self.cluster.replicas
    }

    fn mark(&self) -> Option<&str> {
        self.claim.annotations().get(SURPLUS_ANNOTATION).map(String::as_str)
    }

    fn pod(&self) -> String {
        format!("{}-{}", self.cluster.name, self.ordinal)
    }

    async fn send(&self, client: &Client, patch: &Value) -> Result<(), kube::Error> {
        if self.is_spec_current(client).await? {
            self.api(client).patch(&self.claim.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        Ok(())
    }

    /// A replica without a pod cannot join the in-sync set, so the pods are read before the Lease.
    async fn delete_if_unused(&self, client: &Client) -> Result<(), kube::Error> {
        let (cluster, pod) = (self.cluster, self.pod());
        if self.set.is_none() || self.is_in_set() {
            return Ok(());
        }
        let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.namespace);
        let pods = pods.list_metadata(&ListParams::default().labels(&selector_text(&cluster.name))).await?;
        let is_spare = |lease: Lease| {
            lease.in_sync().len() >= cluster.min_in_sync.into()
                && lease.in_sync().iter().all(|member| cluster.pod_names().any(|name| name == member.name.as_str()))
        };
        if pods.iter().all(|other| other.name_any() != pod)
            && read_lease(client, cluster).await.ok().flatten().is_some_and(is_spare)
            && self.is_spec_current(client).await?
        {
            let as_read = Preconditions { uid: self.claim.uid(), resource_version: self.claim.resource_version() };
            self.api(client).delete(&self.claim.name_any(), &DeleteParams::default().preconditions(as_read)).await?;
            tracing::info!(cluster = %cluster.name, namespace = cluster.namespace, pod,
                "deleted the volume claim of a removed replica");
        }
        Ok(())
    }

    /// The operator's cache may not show a change to `Retain`, or an orphaning deletion.
    async fn is_spec_current(&self, client: &Client) -> Result<bool, kube::Error> {
        Ok(live_metadata(client, self.cluster).await?.is_some_and(|live| live.generation == self.cluster.generation))
    }

    fn api(&self, client: &Client) -> Api<PersistentVolumeClaim> {
        Api::namespaced(client.clone(), &self.cluster.namespace)
    }
}
