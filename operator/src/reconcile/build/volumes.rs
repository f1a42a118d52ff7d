//! Builds the StatefulSet's claim template, and finds the claims that need expansion or are being expanded.

use std::cmp::Ordering;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use understudy_crds::{Amount, ClusterMode, ValidatedCluster};

use crate::model::names::{DATA_VOLUME, EXCLUSIVE_ACCESS, Names, claim_annotations, selector_labels};
use crate::reconcile::dereference::Observed;

/// The claims that can be resized in place, with the spec's size.
pub(super) fn claims_to_grow(cluster: &ValidatedCluster, observed: &Observed) -> Vec<(String, String)> {
    let resized = own_claims(cluster, observed).filter(|claim| is_resized(cluster, claim));
    resized.filter_map(|claim| Some((claim.metadata.name.clone()?, cluster.storage_size.to_string()))).collect()
}

/// Kubernetes also lets an unfinished expansion be lowered, to any size above the volume's capacity.
pub(crate) fn is_resized(cluster: &ValidatedCluster, claim: &PersistentVolumeClaim) -> bool {
    let compared = |size: Option<Amount>| Some(size?.quantity().ok()?.cmp(&cluster.storage_size.quantity().ok()?));
    match compared(claim.spec.as_ref().and_then(claimed)) {
        Some(Ordering::Less) => true,
        Some(Ordering::Greater) => compared(capacity(claim)) == Some(Ordering::Less),
        Some(Ordering::Equal) | None => false,
    }
}

pub(crate) fn capacity(claim: &PersistentVolumeClaim) -> Option<Amount> {
    Some(Amount(claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0.clone()))
}

pub(crate) fn claimed(spec: &PersistentVolumeClaimSpec) -> Option<Amount> {
    spec.resources.as_ref()?.requests.as_ref()?.get("storage").map(|quantity| Amount(quantity.0.clone()))
}

/// Describes the volumes of the spec's pods that are smaller than their claims request, with the claims' conditions.
pub(super) fn resizing(cluster: &ValidatedCluster, observed: &Observed) -> Option<String> {
    let texts: Vec<String> = own_claims(cluster, observed).filter_map(under_way).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

fn under_way(claim: &PersistentVolumeClaim) -> Option<String> {
    let wanted = claim.spec.as_ref().and_then(claimed)?;
    let status = claim.status.as_ref()?;
    let has = capacity(claim)?;
    if has.quantity().ok()? >= wanted.quantity().ok()? {
        return None;
    }
    let told = status.conditions.iter().flatten().filter(|condition| condition.status == "True").map(|condition| {
        match condition.message.as_deref().filter(|message| !message.is_empty()) {
            Some(message) => format!(", {}: {message}", condition.type_),
            None => format!(", {}", condition.type_),
        }
    });
    let name = claim.metadata.name.clone().unwrap_or_default();
    Some(format!("{name} is expanding from {has} to {wanted}{}", told.collect::<String>()))
}

fn own_claims<'a>(
    cluster: &'a ValidatedCluster,
    observed: &'a Observed,
) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    let names = Names::of(&cluster.name);
    let own: Vec<String> = cluster.pod_names().map(|pod| names.claim(&pod)).collect();
    let is_own = move |claim: &&PersistentVolumeClaim| {
        claim.metadata.deletion_timestamp.is_none()
            && claim.metadata.name.as_ref().is_some_and(|name| own.contains(name))
    };
    observed.claims.iter().filter(is_own)
}

/// A change recreates the StatefulSet (see `apply`), and affects only new claims.
pub(super) fn claim_template(cluster: &ValidatedCluster, observed: &Observed) -> PersistentVolumeClaim {
    let existing = existing(observed);
    let size = match existing.and_then(claimed) {
        Some(before) if before.quantity().ok() == cluster.storage_size.quantity().ok() => before,
        _ => cluster.storage_size.clone(),
    };
    template(cluster, observed, &size)
}

/// The template with its current size, if the spec asks for a larger one.
pub(super) fn claim_template_before(cluster: &ValidatedCluster, observed: &Observed) -> Option<PersistentVolumeClaim> {
    let existing = existing(observed)?;
    let before = claimed(existing)?;
    let is_smaller = before.quantity().ok()? < cluster.storage_size.quantity().ok()?;
    is_smaller.then(|| template(cluster, observed, &before))
}

fn existing(observed: &Observed) -> Option<&PersistentVolumeClaimSpec> {
    observed.stateful_set.as_ref().and_then(claimed_by)
}

pub(crate) fn claimed_by(set: &StatefulSet) -> Option<&PersistentVolumeClaimSpec> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()?.spec.as_ref()
}

/// The size in the claim template. Every claim requests at least this much, because the template is enlarged only after
/// the last claim.
pub(crate) fn volume_size(set: &StatefulSet) -> Option<Amount> {
    claimed_by(set).and_then(claimed).filter(|size| size.quantity().is_ok())
}

/// An existing template keeps its metadata: changing it would recreate the StatefulSet without reaching existing claims.
/// `reconcile::claim_metadata` updates the claims instead.
fn template_metadata(cluster: &ValidatedCluster, observed: &Observed) -> ObjectMeta {
    let live =
        observed.stateful_set.as_ref().and_then(|set| set.spec.as_ref()?.volume_claim_templates.as_ref()?.first());
    let (labels, annotations) = match live {
        Some(live) => (live.metadata.labels.clone(), live.metadata.annotations.clone()),
        None => {
            let labels = cluster.common_metadata.labels.clone().into_iter().chain(selector_labels(&cluster.name));
            (Some(labels.collect()), Some(claim_annotations(cluster)))
        }
    };
    ObjectMeta { name: Some(DATA_VOLUME.into()), labels, annotations, ..ObjectMeta::default() }
}

fn template(cluster: &ValidatedCluster, observed: &Observed, size: &Amount) -> PersistentVolumeClaim {
    let access_mode = match cluster.mode {
        ClusterMode::HotStandby => "ReadWriteOnce",
        ClusterMode::SharedStore => EXCLUSIVE_ACCESS,
    };
    PersistentVolumeClaim {
        metadata: template_metadata(cluster, observed),
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec![access_mode.into()]),
            storage_class_name: cluster.storage_class.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some([("storage".to_owned(), Quantity(size.to_string()))].into()),
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}
