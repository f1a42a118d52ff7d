//! The flags with which the operator, the command line and the tests start a broker.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// What every broker is told. A change to the order of the flags would restart the pods of every cluster.
#[derive(Debug)]
pub struct Flags<'a> {
    pub name: &'a str,
    pub cluster: &'a str,
    pub data_dir: &'a Path,
    /// `None` serves no unencrypted AMQP.
    pub amqp: Option<SocketAddr>,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub peers: Peers,
    pub size: Size<'a>,
    /// `None` leaves the broker's default, as for `stall_timeout`.
    pub durability: Option<&'a str>,
    pub lease: LeaseStore<'a>,
    pub lease_duration: Duration,
    pub backup_timeout: Duration,
    pub stall_timeout: Option<Duration>,
    pub tls_dir: &'a Path,
    /// `None` admits the user `guest`.
    pub users_file: Option<&'a Path>,
}

#[derive(Debug)]
pub enum Peers {
    /// The name and the gRPC address of each replica.
    Listed(Vec<(String, SocketAddr)>),
    /// An address in which `{name}` stands for a replica's name.
    Pattern(String),
}

#[derive(Debug)]
pub enum Size<'a> {
    Fixed {
        replicas: usize,
        min_in_sync: usize,
    },
    /// The broker follows changes of this settings file.
    File(&'a Path),
}

#[derive(Debug)]
pub enum LeaseStore<'a> {
    Local(&'a Path),
    Kubernetes { namespace: &'a str, name: &'a str },
}

impl Flags<'_> {
    pub fn arguments(self) -> Vec<String> {
        let mut all: Vec<String> = vec![
            format!("--name={}", self.name),
            format!("--cluster={}", self.cluster),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--amqp-listen={}", self.amqp.map_or("none".to_owned(), |address| address.to_string())),
            format!("--grpc-listen={}", self.grpc),
            format!("--http-listen={}", self.http),
        ];
        all.push(match self.peers {
            Peers::Listed(peers) => {
                let peers: Vec<String> = peers.iter().map(|(name, address)| format!("{name}={address}")).collect();
                format!("--peers={}", peers.join(","))
            }
            Peers::Pattern(pattern) => format!("--peer-pattern={pattern}"),
        });
        match self.size {
            Size::Fixed { replicas, min_in_sync } => {
                all.extend([format!("--replicas={replicas}"), format!("--min-in-sync={min_in_sync}")]);
            }
            Size::File(file) => all.push(format!("--settings-file={}", file.display())),
        }
        all.extend(self.durability.map(|durability| format!("--durability={durability}")));
        all.push(match self.lease {
            LeaseStore::Local(file) => format!("--lease=local:{}", file.display()),
            LeaseStore::Kubernetes { namespace, name } => format!("--lease=kubernetes:{namespace}/{name}"),
        });
        all.push(format!("--lease-duration-ms={}", self.lease_duration.as_millis()));
        all.push(format!("--backup-timeout-ms={}", self.backup_timeout.as_millis()));
        all.extend(self.stall_timeout.map(|timeout| format!("--stall-timeout-ms={}", timeout.as_millis())));
        all.push(format!("--tls-dir={}", self.tls_dir.display()));
        all.push(self.users_file.map_or("--open-guest".to_owned(), |file| format!("--users-file={}", file.display())));
        all
    }
}

/// Serves AMQP over TLS, with `tls.crt` and `tls.key` in `tls_dir`.
pub fn amqps(listen: SocketAddr, tls_dir: &Path) -> [String; 3] {
    [
        format!("--amqps-listen={listen}"),
        format!("--amqps-cert={}", tls_dir.join("tls.crt").display()),
        format!("--amqps-key={}", tls_dir.join("tls.key").display()),
    ]
}

/// Accepts standbys.
pub fn standby_access(listen: SocketAddr, tls_dir: &Path) -> [String; 2] {
    [format!("--standby-listen={listen}"), format!("--standby-tls-dir={}", tls_dir.display())]
}

/// Follows the cluster that accepts standbys at `addresses`, which are separated by commas.
pub fn replica_of(addresses: &str, tls_dir: &Path) -> [String; 2] {
    [format!("--replica-of={addresses}"), format!("--source-tls-dir={}", tls_dir.display())]
}

/// Makes the cluster a set of a group.
pub fn group_member(set: &str, listen: SocketAddr, tls_dir: &Path) -> [String; 3] {
    [format!("--group-set={set}"), format!("--group-listen={listen}"), format!("--group-tls-dir={}", tls_dir.display())]
}
