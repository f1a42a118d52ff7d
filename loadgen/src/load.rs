//! Runs publishers and consumers on one queue for a fixed time and combines their reports.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use understudy_protocol::{Method, MethodId, queue};

use crate::consumer::{AckPolicy, Consumer, ConsumerPlan};
use crate::latency::{Latencies, LatencySummary};
use crate::ledger::{Account, Ledger};
use crate::link::{Link, LinkError};
use crate::publisher::{Publisher, PublisherPlan};
use crate::target::{QueuePlan, Target};

/// Messages are reported as unconfirmed after this time, and as lost after this time without a delivery.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Publishing starts after this time even if a consumer is not ready.
const READY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub struct LoadPlan {
    pub queue: QueuePlan,
    pub publishers: usize,
    pub consumers: usize,
    /// Includes the warm-up.
    pub duration: Duration,
    /// `measure_from` here and in `consumer` sets the warm-up.
    pub publisher: PublisherPlan,
    pub consumer: ConsumerPlan,
    /// Deletes the queue at the end.
    pub delete_queue: bool,
}

/// Rates are in messages per second and exclude the warm-up.
#[derive(Clone, Debug, Default, Serialize)]
pub struct LoadReport {
    pub confirmed_rate: f64,
    pub delivered_rate: f64,
    pub confirm: LatencySummary,
    pub end_to_end: LatencySummary,
    /// The longest time that any publisher waited for a confirm.
    pub longest_silence_ms: f64,
    pub reconnects: u64,
    pub returned: u64,
    pub unconfirmed: u64,
    /// CPU seconds per second used by this process; 0 without `/proc`.
    pub generator_cpus: f64,
    pub account: Account,
    pub errors: Vec<String>,
}

/// Runs the load for its duration, then drains the queue.
///
/// # Errors
/// If the queue cannot be declared at any address. Later errors are listed in the report.
pub async fn run_load(target: &Target, plan: &LoadPlan) -> Result<LoadReport, LinkError> {
    create_queue(target, &plan.queue).await?;
    let ledger = Ledger::new();
    let consumers: Vec<Consumer> = (0..plan.consumers)
        .map(|_| Consumer::start(&ledger, target.clone(), plan.queue.clone(), plan.consumer.clone()))
        .collect();
    for consumer in &consumers {
        consumer.wait_ready(READY_TIMEOUT).await;
    }
    let cpu_before = cpu_time();
    let publishers: Vec<Publisher> = (0..plan.publishers)
        .map(|_| Publisher::start(&ledger, target.clone(), plan.queue.clone(), plan.publisher.clone()))
        .collect();
    tokio::time::sleep(plan.duration).await;
    consumers.iter().for_each(Consumer::end_measure);
    let cpu_after = cpu_time();

    let mut report = LoadReport::default();
    collect_publishers(publishers, &mut report).await;
    if plan.consumers > 0 {
        let mut left: u64 = ledger.undelivered();
        while !ledger.drained(DRAIN_TIMEOUT).await && std::mem::replace(&mut left, ledger.undelivered()) > left {}
    }
    collect_consumers(consumers, &mut report).await;
    report.account = ledger.account();
    if let (Some(before), Some(after)) = (cpu_before, cpu_after) {
        report.generator_cpus = after.saturating_sub(before).as_secs_f64() / plan.duration.as_secs_f64();
    }
    if plan.delete_queue
        && let Err(error) = delete_queue(target, &plan.queue).await
    {
        report.errors.push(format!("cannot delete the queue: {error}"));
    }
    Ok(report)
}

async fn collect_publishers(publishers: Vec<Publisher>, report: &mut LoadReport) {
    let mut latency = Latencies::default();
    // Stop them concurrently, because each waits for its last confirms.
    for ended in join_all(publishers.into_iter().map(|publisher| publisher.stop(DRAIN_TIMEOUT))).await {
        report.confirmed_rate += rate(ended.measured_confirmed, ended.measured_for);
        report.longest_silence_ms = report.longest_silence_ms.max(ended.longest_silence.as_secs_f64() * 1e3);
        report.reconnects += ended.reconnects;
        report.returned += ended.returned;
        report.unconfirmed += ended.unconfirmed;
        report.errors.extend(ended.errors);
        latency.add(&ended.latency);
    }
    report.confirm = latency.summary();
}

async fn collect_consumers(consumers: Vec<Consumer>, report: &mut LoadReport) {
    let mut latency = Latencies::default();
    for ended in join_all(consumers.into_iter().map(Consumer::stop)).await {
        report.delivered_rate += rate(ended.measured_delivered, ended.measured_for);
        report.reconnects += ended.reconnects;
        report.errors.extend(ended.errors);
        latency.add(&ended.latency);
    }
    report.end_to_end = latency.summary();
}

async fn join_all<F>(futures: impl Iterator<Item = F>) -> Vec<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let tasks: Vec<_> = futures.map(tokio::spawn).collect();
    let mut outputs = Vec::new();
    for task in tasks {
        outputs.push(task.await.expect("these tasks neither panic nor are aborted"));
    }
    outputs
}

/// Declares the queue at the first address that works. Unlike publishers and consumers, it does not retry.
pub async fn create_queue(target: &Target, queue: &QueuePlan) -> Result<(), LinkError> {
    let mut failure = LinkError::NoAddress;
    for address in &target.addresses {
        match Link::open(target, address, queue).await {
            Ok(link) => {
                link.close().await;
                return Ok(());
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// The number of ready messages in the queue, from the first address that works.
pub async fn ready_messages(target: &Target, plan: &QueuePlan) -> Result<u64, LinkError> {
    let declare = queue::Declare { passive: true, ..plan.declare().ok_or(LinkError::QueueName)? };
    match request_anywhere(target, plan, declare.into(), queue::DeclareOk::ID).await? {
        Method::QueueDeclareOk(ok) => Ok(ok.message_count.into()),
        other => Err(LinkError::Ended(format!("unexpected {}", other.name()))),
    }
}

/// Deletes the queue at the first address that works.
pub async fn delete_queue(target: &Target, plan: &QueuePlan) -> Result<(), LinkError> {
    let delete = queue::Delete { queue: plan.short_name().ok_or(LinkError::QueueName)?, ..queue::Delete::default() };
    request_anywhere(target, plan, delete.into(), queue::DeleteOk::ID).await.map(drop)
}

async fn request_anywhere(
    target: &Target,
    plan: &QueuePlan,
    method: Method,
    answer: MethodId,
) -> Result<Method, LinkError> {
    let mut failure = LinkError::NoAddress;
    for address in &target.addresses {
        let requesting = async {
            let mut link = Link::open(target, address, plan).await?;
            let reply = link.request(method.clone(), answer).await?;
            link.close().await;
            Ok(reply)
        };
        match tokio::time::timeout(DRAIN_TIMEOUT, requesting).await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = LinkError::TimedOut(DRAIN_TIMEOUT),
        }
    }
    Err(failure)
}

fn rate(count: u64, time: Duration) -> f64 {
    if time.is_zero() { 0.0 } else { count as f64 / time.as_secs_f64() }
}

/// The process's user and system CPU time. Linux reports both in hundredths of a second.
fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(Duration::from_millis((user + system) * 10))
}

impl LoadPlan {
    /// One publisher and one consumer, persistent 1 KiB messages, a window of 500, and up to one second of warm-up.
    pub fn new(queue: QueuePlan, duration: Duration) -> Self {
        let warm_up = Duration::from_secs(1).min(duration / 4);
        Self {
            queue,
            publishers: 1,
            consumers: 1,
            duration,
            publisher: PublisherPlan { measure_from: warm_up, ..PublisherPlan::default() },
            consumer: ConsumerPlan { measure_from: warm_up, ack: AckPolicy::Each, ..ConsumerPlan::default() },
            delete_queue: true,
        }
    }
}

impl fmt::Display for LoadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "confirmed    {:>10.0} msg/s", self.confirmed_rate)?;
        writeln!(f, "delivered    {:>10.0} msg/s", self.delivered_rate)?;
        writeln!(f, "confirm      {}", self.confirm)?;
        writeln!(f, "end to end   {}", self.end_to_end)?;
        writeln!(
            f,
            "longest time without a confirm {:.1} ms, reconnects {}",
            self.longest_silence_ms, self.reconnects
        )?;
        writeln!(f, "generator used {:.2} CPUs", self.generator_cpus)?;
        write!(f, "{}", self.account)?;
        for error in &self.errors {
            writeln!(f, "  error: {error}")?;
        }
        Ok(())
    }
}
