//! Decides which existing objects belong to a cluster.
//!
//! An object without a controlling owner is adopted if it has the cluster's labels. Objects are in that state after a restore
//! from a backup, and after the BrokerCluster was deleted with `--cascade=orphan`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, Client};
use understudy_crds::{BrokerCluster, BrokerGroup, ValidatedCluster};

use crate::model::names::{FIELD_MANAGER, INSTANCE_LABEL, MANAGED_BY_LABEL};

pub(crate) fn controller(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    metadata.owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))
}

pub(crate) fn is_owned_or_adoptable(cluster: &ValidatedCluster, metadata: &ObjectMeta) -> bool {
    let label = |key| metadata.labels.as_ref()?.get(key).map(String::as_str);
    match controller(metadata) {
        Some(owner) => owner.uid == cluster.uid,
        None => label(MANAGED_BY_LABEL) == Some(FIELD_MANAGER) && label(INSTANCE_LABEL) == Some(cluster.name.as_str()),
    }
}

/// Whether the cluster or group exists and is not being deleted. Call it after reading an object that has no owner. The
/// operator's cache may not show an orphaning deletion yet, and the garbage collector would delete an object that was adopted then.
pub(crate) async fn may_adopt(client: &Client, cluster: &ValidatedCluster) -> Result<bool, kube::Error> {
    Ok(live_metadata(client, cluster).await?.is_some())
}

/// Reads the cluster or group past the cache. `None` if it is gone or being deleted.
pub(super) async fn live_metadata(
    client: &Client,
    cluster: &ValidatedCluster,
) -> Result<Option<ObjectMeta>, kube::Error> {
    let resource = match cluster.first_set {
        Some(_) => ApiResource::erase::<BrokerGroup>(&()),
        None => ApiResource::erase::<BrokerCluster>(&()),
    };
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &cluster.namespace, &resource);
    let live = api.get_metadata_opt(cluster.name.as_str()).await?.map(|live| live.metadata);
    Ok(live.filter(|live| live.uid.as_ref() == Some(&cluster.uid) && live.deletion_timestamp.is_none()))
}
