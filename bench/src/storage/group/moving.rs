//! Moves a virtual host with a backlog to another set, while a publisher and a consumer use a second queue in it through the
//! gateway. Then it consumes the backlog at the new set.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use understudy_loadgen::{Account, Consumer, ConsumerPlan, Ledger, Publisher, PublisherPlan, QueuePlan, Target};

use super::{GroupPlan, command, set, start, through_gateway, vhost};
use crate::figures::{count, mebibytes, milliseconds};
use crate::peers::{DevCluster, UNDERSTUDY};
use crate::storage::{
    DRAIN_LIMIT, SILENCE_LIMIT, StorageError, TIMEOUT, on_cluster, ours_failed, publish_all, time_for,
};

const GAP_GOAL_MS: f64 = 2000.0;
/// Keeps the backlog on the disk, so that the move reads it from the log.
const MEMORY_BUDGET_BYTES: u64 = 64 << 20;
const BACKLOG_MESSAGE_BYTES: usize = 4096;

#[derive(Clone, Debug, Default, Serialize)]
pub struct MoveReport {
    pub backlog_bytes: u64,
    /// From the start of `understudy vhost move` to its end.
    pub move_seconds: f64,
    /// The longest time for which the publisher waited for a confirm, before, during or after the move.
    pub longest_gap_ms: f64,
    /// Confirms per second during the move, and the rate that was offered.
    pub rate_during: f64,
    pub rate_offered: u64,
    /// Of the publisher and the consumer together.
    pub reconnects: u64,
    /// Messages of the load that were not confirmed by the end.
    pub unconfirmed: u64,
    /// First deliveries out of order, in both queues.
    pub reordered: u64,
    pub load: Account,
    pub backlog: Account,
}

impl MoveReport {
    pub fn meets_goals(&self) -> bool {
        let is_intact = self.load.is_clean() && self.backlog.is_clean() && self.reordered + self.unconfirmed == 0;
        is_intact && self.reconnects == 0 && self.longest_gap_ms < GAP_GOAL_MS
    }
}

pub(super) async fn measure(plan: &GroupPlan, progress: &mut impl FnMut(String)) -> Result<MoveReport, StorageError> {
    let mut dev = plan.dev.clone();
    dev.broker_arguments.push(format!("--memory-budget={MEMORY_BUDGET_BYTES}"));
    on_cluster(start(&dev, 2).await?, async |group| {
        command(&dev, group, &["vhost", "add", &vhost(0)], TIMEOUT).await?;
        let (target, ledger, queue) = (through_gateway(group, 0)?, Ledger::new(), QueuePlan::durable("backlog"));
        let messages = plan.backlog_bytes / BACKLOG_MESSAGE_BYTES as u64;
        let fill = PublisherPlan {
            message_bytes: BACKLOG_MESSAGE_BYTES,
            limit: Some(messages),
            silence_limit: SILENCE_LIMIT,
            ..PublisherPlan::default()
        };
        publish_all(UNDERSTUDY, Publisher::start(&ledger, target.clone(), queue.clone(), fill), messages).await?;
        progress(format!("move: queued {} messages", count(messages)));

        let report = move_under_load(plan, group, &target, time_for(messages)).await?;
        progress(format!("move: moved in {:.1} s", report.move_seconds));

        // Without the gateway, which shows that the new set has the messages.
        let (_, address) = group.primary_of(&set(1)).ok_or_else(|| ours_failed("the new set has no primary"))?;
        let consumer =
            Consumer::start(&ledger, Target { addresses: vec![address], ..target }, queue, ConsumerPlan::default());
        ledger.drained(time_for(messages)).await;
        consumer.stop().await;
        Ok(MoveReport { reordered: report.reordered + ledger.reordered(), backlog: ledger.account(), ..report })
    })
    .await
}

async fn move_under_load(
    plan: &GroupPlan,
    group: &DevCluster,
    target: &Target,
    limit: Duration,
) -> Result<MoveReport, StorageError> {
    let (ledger, queue) = (Ledger::new(), QueuePlan::durable("load"));
    let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), ConsumerPlan::default());
    let load = PublisherPlan { rate: Some(plan.rate), silence_limit: SILENCE_LIMIT, ..PublisherPlan::default() };
    let publisher = Publisher::start(&ledger, target.clone(), queue, load);
    if !consumer.wait_ready(TIMEOUT).await || !publisher.wait_confirmed(1, TIMEOUT).await {
        return Err(ours_failed("the load did not start"));
    }
    tokio::time::sleep(plan.duration).await;
    let (began, confirmed_before) = (Instant::now(), publisher.confirmed());
    command(&plan.dev, group, &["vhost", "move", &vhost(0), "--to", &set(1)], limit).await?;
    let move_seconds = began.elapsed().as_secs_f64();
    let rate_during = (publisher.confirmed() - confirmed_before) as f64 / move_seconds;
    tokio::time::sleep(plan.duration).await;
    let published = publisher.stop(DRAIN_LIMIT).await;
    ledger.drained(DRAIN_LIMIT).await;
    let consumed = consumer.stop().await;
    Ok(MoveReport {
        backlog_bytes: plan.backlog_bytes,
        move_seconds,
        longest_gap_ms: milliseconds(published.longest_silence),
        rate_during,
        rate_offered: plan.rate,
        reconnects: published.reconnects + consumed.reconnects,
        unconfirmed: published.unconfirmed,
        reordered: ledger.reordered(),
        load: ledger.account(),
        backlog: Account::default(),
    })
}

impl fmt::Display for MoveReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { move_seconds, longest_gap_ms, rate_during, rate_offered, reconnects, load, backlog, .. } = self;
        let size = mebibytes(self.backlog_bytes);
        writeln!(f, "move: a backlog of {size:.0} MiB in {move_seconds:.1} s ({:.0} MiB/s)", size / move_seconds)?;
        writeln!(f, "longest gap between confirms: {longest_gap_ms:.0} ms; goal: under {GAP_GOAL_MS} ms")?;
        writeln!(f, "load during the move: {rate_during:.0} of {rate_offered} msg/s; {reconnects} reconnects")?;
        writeln!(f, "out of order: {}; unconfirmed at the end: {}", self.reordered, self.unconfirmed)?;
        write!(f, "load:\n{load}backlog, consumed at the new set:\n{backlog}")
    }
}
