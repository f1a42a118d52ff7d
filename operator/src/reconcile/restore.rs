//! Reads the Job that restores a new cluster from a backup.

use k8s_openapi::api::batch::v1::Job;
use kube::{Api, Client};
use understudy_crds::ValidatedCluster;

use crate::model::names::Names;
use crate::reconcile::backups::{Access, read_access};
use crate::reconcile::dereference::{DereferenceError, Missing};
use crate::reconcile::ownership::is_owned_or_adoptable;

#[derive(Clone, Debug, Default)]
pub struct ObservedRestore {
    /// Set only if this cluster owns it or can adopt it.
    pub job: Option<Job>,
    /// A missing dependency of `spec.restore`. Checked only until the StatefulSet exists.
    pub missing: Option<Missing>,
    /// The key of the credentials Secret that names an AWS region.
    pub region_key: Option<&'static str>,
}

pub(super) async fn observe(
    client: &Client,
    cluster: &ValidatedCluster,
    is_new: bool,
) -> Result<ObservedRestore, DereferenceError> {
    let restore = cluster.restore.as_ref().filter(|_| is_new);
    let jobs: Api<Job> = Api::namespaced(client.clone(), &cluster.namespace);
    let job = match jobs.get_opt(&Names::of(&cluster.name).restore()).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let missing = restore.map(|_| Missing::Access { field: "spec.restore", kind: "Job" });
            return Ok(ObservedRestore { missing, ..ObservedRestore::default() });
        }
        result => result.map_err(|source| DereferenceError::Read { what: "the Job", source: Box::new(source) })?,
    };
    let Access { missing, region_key } = match restore {
        Some(restore) => read_access(client, &cluster.namespace, "spec.restore.access", &restore.access).await?,
        None => Access::default(),
    };
    Ok(ObservedRestore { job: job.filter(|live| is_owned_or_adoptable(cluster, &live.metadata)), missing, region_key })
}
