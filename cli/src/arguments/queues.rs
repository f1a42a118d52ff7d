//! Arguments of the commands that inspect queues, exchanges, bindings and clients, and that act on queued messages.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum, value_parser};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::administration::TargetOptions;
use super::topology::{Declaration, NewMessage};

#[derive(Debug, Args)]
pub(crate) struct QueueOptions {
    #[command(subcommand)]
    pub(crate) command: QueueCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// List queues with their message and consumer counts
    List {
        /// Sort order
        #[arg(long, value_enum, default_value_t = QueueSort::Name)]
        sort: QueueSort,
        #[command(flatten)]
        list: ListOptions,
    },
    /// Show a queue's counts, rates, settings and consumers
    Show {
        #[command(flatten)]
        queue: OneQueue,
    },
    /// Explain why a queue is growing, with its consumers and its last hour
    Diagnose {
        #[command(flatten)]
        queue: OneQueue,
    },
    /// List a queue's unacknowledged messages and the clients that hold them, longest held first
    Unacked {
        #[command(flatten)]
        queue: OneQueue,
        /// Maximum number of messages, from 1 to 500
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u16).range(1..=500))]
        count: u16,
    },
    /// Print a queue's oldest messages without changing their order or delivery counts
    Peek {
        #[command(flatten)]
        queue: OneQueue,
        /// Maximum number of messages, from 1 to 500
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u16).range(1..=500))]
        count: u16,
        /// Start after the message with this ID
        #[arg(long, value_name = "ID")]
        after: Option<u64>,
        /// In a stream, start at this offset
        #[arg(long, value_name = "OFFSET", conflicts_with_all = ["after", "since"])]
        offset: Option<u64>,
        /// In a stream, start at the first message that arrived at or after this time, such as 2026-05-01T12:00:00Z
        #[arg(long, value_name = "TIME", value_parser = unix_millis, conflicts_with = "after")]
        since: Option<u64>,
        /// Maximum number of bytes to print of each body
        #[arg(long, value_name = "BYTES", default_value_t = 4096)]
        truncate: u32,
    },
    /// Search a queue or stream by ID, header or text; optionally download, move, redrive or delete the matches
    Find {
        #[command(flatten)]
        queue: OneQueue,
        #[command(flatten)]
        options: super::FindOptions,
    },
    /// Move ready messages to another queue; each message moves atomically, also across a failover
    Move {
        #[command(flatten)]
        queue: OneQueue,
        /// Name of the destination queue, in the same virtual host
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        destination: String,
        #[command(flatten)]
        selection: Selection,
    },
    /// Move dead letters back to the queues that they came from
    Redrive {
        #[command(flatten)]
        queue: OneQueue,
        #[command(flatten)]
        selection: Selection,
    },
    /// Create a queue, unless it exists with the same settings
    Create {
        #[command(flatten)]
        queue: OneQueue,
        /// Type of the queue (default: the virtual host's default type)
        #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "quorum", "stream"])]
        kind: Option<String>,
        #[command(flatten)]
        declaration: Declaration,
    },
    /// Publish one message to a queue and wait for its confirm
    Publish {
        #[command(flatten)]
        queue: OneQueue,
        #[command(flatten)]
        message: NewMessage,
    },
    /// Stop a queue's deliveries; it still accepts messages
    Pause(OneQueue),
    /// Let a paused queue deliver again
    Resume(OneQueue),
    /// Deliver the messages that wait for a delayed retry now
    Retry(OneQueue),
    /// Delete a queue's ready messages and waiting retries; unacknowledged messages stay
    Purge {
        #[command(flatten)]
        queue: OneQueue,
        /// Delete the dead letters that wait for a target instead
        #[arg(long)]
        dead_letters: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Delete a queue with its messages and bindings, and cancel its consumers
    Delete {
        #[command(flatten)]
        queue: OneQueue,
        /// Fail if the queue has messages
        #[arg(long)]
        if_empty: bool,
        /// Fail if the queue has consumers
        #[arg(long)]
        if_unused: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum QueueSort {
    /// By virtual host and name
    Name,
    /// Most messages first
    Messages,
    /// Oldest message first
    Age,
}

/// Arguments of the commands that act on one queue.
#[derive(Debug, Args)]
pub(crate) struct OneQueue {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// Virtual host of the queue
    #[arg(long, value_name = "VHOST", default_value = "/", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) vhost: String,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

/// Selects the messages to move.
#[derive(Debug, Default, Args)]
pub(crate) struct Selection {
    /// Move only the oldest N ready messages (default: all that are ready when the command starts)
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), conflicts_with = "ids")]
    pub(crate) count: Option<u64>,
    /// Move only the message with this ID, as `queue peek` prints it; can be repeated
    #[arg(long = "id", value_name = "ID")]
    pub(crate) ids: Vec<u64>,
}

/// Arguments of the commands whose only subcommand is `list`.
#[derive(Debug, Args)]
pub(crate) struct ListOnlyOptions {
    #[command(subcommand)]
    pub(crate) command: ListCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ListCommand {
    /// Print the list as a table or as JSON
    List(ListOptions),
}

#[derive(Debug, Args)]
pub(crate) struct ListOptions {
    /// List only entries with this text in a name, ignoring case
    #[arg(long = "name", value_name = "TEXT")]
    pub(crate) filter: Option<String>,
    /// List only this virtual host (default: all)
    #[arg(long, value_name = "VHOST", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) vhost: Option<String>,
    /// In a group, omit the sets that do not answer within 2 seconds, and then exit with status 1
    #[arg(long)]
    pub(crate) partial: bool,
    /// Print JSON instead of a table
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

fn unix_millis(text: &str) -> Result<u64, &'static str> {
    let time: OffsetDateTime =
        OffsetDateTime::parse(text, &Rfc3339).or(Err("expected an RFC 3339 time, such as 2026-05-01T12:00:00Z"))?;
    Ok(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}
