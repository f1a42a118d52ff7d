//! Validates the options of a local cluster, picks its ports, locks its directory and builds the brokers' command
//! lines.

use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use time::OffsetDateTime;
use understudy_election::Timings;
use understudy_record::ReplicaName;

use super::cluster_file::{BrokerEntry, ClusterFile};
use super::elector::BrokerAddresses;
use super::pki::{self, PkiError};
use super::ports::{self, PortError, loopback};
use super::supervisor::Launch;
use crate::arguments::{DevOptions, Durability};

pub(crate) const CLUSTER: &str = "dev";
/// The same limit as for a BrokerCluster.
const MAX_REPLICAS: u8 = 9;
const BROKER: &str = "understudy-broker";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("--replicas is {0}; it must be between 1 and {MAX_REPLICAS}")]
    Replicas(u8),
    #[error("--min-in-sync is {min}; it must be between 1 and the number of replicas, {replicas}")]
    MinInSync { min: u8, replicas: u8 },
    #[error(transparent)]
    Port(#[from] PortError),
    #[error("cannot use {}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{} is in use by another `understudy dev`; stop it or choose another --dir", .0.display())]
    InUse(PathBuf),
    #[error("--broker-bin {} is not a file; give the path of the {BROKER} executable", .0.display())]
    NoSuchBroker(PathBuf),
    #[error(
        "cannot find `{BROKER}` next to this program or on PATH; install it (`make install` or `cargo install`), or \
         pass its path with --broker-bin"
    )]
    BrokerNotFound,
}

#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) dir: Directory,
    pub(crate) program: PathBuf,
    /// Appended to every broker's generated arguments.
    pub(crate) broker_arguments: Vec<String>,
    pub(crate) brokers: Vec<BrokerAddresses>,
    pub(crate) gateway: Option<SocketAddr>,
    /// The cluster's management port, already bound.
    pub(crate) management: TcpListener,
    pub(crate) min_in_sync: u8,
    pub(crate) durability: Durability,
    pub(crate) confirm_transient_from_memory: bool,
    pub(crate) timings: Timings,
    pub(crate) verbose: bool,
    /// One for each broker, or none.
    pub(crate) standby_ports: Vec<SocketAddr>,
    /// The addresses and the certificate directory of the cluster to follow.
    source: Option<(String, PathBuf)>,
    /// The broker flags that choose a standby's queues.
    standby_filter: Vec<String>,
}

/// The cluster's directory. Dropping it releases the lock and deletes a temporary directory.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    _lock: File,
    temporary: Option<tempfile::TempDir>,
}

impl Directory {
    fn given(path: &Path) -> Result<Self, ConfigError> {
        let unusable = |source| ConfigError::Directory { path: path.into(), source };
        fs::create_dir_all(path).map_err(unusable)?;
        // Brokers get absolute paths, which do not depend on their working directory.
        let path = path.canonicalize().map_err(unusable)?;
        let lock = lock(&path)?;
        Ok(Self { path, _lock: lock, temporary: None })
    }

    fn temporary() -> Result<Self, ConfigError> {
        let temporary = tempfile::Builder::new()
            .prefix("understudy-dev-")
            .tempdir()
            .map_err(|source| ConfigError::Directory { path: std::env::temp_dir(), source })?;
        let path = temporary.path().to_path_buf();
        Ok(Self { _lock: lock(&path)?, path, temporary: Some(temporary) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn tls(&self) -> PathBuf {
        self.path.join("tls")
    }

    /// The certificates for AMQP over TLS.
    pub(crate) fn amqps(&self) -> PathBuf {
        self.path.join("amqps")
    }

    /// The certificates for remote standbys.
    pub(crate) fn standby_tls(&self) -> PathBuf {
        self.path.join("standby-tls")
    }

    /// Whether a cluster has left a Lease or a broker's data here.
    pub(crate) fn has_cluster(&self) -> bool {
        let stores = (0..MAX_REPLICAS).map(|n| self.path.join(format!("{CLUSTER}-{n}")));
        stores.chain([self.lease()]).any(|path| path.exists())
    }

    pub(crate) fn lease(&self) -> PathBuf {
        self.path.join("lease")
    }

    fn data(&self, broker: &ReplicaName) -> PathBuf {
        self.path.join(broker.as_str())
    }

    /// Prevents the deletion of a temporary directory.
    pub(crate) fn keep(&mut self) -> &Path {
        if let Some(temporary) = &mut self.temporary {
            temporary.disable_cleanup(true);
        }
        &self.path
    }

    pub(crate) fn log(&self, broker: &ReplicaName) -> PathBuf {
        self.path.join(format!("{broker}.log"))
    }
}

fn lock(dir: &Path) -> Result<File, ConfigError> {
    let path = dir.join("dev.lock");
    let unusable = |source| ConfigError::Directory { path: path.clone(), source };
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(unusable)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(ConfigError::InUse(dir.into())),
        Err(TryLockError::Error(source)) => Err(unusable(source)),
    }
}

impl TryFrom<&DevOptions> for Config {
    type Error = ConfigError;

    fn try_from(options: &DevOptions) -> Result<Self, ConfigError> {
        let replicas = options.replicas;
        if !(1..=MAX_REPLICAS).contains(&replicas) {
            return Err(ConfigError::Replicas(replicas));
        }
        let min = options.min_in_sync.unwrap_or(replicas.min(2));
        if !(1..=replicas).contains(&min) {
            return Err(ConfigError::MinInSync { min, replicas });
        }
        let program = match &options.broker_bin {
            Some(path) => {
                path.is_file().then(|| path.clone()).ok_or_else(|| ConfigError::NoSuchBroker(path.clone()))?
            }
            None => find_broker().ok_or(ConfigError::BrokerNotFound)?,
        };
        let dir = options.dir.as_deref().map_or_else(Directory::temporary, Directory::given)?;
        // Bound first, so that it is not among the free ports picked below.
        let management = ports::management_listener(options.management_port, |port| is_chosen_for_amqp(options, port))?;
        let (brokers, gateway) = loop {
            let brokers = allocate_addresses(replicas, options.amqp_port, options.tls)?;
            let Some(port) = options.gateway_port else { break (brokers, None) };
            let gateway = loopback(ports::gateway_port(port)?);
            let is_amqp = |broker: &BrokerAddresses| broker.amqp == gateway && options.amqp_port != 0;
            let is_amqps = |broker: &BrokerAddresses| broker.amqps == Some(gateway) && options.tls != Some(0);
            if port != 0 && brokers.iter().any(|broker| is_amqp(broker) || is_amqps(broker)) {
                return Err(PortError::GatewayOverlap(port).into());
            }
            // Any other overlap is with a port that was picked at random.
            if !brokers.iter().flat_map(addresses).any(|address| address == gateway) {
                break (brokers, Some(gateway));
            }
        };
        let used: Vec<_> = brokers.iter().flat_map(addresses).chain(gateway).map(|address| address.port()).collect();
        let standby_ports =
            options.recovery.standby_port.map(|first| ports::standby_ports(first, brokers.len(), &used));
        Ok(Self {
            standby_ports: standby_ports.transpose()?.into_iter().flatten().map(loopback).collect(),
            source: options.recovery.replica_of.clone().zip(options.recovery.source_tls_dir.clone()),
            standby_filter: [
                ("queues", &options.recovery.replica_queues),
                ("vhosts", &options.recovery.replica_vhosts),
            ]
            .into_iter()
            .filter_map(|(flag, pattern)| Some(format!("--replica-{flag}={}", pattern.as_ref()?)))
            .collect(),
            dir,
            program,
            broker_arguments: options.broker_arguments.clone(),
            brokers,
            gateway,
            management,
            min_in_sync: min,
            durability: options.durability,
            confirm_transient_from_memory: options.confirm_transient_from_memory,
            timings: Timings::default(),
            verbose: options.verbose,
        })
    }
}

fn addresses(broker: &BrokerAddresses) -> impl Iterator<Item = SocketAddr> {
    [broker.amqp, broker.grpc, broker.http, broker.management].into_iter().chain(broker.amqps)
}

fn is_chosen_for_amqp(options: &DevOptions, port: u16) -> bool {
    let replicas = u16::from(options.replicas);
    let blocks = [(Some(options.amqp_port), replicas), (options.tls, replicas), (options.gateway_port, 1)];
    blocks.into_iter().any(|(first, count)| {
        first.filter(|first| *first != 0).and_then(|first| port.checked_sub(first)).is_some_and(|at| at < count)
    })
}

fn allocate_addresses(replicas: u8, amqp_port: u16, tls: Option<u16>) -> Result<Vec<BrokerAddresses>, PortError> {
    let names: Vec<_> = (0..replicas).map(|n| format!("{CLUSTER}-{n}")).collect();
    let amqp = ports::amqp_ports(amqp_port, &names)?;
    let amqps = match tls {
        None => Vec::new(),
        Some(first) => ports::amqps_ports(first, &names, &amqp)?,
    };
    // Take one block, so that no port is picked twice, and retry if it overlaps the AMQP ports.
    let others = loop {
        let others = ports::free_ports(3 * u16::from(replicas))?;
        if !others.iter().any(|port| amqp.contains(port) || amqps.contains(port)) {
            break others;
        }
    };
    let broker = |(at, others): (usize, &[u16])| BrokerAddresses {
        name: ReplicaName::new(&names[at]),
        amqp: loopback(amqp[at]),
        amqps: amqps.get(at).copied().map(loopback),
        grpc: loopback(others[0]),
        http: loopback(others[1]),
        management: loopback(others[2]),
    };
    Ok(others.chunks_exact(3).enumerate().map(broker).collect())
}

fn find_broker() -> Option<PathBuf> {
    let beside = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join(BROKER)));
    let on_path = std::env::var_os("PATH").map(|path| std::env::split_paths(&path).collect::<Vec<_>>());
    let on_path = on_path.into_iter().flatten().map(|dir| dir.join(BROKER));
    beside.into_iter().chain(on_path).find(|path| path.is_file())
}

impl Config {
    /// The data directory of the broker that is restored, or that runs as a standby.
    pub(crate) fn first_store(&self) -> PathBuf {
        self.dir.data(&self.brokers[0].name)
    }

    pub(crate) fn ensure_certificates(&self, now: OffsetDateTime) -> Result<(), PkiError> {
        pki::ensure(&self.dir.tls(), pki::Use::Peers, now)?;
        if self.brokers.iter().any(|broker| broker.amqps.is_some()) {
            pki::ensure(&self.dir.amqps(), pki::Use::Clients, now)?;
        }
        if !self.standby_ports.is_empty() {
            pki::ensure(&self.dir.standby_tls(), pki::Use::Peers, now)?;
        }
        Ok(())
    }

    /// `None` without `--replica-of`.
    pub(crate) fn standby_launch(&self) -> Option<Launch> {
        let (addresses, tls_dir) = self.source.as_ref()?;
        let mut launch = self.launch(&self.brokers[0]);
        launch
            .arguments
            .extend([format!("--replica-of={addresses}"), format!("--source-tls-dir={}", tls_dir.display())]);
        launch.arguments.extend(self.standby_filter.clone());
        Some(launch)
    }

    pub(crate) fn launches(&self) -> Vec<Launch> {
        self.brokers.iter().map(|broker| self.launch(broker)).collect()
    }

    fn launch(&self, broker: &BrokerAddresses) -> Launch {
        let peers: Vec<_> = self.brokers.iter().map(|broker| format!("{}={}", broker.name, broker.grpc)).collect();
        let timings = &self.timings;
        let with_value = [
            ("--name", broker.name.to_string()),
            ("--cluster", CLUSTER.into()),
            ("--data-dir", self.dir.data(&broker.name).display().to_string()),
            ("--amqp-listen", broker.amqp.to_string()),
            ("--grpc-listen", broker.grpc.to_string()),
            ("--http-listen", broker.http.to_string()),
            ("--peers", peers.join(",")),
            ("--replicas", self.brokers.len().to_string()),
            ("--min-in-sync", self.min_in_sync.to_string()),
            ("--durability", self.durability.as_argument().into()),
            ("--lease", format!("local:{}", self.dir.lease().display())),
            ("--lease-duration-ms", timings.lease_duration.as_millis().to_string()),
            ("--backup-timeout-ms", timings.backup_timeout.as_millis().to_string()),
            ("--stall-timeout-ms", timings.stall_timeout.as_millis().to_string()),
            ("--tls-dir", self.dir.tls().display().to_string()),
            ("--memory-sharers", self.brokers.len().to_string()),
        ];
        let mut arguments: Vec<String> =
            with_value.into_iter().flat_map(|(flag, value)| [flag.into(), value]).collect();
        arguments.extend(["--open-guest".into(), "--exit-with-parent".into()]);
        arguments.extend(self.confirm_transient_from_memory.then(|| "--confirm-transient-from-memory".into()));
        if let Some(amqps) = broker.amqps {
            let file = |name: &str| self.dir.amqps().join(name).display().to_string();
            let with_value = [
                ("--amqps-listen", amqps.to_string()),
                ("--amqps-cert", file("tls.crt")),
                ("--amqps-key", file("tls.key")),
                ("--amqps-client-ca", file("ca.crt")),
            ];
            arguments.extend(with_value.into_iter().flat_map(|(flag, value)| [flag.into(), value]));
        }
        if let Some((_, listen)) =
            self.brokers.iter().zip(&self.standby_ports).find(|(other, _)| other.name == broker.name)
        {
            arguments.extend([
                format!("--standby-listen={listen}"),
                format!("--standby-tls-dir={}", self.dir.standby_tls().display()),
            ]);
        }
        arguments.extend_from_slice(&self.broker_arguments);
        Launch {
            name: broker.name.clone(),
            program: self.program.clone(),
            arguments,
            environment: self.environment(broker),
            log: self.dir.log(&broker.name),
            verbose: self.verbose,
        }
    }

    /// Environment variables instead of flags, because brokers of earlier releases refuse unknown flags.
    fn environment(&self, broker: &BrokerAddresses) -> Vec<(&'static str, String)> {
        let list = |address: fn(&BrokerAddresses) -> Option<std::net::SocketAddr>| {
            let entries = self.brokers.iter().map(|broker| Some(format!("{}={}", broker.name, address(broker)?)));
            entries.collect::<Option<Vec<_>>>().map_or("none".to_owned(), |entries| entries.join(","))
        };
        vec![
            ("UNDERSTUDY_KNOWN_HOSTS", list(|broker| Some(broker.amqp))),
            ("UNDERSTUDY_KNOWN_TLS_HOSTS", list(|broker| broker.amqps)),
            ("UNDERSTUDY_MANAGEMENT_LISTEN", broker.management.to_string()),
        ]
    }

    pub(crate) fn cluster_file(&self) -> ClusterFile {
        let entry = |broker: &BrokerAddresses| BrokerEntry {
            name: broker.name.to_string(),
            pid: None,
            amqp: broker.amqp,
            grpc: broker.grpc,
            http: broker.http,
            data_dir: self.dir.data(&broker.name),
            log: self.dir.log(&broker.name),
        };
        ClusterFile {
            pid: std::process::id(),
            cluster: CLUSTER.into(),
            min_in_sync: self.min_in_sync,
            durability: self.durability.as_argument().into(),
            tls_dir: self.dir.tls(),
            lease_dir: self.dir.lease(),
            brokers: self.brokers.iter().map(entry).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> DevOptions {
        DevOptions {
            replicas: 3,
            dir: None,
            amqp_port: 0,
            tls: None,
            gateway_port: None,
            management_port: Some(0),
            min_in_sync: None,
            durability: Durability::Fsync,
            confirm_transient_from_memory: false,
            json: false,
            broker_bin: Some("/bin/sh".into()),
            recovery: Default::default(),
            broker_arguments: Vec::new(),
            verbose: false,
        }
    }

    #[test]
    fn the_gateway_gets_a_port_of_its_own() {
        let config = Config::try_from(&DevOptions { gateway_port: Some(0), ..options() }).unwrap();
        assert_ne!(config.gateway.unwrap().port(), 0);
        let first = ports::free_ports(3).unwrap()[0];
        let error = refused(&DevOptions { amqp_port: first, gateway_port: Some(first + 2), ..options() });
        assert!(error.contains("is also a broker's port"), "{error}");
    }

    #[test]
    fn the_management_port_cannot_be_an_amqp_port() {
        for options in [
            DevOptions { amqp_port: 20_000, ..options() },
            DevOptions { tls: Some(20_001), ..options() },
            DevOptions { gateway_port: Some(20_002), ..options() },
        ] {
            let error = refused(&DevOptions { management_port: Some(20_002), ..options });
            assert!(error.starts_with("--management-port 20002 is also an AMQP port"), "{error}");
        }
        assert!(!is_chosen_for_amqp(&DevOptions { amqp_port: 20_000, ..options() }, 20_003));
    }

    #[test]
    fn the_management_listener_is_set_by_a_variable_that_earlier_releases_ignore() {
        let config = Config::try_from(&options()).unwrap();
        for (broker, launch) in config.brokers.iter().zip(config.launches()) {
            assert!(launch.environment.contains(&("UNDERSTUDY_MANAGEMENT_LISTEN", broker.management.to_string())));
            assert!(!launch.arguments.iter().any(|argument| argument.starts_with("--management")));
        }
    }

    #[test]
    fn brokers_confirm_from_memory_only_on_request() {
        for enabled in [false, true] {
            let config = Config::try_from(&DevOptions { confirm_transient_from_memory: enabled, ..options() }).unwrap();
            let launch = config.launches().into_iter().next().unwrap();
            assert_eq!(launch.arguments.contains(&"--confirm-transient-from-memory".to_owned()), enabled);
        }
    }

    fn refused(options: &DevOptions) -> String {
        Config::try_from(options).unwrap_err().to_string()
    }

    #[test]
    fn out_of_range_numbers_are_rejected_with_the_range() {
        assert_eq!(refused(&DevOptions { replicas: 0, ..options() }), "--replicas is 0; it must be between 1 and 9");
        assert_eq!(refused(&DevOptions { replicas: 10, ..options() }), "--replicas is 10; it must be between 1 and 9");
        assert!(refused(&DevOptions { min_in_sync: Some(4), ..options() }).starts_with("--min-in-sync is 4"));
        assert!(refused(&DevOptions { min_in_sync: Some(0), ..options() }).starts_with("--min-in-sync is 0"));
    }

    #[test]
    fn a_single_replica_confirms_by_itself() {
        let config = Config::try_from(&DevOptions { replicas: 1, ..options() }).unwrap();
        assert_eq!((config.brokers.len(), config.min_in_sync), (1, 1));
    }

    #[test]
    fn a_missing_broker_executable_is_reported() {
        let error = refused(&DevOptions { broker_bin: Some("/nowhere/broker".into()), ..options() });
        assert!(error.contains("/nowhere/broker") && error.contains("--broker-bin"), "{error}");
    }

    #[test]
    fn no_port_is_assigned_twice() {
        let config = Config::try_from(&DevOptions { replicas: 9, ..options() }).unwrap();
        let ports: std::collections::BTreeSet<_> = config
            .brokers
            .iter()
            .flat_map(|broker| [broker.amqp, broker.grpc, broker.http, broker.management])
            .collect();
        assert_eq!(ports.len(), 36);
    }

    #[test]
    fn a_directory_has_one_supervisor() {
        let dir = tempfile::tempdir().unwrap();
        let with_dir = DevOptions { dir: Some(dir.path().into()), ..options() };
        let first = Config::try_from(&with_dir).unwrap();
        assert!(refused(&with_dir).contains("another `understudy dev`"));
        drop(first);
        Config::try_from(&with_dir).unwrap();
    }

    #[test]
    fn only_a_temporary_directory_is_deleted() {
        let temporary = Config::try_from(&options()).unwrap();
        let path = temporary.dir.path().to_path_buf();
        assert!(path.is_dir());
        drop(temporary);
        assert!(!path.exists());
        let outer = tempfile::tempdir().unwrap();
        let given = outer.path().join("a/b");
        drop(Config::try_from(&DevOptions { dir: Some(given.clone()), ..options() }).unwrap());
        assert!(given.is_dir());
    }

    #[test]
    fn tls_has_a_port_of_its_own_on_each_broker() {
        let config = Config::try_from(&DevOptions { tls: Some(0), ..options() }).unwrap();
        let ports: std::collections::BTreeSet<_> =
            config.brokers.iter().flat_map(|broker| [Some(broker.amqp), broker.amqps, Some(broker.grpc)]).collect();
        assert_eq!(ports.len(), 9);
        for (broker, launch) in config.brokers.iter().zip(config.launches()) {
            let at = launch.arguments.iter().position(|argument| argument == "--amqps-listen").unwrap();
            assert_eq!(launch.arguments[at + 1], broker.amqps.unwrap().to_string());
        }
        let taken = config.brokers[0].amqp.port();
        let both = DevOptions { amqp_port: taken, tls: Some(taken), ..options() };
        assert!(refused(&both).contains("--tls"), "{}", refused(&both));
    }

    #[test]
    fn each_broker_gets_the_addresses_of_all_peers() {
        let given = DevOptions { broker_arguments: vec!["--resume-records=7".into()], ..options() };
        let config = Config::try_from(&given).unwrap();
        let launch = &config.launches()[1];
        let value = |flag: &str| {
            let at = launch.arguments.iter().position(|argument| argument == flag).unwrap();
            launch.arguments[at + 1].clone()
        };
        assert_eq!(value("--name"), "dev-1");
        assert_eq!(value("--min-in-sync"), "2");
        assert_eq!(value("--memory-sharers"), "3");
        assert_eq!(value("--grpc-listen"), config.brokers[1].grpc.to_string());
        let peers: Vec<_> = config.brokers.iter().map(|broker| format!("{}={}", broker.name, broker.grpc)).collect();
        assert_eq!(value("--peers"), peers.join(","));
        assert!(value("--lease").starts_with("local:/"));
        assert!(launch.arguments.iter().any(|argument| argument == "--open-guest"));
        assert!(launch.arguments.iter().any(|argument| argument == "--exit-with-parent"));
        assert_eq!(launch.arguments.last().map(String::as_str), Some("--resume-records=7"));
    }
}
