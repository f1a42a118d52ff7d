//! Compares the claims with `spec.storage`, and replaces those that never had a volume. The supervisor replaces the others.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, Preconditions};
use kube::{Client, ResourceExt};
use understudy_crds::{Amount, ValidatedCluster};

use super::apply::ApplyError;
use super::build::Built;
use super::build::volumes::{capacity, claimed, claimed_by, is_resized};
use crate::model::assignment::{Claim, Mismatch, Volumes};
use crate::model::names::Names;

/// The claims of the spec's pods.
pub(super) struct Claims<'a> {
    cluster: &'a ValidatedCluster,
    by_pod: Vec<(String, &'a PersistentVolumeClaim)>,
}

impl<'a> Claims<'a> {
    pub(super) fn of(cluster: &'a ValidatedCluster, all: &'a [PersistentVolumeClaim]) -> Self {
        let find = |pod: String| {
            all.iter().find(|it| it.name_any() == Names::of(&cluster.name).claim(&pod)).map(|claim| (pod, claim))
        };
        Self { cluster, by_pod: cluster.pod_names().filter_map(find).collect() }
    }

    /// Without the StatefulSet, no claim counts as replaceable.
    pub(super) fn compare(&self, set: Option<&StatefulSet>, may_replace: bool) -> Volumes {
        let is_current = |set: &&StatefulSet| {
            claimed_by(set).is_some_and(|template| {
                template.storage_class_name == self.cluster.storage_class
                    && claimed(template).is_some_and(|size| size.quantity() == self.cluster.storage_size.quantity())
            })
        };
        // A new template needs a new StatefulSet. If a claim from it differs, replacing that claim would never end.
        let template_since = set.filter(is_current).and_then(ResourceExt::creation_timestamp);
        let mut volumes = Volumes { may_replace, ..Volumes::default() };
        for (pod, claim) in &self.by_pod {
            let is_replaceable: bool = claim.creation_timestamp() < template_since;
            // The default class is unknown, so this is how a mistyped class shows after it was removed from the spec.
            let is_left: bool = is_replaceable && self.cluster.storage_class.is_none() && !Claim::of(claim).is_bound;
            let left = is_left.then(|| format!("{} still waits for StorageClass {}", claim.name_any(), class(claim)));
            let mismatch = self.difference(claim).or(left).map(|description| Mismatch { description, is_replaceable });
            volumes.mismatches.extend(mismatch.map(|it| (pod.clone(), it)));
            volumes.unbound.extend((!Claim::of(claim).is_bound).then(|| (pod.clone(), class(claim).to_owned())));
        }
        volumes
    }

    /// Claims that will be replaced are not expanded first, and do not hold back the new template.
    pub(super) fn skip_expansion(&self, built: &mut Built) {
        for (_, claim) in self.by_pod.iter().filter(|(_, claim)| self.difference(claim).is_some()) {
            built.claims_to_grow.retain(|(name, _)| *name != claim.name_any());
            built.claim_templates_before = None;
        }
    }

    /// The smaller of `requested` and the smallest volume.
    pub(super) fn reached_size(&self, requested: Amount) -> Option<Amount> {
        let capacities = self.by_pod.iter().filter_map(|(_, claim)| capacity(claim)).filter(|it| it.quantity().is_ok());
        [requested].into_iter().chain(capacities).min_by_key(|size| size.quantity().ok())
    }

    /// Such a claim holds no data, unless it waits for a particular volume or snapshot.
    pub(super) async fn replace_unbound(&self, client: &Client, volumes: &Volumes) -> Result<(), ApplyError> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &self.cluster.namespace);
        let pods: Api<Pod> = Api::namespaced(client.clone(), &self.cluster.namespace);
        for (pod, claim) in self.by_pod.iter().filter(|_| volumes.may_replace && !self.cluster.orders.paused) {
            let is_empty: bool = claim.spec.as_ref().is_some_and(|it| {
                it.volume_name.is_none()
                    && it.selector.is_none()
                    && it.data_source.is_none()
                    && it.data_source_ref.is_none()
            });
            if !is_empty || !volumes.mismatches.get(pod).is_some_and(|it| it.is_replaceable) {
                continue;
            }
            let as_read = Preconditions { uid: claim.uid(), resource_version: claim.resource_version() };
            let deletions = async {
                claims.delete(&claim.name_any(), &DeleteParams::default().preconditions(as_read)).await?;
                pods.delete(pod, &DeleteParams::default()).await
            };
            match deletions.await {
                Ok(_) => tracing::info!(cluster = %self.cluster.name, pod, "replaced a claim that had no volume"),
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
                Err(source) => {
                    let (kind, name) = ("PersistentVolumeClaim".to_owned(), claim.name_any());
                    return Err(ApplyError::Api { verb: "replace", kind, name, source: source.into() });
                }
            }
        }
        Ok(())
    }

    /// Describes a mismatch that only a new volume can resolve. Without a class in the spec, every class matches.
    fn difference(&self, claim: &PersistentVolumeClaim) -> Option<String> {
        let (name, wanted) = (claim.name_any(), &self.cluster.storage_size);
        if let Some(wanted) = self.cluster.storage_class.as_ref().filter(|wanted| *wanted != class(claim)) {
            return Some(format!("{name} has StorageClass {} instead of {wanted}", class(claim)));
        }
        let size: Amount = claimed(claim.spec.as_ref()?)?;
        (size.quantity().ok()? > wanted.quantity().ok()? && !is_resized(self.cluster, claim))
            .then(|| format!("{name} requests {size} instead of {wanted}"))
    }
}

fn class(claim: &PersistentVolumeClaim) -> &str {
    claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or("(none)")
}
