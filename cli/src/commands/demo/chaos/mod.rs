//! Chaos mode: kills or freezes random brokers on a seeded schedule. Faults ignore the cluster's state and may overlap.

mod results;
mod schedule;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use understudy_loadgen::{Ledger, Publisher, Recovery};

use super::observer::{IN_SYNC_TIMEOUT, Observer};
use crate::local::LocalCluster;
pub(crate) use results::{Effect, InjectedFault, JsonChaos, Role, table, to_json};
use schedule::{Fault, Kind, schedule};

/// Allows for the restart backoff of a broker that was killed repeatedly, which can delay confirms by seconds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the schedule and waits until all brokers are in sync again. A fault is skipped if its broker is not running.
pub(crate) async fn run(
    seed: u64,
    length: Duration,
    cluster: &LocalCluster,
    observer: &mut Observer,
    ledger: &Ledger,
    publisher: &Publisher,
    problems: &mut Vec<String>,
) -> Vec<InjectedFault> {
    let names = cluster.names();
    let faults = schedule(seed, length, names.len());
    observer.log(&format!("seed {seed}: {} faults within {} s", faults.len(), length.as_secs()));
    let mut run = Run { cluster, ledger, names, stopped: BTreeMap::new(), injected: Vec::new() };
    let began = Instant::now();
    for fault in faults {
        let due = began + fault.at;
        while let Some((broker, until)) = run.next_to_continue().filter(|(_, until)| *until <= due) {
            observer.during(tokio::time::sleep_until(until.into())).await;
            run.resume(broker, observer).await;
        }
        observer.during(tokio::time::sleep_until(due.into())).await;
        run.inject(fault, observer).await;
    }
    while let Some((broker, until)) = run.next_to_continue() {
        observer.during(tokio::time::sleep_until(until.into())).await;
        run.resume(broker, observer).await;
    }
    if let Some(last) = run.injected.last() {
        // `note_gaps` reports a missing confirm.
        observer.during(publisher.recovery(last.at, RECOVERY_TIMEOUT)).await;
    }
    if let Err(error) = observer.await_all_in_sync(run.names.len(), IN_SYNC_TIMEOUT).await {
        problems.push(format!("the cluster did not recover after the last fault: {error:#}"));
    }
    run.injected
}

/// Records for each fault the time until the first confirm of a message sent after it.
pub(crate) fn note_gaps(
    injected: &mut [InjectedFault],
    ledger: &Ledger,
    recoveries: &[Recovery],
    problems: &mut Vec<String>,
) {
    for injected in injected.iter_mut() {
        let at = ledger.time_of(injected.at);
        injected.gap = recoveries.iter().find(|recovery| recovery.failed_at == at).and_then(|recovery| recovery.after);
        if injected.gap.is_none() {
            problems.push(format!(
                "no message sent after {} was {} has been confirmed",
                injected.broker,
                injected.effect.describe()
            ));
        }
    }
    results::note_overlaps(injected);
}

struct Run<'a> {
    cluster: &'a LocalCluster,
    ledger: &'a Ledger,
    names: Vec<String>,
    /// The frozen brokers, each with the time to resume it and the index of its fault.
    stopped: BTreeMap<usize, (Instant, usize)>,
    injected: Vec<InjectedFault>,
}

impl Run<'_> {
    fn next_to_continue(&self) -> Option<(usize, Instant)> {
        self.stopped.iter().map(|(broker, (until, _))| (*broker, *until)).min_by_key(|(_, until)| *until)
    }

    async fn inject(&mut self, fault: Fault, observer: &mut Observer) {
        let name = &self.names[fault.broker];
        let primary = observer.primary();
        let role = match &primary {
            Some((primary, _)) if primary == name => Role::Primary,
            _ => Role::Backup,
        };
        let replaced = primary.is_some_and(|(primary, _)| primary != *name);
        let healthy = self.stopped.is_empty() && observer.all_in_sync(self.names.len());
        let (signal, effect) = match fault.kind {
            Kind::Kill => (Signal::KILL, Effect::Killed),
            Kind::Stop(_) => (Signal::STOP, Effect::Stopped { replaced: false }),
        };
        let Some(at) = self.cluster.signal(name, signal).await else {
            observer.log(&format!("skipping a fault: {name} is not running"));
            return;
        };
        self.ledger.note_failure(at);
        let others = if healthy { "" } else { ", while the cluster is degraded" };
        match fault.kind {
            Kind::Kill => {
                observer.log(&format!("SIGKILL {name}, {}{others}", role.describe()));
                if let Some((_, stop)) = self.stopped.remove(&fault.broker) {
                    self.injected[stop].effect = Effect::Stopped { replaced };
                }
            }
            Kind::Stop(length) => {
                observer.log(&format!(
                    "SIGSTOP {name}, {}, for {:.0} ms{others}",
                    role.describe(),
                    super::stats::ms(length)
                ));
                self.stopped.insert(fault.broker, (at + length, self.injected.len()));
            }
        }
        self.injected.push(InjectedFault { at, broker: name.clone(), role, effect, alone: healthy, gap: None });
    }

    async fn resume(&mut self, broker: usize, observer: &mut Observer) {
        let Some((_, fault)) = self.stopped.remove(&broker) else { return };
        let name = &self.names[broker];
        let replaced = observer.primary().is_some_and(|(primary, _)| primary != *name);
        self.injected[fault].effect = Effect::Stopped { replaced };
        // SIGCONT is harmless if the broker has restarted in the meantime.
        match self.cluster.signal(name, Signal::CONT).await {
            Some(_) => observer.log(&format!("SIGCONT {name}")),
            None => observer.log(&format!("skipping SIGCONT: {name} is not running")),
        }
    }
}
