//! Arguments of `understudy group` and `understudy vhost move`.

use clap::{Args, Subcommand};

use super::TargetOptions;

#[derive(Debug, Args)]
pub(crate) struct GroupOptions {
    #[command(subcommand)]
    pub(crate) command: GroupCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Show the sets of a group, the set that serves each virtual host, and moves in progress
    Status {
        /// Print JSON instead of tables
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Move all virtual hosts and messages of a set to the other sets, and place no new ones there
    Drain {
        /// Name of the set
        set: String,
        /// Return once the drain has begun
        #[arg(long, conflicts_with = "cancel")]
        no_wait: bool,
        /// Make the set active again; virtual hosts that have moved stay where they are
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Let a restored set serve clients again although other sets are unreachable; what only those know is lost
    Recover {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Choose between the copies of a virtual host that `group status` reports after a restore
    Resolve {
        /// Name of the virtual host
        vhost: String,
        /// Serve this set's copy; the other copies are kept, unused
        #[arg(long, value_name = "SET", required_unless_present = "discard", conflicts_with = "discard")]
        keep: Option<String>,
        /// Delete this set's unused copy, with its messages
        #[arg(long, value_name = "SET")]
        discard: Option<String>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Make a former set, or a restored or promoted copy of one, a standalone cluster that serves all its virtual hosts;
    /// its brokers must run without the group flags
    Leave {
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MoveVhostOptions {
    /// Name of the virtual host
    pub(crate) name: String,
    /// Set to move it to
    #[arg(long, value_name = "SET", required_unless_present = "cancel")]
    pub(crate) to: Option<String>,
    /// Return once the move has begun
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Cancel the move in progress; this is possible until the source set has given up the virtual host
    #[arg(long, conflicts_with_all = ["to", "no_wait"])]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
