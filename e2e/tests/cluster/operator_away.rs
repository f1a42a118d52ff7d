//! Failover does not need the operator.

use anyhow::{Context, ensure};
use understudy_e2e::{Goal, Load, OperatorPause, Row, StoppedProcess, eventually, kill_process, with_temp_ns};

use crate::{PATIENCE, recovered, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_primary_is_killed_without_an_operator() {
    with_temp_ns("operator_away", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        let (primary, epoch) = (cluster.primary().await?, cluster.epoch().await?);
        let pause = OperatorPause::begin(&space.client).await?;
        let failure = kill_process(&cluster, &[primary.name.to_string()])?;
        let gap = load.recovery(failure).await?;
        ensure!(cluster.epoch().await? > epoch, "the epoch did not change");
        ensure!(cluster.primary().await? != primary, "a process that was killed is still the primary");
        pause.end().await?;
        let aftermath = load.finish().await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        let scenario = "no operator, primary's process killed";
        Row { scenario, failure, gap, goal: Goal::None }.write(&aftermath.account, &status)
    })
    .await;
}

/// Only the operator can permit a new pod's address in the Service.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_primary_that_the_operator_has_not_seen_is_reached_through_a_backup() {
    with_temp_ns("unseen_primary", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let (first, old) = (cluster.primary().await?.name.to_string(), cluster.backup().await?);
        let new = cluster.pod_names(3).into_iter().find(|pod| *pod != first && *pod != old).context("no third")?;
        let is_in_sync = async |pod: &str, expected: bool| {
            let members = cluster.in_sync().await?;
            ensure!(members.iter().any(|it| it.name.as_str() == pod) == expected, "the set is {members:?}");
            Ok(())
        };
        let leads_to = async |pod: &str| {
            let routed = cluster.routed_to().await?;
            ensure!(routed == [cluster.pod_ip(pod).await?], "the Service leads to {routed:?} and not to {pod}");
            Ok(())
        };
        let pause = OperatorPause::begin(&space.client).await?;
        let (address, epoch) = (cluster.pod_ip(&new).await?, cluster.epoch().await?);
        cluster.delete_pod(&new).await?;
        eventually("a pod with another address", PATIENCE, async || {
            ensure!(cluster.pod_ip(&new).await? != address, "it has the old one");
            is_in_sync(&new, true).await
        })
        .await?;
        // The old backup must not become the primary.
        let (hung, _) = StoppedProcess::begin(&cluster, &old)?;
        eventually("the hung backup's removal", PATIENCE, async || is_in_sync(&old, false).await).await?;
        cluster.delete_pod(&first).await?;
        cluster.epoch_after(epoch).await?;
        hung.end()?;
        ensure!(cluster.primary().await?.name.as_str() == new, "{new} is not the primary");

        eventually("a route through the backup", PATIENCE, async || leads_to(&old).await).await?;
        Load::start(&cluster.target().await?, "work").await?.finish().await?;
        pause.end().await?;
        eventually("a route to the primary", PATIENCE, async || leads_to(&new).await).await
    })
    .await;
}
