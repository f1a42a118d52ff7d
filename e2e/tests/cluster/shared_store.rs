//! A shared-store cluster replaces its pod after a confirmed termination, and never because its node is silent.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::json;
use understudy_e2e::{Cordon, Load, Outage, RATE, Space, active_operator_node, eventually, node_of, with_temp_ns};

use crate::{PATIENCE, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_silent_writer_is_not_replaced() {
    with_temp_ns("shared_store", |space| async move {
        let mut spec = small();
        spec["mode"] = json!("SharedStore");
        ensure!(space.create_cluster(spec.clone()).await.is_err(), "three replicas were accepted");
        spec["replicas"] = json!(1);
        let operator_node = active_operator_node(&space.client).await?;
        let cordon = Cordon::begin(&space.client, &operator_node).await?;
        reserve_volume(&space, &operator_node).await?;
        let cluster = space.create_cluster(spec).await?;
        cluster.ready().await?;
        cordon.end().await?;
        ensure!(cluster.patch(json!({ "mode": "HotStandby" })).await.is_err(), "the mode was changed");
        let load = Load::start(&cluster.target().await?, "work").await?;

        let epoch = cluster.epoch().await?;
        cluster.delete_pod("orders-0").await?;
        cluster.ready_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;

        let pods = cluster.pod_uids().await?;
        let outage = Outage::freeze(&node_of(&cluster, "orders-0").await?)?;
        eventually("the cluster to wait for fencing", PATIENCE * 2, async || {
            let conditions = cluster.status().await?.conditions;
            ensure!(
                conditions.iter().any(|it| it.kind == "Stalled" && it.reason == "WaitingForFencing"),
                "{conditions:?}"
            );
            Ok(())
        })
        .await?;
        outage.end()?;
        cluster.ready().await?;
        ensure!(cluster.pod_uids().await? == pods, "the pod was replaced without fencing");
        load.confirms(RATE, PATIENCE).await?;
        load.finish().await.map(drop)
    })
    .await;
}

/// A cluster without a provisioner has only ReadWriteOnce volumes. This converts one that is not on the operator's node.
async fn reserve_volume(space: &Space, operator_node: &str) -> Result<()> {
    let classes = Api::<StorageClass>::all(space.client.clone()).list(&ListParams::default()).await?;
    if classes.iter().any(|class| class.provisioner != "kubernetes.io/no-provisioner") {
        return Ok(());
    }
    let volumes: Api<PersistentVolume> = Api::all(space.client.clone());
    let suits = |volume: &PersistentVolume| {
        let spec = json!(volume.spec);
        spec["claimRef"].is_null() && !spec["nodeAffinity"].to_string().contains(&format!("\"{operator_node}\""))
    };
    let volume = volumes.list(&ListParams::default()).await?.into_iter().find(suits).context("no volume is free")?;
    let claim = json!({ "namespace": space.namespace, "name": "data-orders-0" });
    let patch = json!({ "spec": { "accessModes": ["ReadWriteOncePod"], "claimRef": claim } });
    volumes.patch(&volume.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
    Ok(())
}
