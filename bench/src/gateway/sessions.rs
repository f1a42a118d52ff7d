//! Measurements with many sessions: the time to resume them all, and the gateway's memory while they are idle.

use std::time::Duration;

use super::clients::{Clients, HOLDING_ONE_IN};
use super::faults::Fault;
use super::{Figure, GatewayError, GatewayPlan};
use crate::figures::{count, milliseconds, number};
use crate::peers::{DevCluster, Gateway};

/// Idle time around each kill, in which a late duplicate or disconnect is noticed.
const REST: Duration = Duration::from_secs(1);
/// Idle time before memory is read, in which the gateway and its allocator release buffers.
const MEMORY_REST: Duration = Duration::from_secs(5);
/// Connected before the first reading, so that code and per-thread caches do not count as per-connection memory.
const WARM_UP_CLIENTS: usize = 16;

/// Measures from the kill until every client has published a message, and received its confirm and its delivery.
pub(super) async fn resume(
    plan: &GatewayPlan,
    cluster: &DevCluster,
    gateway: &Gateway,
    progress: &mut impl FnMut(String),
) -> Result<Figure, GatewayError> {
    progress(format!("sessions: connecting {} clients", count(plan.sessions as u64)));
    let mut clients = Clients::connect(&gateway.target(), 0..plan.sessions).await?;
    clients.rest(REST).await?;
    let mut times = Vec::new();
    for kill in 1..=plan.session_kills {
        let injected = Fault::Kill.inject(cluster)?;
        let time = milliseconds(clients.round().await?.saturating_duration_since(injected.at()));
        progress(format!("sessions: kill {kill} of {}: all work again after {} ms", plan.session_kills, number(time)));
        times.push(time);
        injected.repair(cluster).await?;
        clients.rest(REST).await?;
    }
    Ok(Figure::resume(times, plan.sessions, plan.sessions.div_ceil(HOLDING_ONE_IN)))
}

/// Measures the growth of the gateway's resident memory. Socket buffers in the kernel are not included.
pub(super) async fn memory(
    connections: usize,
    gateway: &Gateway,
    progress: &mut impl FnMut(String),
) -> Result<Figure, GatewayError> {
    let resident = || {
        gateway.resident_bytes().ok_or_else(|| GatewayError::Failed("cannot read the gateway's memory in /proc".into()))
    };
    let _warm_up = Clients::connect(&gateway.target(), connections..connections + WARM_UP_CLIENTS).await?;
    let before = resident()?;
    progress(format!("memory: connecting {} clients", count(connections as u64)));
    let mut clients = Clients::connect(&gateway.target(), 0..connections).await?;
    clients.rest(MEMORY_REST).await?;
    let after = resident()?;
    // A connection counts only if it still works.
    clients.round().await?;
    Ok(Figure::memory(before, after, connections))
}
