//! Pods whose clocks are an hour apart (`e2e/skewed`). No backup takes over while renewals continue, however old
//! their timestamps are. One does when they stop, even if the last timestamp is far in the future.

use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use understudy_e2e::{
    Cluster, Goal, Load, OperatorPause, RATE, Row, StoppedProcess, eventually, lead_from, with_temp_ns,
};

use crate::{PATIENCE, recovered, small};

const IMAGE: &str = "docker.io/understudy/skewed-broker:dev";
/// Relative to the clocks of the other two pods.
const BEHIND: &str = "orders-0";
const AHEAD: &str = "orders-2";
const HOUR_SECONDS: i64 = 3600;
/// More than twice `failover.leaseDuration`.
const QUIET_SECONDS: u64 = 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn clock_skew_neither_causes_nor_delays_a_failover() {
    with_temp_ns("clock_skew", |space| async move {
        let mut spec = small();
        spec["image"] = json!(IMAGE);
        let cluster = space.ready_cluster(spec).await?;

        // By both backups' clocks this Lease ran out long ago.
        let epoch = lead_with_skew(&cluster, BEHIND, 0).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        load.confirms(QUIET_SECONDS * RATE, PATIENCE).await?;
        ensure!(cluster.epoch().await? == epoch, "renewals were seen, and yet {BEHIND} was replaced");

        // By their clocks, this Lease is valid for another hour or two. Without an operator or a connection reset, only
        // its expiry can start an election.
        let epoch = lead_with_skew(&cluster, AHEAD, 2 * HOUR_SECONDS).await?;
        let pause = OperatorPause::begin(&space.client).await?;
        load.confirms(RATE, PATIENCE).await?;
        let (hung, failure) = StoppedProcess::begin(&cluster, AHEAD)?;
        let gap = load.recovery(failure).await?;
        hung.end()?;
        pause.end().await?;
        let aftermath = load.finish().await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        let scenario = "no operator, primary two hours ahead hung";
        Row { scenario, failure, gap, goal: Goal::None }.write(&aftermath.account, &status)
    })
    .await;
}

/// Makes the pod the primary and checks its clock skew in the Lease renewals. Returns its epoch.
async fn lead_with_skew(cluster: &Cluster, pod: &str, skew_seconds: i64) -> Result<i64> {
    lead_from(cluster, |other, _| other == pod).await?;
    eventually(format!("a renewal that is off by {skew_seconds} s"), PATIENCE, async || {
        let renewed = cluster.lease().await?.spec.and_then(|spec| spec.renew_time).context("there is none")?;
        let off_seconds = renewed.0.as_second() - Timestamp::now().as_second();
        ensure!((off_seconds - skew_seconds).abs() < HOUR_SECONDS / 4, "the last is off by {off_seconds} s");
        Ok(())
    })
    .await?;
    cluster.epoch().await
}
