//! Limits the failover Service's EndpointSlices to the addresses of the cluster's present pods.
//!
//! Brokers may write only the addresses that an annotation lists, so the list must stay current also for a cluster whose spec is
//! refused. The address of a pod that is gone is removed, because a pod of any namespace may get it next.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, ResourceExt};
use understudy_crds::ClusterName;

use super::build::slice_labels;
use crate::model::names::{Names, selector_text};

/// `manifests/base/endpoint-policy.yaml` enforces it.
const ANNOTATION: &str = "understudy.dev/replica-addresses";

pub(crate) async fn update(client: &Client, namespace: &str, name: &ClusterName) -> Result<(), kube::Error> {
    let api: Api<EndpointSlice> = Api::namespaced(client.clone(), namespace);
    let labels: String = slice_labels(&Names::of(name)).map(|(key, value)| format!("{key}={value}")).join(",");
    // Read first, so that the list of pods is never older than an address in a slice.
    let slices = api.list(&ListParams::default().labels(&labels)).await?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let pods = pods.list(&ListParams::default().labels(&selector_text(name))).await?;
    let addresses: Vec<String> = pods.into_iter().filter_map(|pod| pod.status).flat_map(addresses_of).collect();
    for live in slices {
        let mut slice: EndpointSlice = live.clone();
        slice.annotations_mut().insert(ANNOTATION.into(), addresses.join(","));
        slice.endpoints.retain(|endpoint| endpoint.addresses.iter().all(|it| addresses.contains(it)));
        if slice != live {
            match api.replace(&slice.name_any(), &PostParams::default(), &slice).await {
                // The other change starts the next reconciliation.
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
                written => drop(written?),
            }
        }
    }
    Ok(())
}

/// A finished pod still shows the addresses that it has given up.
fn addresses_of(status: PodStatus) -> impl Iterator<Item = String> {
    let is_finished: bool = matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"));
    status.pod_ips.into_iter().flatten().map(|it| it.ip).filter(move |_| !is_finished)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use understudy_testkit::FakeApi;

    use super::*;
    use crate::model::names::selector_labels;

    const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/orders-primary";
    const PODS: &str = "/api/v1/namespaces/shop/pods";

    #[tokio::test]
    async fn a_slice_lists_and_leads_to_present_pods_only() {
        let (api, name) = (FakeApi::default(), crate::reconcile::validate::example("u-1").cluster.name);
        for (pod, phase, ips) in [
            ("orders-0", "Running", json!([{"ip": "10.0.0.1"}, {"ip": "fd00::1"}])),
            ("orders-1", "Running", json!([{"ip": "10.0.0.2"}])),
            ("orders-2", "Failed", json!([{"ip": "10.0.0.3"}])),
        ] {
            let metadata = json!({"name": pod, "labels": selector_labels(&name)});
            api.put(&format!("{PODS}/{pod}"), json!({"metadata": metadata, "status": {"phase": phase, "podIPs": ips}}));
        }
        let labels = BTreeMap::from(slice_labels(&Names::of(&name)));
        let metadata = json!({"name": "orders-primary", "resourceVersion": "1", "labels": labels});
        api.put(
            SLICE,
            json!({"metadata": metadata, "addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.2"]}]}),
        );
        let updated = async || {
            update(&api.client(), "shop", &name).await.unwrap();
            let slice: EndpointSlice = serde_json::from_value(api.get(SLICE).unwrap()).unwrap();
            (slice.annotations()[ANNOTATION].clone(), slice.endpoints.len(), api.take_writes().len())
        };
        assert_eq!(updated().await, ("10.0.0.1,fd00::1,10.0.0.2".into(), 1, 1));
        assert_eq!(updated().await, ("10.0.0.1,fd00::1,10.0.0.2".into(), 1, 0));
        api.remove(&format!("{PODS}/orders-1"));
        assert_eq!(updated().await, ("10.0.0.1,fd00::1".into(), 0, 1));
    }
}
