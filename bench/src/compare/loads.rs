//! The rows that run a load at maximum speed, on each kind of side, and the catch-up row.

use std::time::Duration;

use understudy_loadgen::{Account, ConsumerPlan, LoadPlan, QueuePlan, run_load};

use super::bound::{Measured, Writers, Writes};
use super::report::Sample;
use super::rows::{Load, Metric};
use super::stage::{Stage, new_queue};
use super::{Failure, Row, Side};
use crate::peers::NatsLoad;
use crate::storage::catch_up::{self, CatchUpPlan};

/// The defaults of `understudy-bench catchup`.
const BACKLOG_QUEUES: usize = 100;
const BACKLOG_MESSAGE_BYTES: usize = 4096;

pub(super) async fn measure(stage: &mut Stage<'_>, side: Side, load: Load) -> Result<Sample, Failure> {
    match side {
        Side::Understudy | Side::Released | Side::Rabbitmq => amqp(stage, side, load, 0).await,
        Side::Nats => nats(stage, load).await,
        Side::Limit => limit(stage, load).await,
    }
}

/// Runs the load directly and through a backup, in an order that alternates between rounds.
pub(super) async fn through_backup(stage: &Stage<'_>, side: Side, round: usize) -> Result<Sample, Failure> {
    let mut samples = [Sample::default(), Sample::default()];
    for address in [round % 2, 1 - round % 2] {
        stage.await_idle().await;
        samples[address] = amqp(stage, side, Row::Backup.load(), address).await?;
    }
    let [direct, mut proxied] = samples;
    let rates = proxied.get(Metric::Rate).zip(direct.get(Metric::Rate));
    proxied.set(Metric::DirectRate, direct.get(Metric::Rate));
    proxied.set(Metric::BackupShare, rates.map(|(proxied, direct)| proxied / direct));
    proxied.add_checks_of(direct);
    Ok(proxied)
}

/// `address` selects the broker that the clients connect to; 0 is the leader.
async fn amqp(stage: &Stage<'_>, side: Side, load: Load, address: usize) -> Result<Sample, Failure> {
    let peer = stage.peer(side);
    let plan = load_plan(stage, new_queue(peer), load);
    let meter = stage.start_cpu_meter(side).await?;
    let report = run_load(&peer.target().starting_at(address), &plan).await?;
    let mut sample = Sample::default();
    meter.finish(report.account.confirmed as f64, &mut sample);
    sample.set_rates(report.confirmed_rate, Some(report.delivered_rate));
    let has_confirms = report.confirm.count > 0;
    sample.set(Metric::ConfirmMedianMs, has_confirms.then_some(report.confirm.p50_ms));
    sample.set(Metric::ConfirmP99Ms, has_confirms.then_some(report.confirm.p99_ms));
    sample.set_load(report);
    Ok(sample)
}

fn load_plan(stage: &Stage<'_>, queue: QueuePlan, load: Load) -> LoadPlan {
    let mut plan = LoadPlan::new(queue, stage.plan().duration);
    plan.publishers = load.publishers;
    plan.publisher.message_bytes = load.message_bytes;
    plan.publisher.window = load.window;
    plan.publisher.persistent = !stage.selection().transient;
    // A consumer with fewer messages in flight than the publisher falls behind even if the broker treats both alike.
    let usual = ConsumerPlan::default().prefetch.max(u16::try_from(load.window).unwrap_or(u16::MAX));
    plan.consumer.prefetch = stage.selection().prefetch.unwrap_or(usual);
    plan
}

/// The same settings as for an AMQP side.
pub(super) fn nats_load(stage: &Stage<'_>, load: Load) -> NatsLoad {
    let plan = load_plan(stage, QueuePlan::durable(""), load);
    let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    NatsLoad {
        size: load.message_bytes,
        window: load.window,
        publishers: load.publishers,
        prefetch: plan.consumer.prefetch,
        duration_ns: nanoseconds(plan.duration),
        warm_up_ns: nanoseconds(plan.publisher.measure_from),
        kill: false,
    }
}

async fn nats(stage: &mut Stage<'_>, load: Load) -> Result<Sample, Failure> {
    let load = nats_load(stage, load);
    let meter = stage.start_cpu_meter(Side::Nats).await?;
    let result = stage.nats().run(&load).await?;
    let mut sample = Sample::default();
    meter.finish(result.confirmed as f64, &mut sample);
    sample.set_rates(result.confirmed_rate, Some(result.delivered_rate));
    sample.set(Metric::ConfirmMedianMs, result.median_ms);
    sample.set(Metric::ConfirmP99Ms, result.p99_ms);
    let (confirmed, lost, duplicated) = (result.confirmed, result.undelivered, result.duplicated);
    sample.add_account(&Account { confirmed, lost, duplicated, ..Account::default() });
    Ok(sample)
}

async fn limit(stage: &Stage<'_>, load: Load) -> Result<Sample, Failure> {
    let run = move |writers: Writers, time| writers.measure(load.message_bytes, load.window * load.publishers, time);
    best_limit(stage, run, |result| result.rate).await
}

/// The limit's latency at `rate` messages per second.
pub(super) async fn limit_at(stage: &Stage<'_>, load: Load, rate: u64) -> Result<Sample, Failure> {
    let run = move |writers: Writers, time| writers.measure_scheduled(load.message_bytes, rate, time);
    best_limit(stage, run, |result| -result.latency.p99_ms).await
}

/// Tries each way of writing for half of the duration, and keeps the one with the higher `score`.
async fn best_limit(
    stage: &Stage<'_>,
    run: impl FnOnce(Writers, Duration) -> std::io::Result<Measured> + Copy + Send + 'static,
    score: fn(&Measured) -> f64,
) -> Result<Sample, Failure> {
    let mut best: (f64, Sample) = (f64::NEG_INFINITY, Sample::default());
    for writes in Writes::ALL {
        let (dir, duration) = (stage.plan().dir.clone(), stage.plan().duration / 2);
        let Some(writers) = blocking(move || Writers::start(&dir, writes)).await? else { continue };
        let meter = stage.start_cpu_meter(Side::Limit).await?;
        let result: Measured = blocking(move || run(writers, duration)).await?;
        let mut sample = Sample::default();
        meter.finish(result.confirmed as f64, &mut sample);
        sample.set_rates(result.rate, None);
        sample.set(Metric::ConfirmMedianMs, result.latency.p50_ms);
        sample.set(Metric::ConfirmP99Ms, result.latency.p99_ms);
        if score(&result) > best.0 {
            best = (score(&result), sample);
        }
    }
    Ok(best.1)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> std::io::Result<T> + Send + 'static) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.map_err(Failure::other)?.map_err(Failure::other)
}

pub(super) async fn catch_up(stage: &mut Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let Load { message_bytes, window, .. } = Row::Catchup.load();
    let plan = CatchUpPlan {
        dev: stage.dev_plan(side, 0),
        bytes: stage.selection().backlog_bytes,
        queues: BACKLOG_QUEUES,
        backlog_message_bytes: BACKLOG_MESSAGE_BYTES,
        message_bytes,
        window,
        duration: stage.plan().duration,
    };
    let cluster = stage.start_fresh(side).await?;
    let report = catch_up::measure(&plan, cluster, &mut drop).await.map_err(Failure::other)?;
    let mut sample = Sample::default();
    // The backlog's size, not the bytes received: a backup that replays the log receives no backlog frames.
    sample.set(Metric::CatchUpMibPerSecond, crate::figures::mebibytes(report.backlog_bytes) / report.catch_up_seconds);
    sample.set(Metric::OfferedRate, report.asked_rate as f64);
    sample.set(Metric::RetainedShare, report.throughput_ratio());
    sample.add_account(&report.account);
    Ok(sample)
}
