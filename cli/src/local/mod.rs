//! A cluster of broker processes on this machine. It uses the same election code and timeouts as on Kubernetes, with
//! the Lease in a file.
//!
//! [`LocalCluster`] runs it for `dev` and `demo`. Other commands find it through [`cluster_file`] and [`query`].

pub(crate) mod cluster_file;
mod config;
mod elector;
mod events;
mod management;
mod observed;
pub(crate) mod pki;
mod ports;
pub(crate) mod query;
mod restore;
mod standby;
mod supervisor;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use time::OffsetDateTime;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use understudy_gateway::Gateway;
use understudy_lease::{LeaseStore, LocalLease};

pub(crate) use config::{Config, Directory};
pub(crate) use events::{Event, Events};
pub(crate) use restore::restore;
pub(crate) use standby::LocalStandby;

use crate::arguments::Durability;
use crate::control::Tls;
use elector::{Elector, Plan};
use management::ManagementProxy;
use supervisor::{ClusterFileWriter, Listeners, Supervisor};

/// How long the gateway may take to close its clients and end their sessions when the cluster stops.
const GATEWAY_DRAIN: Duration = Duration::from_millis(500);

/// A running cluster. Dropping it kills the brokers; [`LocalCluster::stop`] shuts them down gracefully.
pub(crate) struct LocalCluster {
    supervisor: Supervisor,
    elector: JoinHandle<()>,
    gateway: Option<Gateway>,
    _management: ManagementProxy,
    /// Declared last, so that a temporary directory is deleted after the brokers are stopped.
    config: Config,
}

impl LocalCluster {
    /// Starts the brokers, and returns the cluster and its events.
    pub(crate) async fn start(config: Config) -> anyhow::Result<(Self, mpsc::Receiver<Event>)> {
        let (events, reported) = Events::channel();
        Ok((Self::start_with(config, events).await?, reported))
    }

    pub(crate) async fn start_with(config: Config, events: Events) -> anyhow::Result<Self> {
        config.ensure_certificates(OffsetDateTime::now_utc())?;
        let brokers: Vec<_> = config.brokers.iter().map(|broker| broker.amqp).collect();
        let gateway = config.gateway.map(|listen| Gateway::start(understudy_gateway::Config::plain(&brokers, listen)));
        let gateway = gateway.transpose().context("cannot start the gateway on --gateway-port")?;
        let upstreams = config.brokers.iter().map(|broker| (broker.name.clone(), broker.management)).collect();
        let management = config
            .management
            .try_clone()
            .and_then(|listener| ManagementProxy::start(listener, upstreams, LocalLease::new(config.dir.lease())))
            .context("cannot serve the management port")?;
        let store = LocalLease::new(config.dir.lease());
        let before = store.read().await.context("cannot read the Lease in the cluster's directory")?;
        let plan = Plan {
            cluster: config::CLUSTER.into(),
            brokers: config.brokers.clone(),
            gateway: config.gateway,
            management: config.management.local_addr()?,
            processes_in_set: config.durability == Durability::Replicated,
            timings: config.timings,
            tls: Tls::read(&config.dir.tls())?,
        };
        let (elector, inputs) = Elector::new(plan, store, before, events.clone());
        if !config.standby_ports.is_empty() {
            let addresses: Vec<_> = config.standby_ports.iter().map(SocketAddr::to_string).collect();
            events.emit(Event::StandbyPorts {
                addresses: addresses.join(","),
                tls_dir: config.dir.standby_tls().display().to_string(),
            });
        }
        let cluster_file = Arc::new(ClusterFileWriter::new(config.dir.path(), config.cluster_file()));
        let supervisor = Supervisor::start(config.launches(), &Listeners { elector: inputs, events, cluster_file });
        let elector = tokio::spawn(elector.run());
        Ok(Self { supervisor, elector, gateway, _management: management, config })
    }

    /// See [`Supervisor::signal`].
    pub(crate) async fn signal(&self, name: &str, signal: Signal) -> Option<Instant> {
        // A broker that was frozen while it held the local Lease's lock would prevent its own replacement.
        let _lock = if signal == Signal::STOP { self.lock_lease().await } else { None };
        self.supervisor.signal(name, signal).await
    }

    /// `None` if no Lease has been written yet.
    async fn lock_lease(&self) -> Option<std::fs::File> {
        let file = std::fs::File::open(self.config.dir.lease().join("lease.lock")).ok()?;
        tokio::task::spawn_blocking(move || file.lock().map(|()| file)).await.ok()?.ok()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.config.brokers.iter().map(|broker| broker.name.to_string()).collect()
    }

    pub(crate) fn amqp_addresses(&self) -> Vec<String> {
        self.config.brokers.iter().map(|broker| broker.amqp.to_string()).collect()
    }

    pub(crate) fn gateway_address(&self) -> Option<SocketAddr> {
        self.config.gateway
    }

    /// Stops the gateway, elections and then the brokers. Dropping the result deletes a temporary directory.
    pub(crate) async fn stop(self) -> Directory {
        if let Some(gateway) = self.gateway {
            // The brokers are stopped even if this fails.
            _ = tokio::task::spawn_blocking(move || gateway.stop(GATEWAY_DRAIN)).await;
        }
        self.elector.abort();
        let lease = LocalLease::new(self.config.dir.lease()).read().await;
        let primary = lease.ok().and_then(|seen| seen.lease()?.holder().map(|holder| holder.name.clone()));
        self.supervisor.stop(primary).await;
        self.config.dir
    }
}
