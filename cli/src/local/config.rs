//! Validates the options of a local cluster or group, picks its ports and locks its directories.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use understudy_election::Timings;
use understudy_record::ReplicaName;

use super::directory::Directory;
use super::elector::BrokerAddresses;
use super::group::{self, Layout, LayoutError};
use super::ports::{self, PortError, loopback};
use super::set_config::{Exposure, Member, SetConfig};
use super::supervisor::Output;
use crate::arguments::DevOptions;

pub(crate) const CLUSTER: &str = "dev";
/// The same limit as for a BrokerCluster.
pub(super) const MAX_REPLICAS: u8 = 9;
const BROKER: &str = "understudy-broker";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("--replicas is {0}; it must be between 1 and {MAX_REPLICAS}")]
    Replicas(u8),
    #[error("--min-in-sync is {min}; it must be between 1 and the number of replicas, {replicas}")]
    MinInSync { min: u8, replicas: u8 },
    #[error(transparent)]
    Port(#[from] PortError),
    #[error(transparent)]
    Group(#[from] LayoutError),
    #[error("cannot use {}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{} is in use by another `understudy dev` or container; stop it, or choose another --dir or volume", .0.display())]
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
    /// `None` outside a group.
    pub(super) layout: Option<Layout>,
    /// The sets after the first, whose directories are inside the first's.
    pub(super) others: Vec<SetConfig>,
    /// The only cluster, or the first set of a group.
    pub(crate) first: SetConfig,
    pub(super) gateway: Option<SocketAddr>,
    /// The management port, already bound.
    pub(super) management: TcpListener,
}

/// The addresses of all sets' brokers, in the order of the sets.
struct Allocation {
    brokers: Vec<BrokerAddresses>,
    gateway: Option<SocketAddr>,
    /// One for each broker, or none.
    standby: Vec<SocketAddr>,
    /// One for each broker, or none.
    group: Vec<SocketAddr>,
}

impl Config {
    pub(crate) fn sets(&self) -> impl Iterator<Item = &SetConfig> {
        self.others.iter().chain([&self.first])
    }

    pub(crate) fn is_group(&self) -> bool {
        self.layout.is_some()
    }

    /// Makes a new group the continuation of a restored one.
    pub(crate) fn adopt_group_id(&mut self, id: &str) -> Result<(), LayoutError> {
        self.layout.as_mut().map_or(Ok(()), |layout| layout.adopt_id(self.first.dir.path(), id))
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
        let layout = Layout::plan(dir.path(), &options.group)?;
        // The first set keeps the names of a standalone cluster, so that one can join with its data.
        let other_sets = layout.iter().flat_map(|layout| layout.sets().skip(1));
        let clusters = Vec::from_iter([CLUSTER.to_owned()].into_iter().chain(other_sets));
        let names = clusters.iter().flat_map(|cluster| (0..replicas).map(move |n| format!("{cluster}-{n}")));
        let names = Vec::from_iter(names);
        // Bound first, so that it is not among the free ports picked below.
        let is_amqp = |port| is_chosen_for_amqp(options, names.len(), port);
        let management = ports::management_listener(options.management_port, is_amqp)?;
        let all = allocate(options, &names, layout.is_some())?;

        let (root, amqps_dir, group_tls) = (dir.path().to_path_buf(), dir.amqps(), dir.group_tls());
        let set = |index: usize, dir, name: Option<String>| {
            let own = index * usize::from(replicas)..(index + 1) * usize::from(replicas);
            let part = |addresses: &[SocketAddr]| addresses.get(own.clone()).unwrap_or_default().to_vec();
            SetConfig {
                dir,
                cluster: clusters[index].clone(),
                member: name.map(|set| Member { set, addresses: part(&all.group), tls_dir: group_tls.clone() }),
                program: program.clone(),
                broker_arguments: options.broker_arguments.clone(),
                brokers: all.brokers[own.clone()].to_vec(),
                memory_sharers: names.len(),
                amqps_dir: amqps_dir.clone(),
                min_in_sync: min,
                durability: options.durability,
                confirm_transient_from_memory: options.confirm_transient_from_memory,
                timings: Timings::default(),
                output: if options.verbose { Output::LogAndConsole } else { Output::Log },
                exposure: Exposure::Loopback,
                standby_ports: part(&all.standby),
                source: options.recovery.replica_of.clone().zip(options.recovery.source_tls_dir.clone()),
                standby_filter: standby_filter(options),
            }
        };
        let first = set(0, dir, layout.as_ref().and_then(|layout| layout.sets().next()));
        let mut others = Vec::new();
        for (index, name) in clusters.iter().enumerate().skip(1) {
            others.push(set(index, Directory::given(&group::set_dir(&root, name))?, Some(name.clone())));
        }
        Ok(Self { layout, others, first, gateway: all.gateway, management })
    }
}

fn standby_filter(options: &DevOptions) -> Vec<String> {
    [("queues", &options.recovery.replica_queues), ("vhosts", &options.recovery.replica_vhosts)]
        .into_iter()
        .filter_map(|(flag, pattern)| Some(format!("--replica-{flag}={}", pattern.as_ref()?)))
        .collect()
}

fn allocate(options: &DevOptions, names: &[String], is_group: bool) -> Result<Allocation, PortError> {
    let (brokers, gateway) = loop {
        let brokers = allocate_addresses(names, options.amqp_port, options.tls)?;
        let Some(port) = options.gateway_port else { break (brokers, None) };
        let gateway = loopback(ports::gateway_port(port)?);
        let is_amqp = |broker: &BrokerAddresses| broker.amqp == gateway && options.amqp_port != 0;
        let is_amqps = |broker: &BrokerAddresses| broker.amqps == Some(gateway) && options.tls != Some(0);
        if port != 0 && brokers.iter().any(|broker| is_amqp(broker) || is_amqps(broker)) {
            return Err(PortError::GatewayOverlap(port));
        }
        // Any other overlap is with a port that was picked at random.
        if !brokers.iter().flat_map(addresses).any(|address| address == gateway) {
            break (brokers, Some(gateway));
        }
    };
    let mut used: Vec<_> = brokers.iter().flat_map(addresses).chain(gateway).map(|address| address.port()).collect();
    let mut further = |first: Option<u16>| {
        let found = first.map(|first| ports::further_ports(first, names.len(), &used)).transpose()?.unwrap_or_default();
        used.extend(&found);
        Ok(found.into_iter().map(loopback).collect())
    };
    let standby = further(options.recovery.standby_port)?;
    let group = further(is_group.then_some(0))?;
    Ok(Allocation { brokers, gateway, standby, group })
}

fn addresses(broker: &BrokerAddresses) -> impl Iterator<Item = SocketAddr> {
    [broker.amqp, broker.grpc, broker.http, broker.management].into_iter().chain(broker.amqps)
}

fn is_chosen_for_amqp(options: &DevOptions, brokers: usize, port: u16) -> bool {
    let blocks = [(Some(options.amqp_port), brokers), (options.tls, brokers), (options.gateway_port, 1)];
    blocks.into_iter().any(|(first, count)| {
        first
            .filter(|first| *first != 0)
            .and_then(|first| port.checked_sub(first))
            .is_some_and(|at| usize::from(at) < count)
    })
}

fn allocate_addresses(names: &[String], amqp_port: u16, tls: Option<u16>) -> Result<Vec<BrokerAddresses>, PortError> {
    let amqp = ports::amqp_ports(amqp_port, names)?;
    let amqps = match tls {
        None => Vec::new(),
        Some(first) => ports::amqps_ports(first, names, &amqp)?,
    };
    // Take one block, so that no port is picked twice, and retry if it overlaps the AMQP ports.
    let others = loop {
        let others = ports::free_ports(u16::try_from(3 * names.len()).unwrap_or(u16::MAX))?;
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

pub(super) fn find_broker() -> Option<PathBuf> {
    let beside = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join(BROKER)));
    let on_path = std::env::var_os("PATH").map(|path| std::env::split_paths(&path).collect::<Vec<_>>());
    let on_path = on_path.into_iter().flatten().map(|dir| dir.join(BROKER));
    beside.into_iter().chain(on_path).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::{DevGroupOptions, Durability};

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
            group: Default::default(),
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
        assert!(!is_chosen_for_amqp(&DevOptions { amqp_port: 20_000, ..options() }, 3, 20_003));
    }

    #[test]
    fn the_management_listener_is_set_by_a_variable_that_earlier_releases_ignore() {
        let config = Config::try_from(&options()).unwrap();
        for (broker, launch) in config.first.brokers.iter().zip(config.first.launches()) {
            assert!(launch.environment.contains(&("UNDERSTUDY_MANAGEMENT_LISTEN", broker.management.to_string())));
            assert!(!launch.arguments.iter().any(|argument| argument.starts_with("--management")));
        }
    }

    #[test]
    fn brokers_confirm_from_memory_only_on_request() {
        for enabled in [false, true] {
            let config = Config::try_from(&DevOptions { confirm_transient_from_memory: enabled, ..options() }).unwrap();
            let launch = config.first.launches().into_iter().next().unwrap();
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
        assert_eq!((config.first.brokers.len(), config.first.min_in_sync), (1, 1));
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
            .first
            .brokers
            .iter()
            .flat_map(|broker| [broker.amqp, broker.grpc, broker.http, broker.management])
            .collect();
        assert_eq!(ports.len(), 36);
    }

    #[test]
    fn the_sets_of_a_group_have_their_own_names_and_the_following_ports() {
        let group = DevGroupOptions { sets: Some(2), ..Default::default() };
        let config = Config::try_from(&DevOptions { replicas: 2, group, ..options() }).unwrap();
        let brokers = Vec::from_iter(config.first.brokers.iter().chain(&config.others[0].brokers));
        let names = Vec::from_iter(brokers.iter().map(|broker| broker.name.as_str()));
        assert_eq!(names, ["dev-0", "dev-1", "set-1-0", "set-1-1"]);
        assert!(brokers.windows(2).all(|pair| pair[1].amqp.port() == pair[0].amqp.port() + 1));
        assert_eq!(config.others[0].dir.path(), config.first.dir.path().canonicalize().unwrap().join("sets/set-1"));
        assert!(config.first.launches()[1].arguments.contains(&"--group-set=set-0".to_owned()));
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
        let path = temporary.first.dir.path().to_path_buf();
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
        let ports: std::collections::BTreeSet<_> = config
            .first
            .brokers
            .iter()
            .flat_map(|broker| [Some(broker.amqp), broker.amqps, Some(broker.grpc)])
            .collect();
        assert_eq!(ports.len(), 9);
        for (broker, launch) in config.first.brokers.iter().zip(config.first.launches()) {
            assert!(launch.arguments.contains(&format!("--amqps-listen={}", broker.amqps.unwrap())));
        }
        let taken = config.first.brokers[0].amqp.port();
        let both = DevOptions { amqp_port: taken, tls: Some(taken), ..options() };
        assert!(refused(&both).contains("--tls"), "{}", refused(&both));
    }

    #[test]
    fn each_broker_gets_the_addresses_of_all_peers() {
        let given = DevOptions { broker_arguments: vec!["--resume-records=7".into()], ..options() };
        let config = Config::try_from(&given).unwrap();
        let launch = &config.first.launches()[1];
        let value = |flag: &str| {
            launch.arguments.iter().find_map(|argument| argument.strip_prefix(flag)?.strip_prefix('=')).unwrap()
        };
        assert_eq!(value("--name"), "dev-1");
        assert_eq!(value("--min-in-sync"), "2");
        assert_eq!(value("--memory-sharers"), "3");
        assert_eq!(value("--grpc-listen"), config.first.brokers[1].grpc.to_string());
        let peers: Vec<_> =
            config.first.brokers.iter().map(|broker| format!("{}={}", broker.name, broker.grpc)).collect();
        assert_eq!(value("--peers"), peers.join(","));
        assert!(value("--lease").starts_with("local:/"));
        assert!(launch.arguments.iter().any(|argument| argument == "--open-guest"));
        assert!(launch.arguments.iter().any(|argument| argument == "--exit-with-parent"));
        assert_eq!(launch.arguments.last().map(String::as_str), Some("--resume-records=7"));
    }
}
