//! Brokers start with the Secrets of `spec.links`, and still restart if one is deleted.

use anyhow::ensure;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{DeleteParams, PostParams};
use serde_json::json;
use understudy_e2e::with_temp_ns;

use crate::mistakes::condition;
use crate::small;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_missing_secret_is_reported_and_stops_no_restart() {
    with_temp_ns("link_credentials", |space| async move {
        let mut spec = small();
        spec["replicas"] = json!(1);
        spec["links"] = json!({ "credentialSecrets": ["east.example"] });
        let cluster = space.create_cluster(spec).await?;
        condition(&cluster, "Stalled", "ReferenceMissing", "spec.links.credentialSecrets").await?;
        let secret =
            json!({ "metadata": { "name": "east.example" }, "stringData": { "username": "u", "password": "p" } });
        cluster.api::<Secret>().create(&PostParams::default(), &serde_json::from_value(secret)?).await?;
        cluster.ready().await?;
        let pod = json!(cluster.read::<Pod>("orders-0").await?.spec).to_string();
        ensure!(pod.contains("--link-credentials-dir=") && pod.contains("/etc/understudy/links/east.example"), "{pod}");

        let epoch = cluster.epoch().await?;
        cluster.api::<Secret>().delete("east.example", &DeleteParams::default()).await?;
        cluster.delete_pod("orders-0").await?;
        cluster.epoch_after(epoch).await?;
        condition(&cluster, "Stalled", "ReferenceMissing", "east.example").await?;
        condition(&cluster, "Available", "PrimaryServing", "").await
    })
    .await;
}
