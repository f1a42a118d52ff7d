//! Warns of users whose User resource is gone, when a cluster first serves and then periodically.

use std::collections::HashMap;
use std::time::Duration;

use kube::ResourceExt;
use kube::runtime::reflector::ObjectRef;
use tokio::time::{Instant, sleep};

use super::Context;
use crate::model::assignment::{ClusterKey, Problem};
use crate::model::stored::StoredCluster;
use crate::topology::{ClusterStore, Clusters, orphans, printable};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Kubernetes keeps an event for an hour.
const REPEAT_AFTER: Duration = Duration::from_secs(1_800);

/// Runs until it is dropped.
pub(super) async fn run(context: &Context, store: &ClusterStore, primaries: &Clusters) {
    let mut checked: HashMap<Option<String>, Instant> = HashMap::new();
    loop {
        sleep(POLL_INTERVAL).await;
        checked.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        for cluster in store.state().iter().flat_map(|stored| &stored.0) {
            let keeps_users: bool = cluster.spec.group.as_ref().is_none_or(|group| group.catalog == cluster.name_any());
            if keeps_users && !checked.contains_key(&cluster.uid()) {
                match check(context, store, primaries, cluster).await {
                    Ok(()) => drop(checked.insert(cluster.uid(), Instant::now())),
                    Err(error) => tracing::debug!(cluster = cluster.name_any(), error, "failed to list the users"),
                }
            }
        }
    }
}

async fn check(
    context: &Context,
    store: &ClusterStore,
    primaries: &Clusters,
    cluster: &StoredCluster,
) -> Result<(), String> {
    let key: ClusterKey = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let is_in_group = |(namespace, name): &ClusterKey| {
        let other = store.get(&ObjectRef::new(name).within(namespace)).filter(|_| *namespace == key.0);
        other.iter().flat_map(|it| &it.0).any(|it| it.spec.group.is_some() && it.spec.group == cluster.spec.group)
    };
    let names: Vec<String> =
        orphans::find(&context.client, primaries, &key, |it| *it == key || is_in_group(it)).await?;
    if !names.is_empty() {
        let message: String = printable(&format!(
            "users whose User resource is gone can still log in. Delete them with kubectl understudy user delete, or remove \
             their tag understudy.dev/namespace to keep them: {}",
            names.join(", ")
        ));
        context.supervisors.announce(&cluster.metadata, &Problem { reason: "UsersWithoutResource", message });
    }
    Ok(())
}
