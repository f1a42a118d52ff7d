//! Arguments of the commands that operate a running cluster, and the Kubernetes connection flags.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use clap_complete::Shell;

/// The connection flags of kubectl.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct KubeOptions {
    /// Kubernetes namespace (default: the namespace of the kubeconfig context)
    #[arg(long, short, value_name = "NS")]
    pub(crate) namespace: Option<String>,
    /// Kubeconfig context to use (default: the current context)
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Path of the kubeconfig file (default: KUBECONFIG, or else ~/.kube/config)
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
}

/// kubectl accepts its connection flags before the command. This moves them behind it, where they are declared.
pub(crate) fn with_connection_flags_last(mut words: Vec<OsString>) -> Vec<OsString> {
    const FLAGS: [&str; 4] = ["-n", "--namespace", "--context", "--kubeconfig"];
    let mut command: usize = 1;
    while let Some(word) = words.get(command).map(|word| word.to_string_lossy()) {
        command += match word.split('=').next() {
            _ if FLAGS.contains(&&*word) => 2,
            Some(name) if FLAGS.contains(&name) || name.starts_with("-n") => 1,
            _ => break,
        };
    }
    let end: usize = words.iter().position(|word| word == "--").unwrap_or(words.len());
    if command < end {
        words[1..end].rotate_left(command - 1);
    }
    words
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text
    Text,
    /// One JSON document
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct StatusOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace)
    #[arg(value_name = "NAME", conflicts_with = "dir")]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
    /// Use the local cluster in this `understudy dev` directory instead of Kubernetes
    #[arg(long, value_name = "DIR", conflicts_with = "KubeOptions")]
    pub(crate) dir: Option<PathBuf>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
    /// Short for --output json
    #[arg(long, conflicts_with = "output")]
    pub(crate) json: bool,
    /// Also show the last ten changes of primary, with the duration of each phase
    #[arg(long)]
    pub(crate) failovers: bool,
    /// Refresh the status until interrupted
    #[arg(long, short, conflicts_with_all = ["json", "output"])]
    pub(crate) watch: bool,
}

impl StatusOptions {
    pub(crate) fn as_json(&self) -> bool {
        self.json || self.output == Output::Json
    }
}

#[derive(Debug, Args)]
pub(crate) struct SwitchoverOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace) and of the pod to promote (default: the most
    /// up-to-date backup). With --dir, give only the replica
    #[arg(value_name = "NAME] [TO", num_args = 0..=2)]
    pub(crate) words: Vec<String>,
    /// Pod or replica to promote
    #[arg(long, value_name = "POD")]
    pub(crate) to: Option<String>,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
    /// Use the local cluster in this `understudy dev` directory instead of Kubernetes
    #[arg(long, value_name = "DIR", conflicts_with = "KubeOptions")]
    pub(crate) dir: Option<PathBuf>,
    /// Promote the replica even if it is not in sync; confirmed messages that it lacks are lost
    #[arg(long)]
    pub(crate) force: bool,
    /// Accept the data loss of --force without a confirmation prompt
    #[arg(long, requires = "force")]
    pub(crate) yes: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ForceOptions {
    /// Name of the BrokerCluster and of the pod to promote. With --dir, give only the replica
    #[arg(value_name = "NAME> <TO", num_args = 1..=2, required = true)]
    pub(crate) words: Vec<String>,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
    /// Use the local cluster in this `understudy dev` directory instead of Kubernetes
    #[arg(long, value_name = "DIR", conflicts_with = "KubeOptions")]
    pub(crate) dir: Option<PathBuf>,
    /// Accept the data loss without a confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Flags of the commands that set an annotation on the BrokerCluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct OverrideOptions {
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
    /// Wait until the status shows the change; maintenance, pause and resume never wait
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) wait: bool,
    /// Maximum time to wait in seconds; the change stays requested after a timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) timeout: u64,
    /// Print the change and validate it with the API server without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FenceOptions {
    /// Pods to fence, all of the same cluster, such as orders-1
    #[arg(value_name = "POD", required = true)]
    pub(crate) pods: Vec<String>,
    /// Skip the confirmation prompt, even if fencing stops publisher confirms
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) flags: OverrideOptions,
}

#[derive(Debug, Args)]
pub(crate) struct UnfenceOptions {
    /// Pods to unfence, all of the same cluster, such as orders-1
    #[arg(value_name = "POD", required = true)]
    pub(crate) pods: Vec<String>,
    #[command(flatten)]
    pub(crate) flags: OverrideOptions,
}

#[derive(Debug, Args)]
pub(crate) struct HibernateOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace)
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) flags: OverrideOptions,
}

#[derive(Debug, Args)]
pub(crate) struct ClusterOverrideOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace)
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) flags: OverrideOptions,
}

#[derive(Debug, Args)]
pub(crate) struct MaintenanceOptions {
    #[command(subcommand)]
    pub(crate) command: MaintenanceCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Suspend rolling updates and switchovers to the preferred primary, for example during node maintenance
    On(ClusterOverrideOptions),
    /// Resume rolling updates and switchovers to the preferred primary
    Off(ClusterOverrideOptions),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleFilter {
    /// The current primary
    Primary,
    /// All brokers except the primary
    Backup,
    /// All brokers
    All,
}

#[derive(Debug, Args)]
pub(crate) struct LogsOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace)
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Stream new lines, and follow the role to another pod after a change of primary
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Brokers whose logs to print
    #[arg(long, value_enum, default_value_t = RoleFilter::Primary)]
    pub(crate) role: RoleFilter,
    /// Number of recent lines to print per pod (default: all, or 10 with --follow and more than one pod)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub(crate) tail: Option<i64>,
    /// Prefix each line with the time at which the node recorded it
    #[arg(long)]
    pub(crate) timestamps: bool,
    /// Print the logs of the previous container instance
    #[arg(long, conflicts_with = "follow")]
    pub(crate) previous: bool,
    /// Use the local cluster in this `understudy dev` directory instead of Kubernetes
    #[arg(long, value_name = "DIR", conflicts_with_all = ["KubeOptions", "name", "previous", "timestamps"])]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
}

#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace)
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Path of the archive (default: understudy-NAME-TIME.tar.gz in the current directory)
    #[arg(long, short, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Namespace of the operator, from which its logs are collected
    #[arg(long, value_name = "NS", default_value = "understudy-system")]
    pub(crate) operator_namespace: String,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
}

#[derive(Debug, Args)]
pub(crate) struct PerfOptions {
    /// Name of the BrokerCluster (default: the only one in the namespace)
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Number of publishers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub(crate) publishers: u16,
    /// Number of consumers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub(crate) consumers: u16,
    /// Message size in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(understudy_loadgen::MIN_MESSAGE_BYTES as i64..=64 << 20))]
    pub(crate) size: u32,
    /// Duration in seconds, including one second of warm-up
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) duration: u64,
    /// Messages per second per publisher (default: as fast as confirms allow)
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<u64>,
    /// Maximum number of unconfirmed messages per publisher
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) window: u32,
    /// Succeed although messages were delivered again after a lost connection
    #[arg(long)]
    pub(crate) allow_repeats: bool,
    /// Container image that contains `understudy-bench` (default: the brokers' image)
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Print the results as one JSON object
    #[arg(long)]
    pub(crate) json: bool,
    /// Print the Job and validate it with the API server without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
}

#[derive(Debug, Args)]
pub(crate) struct CompletionOptions {
    /// Shell to generate the script for
    pub(crate) shell: Shell,
}

#[derive(Debug, Args)]
pub(crate) struct CompleteOptions {
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    pub(crate) words: Vec<String>,
}
