//! Arguments of `understudy parameter` and `understudy link`.

use clap::{Args, Subcommand};
use understudy_definitions::links::COMPONENTS;

use super::{ListOptions, TargetOptions};

#[derive(Debug, Args)]
pub(crate) struct ParameterOptions {
    #[command(subcommand)]
    pub(crate) command: ParameterCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ParameterCommand {
    /// Create or replace a shovel, an upstream or an upstream set
    Set {
        #[command(flatten)]
        parameter: OneParameter,
        /// The value in RabbitMQ's JSON format; read from standard input if omitted, which keeps passwords out of the shell's
        /// history
        #[arg(value_name = "JSON")]
        value: Option<String>,
    },
    /// Delete a shovel, an upstream or an upstream set, and stop its links
    Clear {
        #[command(flatten)]
        parameter: OneParameter,
    },
    /// List shovels, upstreams and upstream sets, without their passwords
    List(ListOptions),
}

#[derive(Debug, Args)]
pub(crate) struct OneParameter {
    /// Kind of parameter
    #[arg(value_parser = COMPONENTS)]
    pub(crate) component: String,
    /// Name of the parameter
    pub(crate) name: String,
    /// Virtual host of the parameter
    #[arg(long, value_name = "VHOST", default_value = "/")]
    pub(crate) vhost: String,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

#[derive(Debug, Args)]
pub(crate) struct LinkOptions {
    #[command(subcommand)]
    pub(crate) command: LinkCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LinkCommand {
    /// List shovels, federation links and the bridges of proxies, with their state
    List(ListOptions),
    /// Reconnect a link; messages in flight may arrive twice
    Restart {
        /// Name of the link, as `link list` prints it
        name: String,
        /// Virtual host of the link
        #[arg(long, value_name = "VHOST", default_value = "/")]
        vhost: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Start the links of a restored or promoted cluster; stop them in the original cluster first
    Resume {
        /// Resume only this virtual host's links (default: all)
        #[arg(long, value_name = "VHOST")]
        vhost: Option<String>,
        #[command(flatten)]
        target: TargetOptions,
    },
}
