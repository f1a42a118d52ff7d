//! Arguments of `understudy damage`.

use clap::{Args, Subcommand};

use super::administration::TargetOptions;

#[derive(Debug, Subcommand)]
pub(crate) enum DamageCommand {
    /// List the damaged records of which no reachable replica has a good copy, with their queues
    List {
        /// Print JSON instead of text
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: DamageTarget,
    },
    /// Permanently remove the messages of such records, so that their queues continue
    GiveUp(GiveUpOptions),
}

#[derive(Debug, Args)]
pub(crate) struct GiveUpOptions {
    /// Records, as `damage list` prints them
    #[arg(value_name = "RECORD", required_unless_present = "all")]
    pub(crate) records: Vec<u64>,
    /// Give up all listed records
    #[arg(long, conflicts_with = "records")]
    pub(crate) all: bool,
    /// Continue although a replica that may have a good copy does not answer
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: DamageTarget,
}

#[derive(Debug, Args)]
pub(crate) struct DamageTarget {
    /// In a group, the set that has the damage; the default is the first set
    #[arg(long, value_name = "SET")]
    pub(crate) set: Option<String>,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
