//! The CronJob for `spec.backup`.

use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, JobSpec, JobTemplateSpec};
use understudy_crds::Backup;

use super::pod::{Task, template};
use crate::model::names::{GRPC_PORT, JobKind, Names, metadata};
use crate::reconcile::build::pod::{TLS, TLS_DIR, mount, secret_volume};
use crate::reconcile::build::{BuildError, Mode, Prepared, absent, prepare};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

/// Each attempt already outlasts two failovers.
const RETRIES: i32 = 2;
/// A Job whose pod cannot start would otherwise block all later backups, without counting as failed.
const DEADLINE_SECONDS: i64 = 12 * 3600;

/// An existing CronJob is left unchanged while something that its pods need is missing.
pub(in crate::reconcile::build) fn build(target: &Target, observed: &Observed) -> Result<Option<Prepared>, BuildError> {
    let name = Names::of(&target.cluster.name).backup();
    match &target.cluster.backup {
        None => Ok(observed.backups.cron_job.as_ref().map(|_| absent::<CronJob>(name))),
        Some(_) if observed.backups.missing.is_some() => Ok(None),
        Some(backup) => prepare(&cron_job(target, backup, observed)?, Mode::Apply).map(Some),
    }
}

fn cron_job(target: &Target, backup: &Backup, observed: &Observed) -> Result<CronJob, BuildError> {
    let (cluster, names) = (&target.cluster, Names::of(&target.cluster.name));
    let mut arguments = vec![
        "backup".into(),
        "create".into(),
        backup.destination.clone(),
        format!("--brokers={}.{}.svc:{GRPC_PORT}", names.nodes_service(), cluster.namespace),
        format!("--tls-dir={TLS_DIR}"),
    ];
    arguments.extend(backup.keep.map(|keep| format!("--keep={keep}")));
    let task = Task {
        kind: JobKind::Backup,
        access: &backup.access,
        arguments,
        volume: secret_volume(TLS, names.tls_secret(), &[]),
        mount: mount(TLS, TLS_DIR, true),
    };
    let job = JobSpec {
        backoff_limit: Some(RETRIES),
        active_deadline_seconds: Some(DEADLINE_SECONDS),
        template: template(target, task, observed.platform)?,
        ..JobSpec::default()
    };
    let is_restoring = cluster.restore.is_some() && observed.stateful_set.is_none();
    let has_no_primary = cluster.orders.hibernated || cluster.replica_of.is_some() || is_restoring;
    let spec = CronJobSpec {
        schedule: backup.schedule.clone(),
        time_zone: Some("Etc/UTC".into()),
        concurrency_policy: Some("Forbid".into()),
        suspend: Some(backup.suspend || has_no_primary),
        successful_jobs_history_limit: Some(1),
        failed_jobs_history_limit: Some(1),
        job_template: JobTemplateSpec { metadata: None, spec: Some(job) },
        ..CronJobSpec::default()
    };
    Ok(CronJob { metadata: metadata(cluster, names.backup()), spec: Some(spec), status: None })
}
