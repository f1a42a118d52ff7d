//! Times twenty failovers of each kind under a constant load, for a client of the failover Service or of a gateway.
//!
//! A normal run skips these tests. Use `make failovers` or `e2e/run twenty::`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use understudy_crds::{SWITCHOVER_ANNOTATION, SwitchoverOutcome};
use understudy_e2e::{
    Cluster, Cordon, Failure, Goal, Load, Outage, RATE, Rounds, eventually, kill_process, lead_from, node_of,
    operator_node, rounds_wanted, with_temp_ns,
};

use crate::gateway::{undisturbed, with_gateways};
use crate::scaling::evict;
use crate::{PATIENCE, recovered, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn processes_are_killed() {
    repeat("twenty_killed", Route::Direct, Rounds::new("process killed", Goal::KilledProcess), kill).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn pods_are_deleted() {
    repeat("twenty_deleted", Route::Direct, Rounds::new("pod deleted", Goal::KilledProcess), delete).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn nodes_freeze() {
    repeat("twenty_frozen", Route::Direct, Rounds::new("node frozen", Goal::LostNode), async |cluster, load| {
        node_lost(cluster, load, Outage::freeze).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn nodes_are_cut_off() {
    repeat("twenty_cut_off", Route::Direct, Rounds::new("node cut off", Goal::LostNode), async |cluster, load| {
        node_lost(cluster, load, Outage::cut_off).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn switchovers_are_requested() {
    repeat("twenty_handed_over", Route::Direct, Rounds::new("switchover", Goal::Switchover), async |cluster, load| {
        let heir = cluster.backup().await?;
        let answer = cluster.ask(SWITCHOVER_ANNOTATION, &heir).await?;
        ensure!(answer.outcome == SwitchoverOutcome::Done && answer.to == heir, "{answer:?}");
        load.confirms(RATE, PATIENCE).await?;
        Ok(None)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn nodes_are_drained() {
    repeat("twenty_drained", Route::Direct, Rounds::new("primary evicted", Goal::Switchover), drain).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn through_a_gateway_processes_are_killed() {
    repeat("twenty_gateway_killed", Route::Gateway, Rounds::through_gateway("gateway: killed"), kill).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn through_a_gateway_pods_are_deleted() {
    repeat("twenty_gateway_deleted", Route::Gateway, Rounds::through_gateway("gateway: deleted"), delete).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster, and minutes: make failovers"]
async fn through_a_gateway_nodes_are_drained() {
    repeat("twenty_gateway_drained", Route::Gateway, Rounds::through_gateway("gateway: evicted"), drain).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Direct,
    Gateway,
}

async fn kill(cluster: &Cluster, load: &Load) -> Result<Option<Duration>> {
    let primary = cluster.primary().await?.name.to_string();
    let failure = kill_process(cluster, &[primary])?;
    load.recovery(failure).await.map(Some)
}

async fn delete(cluster: &Cluster, load: &Load) -> Result<Option<Duration>> {
    let primary = cluster.primary().await?.name.to_string();
    cluster.delete_pod(&primary).await?;
    load.recovery(Failure::now()).await?;
    Ok(None)
}

/// Evicts only the primary. A gateway on that node would disconnect its clients.
async fn drain(cluster: &Cluster, load: &Load) -> Result<Option<Duration>> {
    let (primary, epoch) = (cluster.primary().await?.name.to_string(), cluster.epoch().await?);
    let cordon = Cordon::begin(&cluster.client, &node_of(cluster, &primary).await?).await?;
    cluster.epoch_after(epoch).await?;
    evict(cluster, &primary).await?;
    load.confirms(RATE, PATIENCE).await?;
    cordon.end().await?;
    Ok(None)
}

/// Fails the primary's node, which is not the operator's. `lost_node` tests the loss of both.
async fn node_lost(cluster: &Cluster, load: &Load, lose: impl Fn(&str) -> Result<Outage>) -> Result<Option<Duration>> {
    let primary = cluster.primary().await?.name.to_string();
    let outage = lose(&node_of(cluster, &primary).await?)?;
    let gap = load.recovery(Failure::now()).await?;
    outage.end()?;
    Ok(Some(gap))
}

/// Runs failovers in sequence. Each starts with three in-sync replicas and has its own load, whose ledger must be
/// clean. `fail` returns how long a message sent after the failure waited for its confirm. For a switchover it returns
/// `None`: there is no moment of failure, so the longest pause is used.
async fn repeat(
    name: &'static str,
    route: Route,
    mut rounds: Rounds,
    fail: impl AsyncFn(&Cluster, &Load) -> Result<Option<Duration>>,
) {
    with_temp_ns(name, |space| async move {
        let wanted = rounds_wanted()?;
        let cluster = space.ready_cluster(if route == Route::Gateway { with_gateways(1) } else { small() }).await?;
        let mut done = Ok(());
        for round in 1..=wanted {
            done = one(&cluster, route, &mut rounds, &fail).await.with_context(|| format!("round {round}"));
            if done.is_err() {
                break;
            }
        }
        // Report the completed rounds even if a later one failed.
        rounds.write()?;
        done.and_then(|()| rounds.check_goal())
    })
    .await;
}

async fn one(
    cluster: &Cluster,
    route: Route,
    rounds: &mut Rounds,
    fail: &impl AsyncFn(&Cluster, &Load) -> Result<Option<Duration>>,
) -> Result<()> {
    let operator = operator_node(cluster).await?;
    let (primary, _) = lead_from(cluster, |_, node| node != operator).await?;
    let epoch = cluster.epoch().await?;
    let load = match route {
        Route::Direct => Load::start(&cluster.target().await?, "work").await?,
        Route::Gateway => Load::start_patient(&cluster.gateway_target().await?, "work").await?,
    };
    let gap = fail(cluster, &load).await?;
    cluster.ready_after(epoch).await?;
    let aftermath = if route == Route::Gateway { undisturbed(load).await? } else { load.finish().await? };
    let status = recovered(cluster, epoch, &aftermath).await?;
    ensure!(cluster.epoch().await? > epoch, "the epoch did not change");
    rounds.add(gap.unwrap_or(aftermath.longest_silence), epoch, &status, &aftermath.account)?;
    made_anew(cluster, &primary).await
}

/// Repeated crashes would make the kubelet back off for minutes, so a restarted pod is recreated while it is a backup.
async fn made_anew(cluster: &Cluster, pod: &str) -> Result<()> {
    let restarts = |pod: &Pod| {
        let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
        containers.map(|container| container.restart_count).sum::<i32>()
    };
    let before: Pod = cluster.read(pod).await?;
    if restarts(&before) == 0 || cluster.primary().await?.name.as_str() == pod {
        return Ok(());
    }
    cluster.delete_pod(pod).await?;
    eventually(format!("another pod {pod}"), PATIENCE, async || {
        let now: Pod = cluster.read(pod).await?;
        ensure!(now.metadata.uid != before.metadata.uid, "it is still the old one");
        Ok(())
    })
    .await?;
    eventually("three replicas in sync", PATIENCE, async || {
        let count = cluster.in_sync().await?.len();
        ensure!(count == 3, "{count} are");
        let status = cluster.ready().await?;
        ensure!(status.in_sync_replicas == 3, "{} are, says the status", status.in_sync_replicas);
        Ok(())
    })
    .await
}
