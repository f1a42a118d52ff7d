//! Arguments of `understudy connection`, `node` and `top`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, value_parser};

use super::administration::TargetOptions;
use super::queues::ListOptions;

#[derive(Debug, Subcommand)]
pub(crate) enum ConnectionCommand {
    /// List client connections
    List(ListOptions),
    /// Show a connection's client, settings and channels
    Show(OneConnection),
    /// Close a connection; its unacknowledged messages are requeued, and its exclusive queues deleted
    Close {
        #[command(flatten)]
        connection: OneConnection,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct OneConnection {
    /// Name of the connection as `connection list` prints it, or its client's name if no other connection has that
    #[arg(value_name = "CONNECTION", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the brokers with their memory, free disk space and alarms
    List {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct TopOptions {
    /// List only this virtual host's queues and connections (default: all)
    #[arg(long, value_name = "VHOST", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) vhost: Option<String>,
    /// In a group, show this set's replicas (default: the first set's)
    #[arg(long, value_name = "SET", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) set: Option<String>,
    /// Seconds between refreshes
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = value_parser!(u64).range(1..=3600))]
    pub(crate) interval: u64,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
