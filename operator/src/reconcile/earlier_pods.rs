//! Makes a recreated StatefulSet create each pod soon after its predecessor's pod of that name is gone.
//!
//! Kubernetes does not notify the new StatefulSet of such a deletion, and retries with a backoff of up to 17 minutes. Any change
//! to the StatefulSet ends that wait, so an annotation on it lists the pods that remain.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use understudy_crds::ValidatedCluster;

use super::apply::ApplyError;
use super::dereference::Observed;
use super::ownership::controller;

const ANNOTATION: &str = "understudy.dev/earlier-pods";

pub(super) async fn record(client: &Client, cluster: &ValidatedCluster, observed: &Observed) -> Option<ApplyError> {
    let set: &StatefulSet = observed.stateful_set.as_ref().filter(|_| !cluster.orders.paused)?;
    let is_earlier = |pod: &&Pod| match controller(&pod.metadata) {
        Some(owner) => Some(&owner.uid) != set.metadata.uid.as_ref(),
        // Other orphans are adopted.
        None => pod.metadata.deletion_timestamp.is_some(),
    };
    let names: Vec<String> = observed.pods.iter().filter(is_earlier).map(ResourceExt::name_any).collect();
    let value: Option<String> = (!names.is_empty()).then(|| names.join(","));
    if set.annotations().get(ANNOTATION) == value.as_ref() {
        return None;
    }
    let api: Api<StatefulSet> = Api::namespaced(client.clone(), &cluster.namespace);
    let (name, patch) = (set.name_any(), Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION: value}}})));
    match api.patch(&name, &PatchParams::default(), &patch).await.err()? {
        kube::Error::Api(status) if status.code == 404 => None,
        source => Some(ApplyError::Api { verb: "annotate", kind: "StatefulSet".into(), name, source: source.into() }),
    }
}
