//! A cluster of one broker that other hosts can reach, for `understudy standalone`.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use understudy_election::Timings;
use understudy_record::ReplicaName;

use super::config::{ConfigError, find_broker};
use super::elector::BrokerAddresses;
use super::ports::{free_ports, loopback};
use super::set::{LocalSet, SharedPorts};
use super::set_config::{Exposure, SetConfig};
use super::supervisor::Output;
use super::{Directory, Events};
use crate::arguments::Durability;

const CLUSTER: &str = "standalone";
/// The broker accepts clients only once this file exists.
const SERVING_FILE: &str = "serving";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PublicPorts {
    /// `None` if only TLS is served.
    pub(crate) amqp: Option<SocketAddr>,
    pub(crate) management: SocketAddr,
    pub(crate) metrics: SocketAddr,
}

/// Dropping it kills the broker.
pub(crate) struct Standalone {
    set: LocalSet,
    serving_file: PathBuf,
}

impl Standalone {
    /// Clients can connect once the log is open, but get no answer until [`Self::admit_clients`].
    pub(crate) async fn start(
        dir: &Path,
        ports: PublicPorts,
        mut broker_arguments: Vec<String>,
        events: Events,
    ) -> anyhow::Result<Self> {
        let dir: Directory = Directory::given(dir)?;
        let serving_file: PathBuf = dir.path().join(SERVING_FILE);
        match fs::remove_file(&serving_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(|| format!("cannot remove {}", serving_file.display()))?,
        }
        broker_arguments.push(format!("--hold-clients-until={}", serving_file.display()));
        let broker = BrokerAddresses {
            name: ReplicaName::new(&format!("{CLUSTER}-0")),
            grpc: loopback(free_ports(1)?[0]),
            amqp: ports.amqp.unwrap_or(loopback(0)),
            amqps: None,
            http: ports.metrics,
            management: ports.management,
        };
        let config = SetConfig {
            amqps_dir: dir.amqps(),
            dir,
            cluster: CLUSTER.to_owned(),
            member: None,
            program: find_broker().ok_or(ConfigError::BrokerNotFound)?,
            broker_arguments,
            brokers: vec![broker],
            memory_sharers: 1,
            min_in_sync: 1,
            durability: Durability::Fsync,
            confirm_transient_from_memory: false,
            timings: Timings::default(),
            output: Output::Console,
            exposure: Exposure::Network { has_plaintext: ports.amqp.is_some() },
            standby_ports: Vec::new(),
            source: None,
            standby_filter: Vec::new(),
        };
        let set = LocalSet::start(config, SharedPorts { gateway: None, management: ports.management }, events).await?;
        Ok(Self { set, serving_file })
    }

    pub(crate) fn admit_clients(&self) -> anyhow::Result<()> {
        File::create(&self.serving_file)
            .map(drop)
            .with_context(|| format!("cannot create {}", self.serving_file.display()))
    }

    /// Whether the last broker that was started in `dir` got as far as accepting clients.
    pub(crate) fn has_admitted_clients(dir: &Path) -> bool {
        dir.join(SERVING_FILE).exists()
    }

    pub(crate) async fn stop(self) {
        self.set.stop().await;
    }
}
