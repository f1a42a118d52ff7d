//! Deletes the sidecar Secrets that no cluster or group asks for any more.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, PartialObjectMeta, Preconditions};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};
use understudy_crds::{BrokerCluster, BrokerGroup, Sidecars};

use crate::reconcile::sidecars::{SETTINGS_LABEL, target};
use crate::reconcile::triggers;
use crate::topology::ClusterStore;
use crate::watch_retry::{retried, watch_config};

/// A leftover does no harm, and each Secret of a group costs a request.
const INTERVAL: Duration = Duration::from_secs(60);

/// Runs until it is dropped. `watched` is set if the operator manages only one namespace.
pub(super) async fn clean_up(client: &Client, watched: Option<&str>, clusters: &ClusterStore) {
    let (secrets, writer) = reflector::store::<PartialObjectMeta<Secret>>();
    let watch = retried(watcher(triggers::api(client, watched), watch_config().labels(SETTINGS_LABEL)));
    let sweeps = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            for secret in secrets.state() {
                if let Err(error) = delete_if_unused(client, watched, clusters, &secret).await {
                    tracing::debug!(secret = secret.name_any(), %error, "failed to check a sidecar Secret; keeping it");
                }
            }
        }
    };
    futures::future::join(watch.reflect(writer).count(), sweeps).await;
}

async fn delete_if_unused(
    client: &Client,
    watched: Option<&str>,
    clusters: &ClusterStore,
    secret: &PartialObjectMeta<Secret>,
) -> kube::Result<()> {
    let owner = target(&secret.name_any()).filter(|(home, _)| watched.is_none_or(|watched| watched == home));
    let Some(((home, name), namespace)) = owner.zip(secret.namespace()) else { return Ok(()) };
    let lists_it = |given: &Option<Sidecars>| given.as_ref().is_some_and(|it| it.namespaces.contains(&namespace));
    let cached = clusters.get(&ObjectRef::new(&name).within(&home));
    if cached.iter().flat_map(|it| &it.0).any(|it| lists_it(&it.spec.sidecars))
        || Api::<BrokerGroup>::namespaced(client.clone(), &home)
            .get_opt(&name)
            .await?
            .is_some_and(|it| lists_it(&it.spec.sidecars))
        || Api::<BrokerCluster>::namespaced(client.clone(), &home)
            .get_opt(&name)
            .await?
            .is_some_and(|it| lists_it(&it.spec.sidecars))
    {
        return Ok(());
    }
    let as_read = Preconditions { uid: secret.uid(), resource_version: secret.resource_version() };
    let api: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    api.delete(&secret.name_any(), &DeleteParams::default().preconditions(as_read)).await.map(drop)
}
