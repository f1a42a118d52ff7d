//! `--wait-for-store`: a cold standby waits until the process that uses its data directory has exited. It relies only
//! on the directory's lock. A timeout would be unsafe, because a frozen writer may resume.

use std::fs::File;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::Context;
use understudy_journal::wait_until_unused;

use crate::config::Config;

/// How long to wait for the ports. An exiting process may release its lock a moment before them.
const PORTS_TIMEOUT: Duration = Duration::from_secs(5);
const PORTS_INTERVAL: Duration = Duration::from_millis(5);

/// Returns a lock that keeps other standbys waiting for as long as it is held.
pub(crate) fn wait(config: &Config) -> anyhow::Result<File> {
    let directory = &config.data_dir;
    let lock = || {
        std::fs::create_dir_all(directory)?;
        let turn = File::open(directory)?;
        turn.lock()?;
        wait_until_unused(directory).map(|()| turn)
    };
    tracing::info!("waiting until no other process uses {}", directory.display());
    let turn =
        lock().with_context(|| format!("cannot lock {}; its file system must support flock", directory.display()))?;
    tracing::info!("the data directory is free");

    let Config { clients, management, standby, .. } = config;
    let optional =
        [clients.amqp_listen, clients.tls.as_ref().map(|tls| tls.listen), management.listen, management.tls_listen];
    let addresses =
        optional.into_iter().chain([standby.listen]).flatten().chain([config.grpc_listen, config.http_listen]);
    let is_taken =
        |address| std::net::TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    let deadline = Instant::now() + PORTS_TIMEOUT;
    while addresses.clone().any(is_taken) && Instant::now() < deadline {
        std::thread::sleep(PORTS_INTERVAL);
    }
    Ok(turn)
}
