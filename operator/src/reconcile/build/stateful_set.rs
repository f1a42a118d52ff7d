//! The StatefulSet: pods with stable names and disks, all started at once.
//!
//! `OnDelete`: a rolling update by ordinal would take the primary in its turn, whoever it is. The operator deletes outdated
//! pods itself, backups first (see `model::rollout`). Probes ask the broker alone, so that no outage of the API server
//! restarts a pod.

use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use understudy_crds::WhatToDo;

use super::workload::Workload;
use super::{BuildError, pod, volumes};
use crate::model::names::{GROUP_LABEL, Names, labels, metadata, selector};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

/// # Errors
/// If what the spec lays over the pod template makes no pod of it.
pub(super) fn build(target: &Target, observed: &Observed) -> Result<StatefulSet, BuildError> {
    let cluster = &target.cluster;
    let names = Names::of(&cluster.name);
    let mut labels = labels(&cluster.name);
    labels.extend(cluster.group.as_ref().map(|group| (GROUP_LABEL.to_owned(), group.name.to_string())));
    let pod = pod::build(target, &names, observed.platform);
    let template = Workload::Broker.template(labels, pod, &cluster.pod_template, observed.platform)?;
    Ok(StatefulSet {
        metadata: metadata(cluster, names.stateful_set()),
        spec: Some(StatefulSetSpec {
            replicas: Some(i32::from(target.pods)),
            service_name: Some(names.nodes_service()),
            selector: selector(&cluster.name),
            pod_management_policy: Some("Parallel".into()),
            update_strategy: Some(StatefulSetUpdateStrategy { type_: Some("OnDelete".into()), rolling_update: None }),
            // See `reconcile::retention`.
            persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: Some(WhatToDo::Retain.as_str().into()),
                when_scaled: Some(WhatToDo::Retain.as_str().into()),
            }),
            revision_history_limit: Some(5),
            template,
            volume_claim_templates: Some(vec![volumes::claim_template(cluster, observed)]),
            ..StatefulSetSpec::default()
        }),
        status: None,
    })
}
