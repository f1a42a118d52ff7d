//! Replication between clusters: the listener for remote standbys, and the source that a standby follows.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use understudy_core::QueueFilter;
use understudy_journal::StandbyFilter;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Remote standby")]
pub(crate) struct Standby {
    /// Listen address for remote standbys, such as 0.0.0.0:7673. The port is read-only, but exposes all messages and
    /// password hashes to its clients. Default: no listener.
    #[arg(id = "standby_listen", long = "standby-listen", value_name = "ADDRESS", requires = "standby_tls_dir")]
    pub(crate) listen: Option<SocketAddr>,
    /// Directory with ca.crt, tls.crt and tls.key for --standby-listen. Use another CA than for --tls-dir, so that a standby
    /// cannot administer the cluster.
    #[arg(id = "standby_tls_dir", long = "standby-tls-dir", value_name = "DIR", requires = "standby_listen")]
    pub(crate) tls_dir: Option<PathBuf>,
    /// Run as a standby of another cluster, and serve no clients. The value lists the --standby-listen addresses of that
    /// cluster's replicas, as comma-separated HOST:PORT entries.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', value_parser = host_and_port, requires = "source_tls_dir")]
    pub(crate) replica_of: Vec<String>,
    /// Directory with ca.crt, tls.crt and tls.key for connecting to --replica-of.
    #[arg(long, value_name = "DIR", requires = "replica_of")]
    pub(crate) source_tls_dir: Option<PathBuf>,
    /// Copy only the messages of queues whose name matches this regular expression. Other queues are empty on the
    /// standby. It cannot be changed once the standby has data. Default: all queues.
    #[arg(long, value_name = "PATTERN", value_parser = pattern, requires = "replica_of")]
    replica_queues: Option<String>,
    /// Copy only the messages of virtual hosts whose name matches this regular expression. With --replica-queues, both must
    /// match. It cannot be changed once the standby has data. Default: all virtual hosts.
    #[arg(long, value_name = "PATTERN", value_parser = pattern, requires = "replica_of")]
    replica_vhosts: Option<String>,
    /// Start the cluster sealed, so that it serves no clients and runs no links until `understudy unseal`. Set it on every
    /// broker of a stopped cluster whose standby was promoted. It has no effect on a broker that joins a running cluster.
    #[arg(long, env = "UNDERSTUDY_SEAL", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) seal: bool,
}

impl Standby {
    pub(crate) fn is_standby(&self) -> bool {
        !self.replica_of.is_empty()
    }

    /// `None` if all queues are copied.
    pub(crate) fn filter(&self) -> Option<StandbyFilter> {
        let (queues, vhosts) = (self.replica_queues.as_deref(), self.replica_vhosts.as_deref());
        queues.or(vhosts).and_then(|_| StandbyFilter::new(queues.unwrap_or_default(), vhosts.unwrap_or_default()))
    }
}

fn pattern(text: &str) -> Result<String, String> {
    if text.is_empty() || StandbyFilter::new(text, "").is_none() {
        return Err(format!("expected 1 to {} bytes without control characters", StandbyFilter::MAX_PATTERN_BYTES));
    }
    QueueFilter::new(text, "").map(|_| text.to_owned())
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    match text.trim().rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.trim().to_owned()),
        _ => Err("expected HOST:PORT"),
    }
}
