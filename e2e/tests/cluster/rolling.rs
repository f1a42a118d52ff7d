//! A changed spec reaches every pod, and no client notices more than a hand-over.

use anyhow::ensure;
use serde_json::json;
use understudy_e2e::{Failure, Goal, Load, RATE, Row, with_temp_ns};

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
