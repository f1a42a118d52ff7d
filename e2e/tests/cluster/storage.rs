//! Changes of the StorageClass and the size of volumes.

use anyhow::ensure;
use serde_json::json;
use understudy_crds::Amount;
use understudy_e2e::{Load, eventually, with_temp_ns};

use crate::gateway::{undisturbed, with_gateways};
use crate::kubectl::kubectl;
use crate::mistakes::condition;
use crate::tampering::claims;
use crate::{PATIENCE, small};

const SIZES: &str = "get pvc -o jsonpath={.items[*].spec.resources.requests.storage}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn volumes_are_replaced_one_at_a_time_and_a_wrong_class_costs_one() {
    with_temp_ns("volumes_replaced", |space| async move {
        let cluster = space.ready_cluster(with_gateways(1)).await?;
        let load = Load::start_patient_backlog(&cluster.gateway_target().await?, "kept").await?;
        let before = claims(&cluster).await?;
        cluster.patch(json!({ "storage": { "storageClassName": "standrad" } })).await?;
        condition(&cluster, "VolumesMatch", "VolumesDiffer", "set spec.storage.replaceVolumes").await?;
        cluster.ready().await?;
        ensure!(claims(&cluster).await? == before, "a claim was deleted without consent");

        cluster.patch(json!({ "storage": { "replaceVolumes": true } })).await?;
        condition(&cluster, "Ready", "PodPending", "StorageClass standrad").await?;
        let kept = claims(&cluster).await?.into_iter().filter(|(name, uid)| before[name] == *uid).count();
        ensure!(kept == 2, "{kept} claims are left");

        cluster.patch(json!({ "storage": { "storageClassName": null } })).await?;
        cluster.ready().await?;
        cluster.patch(json!({ "storage": { "size": "900Mi" } })).await?;
        eventually("three smaller claims", PATIENCE * 3, async || {
            assert!(cluster.in_sync().await?.len() >= 2, "two replicas were out of sync together");
            let sizes = kubectl(&cluster, SIZES).await?;
            ensure!(sizes == "900Mi 900Mi 900Mi", "{sizes}");
            Ok(())
        })
        .await?;
        ensure!(cluster.ready().await?.conditions.iter().all(|it| it.kind != "VolumesMatch"), "volumes still differ");
        println!("volumes replaced: longest pause {:?}", undisturbed(load).await?.longest_silence);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_misspelt_class_is_named_and_can_be_corrected() {
    with_temp_ns("class_typo", |space| async move {
        let mut spec = small();
        spec["storage"]["storageClassName"] = json!("standrad");
        let cluster = space.create_cluster(spec).await?;
        condition(&cluster, "Ready", "PodPending", "StorageClass standrad").await?;
        cluster.patch(json!({ "storage": { "storageClassName": "standard", "replaceVolumes": true } })).await?;
        cluster.ready().await.map(drop)
    })
    .await;
}

/// The test cluster has no resizer, so an expansion never completes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn an_oversized_expansion_is_lowered() {
    with_temp_ns("oversized", |space| async move {
        let mut spec = small();
        spec["replicas"] = json!(1);
        let cluster = space.ready_cluster(spec).await?;
        kubectl(&cluster, r#"patch storageclass standard -p {"allowVolumeExpansion":true}"#).await?;
        for size in ["80Ti", "200Gi"] {
            cluster.patch(json!({ "storage": { "size": size } })).await?;
            condition(&cluster, "VolumesGrown", "VolumesResizing", &format!("to {size}")).await?;
            ensure!(cluster.ready().await?.volume_size != Some(Amount::new(size)), "the status claims {size}");
        }
        let template = "get sts orders -o jsonpath={.spec.volumeClaimTemplates[0].spec.resources.requests.storage}";
        ensure!(kubectl(&cluster, template).await? == "200Gi", "new claims would be oversized");
        Ok(())
    })
    .await;
}
