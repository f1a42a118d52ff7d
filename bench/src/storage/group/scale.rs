//! Compares the throughput of three sets with that of one. Every broker has the same CPU quota, which stands in for a machine
//! of its own. Every set has one virtual host with one queue, and gets the same load.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::task::JoinSet;
use understudy_loadgen::{LoadPlan, QueuePlan, Target, create_queue, run_load};

use super::quota::Quotas;
use super::{GroupPlan, command, set, start, through_gateway, vhost};
use crate::figures::{median, spread};
use crate::peers::{DevCluster, DevPlan, UNDERSTUDY};
use crate::sampler::cpu_time;
use crate::storage::{SILENCE_LIMIT, StorageError, TIMEOUT, on_cluster, ours_failed};

const SETS: [usize; 2] = [1, 3];
const RATIO_GOAL: f64 = 2.5;
/// A throttled broker stops for most of each period. The window covers that, so the quota limits the rate.
const WINDOW: u16 = 5000;

#[derive(Clone, Debug, Default, Serialize)]
pub struct ScaleReport {
    /// Each broker's quota, in hundredths of a CPU.
    pub cpu_percent: u32,
    /// One pair for each round: one set, and three sets.
    pub direct: Vec<[Sample; 2]>,
    pub gateway: Vec<[Sample; 2]>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Sample {
    /// Messages per second that were both confirmed and delivered, in all sets together.
    pub rate: f64,
    /// The primaries' mean CPU use while the load ran, in hundredths of a CPU. Near the quota, the quota is the limit.
    pub primary_cpu_percent: f64,
}

impl ScaleReport {
    pub fn meets_goals(&self) -> bool {
        [&self.direct, &self.gateway].iter().all(|rounds| median(ratios(rounds)).is_some_and(|it| it >= RATIO_GOAL))
    }
}

pub(super) async fn measure(plan: &GroupPlan, progress: &mut impl FnMut(String)) -> Result<ScaleReport, StorageError> {
    // Declared first, so that it is dropped after the brokers have exited.
    let mut quotas = Quotas::new(plan.cgroup.as_deref(), plan.cpu_percent);
    on_cluster(start(&plan.dev, SETS[0]).await?, async |one| {
        on_cluster(start(&DevPlan { amqp_port: 0, ..plan.dev.clone() }, SETS[1]).await?, async |three| {
            let groups = [one, three];
            for (group, sets) in groups.into_iter().zip(SETS) {
                prepare(&plan.dev, group, sets).await?;
            }
            let processes = || Vec::from_iter(groups.iter().flat_map(|group| group.processes()()));
            let limited = processes();
            limited.iter().try_for_each(|(_, pid)| quotas.limit(*pid)).map_err(ours_failed)?;
            let report = compare(plan, groups, progress).await?;
            if processes() != limited {
                return Err(ours_failed("a broker was restarted, and so ran without its quota"));
            }
            Ok(report)
        })
        .await
    })
    .await
}

/// Returns once every set serves its virtual host.
async fn prepare(dev: &DevPlan, group: &DevCluster, sets: usize) -> Result<(), StorageError> {
    for number in 0..sets {
        command(dev, group, &["vhost", "add", &vhost(number)], TIMEOUT).await?;
        let created = create_queue(&through_gateway(group, number)?, &queue()).await;
        created.map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
    }
    Ok(())
}

async fn compare(
    plan: &GroupPlan,
    groups: [&DevCluster; 2],
    progress: &mut impl FnMut(String),
) -> Result<ScaleReport, StorageError> {
    let mut report = ScaleReport { cpu_percent: plan.cpu_percent, ..ScaleReport::default() };
    for round in 1..=plan.rounds {
        for (is_direct, rounds) in [(true, &mut report.direct), (false, &mut report.gateway)] {
            let mut pair = [Sample::default(); 2];
            // The order changes, so that neither side always pays for the other's pending disk writes.
            for side in [round % 2, 1 - round % 2] {
                pair[side] = sample(groups[side], SETS[side], is_direct, plan.duration).await?;
            }
            let (path, [one, three]) = (if is_direct { "direct" } else { "gateway" }, pair.map(|side| side.rate));
            progress(format!("scale: round {round} of {}, {path}: {one:.0} and {three:.0} msg/s", plan.rounds));
            rounds.push(pair);
        }
    }
    Ok(report)
}

async fn sample(group: &DevCluster, sets: usize, is_direct: bool, duration: Duration) -> Result<Sample, StorageError> {
    let mut load = LoadPlan { delete_queue: false, ..LoadPlan::new(queue(), duration) };
    (load.publisher.window, load.consumer.prefetch) = (WINDOW.into(), WINDOW);
    load.publisher.silence_limit = SILENCE_LIMIT;
    let (mut loads, mut primaries) = (JoinSet::new(), Vec::new());
    for number in 0..sets {
        let (pid, address) = group.primary_of(&set(number)).ok_or_else(|| ours_failed("a set has no primary"))?;
        let gateway = through_gateway(group, number)?;
        let (target, load) =
            (if is_direct { Target { addresses: vec![address], ..gateway } } else { gateway }, load.clone());
        loads.spawn(async move { run_load(&target, &load).await });
        primaries.push(pid);
    }
    let cpu = || primaries.iter().filter_map(|pid| cpu_time(*pid)).sum::<Duration>();
    let (began, cpu_before) = (Instant::now(), cpu());
    tokio::time::sleep(duration).await;
    let primary_cpu_percent = 100.0 * cpu().saturating_sub(cpu_before).div_duration_f64(began.elapsed()) / sets as f64;
    let mut rate = 0.0;
    for report in loads.join_all().await {
        let report = report.map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
        if report.reconnects + report.unconfirmed + report.account.lost + report.account.repeated() > 0 {
            return Err(ours_failed(format!("a load did not run cleanly; try a higher --cpu-percent:\n{report}")));
        }
        rate += report.confirmed_rate.min(report.delivered_rate);
    }
    Ok(Sample { rate, primary_cpu_percent })
}

fn queue() -> QueuePlan {
    QueuePlan::durable("load")
}

fn ratios(rounds: &[[Sample; 2]]) -> Vec<f64> {
    rounds.iter().map(|[one, three]| three.rate / one.rate).collect()
}

impl fmt::Display for ScaleReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "scale: {}% of a CPU for each broker; median (lowest to highest)", self.cpu_percent)?;
        for (path, rounds) in [("direct", &self.direct), ("through the gateway", &self.gateway)] {
            writeln!(f, "{path}: ratio {}; goal: at least {RATIO_GOAL}", spread(ratios(rounds)))?;
            for (side, name) in ["one set", "three sets"].into_iter().enumerate() {
                let of = |field: fn(&Sample) -> f64| spread(rounds.iter().map(|pair| field(&pair[side])).collect());
                let (rate, cpu) = (of(|sample| sample.rate), of(|sample| sample.primary_cpu_percent));
                writeln!(f, "  {name:<10}  {rate} msg/s; each primary used {cpu}% of a CPU")?;
            }
        }
        Ok(())
    }
}
