//! One running cluster, alone or as a set of a group: its brokers and its elector.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use rustix::process::Signal;
use time::OffsetDateTime;
use tokio_util::task::AbortOnDropHandle;
use understudy_lease::{LeaseStore, LocalLease};

use super::elector::{Elector, Plan};
use super::supervisor::{ClusterFileWriter, Listeners, Supervisor};
use super::{Directory, Event, Events, SetConfig};
use crate::arguments::Durability;
use crate::control::Tls;

/// The addresses that this process serves for all sets.
#[derive(Clone, Copy)]
pub(super) struct SharedPorts {
    pub(super) gateway: Option<SocketAddr>,
    pub(super) management: SocketAddr,
}

/// Dropping it kills the brokers.
pub(super) struct LocalSet {
    supervisor: Supervisor,
    elector: AbortOnDropHandle<()>,
    /// Declared last, so that a temporary directory is deleted after the brokers are stopped.
    config: SetConfig,
}

impl LocalSet {
    pub(super) async fn start(config: SetConfig, shared_ports: SharedPorts, events: Events) -> anyhow::Result<Self> {
        config.ensure_certificates(OffsetDateTime::now_utc())?;
        let store = LocalLease::new(config.dir.lease());
        let before = store.read().await.with_context(|| {
            format!(
                "cannot read the Lease in the cluster's directory; if it is damaged, delete {}",
                config.dir.lease().display()
            )
        })?;
        let plan = Plan {
            cluster: config.cluster.clone(),
            brokers: config.brokers.clone(),
            gateway: shared_ports.gateway,
            management: shared_ports.management,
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
        Ok(Self { supervisor, elector: AbortOnDropHandle::new(tokio::spawn(elector.run())), config })
    }

    pub(super) fn config(&self) -> &SetConfig {
        &self.config
    }

    /// See [`Supervisor::signal`].
    pub(super) async fn signal(&self, name: &str, signal: Signal) -> Option<Instant> {
        self.supervisor.signal(name, signal).await
    }

    /// Stops elections and then the brokers.
    pub(super) async fn stop(self) -> Directory {
        self.elector.abort();
        let lease = LocalLease::new(self.config.dir.lease()).read().await;
        let primary = lease.ok().and_then(|seen| seen.lease()?.holder().map(|holder| holder.name.clone()));
        self.supervisor.stop(primary).await;
        self.config.dir
    }
}
