//! Arguments of `queue find`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};

const DEFAULT_MATCHES: u64 = 100;
const MAX_MATCHES: u64 = 10_000;

#[derive(Debug, Args)]
pub(crate) struct FindOptions {
    /// Text to find: a part of the routing key, of a property or header (also as NAME=VALUE), or of the body
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) text: String,
    /// Where to search; `id` takes an exact message or correlation ID, and `header` an exact NAME or NAME=VALUE, with dots for a nested field
    #[arg(long = "in", value_name = "PLACE", default_value = "all", value_parser = ["all", "id", "header", "body"])]
    pub(crate) place: String,
    /// Stop after this many matches, at most 10000 (default: 100, or 10000 for a move, redrive or deletion)
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=MAX_MATCHES))]
    pub(crate) limit: Option<u64>,
    /// Also move, redrive or delete messages in which the text is only a part of a word
    #[arg(long, requires = "action")]
    pub(crate) substring: bool,
    /// Maximum number of bytes to print of each body
    #[arg(long, value_name = "BYTES", default_value_t = 4096)]
    pub(crate) truncate: u32,
    /// Save the whole matches in this new file, one JSON object per line, before any other action
    #[arg(long, value_name = "FILE")]
    pub(crate) download: Option<PathBuf>,
    /// Move the matches to this queue
    #[arg(long, value_name = "QUEUE", group = "action", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) move_to: Option<String>,
    /// Move the matches back to the queues that dead-lettered them
    #[arg(long, group = "action")]
    pub(crate) redrive: bool,
    /// Delete the matches permanently
    #[arg(long, group = "action")]
    pub(crate) delete: bool,
    /// Do not ask for confirmation before deleting
    #[arg(long)]
    pub(crate) yes: bool,
}

impl FindOptions {
    /// Whether the matches are to leave the queue.
    pub(crate) fn has_action(&self) -> bool {
        self.move_to.is_some() || self.redrive || self.delete
    }

    pub(crate) fn most_matches(&self) -> u64 {
        self.limit.unwrap_or(if self.has_action() { MAX_MATCHES } else { DEFAULT_MATCHES })
    }
}
