//! A remote standby behind a delayed link, while clients run at half load: its cost, its lag through cuts and a failover, and a
//! planned promotion.

mod link;

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::process::Command;
use understudy_loadgen::{Account, Target};

use self::link::DelayedLink;
use super::half_load::HalfLoad;
use super::{StorageError, TIMEOUT, on_cluster, ours, ours_failed, ready};
use crate::figures::percentile;
use crate::peers::{DevCluster, DevPlan, output_of};

const THROUGHPUT_GOAL: f64 = 0.9;
const LAG_GOAL_SECONDS: f64 = 1.0;
const PROMOTION_GOAL_SECONDS: f64 = 5.0;
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
const CUT: Duration = Duration::from_secs(1);
/// Offsets from the source's first AMQP port: its standby ports, and the standby's AMQP ports.
const STANDBY_PORTS: u16 = 10;
const PROMOTED_PORTS: u16 = 20;

#[derive(Clone, Debug)]
pub struct StandbyPlan {
    pub dev: DevPlan,
    pub round_trip: Duration,
    /// Of each phase.
    pub duration: Duration,
}

#[derive(Clone, Debug, Serialize)]
pub struct StandbyReport {
    /// Confirms per second without and with the standby.
    pub rate_without: f64,
    pub rate_with: f64,
    /// The lag without faults, as the source's primary reports it.
    pub median_lag_seconds: f64,
    pub highest_lag_seconds: f64,
    /// From the end of a cut, and from the kill of the primary, until the lag is below its goal.
    pub cut_recovery_seconds: f64,
    pub failover_recovery_seconds: f64,
    /// The run time of `understudy promote`, which ends when the new cluster confirms.
    pub promotion_seconds: f64,
    pub account: Account,
}

impl StandbyReport {
    pub fn meets_goals(&self) -> bool {
        self.rate_with / self.rate_without >= THROUGHPUT_GOAL
            && self.highest_lag_seconds < LAG_GOAL_SECONDS
            && self.promotion_seconds < PROMOTION_GOAL_SECONDS
            && self.account.lost == 0
    }
}

/// `progress` gets a line for each step. Both clusters are stopped in any case.
///
/// # Errors
/// If a cluster does not start, the standby does not catch up, or the promotion fails.
pub async fn standby(plan: &StandbyPlan, mut progress: impl FnMut(String)) -> Result<StandbyReport, StorageError> {
    let port = |offset: u16| plan.dev.amqp_port.saturating_add(offset);
    let addresses = |offset| (0..plan.dev.replicas).map(move |n| format!("127.0.0.1:{}", port(offset + n)));
    let source =
        DevCluster::start_with(&plan.dev, &[format!("--standby-port={}", port(STANDBY_PORTS))]).await.map_err(ours)?;
    on_cluster(source, async |source| {
        let link = DelayedLink::start(addresses(STANDBY_PORTS), plan.round_trip / 2)
            .await
            .map_err(|error| ours(error.into()))?;
        let target = Target::local(source.target().addresses.into_iter().chain(addresses(PROMOTED_PORTS)));
        let load = HalfLoad::start(&target, plan.duration).await?;
        let (rate_without, ()) = load.rate_during(tokio::time::sleep(plan.duration)).await;
        let tls = source.cluster_dir().join("standby-tls");
        let arguments =
            [format!("--replica-of={}", link.addresses().join(",")), format!("--source-tls-dir={}", tls.display())];
        let standby = DevPlan { amqp_port: port(PROMOTED_PORTS), ..plan.dev.clone() };
        let standby = DevCluster::start_with(&standby, &arguments).await.map_err(ours)?;
        progress(format!("the standby follows; the load is {rate_without:.0} msg/s"));
        on_cluster(standby, async |standby| {
            await_small_lag(source).await?;
            let (rate_with, lags) = load.rate_during(sample_lag(source, plan.duration)).await;
            let lags = lags?;
            link.cut(CUT).await;
            let cut_recovery_seconds = await_small_lag(source).await?;
            let primary = source.primary().and_then(|(name, _)| source.pid_of(&name));
            load.note_failure(
                source.kill(primary.ok_or_else(|| ours_failed("the source has no primary"))?).await.map_err(ours)?,
            );
            let failover_recovery_seconds = await_small_lag(source).await?;
            tokio::time::sleep(plan.duration).await;
            progress("promoting the standby".into());
            let mut promote = Command::new(&plan.dev.binary);
            promote.args(["promote", "--dir"]).arg(standby.cluster_dir()).arg("--source-dir").arg(source.cluster_dir());
            let began = Instant::now();
            load.note_failure(began);
            output_of(&mut promote, TIMEOUT).await.map_err(ours)?;
            Ok(StandbyReport {
                rate_without,
                rate_with,
                median_lag_seconds: percentile(&lags, 50).unwrap_or_default(),
                highest_lag_seconds: percentile(&lags, 100).unwrap_or_default(),
                cut_recovery_seconds,
                failover_recovery_seconds,
                promotion_seconds: began.elapsed().as_secs_f64(),
                account: load.stop().await,
            })
        })
        .await
    })
    .await
}

/// The source's primary has had the standby connected, with a small lag, for some samples. Returns the seconds until the first.
async fn await_small_lag(source: &DevCluster) -> Result<f64, StorageError> {
    // A new primary counts the lag's age from the standby's connection, so a shorter run would prove nothing.
    let proof = Duration::from_secs_f64(2.0 * LAG_GOAL_SECONDS);
    let (began, mut small_since) = (Instant::now(), None::<Instant>);
    while began.elapsed() < TIMEOUT {
        let is_small = lag(source).await.is_some_and(|lag| lag < LAG_GOAL_SECONDS);
        small_since = is_small.then(|| small_since.unwrap_or_else(Instant::now));
        if let Some(since) = small_since.filter(|since| since.elapsed() >= proof) {
            return Ok((since - began).as_secs_f64());
        }
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
    Err(ours_failed(format!(
        "the standby's lag did not stay below {LAG_GOAL_SECONDS} s within {} s",
        TIMEOUT.as_secs()
    )))
}

async fn sample_lag(source: &DevCluster, duration: Duration) -> Result<Vec<f64>, StorageError> {
    let (began, mut lags) = (Instant::now(), Vec::new());
    while began.elapsed() < duration {
        lags.push(lag(source).await.ok_or_else(|| ours_failed("the standby disconnected without a fault"))?);
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
    Ok(lags)
}

/// In seconds; `None` unless the standby is connected to the primary.
async fn lag(source: &DevCluster) -> Option<f64> {
    let metrics = ready::get(&source.http_of(&source.primary()?.0)?, "/metrics").await.ok()?;
    let value =
        |name: &str| metrics.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.parse::<f64>().ok();
    value("understudy_observer_lag_seconds{").filter(|_| value("understudy_observer_connected{") == Some(1.0))
}

impl fmt::Display for StandbyReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rate_without, rate_with, median_lag_seconds: median, highest_lag_seconds: highest, account, .. } =
            self;
        let ratio = rate_with / rate_without;
        writeln!(
            f,
            "load: {rate_without:.0} msg/s without a standby, {rate_with:.0} with; ratio {ratio:.2}, goal {THROUGHPUT_GOAL}"
        )?;
        writeln!(f, "lag: median {median:.2} s, highest {highest:.2} s; goal: under {LAG_GOAL_SECONDS} s")?;
        let (cut, failover) = (self.cut_recovery_seconds, self.failover_recovery_seconds);
        writeln!(
            f,
            "lag below the goal again: {cut:.1} s after a cut of {} s, {failover:.1} s after a failover",
            CUT.as_secs()
        )?;
        writeln!(f, "planned promotion: {:.1} s; goal: under {PROMOTION_GOAL_SECONDS} s", self.promotion_seconds)?;
        writeln!(f, "{account}\ngoals: {}", if self.meets_goals() { "met" } else { "MISSED" })
    }
}
