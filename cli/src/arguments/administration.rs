//! Arguments of the commands that manage virtual hosts, users, permissions, limits, policies and definitions.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use understudy_crds::Quantity;

use super::group::MoveVhostOptions;
use super::kubernetes::KubeOptions;

/// Selects the cluster to administer.
#[derive(Clone, Debug, Args)]
pub(crate) struct TargetOptions {
    /// Name of the BrokerCluster or BrokerGroup; required unless --dir or --brokers is set, or a local cluster is found
    #[arg(long, short, value_name = "NAME", required_unless_present_any = ["dir", "brokers"], conflicts_with = "dir")]
    pub(crate) cluster: Option<String>,
    /// Use the local cluster in this `understudy dev` directory instead of Kubernetes
    #[arg(long, value_name = "DIR", conflicts_with = "KubeOptions")]
    pub(crate) dir: Option<PathBuf>,
    /// Connect directly to the brokers at these gRPC addresses, given as comma-separated HOST:PORT entries
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', requires = "tls_dir")]
    #[arg(conflicts_with_all = ["cluster", "dir", "KubeOptions"])]
    pub(crate) brokers: Vec<String>,
    /// Directory with the cluster's ca.crt, tls.crt and tls.key, for --brokers
    #[arg(long, value_name = "DIR", requires = "brokers", conflicts_with_all = ["cluster", "dir"])]
    pub(crate) tls_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) kube_options: KubeOptions,
}

#[derive(Debug, Args)]
pub(crate) struct VhostOptions {
    #[command(subcommand)]
    pub(crate) command: VhostCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum VhostCommand {
    /// Create a virtual host with the default exchanges, unless it exists
    Add {
        /// Name of the virtual host
        name: String,
        /// Free-text description of the virtual host
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Tag for the virtual host; can be repeated
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Change a virtual host's description, tags or protection from deletion
    Update(super::topology::VhostUpdate),
    /// Set the type of durable queues that are declared without x-queue-type; existing queues keep their type
    DefaultQueueType {
        /// Name of the virtual host
        name: String,
        /// Default queue type
        #[arg(value_name = "TYPE", value_parser = ["classic", "quorum"])]
        queue_type: String,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Delete a virtual host with its queues, messages, exchanges and bindings, and close its connections
    Delete {
        /// Name of the virtual host
        name: String,
        /// Do not ask for confirmation on a terminal
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Move a virtual host with its messages to another set of the group; direct clients are disconnected once
    Move(MoveVhostOptions),
    /// Serve a virtual host from all sets of the group, with a fragment of each queue in every set; it must not have
    /// queues or exchanges yet
    Spread {
        /// Name of the virtual host
        name: String,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// List virtual hosts
    List {
        /// List only names that contain this text, ignoring case
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UserOptions {
    #[command(subcommand)]
    pub(crate) command: UserCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user; it has no access until you set a permission
    Add {
        /// Name of the user
        name: String,
        /// Password of the user (default: read one line from standard input)
        password: Option<String>,
        /// Create the user without a password, for logins by token or client certificate
        #[arg(long, conflicts_with = "password")]
        no_password: bool,
        /// Tag for the user, such as administrator; can be repeated
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Delete a user and close its connections
    Delete {
        /// Name of the user
        name: String,
        /// Do not ask on a terminal before removing the last administrator
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// End the access of a person who logs in by single sign-on, whatever the groups in the token
    LockOut {
        /// User name, or a name in the person's token, such as the email address
        person: String,
        /// Take PERSON as the user name, although nobody with that name has logged in to this primary
        #[arg(long)]
        exact: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Change a user's password; existing connections stay open
    Password {
        /// Name of the user
        name: String,
        /// New password (default: read one line from standard input)
        password: Option<String>,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Replace a user's tags
    Tags {
        /// Name of the user
        name: String,
        /// New tags; omit them to remove all tags
        tags: Vec<String>,
        /// Do not ask on a terminal before removing the last administrator
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// List users, except those in the brokers' users file
    List {
        /// List only names that contain this text, ignoring case
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct PermissionOptions {
    #[command(subcommand)]
    pub(crate) command: PermissionCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PermissionCommand {
    /// Replace a user's permissions in a virtual host, with immediate effect
    Set {
        /// Name of the user
        user: String,
        /// Three regular expressions for resource names: configure, write and read. With --topic, two for routing keys:
        /// write and read
        #[arg(value_name = "PATTERN", required = true)]
        patterns: Vec<String>,
        /// Virtual host in which the permissions apply
        #[arg(long, value_name = "VHOST", default_value = "/")]
        vhost: String,
        /// Set topic permissions on this topic exchange; patterns can contain {username} and {vhost}
        #[arg(long, value_name = "EXCHANGE")]
        topic: Option<String>,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Revoke a user's access to a virtual host, or remove its topic permissions
    Clear {
        /// Name of the user
        user: String,
        /// Virtual host in which to clear the permissions
        #[arg(long, value_name = "VHOST", default_value = "/")]
        vhost: String,
        /// Remove only the topic permissions on this exchange, which allows all routing keys
        #[arg(long, value_name = "EXCHANGE")]
        topic: Option<String>,
        /// Remove only the topic permissions, on all exchanges
        #[arg(long, conflicts_with = "topic")]
        all_topics: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// List permissions
    List {
        /// List only this user's permissions
        #[arg(long, value_name = "USER")]
        user: Option<String>,
        /// List only permissions in this virtual host
        #[arg(long, value_name = "VHOST")]
        vhost: Option<String>,
        /// List topic permissions instead
        #[arg(long)]
        topics: bool,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct LimitOptions {
    #[command(subcommand)]
    pub(crate) command: LimitCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LimitCommand {
    /// Set a limit; existing connections, queues, channels and messages above it are kept
    Set {
        /// Limit to set
        name: LimitName,
        /// Maximum number allowed, or a size in bytes such as 512Mi or 10G
        #[arg(value_parser = limit_value)]
        value: u64,
        #[command(flatten)]
        scope: LimitScope,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Remove a limit
    Clear {
        /// Limit to remove
        name: LimitName,
        #[command(flatten)]
        scope: LimitScope,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// List the limits of virtual hosts and users
    List {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LimitName {
    /// Maximum connections of a virtual host or a user
    #[value(name = "max-connections")]
    Connections,
    /// Maximum queues in a virtual host
    #[value(name = "max-queues")]
    Queues,
    /// Maximum channels of a user
    #[value(name = "max-channels")]
    Channels,
    /// Memory for a virtual host's replicated state; its publishers are blocked at this size
    #[value(name = "max-memory")]
    Memory,
    /// Bytes in a virtual host's queues and streams; its publishers are blocked at this size
    #[value(name = "max-stored-bytes")]
    StoredBytes,
}

/// Refuses the suffix `m`, which means thousandths in a Kubernetes quantity.
fn limit_value(text: &str) -> Result<u64, &'static str> {
    let has_unit: bool = text.ends_with(|last: char| last.is_ascii_alphabetic() && last != 'm');
    let value: Option<u64> = if has_unit { text.parse().ok().map(Quantity::whole) } else { text.parse().ok() };
    value.ok_or("expected a whole number, or a size such as 512Mi or 10G")
}

impl std::fmt::Display for LimitName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Connections => "max-connections",
            Self::Queues => "max-queues",
            Self::Channels => "max-channels",
            Self::Memory => "max-memory",
            Self::StoredBytes => "max-stored-bytes",
        })
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct LimitScope {
    /// Virtual host that the limit applies to
    #[arg(long, value_name = "VHOST")]
    pub(crate) vhost: Option<String>,
    /// User that the limit applies to
    #[arg(long, value_name = "USER")]
    pub(crate) user: Option<String>,
}

impl LimitScope {
    pub(crate) fn describe(&self) -> String {
        match (&self.vhost, &self.user) {
            (Some(vhost), _) => format!("virtual host '{vhost}'"),
            (None, user) => format!("user '{}'", user.as_deref().unwrap_or_default()),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct PolicyOptions {
    #[command(subcommand)]
    pub(crate) command: PolicyCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Create or replace a policy; it also applies to existing queues and exchanges
    Set {
        /// Name of the policy
        name: String,
        /// Regular expression that selects queues and exchanges by name
        pattern: String,
        /// Settings as a JSON object, such as {"max-length": 1000, "dead-letter-exchange": "dead"}
        definition: String,
        /// Priority of the policy; if several policies match, only the one with the highest priority applies
        #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
        priority: i64,
        /// Objects that the policy applies to: queues, classic_queues, quorum_queues, streams, exchanges or all
        #[arg(long, value_name = "WHAT", default_value = "all")]
        apply_to: String,
        #[command(flatten)]
        scope: PolicyScope,
        #[command(flatten)]
        consent: PolicyConsent,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Delete a policy; one of lower priority may then apply
    Clear {
        /// Name of the policy
        name: String,
        #[command(flatten)]
        scope: PolicyScope,
        #[command(flatten)]
        consent: PolicyConsent,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// List policies in order of precedence
    List {
        /// List only names that contain this text, ignoring case
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        /// List only policies in this virtual host
        #[arg(long, value_name = "VHOST")]
        vhost: Option<String>,
        /// List operator policies instead
        #[arg(long)]
        operator: bool,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct PolicyConsent {
    /// Change nothing, and show which queues would lose messages
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask, even if queues would lose messages
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyScope {
    /// Virtual host of the policy
    #[arg(long, value_name = "VHOST", default_value = "/")]
    pub(crate) vhost: String,
    /// Act on an operator policy, which caps the values that regular policies set
    #[arg(long)]
    pub(crate) operator: bool,
}

impl PolicyScope {
    pub(crate) fn describe(&self, name: &str) -> String {
        let kind = if self.operator { "operator policy" } else { "policy" };
        format!("{kind} '{name}' in virtual host '{}'", self.vhost)
    }
}

#[derive(Debug, Args)]
pub(crate) struct DefinitionsOptions {
    #[command(subcommand)]
    pub(crate) command: DefinitionsCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DefinitionsCommand {
    /// Export the cluster's definitions as JSON; messages are not included
    Export {
        /// File to write (default: standard output)
        file: Option<PathBuf>,
        /// Write a file for an import into RabbitMQ: leave out the links, and list what must be set again there
        #[arg(long)]
        for_rabbitmq: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
    /// Import definitions and report conflicting or rejected entries; repeating an import changes nothing
    Import {
        /// JSON file to import
        file: PathBuf,
        /// Virtual host for entries that name none, as in an export of a single virtual host (default: /)
        #[arg(long, value_name = "VHOST")]
        vhost: Option<String>,
        /// Show what would be created, changed or refused, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// Store new links to other brokers stopped, until `understudy link resume`
        #[arg(long, conflicts_with = "dry_run")]
        stop_links: bool,
        /// Do not ask, even if queues would lose messages, links to other brokers would start or no administrator would remain
        #[arg(long)]
        yes: bool,
        /// Print the import report as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: TargetOptions,
    },
}
