//! A cluster of one broker that other hosts can reach, for `understudy standalone`.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use understudy_election::Timings;
use understudy_journal::Reserve;
use understudy_record::ReplicaName;

use super::cluster_file::ClusterFile;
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

/// The broker's own reserve does not cover the Lease and the cluster file, which every start writes.
const RESERVE_BYTES: u64 = 1 << 20;
const ROOM_BYTES: u64 = 32 << 10;
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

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
    dir: PathBuf,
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
        let path: PathBuf = dir.path().to_owned();
        let serving_file: PathBuf = path.join(SERVING_FILE);
        make_room(&path);
        match fs::remove_file(&serving_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(|| format!("cannot remove {}", serving_file.display()))?,
        }
        broker_arguments.push(format!("--hold-clients-until={}", serving_file.display()));
        let broker = BrokerAddresses {
            name: ReplicaName::new(&format!("{CLUSTER}-0")),
            grpc: grpc_address(&path)?,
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
        Ok(Self { set, dir: path })
    }

    /// Runs a step of the broker's start. On a full volume, it meanwhile releases space from the reserve.
    pub(crate) async fn with_room<T>(&self, step: impl Future<Output = T>) -> T {
        let (mut step, mut ticks) = (std::pin::pin!(step), tokio::time::interval(ROOM_INTERVAL));
        loop {
            tokio::select! {
                outcome = &mut step => return outcome,
                _ = ticks.tick() => make_room(&self.dir),
            }
        }
    }

    pub(crate) fn admit_clients(&self) -> anyhow::Result<()> {
        let file: PathBuf = self.dir.join(SERVING_FILE);
        File::create(&file).map(drop).with_context(|| format!("cannot create {}", file.display()))
    }

    /// Whether the last broker that was started in `dir` got as far as accepting clients.
    pub(crate) fn has_admitted_clients(dir: &Path) -> bool {
        dir.join(SERVING_FILE).exists()
    }

    pub(crate) async fn stop(self) {
        self.set.stop().await;
    }
}

/// Also refills the reserve once there is space.
fn make_room(dir: &Path) {
    let Ok(space) = rustix::fs::statvfs(dir) else { return };
    let (free, reserve): (u64, Reserve) = (space.f_bavail.saturating_mul(space.f_frsize), Reserve::of(dir));
    if free < ROOM_BYTES / 2 {
        reserve.resize(reserve.bytes().saturating_sub(ROOM_BYTES));
    } else if free > 4 * RESERVE_BYTES {
        reserve.resize(RESERVE_BYTES);
    }
}

/// Keeps the previous address, so that commands find the broker even if the cluster file cannot be written.
fn grpc_address(dir: &Path) -> anyhow::Result<SocketAddr> {
    let previous: Option<SocketAddr> = ClusterFile::read(dir).ok().and_then(|file| Some(file.brokers.first()?.grpc));
    match previous.filter(|address| address.ip().is_loopback() && TcpListener::bind(address).is_ok()) {
        Some(address) => Ok(address),
        None => Ok(loopback(free_ports(1)?[0])),
    }
}
