//! Reads the state of a cluster's scheduled backups. A problem that is found here never holds back the brokers.

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, Client};
use understudy_crds::{BackupStatus, ObjectStoreAccess, Timestamp, ValidatedCluster};

use crate::model::names::Names;
use crate::reconcile::dereference::{DereferenceError, Missing, given_secret};
use crate::reconcile::ownership::is_owned_or_adoptable;

#[derive(Clone, Debug, Default)]
pub struct ObservedBackups {
    /// Set only if this cluster owns it or can adopt it.
    pub cron_job: Option<CronJob>,
    /// What `spec.backup` needs and does not have.
    pub missing: Option<Missing>,
}

pub(super) async fn observe(client: &Client, cluster: &ValidatedCluster) -> Result<ObservedBackups, DereferenceError> {
    const FIELD: &str = "spec.backup";
    let cron_jobs: Api<CronJob> = Api::namespaced(client.clone(), &cluster.namespace);
    let cron_job = match cron_jobs.get_opt(&Names::of(&cluster.name).backup()).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let missing = cluster.backup.as_ref().map(|_| Missing::Access { field: FIELD, kind: "CronJob" });
            return Ok(ObservedBackups { cron_job: None, missing });
        }
        result => result.map_err(|source| DereferenceError::Read { what: "the CronJob", source: Box::new(source) })?,
    };
    let missing = match &cluster.backup {
        Some(backup) => missing_access(client, &cluster.namespace, "spec.backup.access", &backup.access).await?,
        None => None,
    };
    Ok(ObservedBackups { cron_job: cron_job.filter(|live| is_owned_or_adoptable(cluster, &live.metadata)), missing })
}

/// The first referenced object that a Job's pod would wait for.
pub(super) async fn missing_access(
    client: &Client,
    namespace: &str,
    field: &'static str,
    access: &ObjectStoreAccess,
) -> Result<Option<Missing>, DereferenceError> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    for (name, keys) in [(&access.credentials_secret_name, &[][..]), (&access.ca_secret_name, &["ca.crt"][..])] {
        if let Some(name) = name
            && let Err(missing) = given_secret(&secrets, field, name, keys).await?
        {
            return Ok(Some(missing));
        }
    }
    let Some(name) = access.service_account_name.clone() else { return Ok(None) };
    let account = Api::<ServiceAccount>::namespaced(client.clone(), namespace).get_opt(&name).await;
    let account = account.map_err(|source| DereferenceError::Read { what: field, source: Box::new(source) })?;
    Ok(account.is_none().then_some(Missing::NotThere { field, kind: "ServiceAccount", name }))
}

pub(super) fn summarize(cron_job: &CronJob) -> BackupStatus {
    let status = cron_job.status.clone().unwrap_or_default();
    let timestamp = |time: Time| Timestamp::from_unix_ms(time.0.as_millisecond());
    BackupStatus {
        last_success_time: status.last_successful_time.map(timestamp),
        last_schedule_time: status.last_schedule_time.map(timestamp),
        running: status.active.is_some_and(|jobs| !jobs.is_empty()),
    }
}
