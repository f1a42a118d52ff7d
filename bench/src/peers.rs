//! Clusters to measure, started and stopped as processes of this machine: ours by `understudy dev`, RabbitMQ's by the
//! script beside this crate. Loopback only. Everything here has a deadline; only processes started here are ended.

mod dev;
mod gateway;
mod nats;
mod rabbitmq;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use understudy_loadgen::Target;

pub use dev::{DevCluster, DevPlan};
pub(crate) use gateway::Gateway;
pub(crate) use nats::{NatsCluster, NatsLoad};
pub use rabbitmq::RabbitCluster;

pub(crate) const UNDERSTUDY: &str = "understudy";
pub(crate) const RABBITMQ: &str = "rabbitmq";

#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("cannot start {command}: {source}")]
    Spawn { command: PathBuf, source: std::io::Error },
    #[error("{command} failed ({status}): {stderr}")]
    Failed { command: String, status: std::process::ExitStatus, stderr: String },
    #[error("timed out after {} s waiting for {what}", .limit.as_secs())]
    TimedOut { what: String, limit: Duration },
    #[error("{0} exited before it was ready")]
    Ended(String),
    #[error("unexpected output from the RabbitMQ script: {0}")]
    Output(String),
    #[error("the cluster has no primary")]
    NoPrimary,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl PeerError {
    pub(crate) fn other(cause: impl std::fmt::Display) -> Self {
        Self::Io(std::io::Error::other(cause.to_string()))
    }
}

/// One side of a comparison.
pub(crate) enum Peer {
    Understudy(DevCluster),
    RabbitMq(RabbitCluster),
}

impl Peer {
    /// Starts RabbitMQ in a new directory under `parent`.
    pub(crate) async fn start_rabbitmq(script: &Path, parent: &Path, port: u16, nodes: u16) -> Result<Self, PeerError> {
        let dir = parent.join(format!("understudy-bench-rabbitmq-{:016x}", rand::random::<u64>()));
        RabbitCluster::start(script, &dir, port, nodes).await.map(Self::RabbitMq)
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Understudy(_) => UNDERSTUDY,
            Self::RabbitMq(_) => RABBITMQ,
        }
    }

    /// Lists the leader first, so that neither side pays for a proxy hop. RabbitMQ puts a new queue's leader on the
    /// node that declares it, which is the first address.
    pub(crate) fn target(&self) -> Target {
        match self {
            Self::Understudy(cluster) => cluster.target(),
            Self::RabbitMq(cluster) => Target::local(cluster.addresses()),
        }
    }

    /// `None` if RabbitMQ is not among `peers`.
    pub(crate) async fn rabbitmq_version(peers: &[Self]) -> Result<Option<String>, PeerError> {
        for peer in peers {
            if let Self::RabbitMq(cluster) = peer {
                return cluster.version().await.map(Some);
            }
        }
        Ok(None)
    }

    /// Reports failures to `progress` and continues with the next peer.
    pub(crate) async fn stop_all(peers: Vec<Self>, mut progress: impl FnMut(String)) {
        for peer in peers {
            let name = peer.name();
            let stopped = match peer {
                Self::Understudy(cluster) => cluster.stop().await,
                Self::RabbitMq(cluster) => cluster.stop().await,
            };
            if let Err(error) = stopped {
                progress(format!("cannot stop {name}; its processes or files may remain: {error}"));
            }
        }
    }
}

/// Runs a command to its end and gives its standard output.
pub(crate) async fn output_of(command: &mut tokio::process::Command, limit: Duration) -> Result<String, PeerError> {
    let shown = format!("{:?}", command.as_std());
    let program = PathBuf::from(command.as_std().get_program());
    let running = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|source| PeerError::Spawn { command: program, source })?;
    let output = tokio::time::timeout(limit, running.wait_with_output())
        .await
        .map_err(|_| PeerError::TimedOut { what: shown.clone(), limit })??;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(PeerError::Failed { command: shown, status: output.status, stderr });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Sends a signal to a process started here.
pub(crate) fn signal(pid: u32, signal: Signal) -> Result<(), PeerError> {
    let process = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(Errno::SRCH);
    process
        .and_then(|process| kill_process(process, signal))
        .map_err(|error| std::io::Error::other(format!("cannot signal process {pid}: {error}")).into())
}
