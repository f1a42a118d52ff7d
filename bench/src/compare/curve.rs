//! Confirm latency against offered load. The publisher follows a fixed schedule, and latency counts from the time at
//! which a message was due. A stall therefore shows in every message that it delays (no coordinated omission).

pub(super) mod plot;

use std::time::Duration;

use serde::Serialize;
use understudy_loadgen::{Consumer, ConsumerPlan, Ledger, LoadPlan, Publisher, PublisherPlan};
use understudy_loadgen::{create_queue, delete_queue};

use super::report::Sample;
use super::rows::Metric;
use super::stage::{Stage, new_queue};
use super::{Failure, Side};
use crate::figures::median;
use crate::peers::Peer;

/// Offered loads in messages per second. A side stops at the first that it does not sustain.
const RATES: [u64; 17] = [
    500, 1000, 2000, 3000, 5000, 7000, 10_000, 15_000, 20_000, 30_000, 40_000, 50_000, 70_000, 100_000, 140_000,
    200_000, 280_000,
];
pub(super) const TAIL_RATE: u64 = 10_000;
/// Bounds the broker's memory under overload. Time spent waiting for room counts as latency.
const WINDOW: usize = 10_000;
/// A load is sustained if its last confirm and delivery are late by at most this share of its duration.
const MAX_LATE_SHARE: f64 = 0.05;
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Point {
    offered_rate: u64,
    median_ms: f64,
    p99_ms: f64,
}

pub(super) async fn measure(stage: &Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let mut sample = Sample::default();
    for rate in RATES {
        stage.await_idle().await;
        let Some(point) = offer(stage.peer(side), rate, stage.plan().duration, &mut sample).await? else { break };
        sample.set(Metric::SustainedRate, rate as f64);
        sample.add_point(point);
    }
    Ok(sample)
}

pub(super) async fn measure_tail(stage: &Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let (mut sample, duration): (Sample, Duration) = (Sample::default(), stage.plan().duration);
    let point: Option<Point> = offer(stage.peer(side), TAIL_RATE, duration, &mut sample).await?;
    let point: Point = point.ok_or_else(|| Failure::other(format!("{TAIL_RATE} msg/s were not sustained")))?;
    sample.set(Metric::ConfirmMedianMs, point.median_ms);
    sample.set(Metric::ConfirmP99Ms, point.p99_ms);
    Ok(sample)
}

/// Returns `None` if the load is not sustained.
async fn offer(peer: &Peer, rate: u64, duration: Duration, sample: &mut Sample) -> Result<Option<Point>, Failure> {
    let (target, queue) = (peer.target(), new_queue(peer));
    create_queue(&target, &queue).await?;
    let ledger = Ledger::new();
    let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), ConsumerPlan::default());
    if !consumer.wait_ready(TIMEOUT).await {
        return Err(Failure::other(format!("the consumer did not start within {} s", TIMEOUT.as_secs())));
    }
    // With a fixed number of messages, the slowest ones at the end are measured too.
    let messages = (rate as f64 * duration.as_secs_f64()) as u64;
    let usual = LoadPlan::new(queue.clone(), duration).publisher;
    let plan = PublisherPlan { window: WINDOW, rate: Some(rate), limit: Some(messages), ..usual };
    let publisher = Publisher::start_scheduled(&ledger, target.clone(), queue.clone(), plan);
    tokio::time::sleep(duration).await;
    let finishing = async { publisher.wait_confirmed(messages, TIMEOUT).await && ledger.drained(TIMEOUT).await };
    let is_sustained = tokio::time::timeout(duration.mul_f64(MAX_LATE_SHARE), finishing).await == Ok(true);

    let report = publisher.stop(TIMEOUT).await;
    ledger.drained(TIMEOUT).await;
    consumer.stop().await;
    delete_queue(&target, &queue).await?;
    sample.add_account(&ledger.account());
    report.errors.into_iter().take(1).for_each(|error| sample.warn(error));
    let latency = report.latency.summary();
    Ok(is_sustained.then_some(Point { offered_rate: rate, median_ms: latency.p50_ms, p99_ms: latency.p99_ms }))
}

/// The medians of the rounds, for each load that was sustained in more than half of them.
pub(super) fn combine(rounds: &[&[Point]]) -> Vec<Point> {
    let point = |offered_rate| {
        let points = rounds.iter().copied().flatten().filter(|point| point.offered_rate == offered_rate);
        let (medians, p99s): (Vec<_>, Vec<_>) = points.map(|point| (point.median_ms, point.p99_ms)).unzip();
        let is_sustained = 2 * medians.len() > rounds.len();
        is_sustained.then_some(Point { offered_rate, median_ms: median(medians)?, p99_ms: median(p99s)? })
    };
    RATES.into_iter().filter_map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_needs_a_majority_of_the_rounds() {
        let point = |offered_rate, median_ms| Point { offered_rate, median_ms, p99_ms: 10.0 * median_ms };
        let long = [point(500, 1.0), point(1000, 2.0), point(2000, 3.0)];
        let rounds: [&[Point]; 3] = [&long, &[point(500, 5.0), point(1000, 4.0)], &[point(500, 2.0)]];
        assert_eq!(combine(&rounds), [point(500, 2.0), point(1000, 3.0)]);
    }
}
