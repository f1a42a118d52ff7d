//! The rows with thousands of connections: reconnection after a kill, and memory while idle.

use std::time::Duration;

use understudy_loadgen::{Link, LinkError, Target};
use understudy_protocol::basic;

use super::report::Sample;
use super::rows::Metric;
use super::stage::Stage;
use super::{Failure, Side};
use crate::figures::milliseconds;
use crate::gateway::GatewayError;
use crate::gateway::clients::Clients;
use crate::gateway::faults::Fault;
use crate::peers::{DevCluster, PeerError};
use crate::sampler::resident_bytes;

/// Idle time before the kill, in which the brokers commit the last acknowledgements.
const REST: Duration = Duration::from_secs(1);
/// Idle time before memory is read, in which the broker and its allocator release buffers.
const MEMORY_REST: Duration = Duration::from_secs(5);
/// Connected before the first reading, so that code and per-thread caches do not count as per-connection memory.
const WARM_UP_CONNECTIONS: usize = 16;
/// The default of most client libraries. The idle connections send no heartbeats, so the row must end within it.
const HEARTBEAT_SECONDS: u16 = 60;

/// Measures from the kill until every client has reconnected, published a message, and received its confirm and its
/// delivery.
pub(super) async fn reconnect(stage: &mut Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let count = stage.selection().clients;
    let time = time_reconnection(stage.start_fresh(side).await?, count).await.map_err(Failure::other)?;
    let mut sample = Sample::default();
    sample.set(Metric::ReconnectMs, milliseconds(time));
    Ok(sample)
}

async fn time_reconnection(cluster: &DevCluster, count: usize) -> Result<Duration, GatewayError> {
    let mut clients = Clients::connect_ordinary(&cluster.target(), 0..count).await?;
    clients.rest(REST).await?;
    let injected = Fault::Kill.inject(cluster)?;
    let time = clients.round().await?.saturating_duration_since(injected.at());
    injected.repair(cluster).await?;
    Ok(time)
}

/// Measures the growth of the primary's resident memory. Socket buffers in the kernel are not included.
pub(super) async fn memory(stage: &mut Stage<'_>, side: Side) -> Result<Sample, Failure> {
    let count = stage.selection().clients;
    let cluster = stage.start_fresh(side).await?;
    let (primary, address) = cluster.primary().ok_or(PeerError::NoPrimary)?;
    let pid = cluster.pid_of(&primary).ok_or(PeerError::NoPrimary)?;
    let resident = || resident_bytes(pid).ok_or_else(|| Failure::other("cannot read the primary's memory in /proc"));
    let target = Target { heartbeat_seconds: HEARTBEAT_SECONDS, ..Target::local([address]) };

    let _warm_up = connect(&target, WARM_UP_CONNECTIONS).await?;
    let before = resident()?;
    let mut links = connect(&target, count).await?;
    tokio::time::sleep(MEMORY_REST).await;
    let after = resident()?;
    // A connection counts only if it still works.
    for link in &mut links {
        within_limit(&target, link.request(basic::Qos::default().into(), basic::QosOk::ID)).await?;
    }
    let mut sample = Sample::default();
    sample.set(Metric::ConnectionKib, (after as f64 - before as f64) / 1024.0 / count as f64);
    Ok(sample)
}

/// Each connection has one open channel.
async fn connect(target: &Target, count: usize) -> Result<Vec<Link>, LinkError> {
    let address = target.addresses.first().ok_or(LinkError::NoAddress)?;
    let mut links = Vec::with_capacity(count);
    for _ in 0..count {
        links.push(within_limit(target, Link::connect(target, address)).await?);
    }
    Ok(links)
}

async fn within_limit<T>(target: &Target, step: impl Future<Output = Result<T, LinkError>>) -> Result<T, LinkError> {
    tokio::time::timeout(target.attempt_limit, step).await.unwrap_or(Err(LinkError::TimedOut(target.attempt_limit)))
}
