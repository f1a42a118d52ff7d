//! Finds the primary among brokers that are reachable without port forwarding.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::future::join_all;
use tokio::time::timeout;
use tonic::transport::Channel;
use understudy_proto::control_client::ControlClient;
use understudy_proto::{self as proto, Role};

use crate::control::{self, Tls};

/// A frozen broker accepts the connection and never answers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Only the first report is read.
const INTERVAL_MS: u32 = 1000;

/// Asks all brokers at once. If two claim the role, the one with the higher epoch has it.
pub(super) async fn primary(brokers: &[String], tls: &Tls) -> anyhow::Result<Channel> {
    let (replies, problems) = statuses(brokers, tls).await;
    let primaries = replies.into_iter().filter(|(_, status)| status.role() == Role::Primary);
    let primary = primaries.max_by_key(|(_, status)| status.epoch);
    primary.map(|(channel, _)| channel).with_context(|| format!("no reachable broker is the primary{problems}"))
}

/// Returns the brokers that respond, and a text with the problem of each other one after a semicolon.
pub(super) async fn statuses(brokers: &[String], tls: &Tls) -> (Vec<(Channel, proto::Status)>, String) {
    let (mut addresses, mut problems) = (Vec::new(), Vec::new());
    for host in brokers {
        match tokio::net::lookup_host(host).await {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => problems.push(format!("cannot resolve {host}: {error}")),
        }
    }
    let replies = join_all(addresses.into_iter().map(|address| status(address, tls))).await;
    let replies = replies.into_iter().filter_map(|reply| reply.map_err(|error| problems.push(error.to_string())).ok());
    let replies = replies.collect();
    (replies, problems.iter().map(|problem| format!("; {problem}")).collect())
}

/// Connects to one broker and reads its status.
pub(super) async fn status(address: SocketAddr, tls: &Tls) -> anyhow::Result<(Channel, proto::Status)> {
    let ask = async {
        let channel = control::connected(address, tls).await?;
        let failed = |status: tonic::Status| anyhow!("the broker at {address} failed: {}", status.message());
        let request = proto::WatchRequest { interval_ms: INTERVAL_MS };
        let reports = ControlClient::new(channel.clone()).watch(request).await.map_err(failed)?;
        let first = reports.into_inner().message().await.map_err(failed)?;
        Ok((channel, first.with_context(|| format!("the broker at {address} sent no status"))?))
    };
    timeout(STATUS_TIMEOUT, ask).await.with_context(|| format!("no response from the broker at {address}"))?
}
