//! `understudy-gateway` as a child process in front of a [`DevCluster`].

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use understudy_loadgen::Target;

use super::{DevCluster, PeerError};
use crate::sampler::resident_bytes;
use crate::storage::ready;

/// The gateway is ready as soon as it has found the primary.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Dropping it kills the process, which stores nothing.
#[derive(Debug)]
pub(crate) struct Gateway {
    process: Child,
    address: String,
}

impl Gateway {
    /// Starts a gateway with default settings on free ports and waits until it is ready. It logs to `gateway.log` in
    /// the cluster's directory.
    pub(crate) async fn start(binary: &Path, cluster: &DevCluster) -> Result<Self, PeerError> {
        let (address, http) = free_addresses()?;
        let log_path = cluster.dir().join("gateway.log");
        let log = std::fs::File::create(&log_path)?;
        let mut process = Command::new(binary)
            .args(["--brokers", &cluster.addresses().join(","), "--listen", &address, "--http-listen", &http])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| PeerError::Spawn { command: binary.to_owned(), source })?;
        let what = format!("the gateway (see {})", log_path.display());
        tokio::select! {
            _ = process.wait() => Err(PeerError::Ended(what)),
            ready = ready::health(&http, READY_TIMEOUT) => match ready {
                Some(_) => Ok(Self { process, address }),
                None => Err(PeerError::TimedOut { what, limit: READY_TIMEOUT }),
            },
        }
    }

    pub(crate) fn target(&self) -> Target {
        Target::local([self.address.as_str()])
    }

    /// `None` if the process has exited or there is no `/proc`.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        resident_bytes(self.process.id()?)
    }
}

/// Both listeners exist at the same time, so the ports differ.
fn free_addresses() -> std::io::Result<(String, String)> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let (first, second) = (bind()?, bind()?);
    Ok((first.local_addr()?.to_string(), second.local_addr()?.to_string()))
}
