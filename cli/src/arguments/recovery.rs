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
    /// Write a running cluster's or group's replicated messages, topology and users to a new file or object, and verify it
    ///
    /// To reach a group with --brokers, write each entry as SET=HOST:PORT and start with the first set. Each set's
    /// certificates are then in a subdirectory of --tls-dir with the set's name.
    Create(CreateBackupOptions),
    /// Check that a backup is complete and undamaged, and show what it contains
    Verify {
        /// A file, an s3://, gs:// or az:// URL, or - for standard input. A URL that ends with / selects the newest backup
        /// under it
        file: PathBuf,
        /// Print the summary as JSON
        #[arg(long)]
        json: bool,
    },
    /// Fill the data directory of a new cluster's first broker from a backup
    Restore {
        /// A file, an s3://, gs:// or az:// URL, or - for standard input. A URL that ends with / selects the newest backup
        /// under it, unless it has backups of several logs
        file: PathBuf,
        /// The broker's --data-dir, which must be empty
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The set to restore, if the backup is of a group; otherwise ignored
        #[arg(long, value_name = "SET", env = "UNDERSTUDY_RESTORE_SET")]
        set: Option<String>,
        /// Succeed without a change if the directory already holds a store, unless that was restored from another source
        #[arg(long)]
        skip_existing: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackupOptions {
    /// A new file, an s3://, gs:// or az:// URL, or - for standard output. A URL that ends with / is a prefix, under which
    /// the backup gets a generated name
    pub(crate) file: PathBuf,
    /// Back up only this set of a group (default: every set)
    #[arg(long, value_name = "SET")]
    pub(crate) set: Option<String>,
    /// After a successful backup, delete all but the newest N backups of this cluster's log under the prefix
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keep: Option<u32>,
    /// Identifies the installation. If another has written this log's backups under the prefix, begin a new series
    #[arg(long, env = "UNDERSTUDY_BACKUP_WRITER", value_name = "ID")]
    pub(crate) writer: Option<String>,
    /// Upload to an object store in equal parts of this size, at most 10,000 (default: from 16 MiB upwards, or 64 for
    /// Cloudflare R2)
    #[arg(long, env = "UNDERSTUDY_PART_SIZE_MIB", value_name = "MIB")]
    #[arg(value_parser = clap::value_parser!(u16).range(5..=4000))]
    pub(crate) part_size_mib: Option<u16>,
    /// Print the summary as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("kind").required(true))]
pub(crate) struct PromoteOptions {
    #[command(flatten)]
    pub(crate) standby: TargetOptions,
    /// Planned promotion: seal the source in this `understudy dev` directory first, so that no replicated message is lost
    #[arg(long, value_name = "DIR", group = "kind")]
    pub(crate) source_dir: Option<PathBuf>,
    /// Planned promotion: seal this BrokerCluster first, so that no replicated message is lost
    #[arg(long, value_name = "NAME", group = "kind")]
    pub(crate) source_cluster: Option<String>,
    /// Planned promotion: first seal the source at these gRPC addresses, given as comma-separated HOST:PORT entries
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', group = "kind", requires = "source_brokers_tls_dir")]
    pub(crate) source_brokers: Vec<String>,
    /// Directory with the certificates for --source-brokers: the source's --tls-dir, not that of its standby port
    #[arg(long, value_name = "DIR", conflicts_with_all = ["source_dir", "source_cluster", "emergency"])]
    pub(crate) source_brokers_tls_dir: Option<PathBuf>,
    /// Namespace of --source-cluster (default: --namespace, or else that of the source's context)
    #[arg(long, value_name = "NS", conflicts_with_all = ["source_dir", "source_brokers", "emergency"])]
    pub(crate) source_namespace: Option<String>,
    /// Kubeconfig context of --source-cluster (default: --context, or the current context of --source-kubeconfig)
    #[arg(long, value_name = "NAME", conflicts_with_all = ["source_dir", "source_brokers", "emergency"])]
    pub(crate) source_context: Option<String>,
    /// Kubeconfig file of --source-cluster (default: the standby's)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["source_dir", "source_brokers", "emergency"])]
    pub(crate) source_kubeconfig: Option<PathBuf>,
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
#[command(mut_arg("cluster", |cluster| cluster.required_unless_present("data_dir")))]
pub(crate) struct SealOptions {
    /// The --data-dir of a stopped broker. Name that of every broker before you start any; can be repeated
    #[arg(long, value_name = "DIR", conflicts_with_all = ["cluster", "dir", "brokers", "KubeOptions"])]
    pub(crate) data_dir: Vec<PathBuf>,
    /// Do not ask for confirmation before sealing a running cluster
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

#[derive(Debug, Args)]
pub(crate) struct UnsealOptions {
    /// Unseal even after a planned promotion. If the standby was promoted, both clusters deliver the same messages
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
