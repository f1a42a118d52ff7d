//! Kills or freezes the primary of a cluster, and waits until the cluster has recovered.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::GatewayError;
use crate::peers::{DevCluster, PeerError, signal};
use crate::storage::catch_up::value_of;
use crate::storage::ready;

/// A restarted broker must replay its journal and catch up.
const IN_SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Freeze,
}

/// A fault in effect. Dropping it lets a frozen broker continue, so that it can be stopped.
pub(crate) struct Injected {
    fault: Fault,
    broker: String,
    pid: u32,
    at: Instant,
}

impl Fault {
    /// Signals the primary without yielding, so that no client of this thread runs between [`Injected::at`] and the
    /// signal.
    pub(crate) fn inject(self, cluster: &DevCluster) -> Result<Injected, GatewayError> {
        let (broker, _) = cluster.primary().ok_or(PeerError::NoPrimary)?;
        let pid = cluster.pid_of(&broker).ok_or(PeerError::NoPrimary)?;
        let at = Instant::now();
        signal(pid, if self == Self::Kill { Signal::KILL } else { Signal::STOP })?;
        Ok(Injected { fault: self, broker, pid, at })
    }
}

impl Injected {
    pub(crate) fn at(&self) -> Instant {
        self.at
    }

    /// Waits until the broker has rejoined. Fails if it is the primary again, because then no failover was measured.
    pub(crate) async fn repair(self, cluster: &DevCluster) -> Result<(), GatewayError> {
        let (fault, broker, pid) = (self.fault, self.broker.clone(), self.pid);
        drop(self);
        if fault == Fault::Kill {
            cluster.await_restart(&broker, pid).await?;
        }
        await_in_sync(cluster).await?;
        if cluster.primary().is_some_and(|(primary, _)| primary == broker) {
            return Err(GatewayError::Failed(format!("there was no failover: {broker} is still the primary")));
        }
        Ok(())
    }
}

impl Drop for Injected {
    fn drop(&mut self) {
        if self.fault == Fault::Freeze {
            // This fails only if the process is gone.
            signal(self.pid, Signal::CONT).ok();
        }
    }
}

/// Waits until there is one primary and all brokers are in sync with it.
pub(crate) async fn await_in_sync(cluster: &DevCluster) -> Result<(), GatewayError> {
    let in_sync = async {
        while !is_in_sync(cluster).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let timed_out = PeerError::TimedOut { what: "every broker to be in sync".to_owned(), limit: IN_SYNC_TIMEOUT };
    tokio::time::timeout(IN_SYNC_TIMEOUT, in_sync).await.map_err(|_| timed_out.into())
}

/// Readiness alone is not enough: a thawed primary reports ready until it learns that it was replaced.
async fn is_in_sync(cluster: &DevCluster) -> bool {
    let Some((primary, _)) = cluster.primary() else { return false };
    let names = cluster.names();
    for name in &names {
        let Some(http) = cluster.http_of(name) else { return false };
        let metrics = ready::get(&http, "/metrics").await.unwrap_or_default();
        let agrees = value_of(&metrics, "understudy_primary") == Some(u64::from(*name == primary))
            && value_of(&metrics, "understudy_in_sync_replicas") == Some(names.len() as u64);
        if !agrees || !ready::is_healthy(&http).await.unwrap_or(false) {
            return false;
        }
    }
    true
}
