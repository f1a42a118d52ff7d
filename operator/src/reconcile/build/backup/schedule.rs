//! The CronJob for `spec.backup` of a cluster or a group.

use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, JobSpec, JobTemplateSpec};
use k8s_openapi::api::core::v1::{
    EnvVar, KeyToPath, ProjectedVolumeSource, SecretProjection, Volume, VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;
use understudy_crds::{Backup, ClusterName};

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

/// What a backup reads.
#[derive(Clone, Copy)]
pub(in crate::reconcile::build) enum Subject<'a> {
    Cluster,
    /// The sets of a group, starting with the first set.
    Sets(&'a [ClusterName]),
}

/// A CronJob that cannot follow the spec is suspended, so that it does not write and delete backups under an old policy.
pub(in crate::reconcile::build) fn build(
    target: &Target,
    subject: Subject<'_>,
    observed: &Observed,
    is_restored: bool,
    failures: &mut Vec<BuildError>,
) -> Option<Prepared> {
    let (name, live) = (Names::of(&target.cluster.name).backup(), observed.backups.cron_job.as_ref());
    let Some(backup) = &target.cluster.backup else { return live.map(|_| absent::<CronJob>(name)) };
    if observed.backups.missing.is_some() && live.is_none() {
        return None;
    }
    match cron_job(target, subject, backup, observed, is_restored).and_then(|wanted| prepare(&wanted, Mode::Apply)) {
        Ok(prepared) => Some(prepared),
        Err(error) => {
            failures.push(error);
            let is_active = live?.spec.as_ref().and_then(|spec| spec.suspend) != Some(true);
            is_active.then(|| patch::<CronJob>(name, json!({"spec": {"suspend": true}})))
        }
    }
}

fn cron_job(
    target: &Target,
    subject: Subject<'_>,
    backup: &Backup,
    observed: &Observed,
    is_restored: bool,
) -> Result<CronJob, BuildError> {
    let (cluster, names) = (&target.cluster, Names::of(&target.cluster.name));
    let address =
        |name: &ClusterName| format!("{}.{}.svc:{GRPC_PORT}", Names::of(name).nodes_service(), cluster.namespace);
    let (brokers, volume) = match subject {
        Subject::Cluster => (address(&cluster.name), secret_volume(TLS, names.tls_secret(), &[])),
        Subject::Sets(sets) => {
            (Vec::from_iter(sets.iter().map(|set| format!("{set}={}", address(set)))).join(","), certificates_of(sets))
        }
    };
    let mut arguments = vec![
        "backup".into(),
        "create".into(),
        backup.destination.clone(),
        format!("--brokers={brokers}"),
        format!("--tls-dir={TLS_DIR}"),
    ];
    arguments.extend(backup.keep.map(|keep| format!("--keep={keep}")));
    let task = Task {
        kind: JobKind::Backup,
        access: &backup.access,
        region_key: observed.backups.region_key,
        arguments,
        // A restored namespace has the original's log and prefix, but another UID.
        variable: EnvVar {
            name: "UNDERSTUDY_BACKUP_WRITER".into(),
            value: Some(cluster.uid.clone()),
            value_from: None,
        },
        volume,
        mount: mount(TLS, TLS_DIR, true),
    };
    let job = JobSpec {
        backoff_limit: Some(RETRIES),
        active_deadline_seconds: Some(DEADLINE_SECONDS),
        template: template(target, task, observed)?,
        ..JobSpec::default()
    };
    let has_no_primary = cluster.orders.hibernated || cluster.replica_of.is_some() || !is_restored;
    let job_metadata = ObjectMeta { labels: Some(JobKind::Backup.pod_labels(&cluster.name)), ..ObjectMeta::default() };
    let spec = CronJobSpec {
        schedule: backup.schedule.clone(),
        time_zone: Some("Etc/UTC".into()),
        concurrency_policy: Some("Forbid".into()),
        suspend: Some(backup.suspend || has_no_primary || observed.backups.missing.is_some()),
        successful_jobs_history_limit: Some(1),
        failed_jobs_history_limit: Some(1),
        job_template: JobTemplateSpec { metadata: Some(job_metadata), spec: Some(job) },
        ..CronJobSpec::default()
    };
    Ok(CronJob { metadata: metadata(cluster, names.backup()), spec: Some(spec), status: None })
}

/// Every set has its own CA. Its certificates are in a directory of its name.
fn certificates_of(sets: &[ClusterName]) -> Volume {
    let source = |set: &ClusterName| {
        let item = |key: &str| KeyToPath { key: key.into(), path: format!("{set}/{key}"), mode: None };
        let items = Some(["ca.crt", "tls.crt", "tls.key"].map(item).into());
        let secret = SecretProjection { name: Names::of(set).tls_secret(), items, optional: None };
        VolumeProjection { secret: Some(secret), ..VolumeProjection::default() }
    };
    let projected =
        ProjectedVolumeSource { default_mode: Some(0o440), sources: Some(sets.iter().map(source).collect()) };
    Volume { name: TLS.into(), projected: Some(projected), ..Volume::default() }
}
