//! Arguments of the commands for backup files and remote standbys.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::administration::TargetOptions;

#[derive(Debug, Args)]
pub(crate) struct BackupOptions {
    #[command(subcommand)]
    pub(crate) command: BackupCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write a running cluster's replicated messages, topology and users to a new file, and verify it
    Create {
        /// The file, which must not exist, or - for standard output
        file: PathBuf,
        /// Print the summary as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Check that a backup file is complete and undamaged, and show what it contains
    Verify {
        /// The file, or - for standard input
        file: PathBuf,
        /// Print the summary as JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("kind").required(true))]
pub(crate) struct PromoteOptions {
    /// The `understudy dev` directory of the standby
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Planned promotion: seal the source in this `understudy dev` directory first, so that no replicated message is lost
    #[arg(long, value_name = "DIR", group = "kind")]
    pub(crate) source_dir: Option<PathBuf>,
    /// Promote without the source; confirmed messages that the standby lacks are lost
    #[arg(long, group = "kind")]
    pub(crate) emergency: bool,
    /// Do not ask for confirmation of --emergency, or of a source that is sealed already
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Seconds that the standby may take to reach the seal; after that the source is unsealed again
    #[arg(long, value_name = "SECONDS", default_value_t = 30, conflicts_with = "emergency")]
    pub(crate) timeout: u32,
}

#[derive(Debug, Args)]
pub(crate) struct UnsealOptions {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
