//! Replication between clusters: the listener for remote standbys, and the source that a standby follows.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Remote standby")]
pub(crate) struct Standby {
    /// Address to listen on for remote standbys, such as 0.0.0.0:7673. The port is read-only, but exposes all messages and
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
}

impl Standby {
    pub(crate) fn is_standby(&self) -> bool {
        !self.replica_of.is_empty()
    }
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    match text.trim().rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.trim().to_owned()),
        _ => Err("expected HOST:PORT"),
    }
}
