//! Arguments of `understudy dev` and `understudy demo`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

#[derive(Clone, Debug, Args)]
pub(crate) struct DevOptions {
    /// Number of brokers, from 1 to 9; in a group, of each set
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(crate) replicas: u8,
    /// Directory for data, certificates and logs; it is kept, and the next run resumes from it (default: a temporary
    /// directory)
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// AMQP port of the first broker; the others use the following ports. 0 picks free ports
    #[arg(long, value_name = "P", default_value_t = 5672)]
    pub(crate) amqp_port: u16,
    /// Also serve AMQP over TLS, with generated certificates. P is the first broker's TLS port (default: 5771); 0 picks
    /// free ports
    #[arg(long, value_name = "P", num_args = 0..=1, require_equals = true, default_missing_value = "5771")]
    pub(crate) tls: Option<u16>,
    /// Also run a gateway on this port, which keeps clients connected through a failover. 0 picks a free port
    #[arg(long, value_name = "P")]
    pub(crate) gateway_port: Option<u16>,
    /// Port of the web console and the management API. 0 picks a free port (default: 15672, or a free port if that is
    /// taken)
    #[arg(long, value_name = "P")]
    pub(crate) management_port: Option<u16>,
    /// Minimum number of in-sync replicas needed to confirm a message (default: 2, or 1 with one replica)
    #[arg(long, value_name = "M")]
    pub(crate) min_in_sync: Option<u8>,
    /// When a persistent message is confirmed
    #[arg(long, value_enum, default_value_t = Durability::Fsync)]
    pub(crate) durability: Durability,
    /// Confirm a transient message once it is in the memory of every in-sync replica, without waiting for a disk
    #[arg(long)]
    pub(crate) confirm_transient_from_memory: bool,
    /// Print events as one JSON object per line; all other output goes to standard error
    #[arg(long)]
    pub(crate) json: bool,
    /// Path of the broker executable (default: `understudy-broker` next to this program, or else on PATH)
    #[arg(long, value_name = "PATH")]
    pub(crate) broker_bin: Option<PathBuf>,
    /// Extra argument for every broker, such as --broker-arg=--max-message-size=1048576; can be repeated
    #[arg(long = "broker-arg", value_name = "ARG", allow_hyphen_values = true)]
    pub(crate) broker_arguments: Vec<String>,
    /// Also print the brokers' logs to standard error
    #[arg(long, short)]
    pub(crate) verbose: bool,
    #[command(flatten)]
    pub(crate) group: DevGroupOptions,
    #[command(flatten)]
    pub(crate) recovery: DevRecoveryOptions,
}

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Groups")]
pub(crate) struct DevGroupOptions {
    /// Run a group of N sets, from 1 to 64, named set-0, set-1 and so on. With a lower N than before, the surplus sets are
    /// drained and then removed (default: the number that --dir last had, or no group)
    #[arg(long, value_name = "N", conflicts_with = "replica_of")]
    pub(crate) sets: Option<u8>,
    /// Place new virtual hosts whose name matches this regular expression in SET; can be repeated, and the first match
    /// applies (default: the least loaded set)
    #[arg(long, value_name = "PATTERN=SET")]
    pub(crate) place: Vec<String>,
    /// Spread new virtual hosts whose name matches this regular expression over all sets, unless --place matches; can be
    /// repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) spread: Vec<String>,
}

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Backups and standbys")]
pub(crate) struct DevRecoveryOptions {
    /// Start a new cluster or group from this backup: a file, an s3://, gs:// or az:// URL, or - for standard input. A URL that
    /// ends with / selects the newest backup under it, unless it has backups of several logs. --dir must not hold a cluster
    #[arg(long, value_name = "FILE", conflicts_with = "replica_of")]
    pub(crate) restore: Option<PathBuf>,
    /// Accept remote standbys. P is the first broker's port, and 0 picks free ports. Their certificates are in
    /// DIR/standby-tls
    #[arg(long, value_name = "P", requires = "dir")]
    pub(crate) standby_port: Option<u16>,
    /// Run as a standby of another cluster until `understudy promote`. The value lists that cluster's standby ports, as
    /// comma-separated HOST:PORT entries
    #[arg(long, value_name = "ADDRESSES", requires_all = ["source_tls_dir", "dir"])]
    pub(crate) replica_of: Option<String>,
    /// Directory with the certificates for --replica-of, such as the source's DIR/standby-tls
    #[arg(long, value_name = "DIR", requires = "replica_of")]
    pub(crate) source_tls_dir: Option<PathBuf>,
    /// Copy only the messages of queues whose name matches this regular expression
    #[arg(long, value_name = "PATTERN", requires = "replica_of")]
    pub(crate) replica_queues: Option<String>,
    /// Copy only the messages of virtual hosts whose name matches this regular expression
    #[arg(long, value_name = "PATTERN", requires = "replica_of")]
    pub(crate) replica_vhosts: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Durability {
    /// Once it is on the disk of every in-sync replica
    Fsync,
    /// Once it is in the memory of every in-sync replica
    Replicated,
}

impl Durability {
    /// As the broker's `--durability` takes it.
    pub(crate) fn as_argument(self) -> &'static str {
        match self {
            Self::Fsync => "fsync",
            Self::Replicated => "replicated",
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct DemoOptions {
    /// Number of times to kill the primary
    #[arg(long, value_name = "N", default_value_t = 5, conflicts_with = "chaos")]
    pub(crate) kills: u32,
    /// Number of times to freeze the primary (SIGSTOP) before the kills; with --direct the default is 0
    #[arg(long, value_name = "N", default_value_t = 1, default_value_if("direct", "true", "0"))]
    #[arg(conflicts_with = "chaos")]
    pub(crate) freezes: u32,
    /// Connect the clients to the brokers instead of the gateway, so that they reconnect after each failover
    #[arg(long, conflicts_with = "gateway")]
    pub(crate) direct: bool,
    /// Connect the clients through the gateway, and fail if one reconnects or gets a message twice; this is the
    /// default without --chaos
    #[arg(long)]
    pub(crate) gateway: bool,
    /// Kill (SIGKILL) or freeze (SIGSTOP) random brokers at random, overlapping times instead
    #[arg(long)]
    pub(crate) chaos: bool,
    /// Duration of the --chaos run in minutes
    #[arg(long, value_name = "N", default_value_t = 10.0, requires = "chaos")]
    pub(crate) minutes: f64,
    /// Random seed for --chaos; the same seed gives the same fault schedule (default: derived from the clock)
    #[arg(long, value_name = "N", requires = "chaos")]
    pub(crate) seed: Option<u64>,
    /// Number of brokers, from 2 to 9
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(crate) replicas: u8,
    /// Minimum time between faults in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000, conflicts_with = "chaos")]
    pub(crate) interval_ms: u64,
    /// Target publish rate in messages per second; with --chaos the default is 10000
    #[arg(long, value_name = "RATE", default_value_t = 2000, default_value_if("chaos", "true", "10000"))]
    pub(crate) rate: u32,
    /// Directory in which to keep data and logs (default: a temporary directory)
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// When a persistent message is confirmed
    #[arg(long, value_enum, default_value_t = Durability::Fsync)]
    pub(crate) durability: Durability,
    /// Print the result as one JSON document instead of a table
    #[arg(long)]
    pub(crate) json: bool,
    /// Path of the broker executable (default: `understudy-broker` next to this program, or else on PATH)
    #[arg(long, value_name = "PATH")]
    pub(crate) broker_bin: Option<PathBuf>,
    /// Also print the brokers' logs to standard error
    #[arg(long, short)]
    pub(crate) verbose: bool,
}

impl DemoOptions {
    pub(crate) fn uses_gateway(&self) -> bool {
        self.gateway || !(self.direct || self.chaos)
    }
}
