//! A cluster of broker processes on this machine. It uses the same election code and timeouts as on Kubernetes, with
//! the Lease in a file.
//!
//! [`LocalCluster`] runs it, or a [`group`] of such clusters, for `dev` and `demo`. Other commands find it through [`cluster_file`] and [`query`].

pub(crate) mod cluster_file;
mod config;
mod directory;
mod elector;
mod events;
mod group;
mod management;
mod observed;
pub(crate) mod pki;
mod ports;
pub(crate) mod query;
pub(crate) mod registry;
mod set;
mod set_config;
mod standalone;
mod standby;
mod supervisor;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use tokio::sync::mpsc;
use understudy_gateway::Gateway;
use understudy_lease::LocalLease;

pub(crate) use config::Config;
pub(crate) use directory::Directory;
pub(crate) use events::{Event, Events};
pub(crate) use group::{GROUP_NAME, count_sets, set_dirs};
pub(crate) use set_config::SetConfig;
pub(crate) use standalone::{PublicPorts, Standalone};
pub(crate) use standby::LocalStandby;

use group::LocalGroup;
use management::ManagementProxy;
use set::{LocalSet, SharedPorts};

/// How long the gateway may take to close its clients and end their sessions when the cluster stops.
const GATEWAY_DRAIN: Duration = Duration::from_millis(500);

/// A running cluster or group. Dropping it kills the brokers; [`LocalCluster::stop`] shuts them down gracefully.
pub(crate) struct LocalCluster {
    shared_ports: SharedPorts,
    gateway: Option<Gateway>,
    _management: ManagementProxy,
    group: Option<LocalGroup>,
    /// Declared last, so that a temporary directory is deleted after all brokers are stopped.
    first: LocalSet,
}

impl LocalCluster {
    /// Starts the brokers, and returns the cluster and its events.
    pub(crate) async fn start(config: Config) -> anyhow::Result<(Self, mpsc::Receiver<Event>)> {
        let (events, reported) = Events::channel();
        Ok((Self::start_with(config, events).await?, reported))
    }

    pub(crate) async fn start_with(config: Config, events: Events) -> anyhow::Result<Self> {
        let gateway = start_gateway(&config).context("cannot start the gateway on --gateway-port")?;
        let Config { layout, others, first, gateway: gateway_address, management } = config;
        let shared_ports = SharedPorts { gateway: gateway_address, management: management.local_addr()? };
        let upstreams = first.brokers.iter().map(|broker| (broker.name.clone(), broker.management)).collect();
        let management = ManagementProxy::start(management, upstreams, LocalLease::new(first.dir.lease()))
            .context("cannot serve the management port")?;
        let (first, group) = match layout {
            None => (LocalSet::start(first, shared_ports, events).await?, None),
            Some(layout) => {
                let (first, group) = LocalGroup::start(layout, first, others, shared_ports, events).await?;
                (first, Some(group))
            }
        };
        Ok(Self { shared_ports, gateway, _management: management, group, first })
    }

    /// Signals a broker of the first set. Returns the time just before the signal, or `None` if it is not running.
    pub(crate) async fn signal(&self, name: &str, signal: Signal) -> Option<Instant> {
        self.first.signal(name, signal).await
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.first.config().brokers.iter().map(|broker| broker.name.to_string()).collect()
    }

    pub(crate) fn amqp_addresses(&self) -> Vec<String> {
        self.first.config().brokers.iter().map(|broker| broker.amqp.to_string()).collect()
    }

    pub(crate) fn gateway_address(&self) -> Option<SocketAddr> {
        self.shared_ports.gateway
    }

    /// Stops the gateway and then the sets. Dropping the result deletes a temporary directory.
    pub(crate) async fn stop(self) -> Directory {
        if let Some(gateway) = self.gateway {
            // The brokers are stopped even if this fails.
            _ = tokio::task::spawn_blocking(move || gateway.stop(GATEWAY_DRAIN)).await;
        }
        if let Some(group) = self.group {
            group.stop().await;
        }
        self.first.stop().await
    }
}

fn start_gateway(config: &Config) -> Result<Option<Gateway>, understudy_gateway::StartError> {
    let Some(listen) = config.gateway else { return Ok(None) };
    let amqp = |set: &SetConfig| Vec::from_iter(set.brokers.iter().map(|broker| broker.amqp));
    let mut gateway = understudy_gateway::Config::plain(&amqp(&config.first), listen);
    for set in &config.others {
        gateway = gateway.with_set(&set.cluster, &amqp(set));
    }
    Gateway::start(gateway).map(Some)
}
