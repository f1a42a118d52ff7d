//! Measures transparent failover and its cost, with the stand-alone gateway in front of three brokers. Each [`Part`]
//! starts its own processes and stops them again, also after an interrupt.

pub(crate) mod clients;
pub(crate) mod faults;
mod pauses;
mod report;
mod sessions;
mod throughput;

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use understudy_loadgen::LinkError;

use crate::peers::{DevCluster, DevPlan, Gateway, PeerError};
use faults::Fault;
pub use report::{Figure, GatewayReport, Goal};

/// Files that a process needs besides its connections: logs, listeners and links to its peers.
const SPARE_FILES: u64 = 256;
/// The distance between the first AMQP ports of two clusters.
const PORT_STEP: u16 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// The pause that clients see when the primary is killed
    Kills,
    /// The pause that clients see when the primary is frozen
    Freezes,
    /// The time until many sessions work again after the primary is killed
    Sessions,
    /// Throughput through the gateway, relative to a direct connection
    Throughput,
    /// The gateway's resident memory per idle connection
    Memory,
    /// Direct throughput, relative to the executables in --before
    Before,
}

#[derive(Clone, Debug)]
pub struct GatewayPlan {
    pub parts: Vec<Part>,
    pub dev: DevPlan,
    /// The `understudy-gateway` executable.
    pub gateway: PathBuf,
    /// A directory with older `understudy` and `understudy-broker` executables, for [`Part::Before`].
    pub before: Option<PathBuf>,
    pub kills: usize,
    pub freezes: usize,
    /// Connections in [`Part::Sessions`] and [`Part::Memory`].
    pub sessions: usize,
    /// Kills in [`Part::Sessions`].
    pub session_kills: usize,
    /// Rounds of each throughput comparison.
    pub rounds: usize,
    /// The length of one load, including the warm-up.
    pub duration: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("{} does not exist; {remedy}", path.display())]
    NoExecutable { path: PathBuf, remedy: &'static str },
    #[error("the part `before` needs --before DIR, a directory with older executables")]
    NoBaseline,
    #[error(
        "{sessions} sessions need {needed} open files in the gateway, but the hard limit is {limit}; raise it \
         (ulimit -Hn) or lower --sessions"
    )]
    FileLimit { sessions: usize, needed: u64, limit: u64 },
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("{0}")]
    Failed(String),
    #[error("interrupted")]
    Interrupted,
}

/// Runs the plan's parts in order. A part that fails is listed in the report, its logs are kept, and the next one runs.
///
/// # Errors
/// If an executable is missing, the limit on open files is too low, or the run is interrupted.
pub async fn gateway(plan: &GatewayPlan, mut progress: impl FnMut(String)) -> Result<GatewayReport, GatewayError> {
    plan.check_executables()?;
    if plan.parts.iter().any(|part| matches!(part, Part::Sessions | Part::Memory)) {
        allow_files_for(plan.sessions)?;
    }
    let mut report = GatewayReport::default();
    for &part in &plan.parts {
        let mut clusters = Vec::new();
        let outcome = tokio::select! {
            outcome = measure(part, plan, &mut clusters, &mut progress) => outcome,
            _ = tokio::signal::ctrl_c() => Err(GatewayError::Interrupted),
        };
        let keep_files = !matches!(outcome, Ok(_) | Err(GatewayError::Interrupted));
        for cluster in clusters {
            if keep_files {
                progress(format!("data and logs are kept in {}", cluster.dir().display()));
            }
            let stopped = if keep_files { cluster.stop_keeping_files().await } else { cluster.stop().await };
            if let Err(error) = stopped {
                progress(format!("cannot stop a cluster; its processes or files may remain: {error}"));
            }
        }
        match outcome {
            Ok(figure) => report.add(figure),
            Err(GatewayError::Interrupted) => return Err(GatewayError::Interrupted),
            Err(error) => report.add_failure(part, &error),
        }
    }
    Ok(report)
}

/// The caller stops `clusters`, even if this future is dropped.
async fn measure(
    part: Part,
    plan: &GatewayPlan,
    clusters: &mut Vec<DevCluster>,
    progress: &mut impl FnMut(String),
) -> Result<Figure, GatewayError> {
    progress(format!("{}: starting {} brokers", part.name(), plan.dev.replicas));
    clusters.push(DevCluster::start(&plan.dev).await?);
    if part == Part::Before {
        clusters.push(DevCluster::start(&plan.baseline()?).await?);
    }
    for cluster in clusters.iter() {
        faults::await_in_sync(cluster).await?;
    }
    let cluster = &clusters[0];
    let gateway = async || Gateway::start(&plan.gateway, cluster).await;
    match part {
        Part::Kills => pauses::measure(Fault::Kill, plan.kills, cluster, &gateway().await?, progress).await,
        Part::Freezes => pauses::measure(Fault::Freeze, plan.freezes, cluster, &gateway().await?, progress).await,
        Part::Sessions => sessions::resume(plan, cluster, &gateway().await?, progress).await,
        Part::Memory => sessions::memory(plan.sessions, &gateway().await?, progress).await,
        Part::Throughput => {
            let gateway = gateway().await?;
            let sides = [("gateway", gateway.target()), ("direct", cluster.target())];
            throughput::compare(part, plan, &sides, progress).await
        }
        Part::Before => {
            let sides = [("now", cluster.target()), ("before", clusters[1].target())];
            throughput::compare(part, plan, &sides, progress).await
        }
    }
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Kills => "kills",
            Self::Freezes => "freezes",
            Self::Sessions => "sessions",
            Self::Throughput => "throughput",
            Self::Memory => "memory",
            Self::Before => "before",
        }
    }
}

impl GatewayPlan {
    fn check_executables(&self) -> Result<(), GatewayError> {
        let require = |path: &Path, remedy| {
            // A bare name is looked up on PATH when it is started.
            let is_found = path.is_file() || path.parent() == Some(Path::new(""));
            if is_found { Ok(()) } else { Err(GatewayError::NoExecutable { path: path.to_owned(), remedy }) }
        };
        require(&self.dev.binary, "run `make release`, or give its path with --understudy")?;
        if self.parts.iter().any(|part| *part != Part::Before) {
            require(&self.gateway, "run `make release`, or give its path with --gateway-bin")?;
        }
        if self.parts.contains(&Part::Before) {
            let remedy = "--before must name a directory with `understudy` and `understudy-broker`";
            let older = self.baseline()?.binary;
            require(&older, remedy)?;
            // Otherwise `understudy dev` would take a broker of unknown age from PATH.
            require(&older.with_file_name("understudy-broker"), remedy)?;
        }
        Ok(())
    }

    fn baseline(&self) -> Result<DevPlan, GatewayError> {
        let binary = self.before.as_ref().ok_or(GatewayError::NoBaseline)?.join("understudy");
        // Port 0 picks free ports.
        let amqp_port = if self.dev.amqp_port == 0 { 0 } else { self.dev.amqp_port.saturating_add(PORT_STEP) };
        Ok(DevPlan { binary, amqp_port, ..self.dev.clone() })
    }
}

/// Raises the soft limit on open files, which child processes inherit. The gateway has two sockets per session.
pub(crate) fn allow_files_for(sessions: usize) -> Result<(), GatewayError> {
    let needed = 2 * sessions as u64 + SPARE_FILES;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if let Some(limit) = maximum.filter(|limit| *limit < needed) {
        return Err(GatewayError::FileLimit { sessions, needed, limit });
    }
    if current.is_some_and(|current| current < needed) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(needed), maximum }).map_err(|error| {
            GatewayError::Failed(format!("cannot raise the limit on open files to {needed}: {error}; lower --sessions"))
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(dir: &Path, parts: &[Part], before: Option<PathBuf>) -> GatewayPlan {
        let binary = dir.join("understudy");
        std::fs::write(&binary, "").unwrap();
        GatewayPlan {
            parts: parts.to_vec(),
            dev: DevPlan { binary, parent: dir.into(), replicas: 3, amqp_port: 0, broker_arguments: Vec::new() },
            gateway: dir.join("understudy-gateway"),
            before,
            kills: 1,
            freezes: 1,
            sessions: 1,
            session_kills: 1,
            rounds: 1,
            duration: Duration::from_secs(2),
        }
    }

    #[test]
    fn a_missing_executable_is_named_with_its_flag() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let refusal = |parts, before| plan(dir, parts, before).check_executables().unwrap_err().to_string();
        assert!(refusal(&[Part::Kills], None).contains("--gateway-bin"));
        assert!(refusal(&[Part::Before], None).contains("needs --before DIR"));
        assert!(refusal(&[Part::Before], Some(dir.into())).contains("understudy-broker does not exist"));
        std::fs::write(dir.join("understudy-broker"), "").unwrap();
        plan(dir, &[Part::Before], Some(dir.into())).check_executables().unwrap();
    }
}
