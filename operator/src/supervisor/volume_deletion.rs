//! Deletes a backup's claim and pod, so that it resyncs onto a new volume.
//!
//! The claim is deleted before the pod, so that no new pod can mount the old volume. Kubernetes keeps the claim while the pod
//! exists. If the operator exits between the two deletions, the next one sees the terminating claim and continues.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, Preconditions};
use understudy_election::Lease;
use understudy_lease::{KubernetesLease, LeaseStore};
use understudy_record::ReplicaName;

use super::context::Context;
use super::job::{API_TIMEOUT, with_timeout};
use super::observe::Observer;
use crate::model::names::Names;

/// A missing right or a webhook can refuse a deletion for a long time.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Deletion {
    store: KubernetesLease,
    decided_on: Lease,
    claims: Api<PersistentVolumeClaim>,
    claim: String,
    claim_uid: String,
    pods: Api<Pod>,
    pod_uid: String,
    /// No kubelet will confirm the end of a pod on a lost node. A pending pod may just have been scheduled elsewhere.
    is_forced: bool,
}

impl Deletion {
    pub(super) fn new(cx: &Context, observer: &Observer, pod: &ReplicaName, is_lost: bool) -> Option<Self> {
        let (cluster, names, facts) = (cx.cluster(), Names::of(&cx.cluster().name), observer.pods().get(pod)?);
        Some(Self {
            store: KubernetesLease::new(cx.client.clone(), &cluster.namespace, &names.lease(), API_TIMEOUT),
            decided_on: observer.lease()?.clone(),
            claims: cx.api(),
            claim: names.claim(pod.as_str()),
            claim_uid: cx.workload().claim_of(cluster, pod.as_str())?.uid.clone(),
            pods: cx.api(),
            pod_uid: facts.uid.clone(),
            is_forced: is_lost && facts.node.is_some(),
        })
    }

    pub(super) fn into_pod_uid(self) -> String {
        self.pod_uid
    }

    pub(super) async fn run(&self, pod: &ReplicaName) -> Result<(), String> {
        // The watch may lag, so the Lease is read again.
        let stored = self.store.read().await.map_err(|error| error.to_string())?;
        let is_same =
            |lease: &Lease| lease.epoch() == self.decided_on.epoch() && lease.in_sync() == self.decided_on.in_sync();
        if !stored.lease().is_some_and(is_same) {
            return Err("the primary or the in-sync set has changed".into());
        }
        let only = |uid: &String| {
            DeleteParams::default().preconditions(Preconditions { uid: Some(uid.clone()), resource_version: None })
        };
        with_timeout(API_TIMEOUT, self.claims.delete(&self.claim, &only(&self.claim_uid))).await?;
        let params = if self.is_forced { only(&self.pod_uid).grace_period(0) } else { only(&self.pod_uid) };
        let delete_pod = async {
            match self.pods.delete(pod.as_str(), &params).await {
                // The pod is gone, or its name belongs to a new one.
                Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(()),
                result => result.map(drop),
            }
        };
        with_timeout(API_TIMEOUT, delete_pod).await
    }
}
