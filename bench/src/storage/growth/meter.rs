//! Measures an operation by the primary's core thread: its CPU time, and the most of it that passes while another client waits for
//! one answer. CPU time comes from `/proc`, so other load on the machine hardly changes it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use understudy_loadgen::{Link, LinkError, Target};
use understudy_protocol::basic;

use super::Measurement;
use crate::figures::milliseconds;
use crate::peers::DevCluster;
use crate::storage::{StorageError, ours_failed, queues};

/// Between two requests of the other client.
const PROBE_PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Meter<'a> {
    cluster: &'a DevCluster,
    size: usize,
    primary: String,
    /// Of the primary.
    pid: u32,
    schedstat: PathBuf,
    measurements: Vec<Measurement>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(cluster: &'a DevCluster, size: usize) -> Result<Self, StorageError> {
        let (primary, _) = cluster.primary().ok_or_else(|| ours_failed("the cluster has no primary"))?;
        let pid = cluster.pid_of(&primary).ok_or_else(|| ours_failed("the primary is not running"))?;
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let is_core = |path: &PathBuf| std::fs::read_to_string(path.join("comm")).is_ok_and(|name| name == "core\n");
        let core = threads.map(|thread| thread.path()).find(is_core);
        let schedstat =
            core.ok_or_else(|| ours_failed("cannot find the primary's core thread in /proc"))?.join("schedstat");
        cpu_time(&schedstat)?;
        Ok(Self { cluster, size, primary, pid, schedstat, measurements: Vec::new() })
    }

    pub(super) fn primary(&self) -> (&str, u32) {
        (&self.primary, self.pid)
    }

    /// Runs `operation` while another client keeps asking.
    pub(super) async fn measure(
        &mut self,
        name: &'static str,
        operation: impl Future<Output = Result<(), StorageError>>,
    ) -> Result<&mut Measurement, StorageError> {
        let (stop, (connected, is_connected)) = (Arc::new(AtomicBool::new(false)), oneshot::channel());
        let (target, schedstat, stopped) = (self.cluster.target(), self.schedstat.clone(), stop.clone());
        // On a thread of its own, so that the operation's client does not delay it.
        let probe = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime
                .map_err(|error| ours_failed(error.to_string()))?
                .block_on(probe(&target, &schedstat, connected, &stopped))
        });
        _ = is_connected.await; // a probe that failed reports why below
        let measured = self.measure_alone(name, operation).await.map(drop);
        stop.store(true, Ordering::Relaxed);
        let stall = probe.await.map_err(|error| ours_failed(error.to_string()))?;
        measured?;
        let measurement = self.measurements.last_mut().expect("one was just added");
        measurement.stall_ms = Some(milliseconds(stall?));
        Ok(measurement)
    }

    /// Runs `operation` without another client. A failover is a result, not an error.
    pub(super) async fn measure_alone(
        &mut self,
        name: &'static str,
        operation: impl Future<Output = Result<(), StorageError>>,
    ) -> Result<&mut Measurement, StorageError> {
        let (began, cpu) = (Instant::now(), cpu_time(&self.schedstat)?);
        let outcome = operation.await;
        let failover = self.cluster.primary().is_none_or(|(primary, _)| primary != self.primary);
        if !failover {
            outcome?;
        }
        self.measurements.push(Measurement {
            operation: name,
            size: self.size,
            cpu_ms: milliseconds(cpu_time(&self.schedstat)?.saturating_sub(cpu)),
            wall_ms: milliseconds(began.elapsed()),
            stall_ms: None,
            retained_bytes: None,
            failover,
        });
        Ok(self.measurements.last_mut().expect("one was just added"))
    }

    pub(super) fn has_failed_over(&self) -> bool {
        self.measurements.iter().any(|measurement| measurement.failover)
    }

    pub(super) fn finish(self) -> Vec<Measurement> {
        self.measurements
    }
}

/// Returns the longest stall.
async fn probe(
    target: &Target,
    schedstat: &Path,
    connected: oneshot::Sender<()>,
    stop: &AtomicBool,
) -> Result<Duration, StorageError> {
    let mut link = queues::open(target).await.map_err(super::workloads::failed)?;
    _ = connected.send(());
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let before = cpu_time(schedstat)?;
        let answer = round_trip(&mut link).await;
        longest = longest.max(cpu_time(schedstat)?.saturating_sub(before));
        if answer.is_err() {
            break; // a failover, which the measurement reports
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    Ok(longest)
}

/// The core thread answers this, after the connection's earlier commands and without a commit.
pub(super) async fn round_trip(link: &mut Link) -> Result<(), LinkError> {
    link.request(basic::Qos::default().into(), basic::QosOk::ID).await.map(drop)
}

fn cpu_time(schedstat: &Path) -> Result<Duration, StorageError> {
    let text = std::fs::read_to_string(schedstat).unwrap_or_default();
    let nanoseconds = text.split(' ').next().and_then(|field| field.parse().ok());
    nanoseconds
        .map(Duration::from_nanos)
        .ok_or_else(|| ours_failed(format!("cannot read the CPU time from {}", schedstat.display())))
}
