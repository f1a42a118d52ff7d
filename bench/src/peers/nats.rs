//! Three NATS servers with JetStream as child processes, and the Go load generator in `bench/nats`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};

use super::{PeerError, output_of};
use crate::storage::ready;

const SERVERS: u16 = 3;
/// Covers the first election, and the recovery of a killed server.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The generator's own timeouts for elections and draining add up to less.
const LOAD_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Dropping it kills the servers and removes their files.
#[derive(Debug)]
pub(crate) struct NatsCluster {
    server: PathBuf,
    generator: PathBuf,
    /// Client, route and monitoring ports follow each other, in groups of [`SERVERS`].
    first_port: u16,
    processes: Vec<Child>,
    dir: tempfile::TempDir,
}

/// The generator's `plan`, without the servers and the stream.
#[derive(Debug, Serialize)]
pub(crate) struct NatsLoad {
    pub(crate) size: usize,
    pub(crate) window: usize,
    pub(crate) publishers: usize,
    pub(crate) prefetch: u16,
    pub(crate) duration_ns: u64,
    pub(crate) warm_up_ns: u64,
    /// Kills the stream's leader instead of running the load.
    pub(crate) kill: bool,
}

/// The generator's `result`.
#[derive(Debug, Deserialize)]
pub(crate) struct NatsResult {
    pub(crate) confirmed_rate: f64,
    pub(crate) delivered_rate: f64,
    pub(crate) median_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) confirmed: u64,
    pub(crate) undelivered: u64,
    pub(crate) duplicated: u64,
    pub(crate) gap_ms: Option<f64>,
}

impl NatsCluster {
    pub(crate) async fn start(
        server: PathBuf,
        generator: PathBuf,
        parent: &Path,
        first_port: u16,
    ) -> Result<Self, PeerError> {
        // Otherwise the servers and the generator would connect to whatever listens there.
        for port in first_port..=first_port.saturating_add(3 * SERVERS - 1) {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port))
                .map_err(|error| PeerError::other(format!("cannot use port {port}: {error}; change --nats-port")))?;
        }
        std::fs::create_dir_all(parent)?;
        let dir = tempfile::Builder::new().prefix("understudy-bench-nats-").tempdir_in(std::path::absolute(parent)?)?;
        let mut cluster = Self { server, generator, first_port, processes: Vec::new(), dir };
        for number in 0..SERVERS {
            let process = cluster.spawn(number)?;
            cluster.processes.push(process);
        }
        cluster.await_healthy().await?;
        Ok(cluster)
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().filter_map(Child::id).collect()
    }

    pub(crate) async fn version(&self) -> Result<String, PeerError> {
        let line = output_of(Command::new(&self.server).arg("--version"), READY_TIMEOUT).await?;
        Ok(line.trim().trim_start_matches("nats-server: v").to_owned())
    }

    pub(crate) async fn run(&self, load: &NatsLoad) -> Result<NatsResult, PeerError> {
        let servers = (0..).zip(&self.processes).map(|(number, process)| {
            let url = format!("nats://{}", self.address(0, number));
            serde_json::json!({"name": name(number), "url": url, "pid": process.id()})
        });
        let mut plan = serde_json::to_value(load).map_err(PeerError::other)?;
        plan["servers"] = servers.collect();
        plan["stream"] = format!("bench-{:016x}", rand::random::<u64>()).into();
        let timeout = Duration::from_nanos(load.duration_ns) + LOAD_TIMEOUT;
        let output = output_of(Command::new(&self.generator).arg("-plan").arg(plan.to_string()), timeout).await?;
        serde_json::from_str(&output)
            .map_err(|error| PeerError::other(format!("unexpected output from the NATS load generator: {error}")))
    }

    /// Restarts the servers that have exited, and waits until all are up to date.
    pub(crate) async fn repair(&mut self) -> Result<(), PeerError> {
        for number in 0..SERVERS {
            if self.processes[usize::from(number)].try_wait()?.is_some() {
                self.processes[usize::from(number)] = self.spawn(number)?;
            }
        }
        self.await_healthy().await
    }

    pub(crate) async fn stop(mut self) -> Result<(), PeerError> {
        for process in &mut self.processes {
            if process.try_wait()?.is_none() {
                process.kill().await?;
            }
        }
        Ok(self.dir.close()?)
    }

    fn spawn(&self, number: u16) -> Result<Child, PeerError> {
        let name = name(number);
        let routes: Vec<_> = (0..SERVERS).map(|peer| format!("nats-route://{}", self.address(1, peer))).collect();
        // NATS accepts JSON as configuration. Apart from addresses and `sync_interval`, the defaults are measured.
        let config = serde_json::json!({
            "server_name": name,
            "listen": self.address(0, number),
            "http": self.address(2, number),
            "cluster": {"name": "bench", "listen": self.address(1, number), "routes": routes},
            "jetstream": {"store_dir": self.dir.path().join(&name).to_string_lossy(), "sync_interval": "always"},
        });
        let path = self.dir.path().join(format!("{name}.conf"));
        std::fs::write(&path, format!("{config:#}"))?;
        Command::new(&self.server)
            .arg("--config")
            .arg(path)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(self.log_of(number))?)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| PeerError::Spawn { command: self.server.clone(), source })
    }

    async fn await_healthy(&mut self) -> Result<(), PeerError> {
        let deadline = Instant::now() + READY_TIMEOUT;
        for number in 0..SERVERS {
            let address = self.address(2, number);
            while !ready::get(&address, "/healthz").await.is_ok_and(|answer| answer.starts_with("HTTP/1.1 200 ")) {
                let has_exited = self.processes[usize::from(number)].try_wait()?.is_some();
                if has_exited || Instant::now() >= deadline {
                    let log = std::fs::read_to_string(self.log_of(number)).unwrap_or_default();
                    let what = format!("{} (last log line: {})", name(number), log.lines().last().unwrap_or("none"));
                    let limit = READY_TIMEOUT;
                    return Err(if has_exited { PeerError::Ended(what) } else { PeerError::TimedOut { what, limit } });
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    fn address(&self, group: u16, number: u16) -> String {
        format!("127.0.0.1:{}", self.first_port.saturating_add(group * SERVERS + number))
    }

    fn log_of(&self, number: u16) -> PathBuf {
        self.dir.path().join(format!("{}.log", name(number)))
    }
}

fn name(number: u16) -> String {
    format!("nats-{number}")
}
