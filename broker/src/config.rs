//! The command line, and the [`Config`] it must make sense as. Nothing else reads an argument or the environment.

mod clients;
#[cfg(test)]
mod reference;
mod settings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use understudy_core::AutoDeleteGrace;
use understudy_node::{NodeConfig, Settings};
use understudy_record::{ReplicaName, Replicate};

use crate::logging::LogFormat;
use clients::ClientArguments;
pub(crate) use clients::{ClientCertificates, ClientTls, Clients, LoginFrom, Mechanism, TlsVersion};
pub(crate) use settings::{SettingsError, SettingsFile};

/// Of the memory limit, for bodies: the rest is for the index, buffers, and what is on its way.
const DEFAULT_BUDGET_PERCENT: u8 = 40;

/// Below it the broker's own code would take all there is.
const MIN_MEMORY_WATERMARK: u8 = 10;

/// A cluster has nine replicas at most.
const MOST_CATCH_UPS: usize = 8;

/// For each catch-up that may run, in bytes a second: the parts of it that wait for their turn are through within seconds.
const LEAST_BANDWIDTH: u64 = 1 << 20;

/// Run one replica of a hot-standby AMQP 0-9-1 broker cluster.
#[derive(Debug, Parser)]
#[command(name = "understudy-broker", version)]
#[command(after_help = "To check a data directory for damage, run: understudy-broker inspect DIR")]
pub struct Arguments {
    /// Name of this replica. In Kubernetes, this is the pod name.
    #[arg(long, env = "UNDERSTUDY_NAME")]
    name: String,
    /// Name of the cluster. It must be the same on every replica.
    #[arg(long, env = "UNDERSTUDY_CLUSTER")]
    cluster: String,
    /// Directory for the log and checkpoints. It is created if it does not exist.
    #[arg(long, default_value = "/var/lib/understudy")]
    data_dir: PathBuf,
    /// Address to listen on for gRPC from other replicas, the operator and the command line, with mutual TLS.
    #[arg(long, default_value = "0.0.0.0:7672")]
    grpc_listen: SocketAddr,
    /// Address to listen on for HTTP health checks (/livez, /readyz, /startupz) and /metrics.
    #[arg(long, default_value = "0.0.0.0:15692")]
    http_listen: SocketAddr,
    /// gRPC addresses of all replicas, including this one, as comma-separated NAME=HOST:PORT entries. Either this flag
    /// or --peer-pattern is required.
    #[arg(long, conflicts_with = "peer_pattern")]
    peers: Option<String>,
    /// Template for a replica's gRPC address, such as {name}.orders-nodes.shop.svc:7672. Replicas must be named
    /// CLUSTER-0, CLUSTER-1 and so on.
    #[arg(long)]
    peer_pattern: Option<String>,
    /// Number of replicas in the cluster, including the primary.
    #[arg(long, default_value_t = 3)]
    replicas: usize,
    /// Minimum number of in-sync replicas, including the primary, needed to confirm a message.
    #[arg(long, default_value_t = 2)]
    min_in_sync: usize,
    /// When a persistent message is confirmed.
    #[arg(long, value_enum, default_value_t = Durability::Fsync)]
    durability: Durability,
    /// File of settings that are reloaded without a restart. Its lines replicas=N, min-in-sync=N and
    /// consumer-timeout-ms=N override the flags of the same names.
    #[arg(long, value_name = "FILE")]
    settings_file: Option<PathBuf>,
    /// Location of the Lease that records the primary and the in-sync set: kubernetes:NAMESPACE/NAME or
    /// local:DIRECTORY.
    #[arg(long)]
    lease: String,
    /// Milliseconds without a Lease renewal after which the backups elect a new primary without the operator.
    #[arg(long, default_value_t = 10_000)]
    lease_duration_ms: u64,
    /// Milliseconds without a response after which a primary or backup is considered lost. This is also the longest
    /// that confirms wait for an unresponsive backup.
    #[arg(long, default_value_t = 2000)]
    backup_timeout_ms: u64,
    /// Milliseconds without progress in writing its log after which the primary is replaced. This is also the
    /// accumulated delay at which a backup counts as slow.
    #[arg(long, default_value_t = 10_000)]
    stall_timeout_ms: u64,
    /// Directory with ca.crt, tls.crt and tls.key for mutual TLS between the replicas and the operator.
    #[arg(long, default_value = "/etc/understudy/tls")]
    tls_dir: PathBuf,
    /// File of users with full access to every virtual host, one NAME:HASH per line, with Argon2id hashes in PHC
    /// format. Required unless --open-guest is set. Create other users with `understudy user`.
    #[arg(long, required_unless_present = "open_guest")]
    users_file: Option<PathBuf>,
    /// Allow the user guest, with the password guest and full access, until `understudy user` or an import changes it.
    /// Requires AMQP listeners on loopback addresses. Ignored with --users-file.
    #[arg(long)]
    open_guest: bool,
    /// How this broker handles client connections while it is a backup.
    #[arg(long, value_enum, default_value_t = BackupConnections::Relay)]
    backup_connections: BackupConnections,
    /// Replication mode of queues and exchanges declared without x-understudy-replicate.
    #[arg(long, value_enum, default_value_t = ReplicateDefault::All)]
    replicate: ReplicateDefault,
    /// Maximum size of a message body in bytes.
    #[arg(long, default_value_t = 128 << 20)]
    max_message_size: u64,
    /// Bytes of message bodies to keep in memory. Other bodies stay on disk. Default: 40% of the memory limit, or half
    /// of --memory-watermark if that is lower.
    #[arg(long, value_name = "BYTES")]
    memory_budget: Option<u64>,
    /// Memory limit in bytes, from which the budget and the watermark are calculated. Default: the container's limit,
    /// or else the machine's memory.
    #[arg(long, value_name = "BYTES")]
    memory_limit: Option<u64>,
    /// Number of brokers that share the detected memory limit equally. Ignored with --memory-limit.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    memory_sharers: u64,
    /// Block publishers above this percentage of the memory limit, from 10 to 100. Unblock them 5 percentage points
    /// lower.
    #[arg(long, value_name = "PERCENT", default_value_t = 80)]
    memory_watermark: u8,
    /// Block publishers while the data volume has fewer free bytes than this. Unblock them at 20% above this value. 0
    /// disables the disk alarm. Default: 10% of the volume, at least 64 MiB and at most 2 GiB.
    #[arg(long, value_name = "BYTES")]
    disk_free_watermark: Option<u64>,
    /// Size of one log segment file in bytes. Disk space is reclaimed in whole segments.
    #[arg(long, value_name = "BYTES", default_value_t = 64 << 20)]
    segment_bytes: u64,
    /// Bytes of log written between checkpoints. A smaller value shortens restarts and uses less disk space, but causes
    /// more background I/O.
    #[arg(long, value_name = "BYTES", default_value_t = 64 << 20)]
    checkpoint_bytes: u64,
    /// Maximum write rate of checkpoints and compaction in bytes per second.
    #[arg(long, value_name = "BYTES", default_value_t = 64 << 20)]
    checkpoint_rate: u64,
    /// Lag, in log records, above which a backup resyncs from a snapshot instead of replaying the log. The lag must
    /// also exceed twice the number of queued messages.
    #[arg(long, default_value_t = 50_000)]
    resume_records: u64,
    /// Milliseconds that a delivery may stay unacknowledged before its channel is closed with reply code 406. A queue's
    /// own consumer timeout takes precedence. 0 disables the timeout.
    #[arg(long, value_name = "MS", default_value_t = 30 * 60 * 1000)]
    consumer_timeout_ms: u64,
    /// After a change of primary, delete an auto-delete queue with its messages if no consumer returns within this many
    /// milliseconds. 0 keeps the queue until a consumer has come and gone.
    #[arg(long, value_name = "MS", default_value_t = AutoDeleteGrace::DEFAULT.named.as_millis() as u64)]
    auto_delete_grace_ms: u64,
    /// After a change of primary, delete a server-named auto-delete queue with its messages if no consumer returns within this
    /// many milliseconds. 0 keeps the queue until a consumer has come and gone.
    #[arg(long, value_name = "MS", default_value_t = AutoDeleteGrace::DEFAULT.server_named.as_millis() as u64)]
    server_named_grace_ms: u64,
    /// Tell clients that the product is Understudy, with its own version. By default they see RabbitMQ 3.13.7, because some
    /// clients, such as Celery and NServiceBus, choose features by that name.
    #[arg(long)]
    announce_own_product: bool,
    /// Milliseconds for one scrub pass, in which each backup compares its whole state with the primary's. 0 disables
    /// scrubbing.
    #[arg(long, value_name = "MS", default_value_t = 600_000)]
    scrub_interval_ms: u64,
    /// Serve even if this replica has diverged from its last primary. Use only when all replicas have diverged and you
    /// have chosen which to trust.
    #[arg(long)]
    accept_differences: bool,
    /// Maximum total rate at which the primary sends catch-up data to backups, in bytes per second. Newly published
    /// messages do not count. Must be at least 1 MiB times --max-catch-ups, or 0 for no limit.
    #[arg(long, value_name = "BYTES_PER_SECOND", default_value_t = 0)]
    catch_up_bandwidth: u64,
    /// Maximum number of backups that resync from a snapshot at the same time, from 1 to 8. Others wait.
    #[arg(long, value_name = "N", default_value_t = 1)]
    max_catch_ups: usize,
    /// How a lost primary is replaced when no operator does it.
    #[arg(long, value_enum, default_value_t = Promotion::Automatic)]
    promotion: Promotion,
    /// Exit when the parent process exits.
    #[arg(long)]
    exit_with_parent: bool,
    /// Format of the log on standard error. The environment variable RUST_LOG sets the log level.
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    /// The IP address at which clients and the other replicas reach this replica.
    #[arg(long, env = "POD_IP", hide = true)]
    pod_ip: Option<String>,
    /// Name of the Kubernetes node that runs this replica.
    #[arg(long, env = "NODE_NAME", hide = true)]
    node_name: Option<String>,
    /// Mixed into generated names, which also have a secret random part. Default: random.
    #[arg(long, hide = true)]
    seed: Option<u64>,
    #[command(flatten)]
    clients: ClientArguments,
}

impl Arguments {
    /// Available before validation, so that configuration errors are logged in this format too.
    pub fn log_format(&self) -> LogFormat {
        self.log_format
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Durability {
    /// Once it is on the disk of every in-sync replica.
    Fsync,
    /// Once it is in the memory of every in-sync replica. Confirmed messages can be lost if all of them crash together.
    Replicated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Promotion {
    /// The in-sync backups elect a new primary.
    Automatic,
    /// The cluster is unavailable until an administrator chooses a primary.
    Manual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BackupConnections {
    /// Proxy them to the primary.
    Relay,
    /// Close them with a message that names the primary.
    Refuse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReplicateDefault {
    /// Replicate definitions and messages.
    All,
    /// Replicate only definitions. A change of primary loses the messages, even if confirmed.
    Configuration,
    /// Replicate nothing. A change of primary loses the definitions and the messages, even if confirmed.
    None,
}

impl From<ReplicateDefault> for Replicate {
    fn from(given: ReplicateDefault) -> Self {
        match given {
            ReplicateDefault::All => Self::All,
            ReplicateDefault::Configuration => Self::Configuration,
            ReplicateDefault::None => Self::Nothing,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Config {
    pub name: ReplicaName,
    pub cluster: String,
    pub data_dir: PathBuf,
    pub clients: Clients,
    pub grpc_listen: SocketAddr,
    pub http_listen: SocketAddr,
    pub peers: Peers,
    /// By the command line and, if there is one, the file beside it, as they were at the start.
    pub settings: Settings,
    pub settings_file: Option<SettingsFile>,
    pub durability: Durability,
    pub lease: LeasePlace,
    pub lease_duration: Duration,
    pub backup_timeout: Duration,
    pub stall_timeout: Duration,
    pub tls_dir: PathBuf,
    pub users: Users,
    pub backup_connections: BackupConnections,
    /// Of queues and exchanges whose declares do not say.
    pub replicate: Replicate,
    pub max_message_size: u64,
    /// Bytes of message bodies kept in memory.
    pub memory_budget: u64,
    /// Bytes of one file of the log.
    pub segment_bytes: u64,
    /// Bytes of log between two checkpoints.
    pub checkpoint_bytes: u64,
    /// Bytes a second that checkpoints may write.
    pub checkpoint_rate: u64,
    /// Bytes of memory that this process may use.
    pub memory_limit: u64,
    /// Hundredths of `memory_limit` above which publishers must wait.
    pub memory_watermark: u8,
    /// Free bytes on the volume below which publishers must wait; 0: never; `None`: by the volume's size.
    pub disk_free_watermark: Option<u64>,
    pub resume_records: u64,
    /// Clients see the product Understudy instead of RabbitMQ.
    pub announce_own_product: bool,
    /// What one pass of comparing the replicas' states takes; zero: there is none.
    pub scrub_interval: Duration,
    /// A state that is not what the last primary had counts all the same.
    pub accept_differences: bool,
    /// Bytes a second for all catch-ups together; `None`: no limit.
    pub catch_up_bandwidth: Option<NonZeroU64>,
    pub max_catch_ups: usize,
    pub promotion: Promotion,
    pub exit_with_parent: bool,
    pub seed: u64,
    pub(crate) auto_delete_grace: AutoDeleteGrace,
    /// The gRPC address that this replica gives to the others, if it knows its IP address.
    pub(crate) own_address: Option<SocketAddr>,
}

/// Where a replica's gRPC port is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peers {
    Listed(BTreeMap<ReplicaName, String>),
    /// `{name}` stands for the replica's name; replica names are the cluster's with `-0`, `-1`, ….
    Pattern(String),
}

impl Peers {
    /// All replicas of the cluster; `count` of them where they are not listed.
    fn replicas(&self, cluster: &str, count: usize) -> Vec<ReplicaName> {
        match self {
            Self::Listed(list) => list.keys().cloned().collect(),
            Self::Pattern(_) => (0..count).map(|place| ReplicaName::new(&format!("{cluster}-{place}"))).collect(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeasePlace {
    Kubernetes { namespace: String, name: String, pod_ip: Option<String>, node: Option<String> },
    Local(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Users {
    File(PathBuf),
    OpenGuest,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("--lease is {0:?}; give kubernetes:NAMESPACE/NAME or local:DIRECTORY")]
    Lease(String),
    #[error("--peers has {0:?}; give name=host:port, separated by commas")]
    Peer(String),
    #[error("give --peers or --peer-pattern, so that this replica finds the others")]
    NoPeers,
    #[error("--peer-pattern {0:?} has no {{name}} in it")]
    Pattern(String),
    #[error("--peers does not list this replica, {0}")]
    NotListed(ReplicaName),
    #[error("--min-in-sync is {min_in_sync}; it must be between 1 and --replicas, which is {replicas}")]
    MinInSync { min_in_sync: usize, replicas: usize },
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(
        "--open-guest takes guest/guest from anyone who can connect, so clients' addresses must be a loopback address, not {0}"
    )]
    GuestBeyondLoopback(SocketAddr),
    #[error("--{option} is {value} ms; it must be between {min} and {max}")]
    Time { option: &'static str, value: u64, min: u64, max: u64 },
    #[error("--amqp-listen is none and there is no --amqps-listen: no client could come in")]
    NoListener,
    #[error(
        "nobody could log in at --{option}: none of the --sasl-mechanisms is left for it; see --sasl-tls-only and --amqps-client-ca, or turn it off"
    )]
    NoMechanism { option: &'static str },
    #[error("--max-connections is {value}; it must be between 1 and {max}")]
    MaxConnections { value: usize, max: usize },
    #[error("--max-message-size is {value}; it must be between 1 and {max} bytes")]
    MessageSize { value: u64, max: usize },
    #[error("--memory-watermark is {0}; it must be between {min} and 100 percent of the memory limit", min = MIN_MEMORY_WATERMARK)]
    MemoryWatermark(u8),
    #[error(
        "--memory-budget is {budget}; it must be below {mark} bytes, the --memory-watermark of the memory limit, or publishers would wait for ever"
    )]
    MemoryBudget { budget: u64, mark: u64 },
    #[error("--max-catch-ups is {0}; it must be between 1 and {MOST_CATCH_UPS}")]
    MaxCatchUps(usize),
    #[error(
        "--catch-up-bandwidth is {given}; it must be 0, for no limit, or at least {least} bytes a second with this --max-catch-ups, or catch-ups would look as if they stood still"
    )]
    Bandwidth { given: u64, least: u64 },
    #[error("the replica's name {0:?} is empty, longer than 253 bytes, or has a slash in it")]
    Name(String),
}

impl TryFrom<Arguments> for Config {
    type Error = ConfigError;

    fn try_from(given: Arguments) -> Result<Self, ConfigError> {
        if given.name.is_empty() || given.name.len() > 253 || given.name.contains(['/', ',']) {
            return Err(ConfigError::Name(given.name));
        }
        let name = ReplicaName::new(&given.name);
        let peers = match (&given.peers, &given.peer_pattern) {
            (Some(list), _) => Peers::Listed(list.split(',').map(parse_peer).collect::<Result<_, _>>()?),
            (None, Some(pattern)) if pattern.contains("{name}") => Peers::Pattern(pattern.clone()),
            (None, Some(pattern)) => return Err(ConfigError::Pattern(pattern.clone())),
            (None, None) => return Err(ConfigError::NoPeers),
        };
        if let Peers::Listed(list) = &peers
            && !list.contains_key(&name)
        {
            return Err(ConfigError::NotListed(name));
        }
        let (min_in_sync, replicas) = (given.min_in_sync, given.replicas);
        if min_in_sync == 0 || min_in_sync > replicas {
            return Err(ConfigError::MinInSync { min_in_sync, replicas });
        }
        let options = Settings {
            replicas: peers.replicas(&given.cluster, replicas),
            min_in_sync,
            consumer_timeout: Duration::from_millis(given.consumer_timeout_ms),
        };
        let settings_file = given.settings_file.map(|path| SettingsFile {
            path,
            cluster: given.cluster.clone(),
            peers: peers.clone(),
            options: options.clone(),
        });
        let settings = match &settings_file {
            Some(file) => file.read()?,
            None => options,
        };
        let own_ip = given.pod_ip.as_deref().and_then(|ip| ip.parse().ok());
        let lease = match given.lease.split_once(':') {
            Some(("local", directory)) if !directory.is_empty() => LeasePlace::Local(directory.into()),
            Some(("kubernetes", place)) => {
                let (namespace, lease) =
                    place.split_once('/').ok_or_else(|| ConfigError::Lease(given.lease.clone()))?;
                LeasePlace::Kubernetes {
                    namespace: namespace.into(),
                    name: lease.into(),
                    pod_ip: given.pod_ip,
                    node: given.node_name,
                }
            }
            _ => return Err(ConfigError::Lease(given.lease)),
        };
        let clients = Clients::try_from(given.clients)?;
        let beyond = clients.addresses().find(|address| !address.ip().is_loopback());
        let users = match (given.users_file, beyond) {
            (Some(file), _) => Users::File(file),
            (None, None) => Users::OpenGuest,
            (None, Some(beyond)) => return Err(ConfigError::GuestBeyondLoopback(beyond)),
        };
        let max = understudy_record::MAX_BODY_BYTES;
        if given.max_message_size == 0 || given.max_message_size > max as u64 {
            return Err(ConfigError::MessageSize { value: given.max_message_size, max });
        }
        let limit =
            given.memory_limit.unwrap_or_else(|| crate::resources::memory_limit() / given.memory_sharers.max(1));
        let memory = Memory::resolve(limit, given.memory_budget, given.memory_watermark)?;
        Ok(Self {
            name,
            cluster: given.cluster,
            data_dir: given.data_dir,
            clients,
            grpc_listen: given.grpc_listen,
            http_listen: given.http_listen,
            peers,
            settings,
            settings_file,
            durability: given.durability,
            lease,
            lease_duration: millis("lease-duration-ms", given.lease_duration_ms)?,
            backup_timeout: millis("backup-timeout-ms", given.backup_timeout_ms)?,
            stall_timeout: millis("stall-timeout-ms", given.stall_timeout_ms)?,
            tls_dir: given.tls_dir,
            users,
            backup_connections: given.backup_connections,
            replicate: given.replicate.into(),
            max_message_size: given.max_message_size,
            memory_budget: memory.budget,
            segment_bytes: given.segment_bytes,
            checkpoint_bytes: given.checkpoint_bytes,
            checkpoint_rate: given.checkpoint_rate,
            memory_limit: memory.limit,
            memory_watermark: given.memory_watermark,
            disk_free_watermark: given.disk_free_watermark,
            resume_records: given.resume_records,
            scrub_interval: Duration::from_millis(given.scrub_interval_ms),
            accept_differences: given.accept_differences,
            announce_own_product: given.announce_own_product,
            catch_up_bandwidth: bandwidth(given.catch_up_bandwidth, given.max_catch_ups)?,
            max_catch_ups: given.max_catch_ups,
            promotion: given.promotion,
            exit_with_parent: given.exit_with_parent,
            seed: given.seed.unwrap_or_else(rand::random),
            own_address: own_ip.map(|ip| SocketAddr::new(ip, given.grpc_listen.port())),
            auto_delete_grace: AutoDeleteGrace {
                named: Duration::from_millis(given.auto_delete_grace_ms),
                server_named: Duration::from_millis(given.server_named_grace_ms),
            },
        })
    }
}

impl Config {
    /// Where `replica`'s gRPC port is; `None` if it is not one of the cluster's.
    pub fn address_of(&self, replica: &ReplicaName) -> Option<String> {
        match &self.peers {
            Peers::Listed(list) => list.get(replica).cloned(),
            Peers::Pattern(pattern) => Some(pattern.replace("{name}", replica.as_str())),
        }
    }

    /// Empty outside Kubernetes.
    pub(crate) fn namespace(&self) -> String {
        match &self.lease {
            LeasePlace::Kubernetes { namespace, .. } => namespace.clone(),
            LeasePlace::Local(_) => String::new(),
        }
    }

    /// What the node is told.
    pub(crate) fn node(&self) -> NodeConfig {
        NodeConfig {
            max_catch_ups: self.max_catch_ups,
            settings: self.settings.clone(),
            replicate: self.replicate,
            scrub_interval: self.scrub_interval,
            accept_differences: self.accept_differences,
            seed: self.seed,
            replicated_only: self.replicated_only(),
            lease_duration: self.lease_duration,
            automatic_promotion: self.promotion == Promotion::Automatic,
            backup_timeout: self.backup_timeout,
            stall_timeout: self.stall_timeout,
            resume_records: self.resume_records,
            checkpoint_bytes: self.checkpoint_bytes,
            memory_budget: self.memory_budget,
        }
    }

    pub fn replicated_only(&self) -> bool {
        self.durability == Durability::Replicated
    }
}

/// In bytes.
#[derive(Debug, PartialEq, Eq)]
struct Memory {
    limit: u64,
    budget: u64,
}

impl Memory {
    fn resolve(limit: u64, budget: Option<u64>, watermark: u8) -> Result<Self, ConfigError> {
        if !(MIN_MEMORY_WATERMARK..=100).contains(&watermark) {
            return Err(ConfigError::MemoryWatermark(watermark));
        }
        let share = |percent: u8| u64::try_from(u128::from(limit) * u128::from(percent) / 100).unwrap_or(u64::MAX);
        // A low watermark lowers the budget that nobody has set with it.
        let budget = budget.unwrap_or_else(|| share(DEFAULT_BUDGET_PERCENT.min(watermark / 2)));
        let mark = share(watermark);
        if budget >= mark && budget > 0 {
            return Err(ConfigError::MemoryBudget { budget, mark });
        }
        Ok(Self { limit, budget })
    }
}

/// `None`: no limit.
fn bandwidth(given: u64, catch_ups: usize) -> Result<Option<NonZeroU64>, ConfigError> {
    if !(1..=MOST_CATCH_UPS).contains(&catch_ups) {
        return Err(ConfigError::MaxCatchUps(catch_ups));
    }
    let least = LEAST_BANDWIDTH * catch_ups as u64;
    match NonZeroU64::new(given) {
        Some(limit) if limit.get() < least => Err(ConfigError::Bandwidth { given, least }),
        limit => Ok(limit),
    }
}

fn parse_peer(text: &str) -> Result<(ReplicaName, String), ConfigError> {
    match text.split_once('=') {
        Some((name, address)) if !name.is_empty() && address.contains(':') => {
            Ok((ReplicaName::new(name), address.to_owned()))
        }
        _ => Err(ConfigError::Peer(text.to_owned())),
    }
}

/// Below 50 ms a busy machine's scheduling looks like a death; above an hour nobody waits.
fn millis(option: &'static str, value: u64) -> Result<Duration, ConfigError> {
    let (min, max) = (50, 3_600_000);
    if !(min..=max).contains(&value) {
        return Err(ConfigError::Time { option, value, min, max });
    }
    Ok(Duration::from_millis(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(extra: &[&str]) -> Result<Config, String> {
        let base = ["understudy-broker", "--name", "a-0", "--cluster", "a", "--lease", "local:/tmp/lease"];
        let arguments = Arguments::try_parse_from(base.iter().chain(extra)).map_err(|error| error.to_string())?;
        Config::try_from(arguments).map_err(|error| error.to_string())
    }

    const GOOD: [&str; 5] =
        ["--peers", "a-0=127.0.0.1:1,a-1=127.0.0.1:2", "--open-guest", "--amqp-listen", "127.0.0.1:5672"];

    #[test]
    fn a_local_replica_finds_its_peers() {
        let config = parse(&GOOD).unwrap();
        assert_eq!(config.address_of(&ReplicaName::new("a-1")), Some("127.0.0.1:2".into()));
        assert_eq!(config.address_of(&ReplicaName::new("a-2")), None);
    }

    #[test]
    fn the_log_format_defaults_to_text() {
        let format = |extra: &[&str]| {
            let base = ["understudy-broker", "--name=a-0", "--cluster=a", "--lease=local:lease", "--open-guest"];
            Arguments::try_parse_from(base.iter().chain(extra)).ok().map(|arguments| arguments.log_format())
        };
        assert_eq!(format(&[]), Some(LogFormat::Text));
        assert_eq!(format(&["--log-format=json"]), Some(LogFormat::Json));
        assert_eq!(format(&["--log-format=xml"]), None);
    }

    #[test]
    fn an_ipv6_address_is_advertised_in_brackets() {
        let config = parse(&[&GOOD[..], &["--pod-ip", "2001:db8::7"]].concat()).unwrap();
        assert_eq!(config.own_address.unwrap().to_string(), "[2001:db8::7]:7672");
    }

    #[test]
    fn memory_is_shared_out_by_its_limit() {
        let table = [
            ((1000, None, 80), Memory { limit: 1000, budget: 400 }),
            ((1000, Some(799), 80), Memory { limit: 1000, budget: 799 }),
            ((1000, None, 20), Memory { limit: 1000, budget: 100 }),
            ((1000, Some(0), 80), Memory { limit: 1000, budget: 0 }),
            ((u64::MAX, Some(5), 100), Memory { limit: u64::MAX, budget: 5 }),
        ];
        for ((limit, budget, watermark), expected) in table {
            assert_eq!(Memory::resolve(limit, budget, watermark), Ok(expected));
        }
        let given = [&GOOD[..], &["--memory-sharers", "4"]].concat();
        let (alone, shared) = (parse(&GOOD).unwrap(), parse(&given).unwrap());
        assert!(alone.memory_limit > 0 && alone.memory_budget == alone.memory_limit * 2 / 5, "{alone:?}");
        assert_eq!(shared.memory_limit, alone.memory_limit / 4);
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_its_cure() {
        let cases: [(&[&str], &str); 10] = [
            (&["--open-guest"], "--peers or --peer-pattern"),
            (&["--open-guest", "--peers", "a-1=h:1"], "does not list this replica, a-0"),
            (&["--open-guest", "--peers", "a-0=h:1"], "must be a loopback address"),
            (&["--peers", "a-0=h:1"], "--users-file"),
            (
                &["--users-file", "u", "--peers", "a-0=h:1", "--min-in-sync", "4"],
                "between 1 and --replicas, which is 3",
            ),
            (&["--users-file", "u", "--peers", "a-0=h:1", "--backup-timeout-ms", "1"], "between 50 and"),
            (&["--users-file", "u", "--peers", "a-0=h:1", "--max-catch-ups", "0"], "between 1 and"),
            (
                &["--users-file", "u", "--peers", "a-0=h:1", "--max-catch-ups", "2", "--catch-up-bandwidth", "2000000"],
                "at least 2097152 bytes a second",
            ),
            (&["--users-file", "u", "--peers", "a-0=h:1", "--memory-watermark", "5"], "between 10 and 100 percent"),
            (
                &["--users-file", "u", "--peers", "a-0=h:1", "--memory-limit", "1000", "--memory-budget", "800"],
                "--memory-budget is 800; it must be below 800 bytes",
            ),
        ];
        for (arguments, expected) in cases {
            let error = parse(arguments).unwrap_err();
            assert!(error.contains(expected), "{arguments:?}: {error}");
        }
    }
}
