//! Adds labels and annotations to existing PersistentVolumeClaims. A StatefulSet's claim template is immutable, and
//! Kubernetes copies it only when it creates a claim. Nothing is ever removed from a claim.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use understudy_crds::ValidatedCluster;

use crate::model::names::{Names, claim_annotations};
use crate::reconcile::apply::ApplyError;

/// Patches those of `claims` that belong to the cluster and lack metadata. Stops at the first error.
pub async fn update(
    client: &Client,
    cluster: &ValidatedCluster,
    claims: &[PersistentVolumeClaim],
) -> Option<ApplyError> {
    if cluster.orders.paused {
        return None;
    }
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
    for claim in claims.iter().filter(|claim| ordinal(cluster, claim).is_some()) {
        let Some(patch) = patch(cluster, claim) else { continue };
        let name = claim.name_any();
        match api.patch(&name, &PatchParams::default(), &Patch::Merge(&patch)).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(source) => {
                let kind = "PersistentVolumeClaim".to_owned();
                return Some(ApplyError::Api { verb: "label", kind, name, source: Box::new(source) });
            }
        }
    }
    None
}

/// The ordinal of the replica whose claim this is, even if a scale-down has removed it. `None` for a deleted claim.
pub(super) fn ordinal(cluster: &ValidatedCluster, claim: &PersistentVolumeClaim) -> Option<u8> {
    let prefix = Names::of(&cluster.name).claim(&format!("{}-", cluster.name));
    claim.name_any().strip_prefix(&prefix)?.parse().ok().filter(|_| claim.metadata.deletion_timestamp.is_none())
}

fn patch(cluster: &ValidatedCluster, claim: &PersistentVolumeClaim) -> Option<Value> {
    let common = &cluster.common_metadata;
    let mut labels = common.labels.clone();
    labels.retain(|key, value| claim.labels().get(key) != Some(value));
    // The operator's defaults do not replace a value that an administrator has set on the claim.
    let annotations: BTreeMap<_, _> = claim_annotations(cluster)
        .into_iter()
        .filter(|(key, value)| match claim.annotations().get(key) {
            Some(live) => live != value && common.annotations.contains_key(key),
            None => true,
        })
        .collect();
    let is_current = labels.is_empty() && annotations.is_empty();
    (!is_current).then(|| json!({"metadata": {"labels": labels, "annotations": annotations}}))
}
