//! The settings of one local cluster, alone or as a set of a group, and the command lines of its brokers.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use time::OffsetDateTime;
use understudy_election::Timings;
use understudy_proto::launch::{self, Flags, LeaseStore, Peers, Size};

use super::cluster_file::{BrokerEntry, ClusterFile};
use super::directory::Directory;
use super::elector::BrokerAddresses;
use super::pki::{self, PkiError};
use super::supervisor::{Launch, Output};
use crate::arguments::Durability;

#[derive(Debug)]
pub(crate) struct SetConfig {
    pub(super) dir: Directory,
    /// The cluster's name, with which its brokers' names start.
    pub(super) cluster: String,
    /// `None` outside a group.
    pub(super) member: Option<Member>,
    pub(super) program: PathBuf,
    /// Appended to every broker's generated arguments.
    pub(super) broker_arguments: Vec<String>,
    pub(super) brokers: Vec<BrokerAddresses>,
    /// The number of brokers in all sets.
    pub(super) memory_sharers: usize,
    /// The certificates for AMQP over TLS, which all sets share.
    pub(super) amqps_dir: PathBuf,
    pub(super) min_in_sync: u8,
    pub(super) durability: Durability,
    pub(super) confirm_transient_from_memory: bool,
    pub(super) timings: Timings,
    pub(super) output: Output,
    pub(super) exposure: Exposure,
    /// One for each broker, or none.
    pub(super) standby_ports: Vec<SocketAddr>,
    /// The addresses and the certificate directory of the cluster to follow.
    pub(super) source: Option<(String, PathBuf)>,
    /// The broker flags that choose a standby's queues.
    pub(super) standby_filter: Vec<String>,
}

/// Who can reach the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exposure {
    /// Only this machine, so the built-in user `guest` is allowed.
    Loopback,
    /// Other hosts, at addresses that the brokers do not know. Only stored users are allowed.
    Network { has_plaintext: bool },
}

/// A cluster's place in its group.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) set: String,
    /// The group port of each broker.
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) tls_dir: PathBuf,
}

impl SetConfig {
    pub(crate) fn dir(&self) -> &Directory {
        &self.dir
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.cluster
    }

    pub(crate) fn name_in_group(&self) -> Option<&str> {
        self.member.as_ref().map(|member| member.set.as_str())
    }

    /// The data directory of the broker that is restored, or that runs as a standby.
    pub(crate) fn first_store(&self) -> PathBuf {
        self.dir.data(&self.brokers[0].name)
    }

    pub(crate) fn ensure_certificates(&self, now: OffsetDateTime) -> Result<(), PkiError> {
        pki::ensure(&self.dir.tls(), pki::Use::Peers, now)?;
        if self.brokers.iter().any(|broker| broker.amqps.is_some()) {
            pki::ensure(&self.amqps_dir, pki::Use::Clients, now)?;
        }
        if !self.standby_ports.is_empty() {
            pki::ensure(&self.dir.standby_tls(), pki::Use::Peers, now)?;
        }
        if let Some(member) = &self.member {
            pki::ensure(&member.tls_dir, pki::Use::Peers, now)?;
        }
        Ok(())
    }

    /// `None` without `--replica-of`.
    pub(crate) fn standby_launch(&self) -> Option<Launch> {
        let (addresses, tls_dir) = self.source.as_ref()?;
        let mut launch = self.launch(&self.brokers[0]);
        launch.arguments.extend(launch::replica_of(addresses, tls_dir));
        launch.arguments.extend(self.standby_filter.clone());
        Some(launch)
    }

    pub(crate) fn launches(&self) -> Vec<Launch> {
        self.brokers.iter().map(|broker| self.launch(broker)).collect()
    }

    fn launch(&self, broker: &BrokerAddresses) -> Launch {
        let flags: Flags<'_> = Flags {
            name: broker.name.as_str(),
            cluster: &self.cluster,
            data_dir: &self.dir.data(&broker.name),
            amqp: Some(broker.amqp).filter(|_| self.exposure != Exposure::Network { has_plaintext: false }),
            grpc: broker.grpc,
            http: broker.http,
            peers: Peers::Listed(self.brokers.iter().map(|peer| (peer.name.to_string(), peer.grpc)).collect()),
            size: Size::Fixed { replicas: self.brokers.len(), min_in_sync: self.min_in_sync.into() },
            durability: Some(self.durability.as_argument()),
            lease: LeaseStore::Local(&self.dir.lease()),
            lease_duration: self.timings.lease_duration,
            backup_timeout: self.timings.backup_timeout,
            stall_timeout: Some(self.timings.stall_timeout),
            tls_dir: &self.dir.tls(),
            users_file: (self.exposure != Exposure::Loopback).then_some(Path::new("/dev/null")),
        };
        let mut arguments: Vec<String> = flags.arguments();
        arguments.extend([format!("--memory-sharers={}", self.memory_sharers), "--exit-with-parent".into()]);
        arguments.extend(self.confirm_transient_from_memory.then(|| "--confirm-transient-from-memory".into()));
        if let Some(listen) = broker.amqps {
            arguments.extend(launch::amqps(listen, &self.amqps_dir));
            arguments.push(format!("--amqps-client-ca={}", self.amqps_dir.join("ca.crt").display()));
        }
        let own = |addresses: &[SocketAddr]| {
            self.brokers.iter().zip(addresses).find(|(other, _)| other.name == broker.name).map(|(_, listen)| *listen)
        };
        if let Some(listen) = own(&self.standby_ports) {
            arguments.extend(launch::standby_access(listen, &self.dir.standby_tls()));
        }
        if let Some(Member { set, addresses, tls_dir }) = &self.member
            && let Some(listen) = own(addresses)
        {
            arguments.extend(launch::group_member(set, listen, tls_dir));
        }
        arguments.extend_from_slice(&self.broker_arguments);
        Launch {
            name: broker.name.clone(),
            program: self.program.clone(),
            arguments,
            environment: self.environment(broker),
            log: self.dir.log(&broker.name),
            output: self.output,
        }
    }

    fn environment(&self, broker: &BrokerAddresses) -> Vec<(&'static str, String)> {
        let list = |address: fn(&BrokerAddresses) -> Option<SocketAddr>| {
            let entries = self.brokers.iter().map(|broker| Some(format!("{}={}", broker.name, address(broker)?)));
            let known = entries.collect::<Option<Vec<_>>>().filter(|_| self.exposure == Exposure::Loopback);
            known.map_or("none".to_owned(), |entries| entries.join(","))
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
            cluster: self.cluster.clone(),
            set: self.member.as_ref().map(|member| member.set.clone()),
            min_in_sync: self.min_in_sync,
            durability: self.durability.as_argument().into(),
            tls_dir: self.dir.tls(),
            lease_dir: self.dir.lease(),
            brokers: self.brokers.iter().map(entry).collect(),
        }
    }
}
