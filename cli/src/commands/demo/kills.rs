//! The default demo: freezes and kills the primary, one fault at a time, and measures each failover.

use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use serde::Serialize;
use understudy_loadgen::{Ledger, Publisher};
use understudy_record::Epoch;

use super::observer::{IN_SYNC_TIMEOUT, Observer};
use super::stats::{ms, percentile};
use crate::arguments::DemoOptions;
use crate::local::LocalCluster;
use crate::output::columns;

/// The limit on [`Failover::gap`]. The goals are a quarter of a second for a kill and three seconds for a freeze.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Freeze,
}

#[derive(Clone, Debug)]
pub(crate) struct Failover {
    pub(crate) fault: Fault,
    /// The primary that was killed or frozen.
    pub(crate) failed: String,
    pub(crate) primary: String,
    pub(crate) epoch: Epoch,
    /// The time from the fault to the first confirm of a message sent after it.
    pub(crate) gap: Duration,
    /// The time from detecting the fault to updating the Lease.
    pub(crate) elected: Option<Duration>,
}

/// Stops at the first failover that fails, and adds it to `problems`.
pub(crate) async fn run(
    options: &DemoOptions,
    cluster: &LocalCluster,
    observer: &mut Observer,
    ledger: &Ledger,
    publisher: &Publisher,
    problems: &mut Vec<String>,
) -> Vec<Failover> {
    let mut run = Run { options, cluster, observer, ledger, publisher, next_fault: Instant::now() };
    let numbered = |fault, count: u32| (1..=count).map(move |number| (fault, number, count));
    let faults = numbered(Fault::Freeze, options.freezes).chain(numbered(Fault::Kill, options.kills));
    let mut failovers = Vec::new();
    for (fault, number, count) in faults {
        let title = format!("{} {number}", fault.name());
        match run.fail_over(fault, &format!("{title} of {count}")).await {
            Ok(failover) => failovers.push(failover),
            Err(error) => {
                problems.push(format!("{title}: {error:#}"));
                run.observer.log(&format!("{title}: {error:#}"));
                break;
            }
        }
    }
    failovers
}

struct Run<'a> {
    options: &'a DemoOptions,
    cluster: &'a LocalCluster,
    observer: &'a mut Observer,
    ledger: &'a Ledger,
    publisher: &'a Publisher,
    next_fault: Instant,
}

impl Run<'_> {
    async fn fail_over(&mut self, fault: Fault, title: &str) -> anyhow::Result<Failover> {
        let replicas = usize::from(self.options.replicas);
        self.observer.await_all_in_sync(replicas, IN_SYNC_TIMEOUT).await?;
        self.observer.during(tokio::time::sleep_until(self.next_fault.into())).await;
        let (failed, epoch) = self.observer.primary().context("there is no primary")?;
        let (signal, command) = match fault {
            Fault::Kill => (Signal::KILL, "kill -9"),
            Fault::Freeze => (Signal::STOP, "kill -STOP"),
        };
        let at = self.cluster.signal(&failed, signal).await;
        let at = at.with_context(|| format!("cannot {} {failed}: it is not running", fault.name()))?;
        self.ledger.note_failure(at);
        self.next_fault = at + Duration::from_millis(self.options.interval_ms);
        self.observer.log(&format!("{title}: {command} {failed}"));

        // A broker stays frozen until clients work again without it, unless confirms need it as the only backup.
        let election = self.observer.await_primary_after(epoch, RECOVERY_TIMEOUT).await;
        let (frozen, thaw_early) = (fault == Fault::Freeze, replicas == 2 || election.is_err());
        if frozen && thaw_early {
            self.thaw(&failed).await;
        }
        let election = election?;
        let gap = self.observer.during(self.publisher.recovery(at, RECOVERY_TIMEOUT)).await;
        if let Some(gap) = gap {
            self.observer.log(&format!("first confirm on {} after {} ms", election.name, gap.as_millis()));
        }
        if frozen && !thaw_early {
            self.thaw(&failed).await;
        }
        let gap = gap.with_context(|| format!("no confirm within {RECOVERY_TIMEOUT:?}"))?;
        if frozen {
            // The old primary's return is part of the fault, so it must happen under load.
            self.observer.await_all_in_sync(replicas, IN_SYNC_TIMEOUT).await?;
        }
        Ok(Failover { fault, failed, primary: election.name, epoch: election.epoch, gap, elected: election.elected })
    }

    async fn thaw(&self, broker: &str) {
        if self.cluster.signal(broker, Signal::CONT).await.is_some() {
            self.observer.log(&format!("kill -CONT {broker}"));
        }
    }
}

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Freeze => "freeze",
        }
    }
}

pub(crate) fn table(failovers: &[Failover]) -> String {
    let mut rows =
        vec![["FAULT", "BROKER", "NEW PRIMARY", "EPOCH", "ELECTED IN", "PAUSE"].map(str::to_string).to_vec()];
    for failover in failovers {
        rows.push(vec![
            failover.fault.name().to_string(),
            failover.failed.clone(),
            failover.primary.clone(),
            failover.epoch.to_string(),
            failover.elected.map_or_else(|| "-".into(), |elected| format!("{:.1} ms", ms(elected))),
            format!("{:.0} ms", ms(failover.gap)),
        ]);
    }
    let mut text = format!("\n{}\n", columns(&rows));
    if let Some(gap) = gap_after_kills(failovers) {
        text.push_str(&format!(
            "Time from a kill to the first confirm on the new primary: median {:.0} ms, p99 {:.0} ms, max {:.0} \
             ms\n\n",
            gap.median, gap.p99, gap.max
        ));
    }
    text
}

/// `failovers` and `gap_ms` cover kills only.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JsonKills<'a> {
    failovers: Vec<JsonFailover<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gap_ms: Option<JsonGap>,
    freezes: Vec<JsonFailover<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonFailover<'a> {
    #[serde(flatten)]
    failed: JsonFailed<'a>,
    primary: &'a str,
    epoch: u64,
    gap_ms: f64,
    elected_ms: Option<f64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum JsonFailed<'a> {
    Killed(&'a str),
    Frozen(&'a str),
}

#[derive(Serialize)]
struct JsonGap {
    median: f64,
    p99: f64,
    max: f64,
}

pub(crate) fn to_json(failovers: &[Failover]) -> JsonKills<'_> {
    let after = |fault| failovers.iter().filter(|failover| failover.fault == fault).map(Failover::to_json).collect();
    JsonKills { failovers: after(Fault::Kill), gap_ms: gap_after_kills(failovers), freezes: after(Fault::Freeze) }
}

impl Failover {
    fn to_json(&self) -> JsonFailover<'_> {
        let Self { fault, failed, primary, epoch, gap, elected } = self;
        let failed = match fault {
            Fault::Kill => JsonFailed::Killed(failed),
            Fault::Freeze => JsonFailed::Frozen(failed),
        };
        JsonFailover { failed, primary, epoch: epoch.0, gap_ms: ms(*gap), elected_ms: elected.map(ms) }
    }
}

fn gap_after_kills(failovers: &[Failover]) -> Option<JsonGap> {
    let kills = failovers.iter().filter(|failover| failover.fault == Fault::Kill);
    let mut gaps: Vec<_> = kills.map(|failover| failover.gap).collect();
    gaps.sort_unstable();
    let max = ms(*gaps.last()?);
    Some(JsonGap { median: ms(percentile(&gaps, 50)?), p99: ms(percentile(&gaps, 99)?), max })
}
