//! Reads the state of a cluster's scheduled backups. A problem that is found here never holds back the brokers.

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::{Api, Client};
use understudy_crds::{ObjectStoreAccess, ValidatedCluster};

use crate::model::names::Names;
use crate::reconcile::dereference::{DereferenceError, Missing, given_secret};
use crate::reconcile::ownership::is_owned_or_adoptable;

#[derive(Clone, Debug, Default)]
pub struct ObservedBackups {
    /// Set only if this cluster owns it or can adopt it.
    pub cron_job: Option<CronJob>,
    /// A missing dependency of `spec.backup`.
    pub missing: Option<Missing>,
    /// The key of the credentials Secret that names an AWS region.
    pub region_key: Option<&'static str>,
}

pub(super) async fn observe(client: &Client, cluster: &ValidatedCluster) -> Result<ObservedBackups, DereferenceError> {
    const FIELD: &str = "spec.backup";
    let cron_jobs: Api<CronJob> = Api::namespaced(client.clone(), &cluster.namespace);
    let cron_job = match cron_jobs.get_opt(&Names::of(&cluster.name).backup()).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let missing = cluster.backup.as_ref().map(|_| Missing::Access { field: FIELD, kind: "CronJob" });
            return Ok(ObservedBackups { missing, ..ObservedBackups::default() });
        }
        result => result.map_err(|source| DereferenceError::Read { what: "the CronJob", source: Box::new(source) })?,
    };
    let Access { missing, region_key } = match &cluster.backup {
        Some(backup) => read_access(client, &cluster.namespace, "spec.backup.access", &backup.access).await?,
        None => Access::default(),
    };
    let cron_job = cron_job.filter(|live| is_owned_or_adoptable(cluster, &live.metadata));
    Ok(ObservedBackups { cron_job, missing, region_key })
}

#[derive(Default)]
pub(super) struct Access {
    /// The first referenced object that a Job's pod would wait for.
    pub(super) missing: Option<Missing>,
    pub(super) region_key: Option<&'static str>,
}

pub(super) async fn read_access(
    client: &Client,
    namespace: &str,
    field: &'static str,
    access: &ObjectStoreAccess,
) -> Result<Access, DereferenceError> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let mut found = Access::default();
    if let Some(name) = &access.credentials_secret_name {
        match given_secret(&secrets, field, name, &[]).await? {
            Ok(secret) => {
                let keys = secret.data.unwrap_or_default();
                found.region_key = ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find(|key| keys.contains_key(*key));
            }
            Err(missing) => found.missing = Some(missing),
        }
    }
    if let Some(name) = access.ca_secret_name.as_ref().filter(|_| found.missing.is_none()) {
        found.missing = given_secret(&secrets, field, name, &["ca.crt"]).await?.err();
    }
    if let Some(name) = access.service_account_name.clone().filter(|_| found.missing.is_none()) {
        let account = Api::<ServiceAccount>::namespaced(client.clone(), namespace).get_opt(&name).await;
        let account = account.map_err(|source| DereferenceError::Read { what: field, source: Box::new(source) })?;
        found.missing = account.is_none().then_some(Missing::NotThere { field, kind: "ServiceAccount", name });
    }
    Ok(found)
}
