//! The steps of `spec.restore`: create the first broker's volume claim, fill it with a Job, and only then create the
//! StatefulSet.
//!
//! No broker runs before the restore is complete, so none can start an empty cluster. The brokers' pods know nothing of the
//! restore, so one that later loses its volume resyncs from the primary.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume};
use kube::ResourceExt;
use understudy_crds::{Restore, ValidatedCluster};

use super::pod::{Task, template};
use crate::model::assignment::Problem;
use crate::model::names::{DATA_VOLUME, JobKind, Names, metadata};
use crate::reconcile::build::pod::{DATA_DIR, mount};
use crate::reconcile::build::{BuildError, Mode, Prepared, absent, prepare, volumes};
use crate::reconcile::covers::hash;
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

/// On the claim: the UID of the cluster for whose restore it was created. No other claim is written to.
const CLAIM_ANNOTATION: &str = "understudy.dev/restore-for";
/// On the Job: a hash of its spec, which is immutable.
const SPEC_ANNOTATION: &str = "understudy.dev/restore-spec";
const RETRIES: i32 = 3;

#[derive(Default)]
pub(in crate::reconcile::build) struct Step {
    pub(in crate::reconcile::build) objects: Vec<Prepared>,
    /// Why the StatefulSet must not be created yet.
    pub(in crate::reconcile::build) pending: Option<Problem>,
}

pub(in crate::reconcile::build) fn next(target: &Target, observed: &Observed) -> Result<Step, BuildError> {
    let (cluster, names) = (&target.cluster, Names::of(&target.cluster.name));
    let (name, live) = (names.restore(), observed.restore.job.as_ref());
    let delete_job = || Vec::from_iter(live.map(|_| absent::<Job>(name.clone())));
    let pending = |reason, message, objects| Ok(Step { objects, pending: Some(Problem { reason, message }) });
    let is_started = observed.stateful_set.is_some() || !observed.pods.is_empty();
    let Some(restore) = cluster.restore.as_ref().filter(|_| !is_started) else {
        return Ok(Step { objects: delete_job(), pending: None });
    };
    let claim = names.claim(&format!("{}-0", cluster.name));
    let is_prepared = |claim: &PersistentVolumeClaim| claim.annotations().get(CLAIM_ANNOTATION) == Some(&cluster.uid);
    if let Some(other) = observed.claims.iter().find(|claim| !is_prepared(claim)) {
        // The claims of the other replicas exist only once the restore is complete.
        if observed.claims.iter().any(is_prepared) {
            return Ok(Step::default());
        }
        let message = format!(
            "the volume claim {} exists, and a restore never overwrites data: remove spec.restore to start from the \
             existing volumes, or delete the cluster's claims to restore",
            other.name_any()
        );
        return pending("RestoreRefused", message, Vec::new());
    }
    let running = format!("restoring {}; follow it with kubectl logs -f job/{name}", restore.source);
    if observed.restore.missing.is_some() {
        return pending("Restoring", running, Vec::new());
    }
    match (observed.claims.first(), live) {
        (None, None) => {
            return pending(
                "Restoring",
                running,
                vec![prepare(&new_claim(cluster, observed, claim), Mode::CreateOnly)?],
            );
        }
        (Some(claim), _) if claim.metadata.deletion_timestamp.is_none() => {}
        // The Job's result is gone with the claim.
        _ => return pending("Restoring", running, delete_job()),
    }
    let wanted = job(target, restore, observed, claim)?;
    let Some(live) = live else { return pending("Restoring", running, vec![prepare(&wanted, Mode::CreateOnly)?]) };
    if has_condition(live, "Complete") {
        Ok(Step::default())
    } else if live.annotations().get(SPEC_ANNOTATION) != wanted.annotations().get(SPEC_ANNOTATION) {
        pending("Restoring", running, delete_job())
    } else if has_condition(live, "Failed") {
        let message = format!(
            "cannot restore {}: see kubectl logs job/{name}, then correct spec.restore or delete the Job to try again",
            restore.source
        );
        pending("RestoreFailed", message, Vec::new())
    } else {
        pending("Restoring", running, Vec::new())
    }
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
        arguments: arguments.map(str::to_owned).into(),
        volume: Volume {
            name: DATA_VOLUME.into(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None }),
            ..Volume::default()
        },
        mount: mount(DATA_VOLUME, DATA_DIR, false),
    };
    let template = template(target, task, observed.platform)?;
    let spec = JobSpec { backoff_limit: Some(RETRIES), template, ..JobSpec::default() };
    let encoded = serde_json::to_value(&spec).map_err(|source| BuildError::Encode { kind: "Job".into(), source })?;
    let mut metadata = metadata(&target.cluster, Names::of(&target.cluster.name).restore());
    metadata.annotations = Some([(SPEC_ANNOTATION.to_owned(), hash(&encoded))].into());
    Ok(Job { metadata, spec: Some(spec), status: None })
}
