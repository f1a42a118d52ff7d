//! The steps of `spec.restore`: create the first broker's volume claim, fill it with a Job, mark the claim as
//! restored, and only then create the StatefulSet.
//!
//! No broker runs before the restore is complete, so none can start an empty cluster. The brokers' pods know nothing of the
//! restore, so one that later loses its volume resyncs from the primary.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{EnvVar, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume};
use kube::ResourceExt;
use serde_json::json;
use understudy_crds::{Restore, ValidatedCluster};

use super::pod::{Task, template};
use crate::model::assignment::Problem;
use crate::model::names::{DATA_VOLUME, JobKind, Names, metadata};
use crate::reconcile::build::pod::{DATA_DIR, mount};
use crate::reconcile::build::{BuildError, Mode, Prepared, absent, patch, prepare, volumes};
use crate::reconcile::covers::hash;
use crate::reconcile::dereference::Observed;
use crate::reconcile::ownership::controller;
use crate::reconcile::validate::Target;

/// On the claim: the UID of the cluster for whose restore it was created. No other claim is written to.
const CLAIM_ANNOTATION: &str = "understudy.dev/restore-for";
/// On the claim, once the Job has succeeded: the source that was restored.
const COMPLETE_ANNOTATION: &str = "understudy.dev/restored-from";
/// On the Job: a hash of its spec, which is immutable.
const SPEC_ANNOTATION: &str = "understudy.dev/restore-spec";
const RETRIES: i32 = 3;

#[derive(Default)]
pub(in crate::reconcile::build) struct Step {
    pub(in crate::reconcile::build) objects: Vec<Prepared>,
    /// Why the StatefulSet must not be created yet.
    pub(in crate::reconcile::build) pending: Option<Problem>,
}

impl Step {
    fn pending(reason: &'static str, message: String, objects: Vec<Prepared>) -> Self {
        Self { objects, pending: Some(Problem { reason, message }) }
    }
}

pub(in crate::reconcile::build) fn next(target: &Target, observed: &Observed) -> Result<Step, BuildError> {
    let cluster = &target.cluster;
    let done = || Step { objects: delete_job(observed), pending: None };
    if is_started(cluster, observed) {
        return Ok(done());
    }
    let is_prepared = |claim: &&PersistentVolumeClaim| claim.annotations().get(CLAIM_ANNOTATION) == Some(&cluster.uid);
    let claim = observed.claims.iter().find(is_prepared);
    let kept = claim.filter(|claim| claim.metadata.deletion_timestamp.is_none());
    let restored = kept.and_then(|claim| claim.annotations().get(COMPLETE_ANNOTATION));
    let name = claim.map(ResourceExt::name_any).unwrap_or_default();
    let Some(restore) = &cluster.restore else {
        if claim.is_none() || restored.is_some() {
            return Ok(done());
        }
        let message = format!(
            "spec.restore was removed before the restore into the volume claim {name} was complete: set it again to \
             finish the restore, or delete the claim to start an empty cluster"
        );
        return Ok(Step::pending("RestoreRefused", message, delete_job(observed)));
    };
    let refusal = match (restored, observed.claims.iter().find(|claim| !is_prepared(claim))) {
        (Some(source), _) if *source == restore.source => return Ok(done()),
        (None, None) => return fill_claim(target, restore, observed, claim),
        (Some(source), _) => format!(
            "the volume claim {name} was restored from {source}, and a restore never overwrites data: set \
             spec.restore.source back, or delete the claim to restore {}",
            restore.source
        ),
        (None, Some(other)) if claim.is_some() => format!(
            "the volume claim {} has this cluster's labels, but is not part of the restore: delete it to continue",
            other.name_any()
        ),
        (None, Some(other)) => format!(
            "the volume claim {} exists, and a restore never overwrites data: remove spec.restore to start from the \
             existing volumes, or delete the cluster's claims to restore",
            other.name_any()
        ),
    };
    // The Job's pod would keep a deleted claim from going.
    let objects = if kept.is_some() && restored.is_none() { Vec::new() } else { delete_job(observed) };
    Ok(Step::pending("RestoreRefused", refusal, objects))
}

/// The Lease and the status outlast a deleted StatefulSet and its volumes.
fn is_started(cluster: &ValidatedCluster, observed: &Observed) -> bool {
    let lease_owner = observed.lease.as_ref().and_then(|lease| controller(&lease.metadata));
    let owns_lease = lease_owner.is_some_and(|owner| owner.uid == cluster.uid);
    // A pod of a deleted StatefulSet is about to end, and may be an earlier cluster's.
    let has_orphans = observed.pods.iter().any(|pod| controller(&pod.metadata).is_none());
    observed.stateful_set.is_some() || has_orphans || owns_lease || observed.has_epoch
}

/// Creates the claim, runs the Job and records its success, one step in each reconciliation.
fn fill_claim(
    target: &Target,
    restore: &Restore,
    observed: &Observed,
    claim: Option<&PersistentVolumeClaim>,
) -> Result<Step, BuildError> {
    let (cluster, names) = (&target.cluster, Names::of(&target.cluster.name));
    let (name, live) = (names.restore(), observed.restore.job.as_ref());
    let running = |objects| {
        let message = format!("restoring {}; follow it with kubectl logs -f job/{name}", restore.source);
        Ok(Step::pending("Restoring", message, objects))
    };
    if observed.restore.missing.is_some() {
        return running(Vec::new());
    }
    let claim = match (claim, live) {
        (None, None) => {
            let claim = new_claim(cluster, observed, names.claim(&format!("{}-0", cluster.name)));
            return running(vec![prepare(&claim, Mode::CreateOnly)?]);
        }
        (Some(claim), _) if claim.metadata.deletion_timestamp.is_none() => claim,
        // The Job's result is gone with the claim.
        _ => return running(delete_job(observed)),
    };
    let wanted = job(target, restore, observed, claim.name_any())?;
    let Some(live) = live else { return running(vec![prepare(&wanted, Mode::CreateOnly)?]) };
    // Even a complete Job is replaced, because it may have restored another source. The new one checks that.
    if live.annotations().get(SPEC_ANNOTATION) != wanted.annotations().get(SPEC_ANNOTATION) {
        running(delete_job(observed))
    } else if has_condition(live, "Complete") {
        let mark = json!({"metadata": {"uid": claim.uid(), "annotations": {COMPLETE_ANNOTATION: restore.source}}});
        running(vec![patch::<PersistentVolumeClaim>(claim.name_any(), mark)])
    } else if has_condition(live, "Failed") {
        let choice = match restore.source.ends_with('/') {
            true => "If the prefix has backups of several logs, the Job lists them: set spec.restore.source to one. ",
            false => "",
        };
        let message = format!(
            "cannot restore {}: see kubectl logs job/{name}, then correct spec.restore or delete the Job to try again. \
             {choice}If another source was restored already, delete the volume claim {}",
            restore.source,
            claim.name_any()
        );
        Ok(Step::pending("RestoreFailed", message, Vec::new()))
    } else {
        running(Vec::new())
    }
}

fn delete_job(observed: &Observed) -> Vec<Prepared> {
    observed.restore.job.iter().map(|job| absent::<Job>(job.name_any())).collect()
}

fn has_condition(job: &Job, kind: &str) -> bool {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == kind && condition.status == "True")
}

/// The claim that the StatefulSet would create for its first pod.
fn new_claim(cluster: &ValidatedCluster, observed: &Observed, name: String) -> PersistentVolumeClaim {
    let mut claim = volumes::claim_template(cluster, observed);
    (claim.metadata.name, claim.metadata.namespace) = (Some(name), Some(cluster.namespace.clone()));
    claim.annotations_mut().insert(CLAIM_ANNOTATION.into(), cluster.uid.clone());
    claim
}

fn job(target: &Target, restore: &Restore, observed: &Observed, claim_name: String) -> Result<Job, BuildError> {
    let arguments = ["backup", "restore", &restore.source, &format!("--data-dir={DATA_DIR}"), "--skip-existing"];
    let task = Task {
        kind: JobKind::Restore,
        access: &restore.access,
        region_key: observed.restore.region_key,
        arguments: arguments.map(str::to_owned).into(),
        // Selects this cluster's file in the backup of a group.
        variable: EnvVar {
            name: "UNDERSTUDY_RESTORE_SET".into(),
            value: Some(target.cluster.name.to_string()),
            value_from: None,
        },
        volume: Volume {
            name: DATA_VOLUME.into(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None }),
            ..Volume::default()
        },
        mount: mount(DATA_VOLUME, DATA_DIR, false),
    };
    let template = template(target, task, observed)?;
    let spec = JobSpec { backoff_limit: Some(RETRIES), template, ..JobSpec::default() };
    let encoded = serde_json::to_value(&spec).map_err(|source| BuildError::Encode { kind: "Job".into(), source })?;
    let mut metadata = metadata(&target.cluster, Names::of(&target.cluster.name).restore());
    metadata.annotations = Some([(SPEC_ANNOTATION.to_owned(), hash(&encoded))].into());
    Ok(Job { metadata, spec: Some(spec), status: None })
}
