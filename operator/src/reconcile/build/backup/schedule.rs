//! The CronJob for `spec.backup`.

use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, JobSpec, JobTemplateSpec};
use serde_json::json;
use understudy_crds::Backup;

use super::pod::{Task, template};
use crate::model::names::{GRPC_PORT, JobKind, Names, metadata};
use crate::reconcile::build::pod::{TLS, TLS_DIR, mount, secret_volume};
use crate::reconcile::build::{BuildError, Mode, Prepared, absent, patch, prepare};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

/// Each attempt already outlasts two failovers.
const RETRIES: i32 = 2;
/// A Job whose pod cannot start would otherwise block all later backups, without counting as failed.
const DEADLINE_SECONDS: i64 = 12 * 3600;

/// A CronJob that cannot follow the spec is suspended, so that it does not write and delete backups under an old policy.
pub(in crate::reconcile::build) fn build(
    target: &Target,
    observed: &Observed,
    is_restored: bool,
    failures: &mut Vec<BuildError>,
) -> Option<Prepared> {
    let (name, live) = (Names::of(&target.cluster.name).backup(), observed.backups.cron_job.as_ref());
    let Some(backup) = &target.cluster.backup else { return live.map(|_| absent::<CronJob>(name)) };
    if observed.backups.missing.is_some() && live.is_none() {
        return None;
    }
    match cron_job(target, backup, observed, is_restored).and_then(|wanted| prepare(&wanted, Mode::Apply)) {
        Ok(prepared) => Some(prepared),
        Err(error) => {
            failures.push(error);
            let is_active = live?.spec.as_ref().and_then(|spec| spec.suspend) != Some(true);
            is_active.then(|| patch::<CronJob>(name, json!({"spec": {"suspend": true}})))
        }
    }
}

fn cron_job(target: &Target, backup: &Backup, observed: &Observed, is_restored: bool) -> Result<CronJob, BuildError> {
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
        template: template(target, task, observed)?,
        ..JobSpec::default()
    };
    let has_no_primary = cluster.orders.hibernated || cluster.replica_of.is_some() || !is_restored;
    let spec = CronJobSpec {
        schedule: backup.schedule.clone(),
        time_zone: Some("Etc/UTC".into()),
        concurrency_policy: Some("Forbid".into()),
        suspend: Some(backup.suspend || has_no_primary || observed.backups.missing.is_some()),
        successful_jobs_history_limit: Some(1),
        failed_jobs_history_limit: Some(1),
        job_template: JobTemplateSpec { metadata: None, spec: Some(job) },
        ..CronJobSpec::default()
    };
    Ok(CronJob { metadata: metadata(cluster, names.backup()), spec: Some(spec), status: None })
}
