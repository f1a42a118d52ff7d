//! A changed spec reaches every pod, and clients notice only one switchover.

use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use understudy_e2e::{Failure, Goal, Load, RATE, Row, eventually, with_temp_ns};

use crate::mistakes::condition;
use crate::{PATIENCE, recovered, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_changed_spec_is_rolled_out() {
    with_temp_ns("rolling", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        let (before, epoch) = (cluster.pod_uids().await?, cluster.epoch().await?);
        cluster.patch(json!({ "resources": { "requests": { "memory": "96Mi" } } })).await?;
        let failure = Failure::now();
        cluster.ready_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;
        let aftermath = load.finish().await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        let now = cluster.pod_uids().await?;
        let kept: Vec<&String> =
            now.iter().filter(|(pod, uid)| before.get(*pod) == Some(uid)).map(|(pod, _)| pod).collect();
        ensure!(kept.is_empty(), "Ready, though these pods were not replaced: {kept:?}");
        ensure!(aftermath.reconnects == 1, "the publisher connected anew for {:?}", aftermath.errors);
        ensure!(aftermath.consumer_reconnects == 1, "the consumer was closed {} times", aftermath.consumer_reconnects);
        let gap = aftermath.longest_silence;
        let scenario = "rolling change (longest silence)";
        Row { scenario, failure, gap, goal: Goal::KilledProcess }.write(&aftermath.account, &status)
    })
    .await;
}

/// The test sets the pod's condition itself, as a load balancer's controller does once it has registered the pod.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn an_update_waits_for_readiness_gates() {
    const GATE: &str = "example.com/registered";
    with_temp_ns("readiness_gates", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let (before, epoch) = (cluster.pod_uids().await?, cluster.epoch().await?);
        cluster.patch(json!({ "podTemplate": { "spec": { "readinessGates": [{ "conditionType": GATE }] } } })).await?;
        let register = async |pod: &str| {
            let patch = Patch::Strategic(json!({ "status": { "conditions": [{ "type": GATE, "status": "True" }] } }));
            cluster.api::<Pod>().patch_status(pod, &PatchParams::default(), &patch).await
        };
        let primary = cluster.primary().await?.name.to_string();
        for (done, pod) in before.keys().filter(|pod| **pod != primary).enumerate() {
            condition(&cluster, "Ready", "Rolling", &format!("the Ready condition of {pod}")).await?;
            let replaced = cluster.pod_uids().await?.into_iter().filter(|(pod, uid)| before[pod] != *uid).count();
            ensure!(replaced == done + 1 && cluster.epoch().await? == epoch, "the update did not wait for {pod}");
            register(pod).await?;
        }
        cluster.epoch_after(epoch).await?;
        eventually("the former primary to be replaced", PATIENCE, async || {
            ensure!(cluster.pod_uids().await?.get(&primary).is_some_and(|uid| *uid != before[&primary]));
            Ok(())
        })
        .await?;
        register(&primary).await?;
        cluster.ready_after(epoch).await.map(drop)
    })
    .await;
}
