//! What reconciliation must know of the in-sync set. It reads the Lease itself, because a new operator has no supervisor yet.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use understudy_crds::ValidatedCluster;
use understudy_election::Lease;
use understudy_lease::{KubernetesLease, LeaseError, LeaseStore};

use super::build::allows_single_copy;
use super::dereference::DereferenceError;
use crate::model::names::Names;

const LEASE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn read_lease(client: &Client, cluster: &ValidatedCluster) -> Result<Option<Lease>, LeaseError> {
    let name: String = Names::of(&cluster.name).lease();
    Ok(KubernetesLease::new(client.clone(), &cluster.namespace, &name, LEASE_TIMEOUT).read().await?.lease().cloned())
}

/// The brokers' `minInSync` for a spec that sets none. The default rises only once enough replicas are in sync, so that adding
/// replicas does not stop confirms. A promoted standby has no Lease yet, and gets the default at once.
pub(super) async fn default_minimum(client: &Client, cluster: &ValidatedCluster) -> Result<u8, DereferenceError> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), &cluster.namespace);
    let settings = match maps.get_opt(&Names::of(&cluster.name).settings()).await {
        // Applying the ConfigMap reports this, and the other objects do not depend on it.
        Err(kube::Error::Api(status)) if status.code == 403 => None,
        read => read.map_err(|source| DereferenceError::Read { what: "the settings", source: source.into() })?,
    };
    if cluster.min_in_sync == 1 || !settings.as_ref().is_some_and(allows_single_copy) {
        return Ok(cluster.min_in_sync);
    }
    let has_enough = |lease: Option<Lease>| lease.is_none_or(|it| it.in_sync().len() >= cluster.min_in_sync.into());
    Ok(if read_lease(client, cluster).await.is_ok_and(has_enough) { cluster.min_in_sync } else { 1 })
}
