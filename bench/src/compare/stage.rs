//! Installs, starts and stops the systems that the selected rows need, and reads their CPU time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::process::Command;
use understudy_loadgen::QueuePlan;

use super::report::{Report, Sample};
use super::rows::Metric;
use super::{CompareError, ComparePlan, Failure, Row, Selection, Side};
use crate::gateway::faults::await_in_sync;
use crate::gateway::{GatewayError, allow_files_for};
use crate::peers::{DevCluster, DevPlan, NatsCluster, Peer, PeerError};
use crate::sampler::{context_switches, cpu_time};

const REPLICAS: u16 = 3;
/// The servers count as idle if together they use at most [`IDLE_CPU`] in this time.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// `/proc` counts in steps of 10 ms.
const IDLE_CPU: Duration = Duration::from_millis(20);
/// The next measurement starts after this time even if the servers are still busy.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The caller must call [`Stage::stop`], also after an error or an interrupt.
pub(super) struct Stage<'a> {
    plan: &'a ComparePlan,
    selection: &'a Selection,
    sides: Vec<Side>,
    /// The `understudy` executable of each Understudy side.
    executables: BTreeMap<Side, PathBuf>,
    perftest_jars: Option<PathBuf>,
    peers: BTreeMap<Side, Peer>,
    nats: Option<NatsCluster>,
    /// The cluster of a row that needs its own.
    fresh: Option<DevCluster>,
}

impl<'a> Stage<'a> {
    pub(super) fn new(plan: &'a ComparePlan, selection: &'a Selection) -> Self {
        let is_selected = |side: &Side| match side {
            Side::Understudy if plan.understudy.is_none() => false,
            Side::Rabbitmq if plan.rabbitmq_script.is_none() => false,
            side => selection.sides.as_ref().is_none_or(|sides| sides.contains(side)),
        };
        let sides = Side::ALL.into_iter().filter(is_selected).collect();
        let (executables, peers) = Default::default();
        Self { plan, selection, sides, executables, perftest_jars: None, peers, nats: None, fresh: None }
    }

    pub(super) fn plan(&self) -> &'a ComparePlan {
        self.plan
    }

    pub(super) fn selection(&self) -> &'a Selection {
        self.selection
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        let mut rows = self.selection.rows.clone();
        rows.retain(|row| (self.plan.failover || *row != Row::Kill) && !self.sides_of(*row).is_empty());
        rows.sort();
        rows.dedup();
        rows
    }

    pub(super) fn sides_of(&self, row: Row) -> Vec<Side> {
        self.sides.iter().copied().filter(|side| row.runs_on(*side)).collect()
    }

    pub(super) async fn start(
        &mut self,
        report: &mut Report,
        progress: &mut impl FnMut(String),
    ) -> Result<(), CompareError> {
        let rows = self.rows();
        if rows.is_empty() {
            let source = PeerError::other("no selected side runs a selected row; change --rows or --sides");
            return Err(CompareError::Peer { peer: "compare", source });
        }
        self.prepare(&rows).await.map_err(|source| CompareError::Peer { peer: "compare", source })?;
        self.sides.retain(|side| rows.iter().any(|row| row.runs_on(*side)));
        for side in self.sides.clone() {
            let is_shared = rows.iter().any(|row| row.runs_on(side) && !row.needs_fresh_cluster());
            let is_named =
                self.selection.sides.is_some() || (side == Side::Released && self.selection.released.is_some());
            let programs = match self.install(side).await {
                Ok(programs) => programs,
                Err(error) if !is_named => {
                    report.note(format!("{} was skipped: {error}", side.name()));
                    self.sides.retain(|other| *other != side);
                    continue;
                }
                Err(error) => return Err(Failure::from(error).of(side)),
            };
            if is_shared && side != Side::Limit {
                progress(format!("starting {}", side.name()));
            }
            self.start_side(side, programs, is_shared, report).await.map_err(|failure| failure.of(side))?;
        }
        if self.selection.transient {
            report.note("AMQP messages are transient; the goals assume persistent ones".to_owned());
        }
        if let Some(prefetch) = self.selection.prefetch {
            report.note(format!("the prefetch limit is {prefetch}"));
        }
        if rows.iter().any(|row| matches!(row, Row::Reconnect | Row::Memory)) {
            report.note(format!("clients: {}", self.selection.clients));
        }
        Ok(())
    }

    async fn prepare(&mut self, rows: &[Row]) -> Result<(), PeerError> {
        if rows.iter().any(|row| matches!(row, Row::Reconnect | Row::Memory)) {
            // Like the gateway, a backup has two sockets for each client that it proxies.
            allow_files_for(self.selection.clients).map_err(|error| match error {
                GatewayError::FileLimit { sessions, needed, limit } => PeerError::other(format!(
                    "{sessions} clients need {needed} open files, but the hard limit is {limit}; raise it \
                     (ulimit -Hn) or lower --clients"
                )),
                error => PeerError::other(error),
            })?;
        }
        if rows.contains(&Row::Perftest) {
            self.perftest_jars = Some(self.installed("perftest").await?);
        }
        Ok(())
    }

    /// The paths that [`Self::start_side`] needs. RabbitMQ's script installs it when it starts.
    async fn install(&self, side: Side) -> Result<Programs, PeerError> {
        Ok(match (side, &self.plan.understudy, &self.plan.rabbitmq_script) {
            (Side::Understudy, Some(executable), _) => Programs::Understudy(executable.clone()),
            (Side::Rabbitmq, _, Some(script)) => Programs::Rabbitmq(script.clone()),
            (Side::Released, ..) => {
                let dir = match &self.selection.released {
                    Some(dir) => dir.clone(),
                    None => self.installed("released").await?,
                };
                // Without the second, `understudy dev` would take a broker of unknown age from PATH.
                if let Some(name) = ["understudy", "understudy-broker"].iter().find(|name| !dir.join(name).is_file()) {
                    return Err(PeerError::other(format!(
                        "{} does not exist; --released must name a directory with `understudy` and `understudy-broker`",
                        dir.join(name).display()
                    )));
                }
                Programs::Understudy(dir.join("understudy"))
            }
            (Side::Nats, ..) => Programs::Nats {
                server: self.installed("nats-server").await?,
                generator: self.installed("nats-load").await?,
            },
            _ => Programs::None,
        })
    }

    /// Runs the install script. Its messages go to the terminal, because a first build takes minutes.
    async fn installed(&self, name: &str) -> Result<PathBuf, PeerError> {
        let script = &self.selection.install_script;
        let mut command = Command::new(script);
        command.arg(name).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let running = command.spawn().map_err(|source| PeerError::Spawn { command: script.clone(), source })?;
        let output = running.wait_with_output().await?;
        if !output.status.success() {
            return Err(PeerError::other(format!("`{} {name}` failed ({})", script.display(), output.status)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().into())
    }

    async fn start_side(
        &mut self,
        side: Side,
        programs: Programs,
        is_shared: bool,
        report: &mut Report,
    ) -> Result<(), Failure> {
        match programs {
            Programs::Understudy(executable) => {
                let command = [&[executable.display().to_string(), "dev".to_owned()], self.dev_arguments(side)];
                report.note(format!("{}: {}", side.name(), command.concat().join(" ")));
                self.executables.insert(side, executable);
                if is_shared {
                    self.renew(side).await?;
                }
            }
            Programs::Rabbitmq(script) => {
                let peer = Peer::start_rabbitmq(&script, &self.plan.dir, self.plan.rabbitmq_port, REPLICAS).await?;
                self.peers.insert(side, peer);
                report.set_rabbitmq_version(Peer::rabbitmq_version(std::slice::from_ref(self.peer(side))).await?);
            }
            Programs::Nats { server, generator } => {
                let cluster = NatsCluster::start(server, generator, &self.plan.dir, self.selection.nats_port).await?;
                report.note(format!("NATS version: {}", self.nats.insert(cluster).version().await?));
            }
            Programs::None => {}
        }
        Ok(())
    }

    /// Starts or replaces the shared cluster, if this is an Understudy side.
    pub(super) async fn renew(&mut self, side: Side) -> Result<(), Failure> {
        if !self.executables.contains_key(&side) {
            return Ok(());
        }
        let is_first: bool = side == Side::Understudy && !self.peers.contains_key(&side);
        let plan: DevPlan = self.dev_plan(side, if is_first { self.plan.understudy_port } else { 0 });
        let cluster: DevCluster = DevCluster::start_with(&plan, self.dev_arguments(side)).await?;
        if let Some(Peer::Understudy(former)) = self.peers.insert(side, Peer::Understudy(cluster)) {
            former.stop().await?;
        }
        if let Peer::Understudy(cluster) = self.peer(side) {
            await_in_sync(cluster).await.map_err(Failure::other)?;
        }
        Ok(())
    }

    /// Port 0 picks free ports.
    pub(super) fn dev_plan(&self, side: Side, amqp_port: u16) -> DevPlan {
        let (binary, parent) = (self.executables[&side].clone(), self.plan.dir.clone());
        DevPlan { binary, parent, replicas: REPLICAS, amqp_port, broker_arguments: Vec::new() }
    }

    fn dev_arguments(&self, side: Side) -> &'a [String] {
        if side == Side::Released { &self.selection.released_dev_arguments } else { &self.selection.dev_arguments }
    }

    /// Starts a cluster for one measurement of an Understudy side.
    pub(super) async fn start_fresh(&mut self, side: Side) -> Result<&DevCluster, Failure> {
        let cluster = DevCluster::start_with(&self.dev_plan(side, 0), self.dev_arguments(side)).await?;
        let cluster = self.fresh.insert(cluster);
        await_in_sync(cluster).await.map_err(Failure::other)?;
        Ok(cluster)
    }

    pub(super) async fn stop_fresh(&mut self, progress: &mut impl FnMut(String)) {
        Peer::stop_all(self.fresh.take().map(Peer::Understudy).into_iter().collect(), progress).await;
    }

    pub(super) async fn stop(mut self, progress: &mut impl FnMut(String)) {
        self.stop_fresh(progress).await;
        Peer::stop_all(self.peers.into_values().collect(), &mut *progress).await;
        if let Some(nats) = self.nats
            && let Err(error) = nats.stop().await
        {
            progress(format!("cannot stop nats; its processes or files may remain: {error}"));
        }
    }

    /// The shared cluster of an AMQP side.
    pub(super) fn peer(&self, side: Side) -> &Peer {
        &self.peers[&side]
    }

    pub(super) fn nats(&mut self) -> &mut NatsCluster {
        self.nats.as_mut().expect("NATS is measured only after it has started")
    }

    pub(super) fn perftest_jars(&self) -> &Path {
        self.perftest_jars.as_deref().expect("PerfTest is installed if its row is selected")
    }

    async fn pids(&self, side: Side) -> Result<Vec<u32>, PeerError> {
        Ok(match (self.peers.get(&side), &self.nats) {
            (Some(Peer::Understudy(cluster)), _) => cluster.processes()().into_iter().map(|(_, pid)| pid).collect(),
            (Some(Peer::RabbitMq(cluster)), _) => cluster.pids().await?,
            (None, Some(nats)) if side == Side::Nats => nats.pids(),
            (None, _) => Vec::new(),
        })
    }

    /// Lets the servers finish the background work of the last load, which would slow the next one.
    pub(super) async fn await_idle(&self) {
        let mut pids = Vec::new();
        for side in &self.sides {
            // The side's next measurement reports the failure.
            pids.extend(self.pids(*side).await.unwrap_or_default());
        }
        let used = || pids.iter().filter_map(|pid| cpu_time(*pid)).sum::<Duration>();
        let deadline = Instant::now() + IDLE_TIMEOUT;
        while Instant::now() < deadline {
            let before = used();
            tokio::time::sleep(IDLE_INTERVAL).await;
            if used().saturating_sub(before) <= IDLE_CPU {
                break;
            }
        }
    }

    pub(super) async fn start_cpu_meter(&self, side: Side) -> Result<CpuMeter, PeerError> {
        let servers = self.pids(side).await?;
        Ok(CpuMeter { before: CpuMeter::read(&servers), switches_before: CpuMeter::switches(&servers), servers })
    }
}

enum Programs {
    Understudy(PathBuf),
    Rabbitmq(PathBuf),
    Nats { server: PathBuf, generator: PathBuf },
    None,
}

/// Measures the CPU time of a side's servers, and of this process with the generators that it starts.
pub(super) struct CpuMeter {
    servers: Vec<u32>,
    before: [Option<Duration>; 2],
    switches_before: Option<u64>,
}

impl CpuMeter {
    fn read(servers: &[u32]) -> [Option<Duration>; 2] {
        [servers.iter().map(|pid| cpu_time(*pid)).sum(), cpu_time(std::process::id())]
    }

    /// `None` for the limit, whose threads end with the measurement.
    fn switches(servers: &[u32]) -> Option<u64> {
        servers.iter().map(|pid| context_switches(*pid)).sum::<Option<u64>>().filter(|_| !servers.is_empty())
    }

    /// Adds the time per message to `sample`. Nothing is added without `/proc`, or for servers of which one has exited.
    pub(super) fn finish(self, messages: f64, sample: &mut Sample) {
        let after = Self::read(&self.servers);
        let [servers, own] =
            [0, 1].map(|at| Some(after[at]?.checked_sub(self.before[at]?)?.as_secs_f64() * 1e6 / messages));
        // The limit's sender and writers are threads of this process.
        let (servers, generator) = if self.servers.is_empty() { (own, None) } else { (servers, own) };
        sample.set(Metric::ServerCpuUs, servers);
        sample.set(Metric::GeneratorCpuUs, generator);
        let switches = Self::switches(&self.servers).and_then(|after| after.checked_sub(self.switches_before?));
        sample.set(Metric::ServerContextSwitches, switches.map(|switches| switches as f64 / messages));
    }
}

/// A replicated queue with an unused name.
pub(super) fn new_queue(peer: &Peer) -> QueuePlan {
    let queue_type = matches!(peer, Peer::RabbitMq(_)).then(|| "quorum".to_owned());
    QueuePlan { queue_type, ..QueuePlan::durable(format!("bench-{:016x}", rand::random::<u64>())) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::compare_selected;

    fn plan(dir: &Path) -> ComparePlan {
        ComparePlan {
            rounds: 1,
            duration: Duration::from_millis(200),
            failover: true,
            understudy: None,
            rabbitmq_script: None,
            dir: dir.into(),
            understudy_port: 0,
            rabbitmq_port: 0,
        }
    }

    async fn outcome(change: impl FnOnce(&mut Selection, &Path)) -> String {
        let dir = tempfile::tempdir().unwrap();
        let install_script = dir.path().join("missing");
        let mut selection = Selection { rows: vec![Row::Latency], install_script, ..Selection::default() };
        change(&mut selection, dir.path());
        match compare_selected(&plan(dir.path()), &selection, drop).await {
            Ok(report) => report.to_string(),
            Err(error) => format!("error: {error}"),
        }
    }

    #[tokio::test]
    async fn a_side_that_cannot_be_installed_is_skipped_unless_it_was_named() {
        let text = outcome(|_, _| ()).await;
        assert!(text.contains("released was skipped: cannot start") && text.contains("nats was skipped"), "{text}");
        let text = outcome(|selection, _| selection.sides = Some(vec![Side::Nats])).await;
        assert!(text.starts_with("error: nats: cannot start"), "{text}");
        let text = outcome(|selection, dir| selection.released = Some(dir.into())).await;
        assert!(text.starts_with("error: released: ") && text.contains("--released must name a directory"), "{text}");
    }

    #[tokio::test]
    async fn a_selection_without_a_measurement_is_refused() {
        let text =
            outcome(|selection, _| (selection.rows, selection.sides) = (vec![Row::Kill], Some(vec![Side::Limit])));
        assert!(text.await.contains("no selected side runs a selected row"));
    }
}
