//! Replication does not depend on DNS. DNS stays silent from before the change until confirms have resumed, so these tests need no
//! time limit of their own: a broker that waited for DNS would never continue.

use anyhow::ensure;
use serde_json::json;
use understudy_crds::{SWITCHOVER_ANNOTATION, SwitchoverOutcome};
use understudy_e2e::{Failure, Goal, Load, OperatorPause, Outage, RATE, Row, eventually, with_temp_ns};

use crate::{PATIENCE, recovered, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_switchover_and_a_rolling_update_need_no_dns() {
    with_temp_ns("dns_silent", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let load = Load::start(&cluster.target_by_ip().await?, "work").await?;
        let outage = Outage::silence_dns()?;
        let failure = Failure::now();

        let (epoch, successor) = (cluster.epoch().await?, cluster.backup().await?);
        let answer = cluster.ask(SWITCHOVER_ANNOTATION, &successor).await?;
        ensure!(answer.outcome == SwitchoverOutcome::Done, "{answer:?}");
        load.confirms(RATE, PATIENCE).await?;
        cluster.ready_after(epoch).await?;

        let (before, epoch) = (cluster.pod_uids().await?, cluster.epoch().await?);
        cluster.patch(json!({ "resources": { "requests": { "memory": "96Mi" } } })).await?;
        cluster.ready_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;
        let aftermath = load.finish().await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        outage.end()?;

        let now = cluster.pod_uids().await?;
        ensure!(now.iter().all(|(pod, uid)| before.get(pod) != Some(uid)), "not all pods were replaced: {now:?}");
        let (scenario, gap) = ("DNS silent: switchover, rolling update", aftermath.longest_silence);
        Row { scenario, failure, gap, goal: Goal::Switchover }.write(&aftermath.account, &status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_primary_is_replaced_without_dns_and_without_the_operator() {
    with_temp_ns("dns_and_operator_away", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let load = Load::start(&cluster.target_by_ip().await?, "work").await?;
        let (primary, epoch) = (cluster.primary().await?, cluster.epoch().await?);
        let pause = OperatorPause::begin(&space.client).await?;
        let outage = Outage::silence_dns()?;

        let failure = Failure::now();
        cluster.delete_pod(primary.name.as_str()).await?;
        cluster.epoch_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;
        eventually("the new pod to join the in-sync set", PATIENCE * 2, async || {
            let members = cluster.in_sync().await?;
            ensure!(members.len() == 3, "in sync: {members:?}");
            Ok(())
        })
        .await?;

        outage.end()?;
        pause.end().await?;
        let aftermath = load.finish().await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        let (scenario, gap) = ("DNS silent, no operator: pod deleted", aftermath.longest_silence);
        Row { scenario, failure, gap, goal: Goal::None }.write(&aftermath.account, &status)
    })
    .await;
}
