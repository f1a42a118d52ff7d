//! The ConfigMap with the settings that can change without replacing pods. Every broker pod mounts it, and it uses the
//! broker's own settings format.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use understudy_crds::{SlowReplicas, ValidatedCluster};

use crate::model::names::{Names, metadata};
use crate::model::settings::wanted;

/// The file in the volume.
pub(super) const KEY: &str = "settings";

/// Marks a `minInSync` of 1 with several replicas as the operator's own.
const SINGLE_COPY_ANNOTATION: &str = "understudy.dev/single-copy";

/// Whether the operator last set `minInSync` to 1. An edit of that value alone does not count.
pub(crate) fn allows_single_copy(settings: &ConfigMap) -> bool {
    let text: Option<&String> = settings.data.as_ref().and_then(|data| data.get(KEY));
    settings.annotations().contains_key(SINGLE_COPY_ANNOTATION)
        || text.is_some_and(|text| text.starts_with("replicas=1\nmin-in-sync=1\n"))
}

pub(super) fn build(cluster: &ValidatedCluster) -> ConfigMap {
    let wanted = wanted(cluster);
    let text = format!(
        "replicas={}\nmin-in-sync={}\nconsumer-timeout-ms={}\n",
        wanted.replicas, wanted.min_in_sync, wanted.consumer_timeout_ms
    );
    let mut metadata = metadata(cluster, Names::of(&cluster.name).settings());
    let is_low: bool = cluster.min_in_sync == 1 && cluster.replicas > 1;
    metadata.annotations = is_low.then(|| [(SINGLE_COPY_ANNOTATION.to_owned(), "true".to_owned())].into());
    let mut data = BTreeMap::from([(KEY.to_owned(), text)]);
    if cluster.slow_replicas == SlowReplicas::Tolerate {
        data.insert("slow-replicas".into(), "tolerate\n".into());
    }
    ConfigMap { metadata, data: Some(data), ..ConfigMap::default() }
}
