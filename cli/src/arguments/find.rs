//! Arguments of `queue find`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};

#[derive(Debug, Args)]
pub(crate) struct FindOptions {
    /// Text to find: a part of the routing key, of a property or header (also as NAME=VALUE), or of the body
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) text: String,
    /// Where to search; `id` takes an exact message or correlation ID, and `header` an exact NAME or NAME=VALUE
    #[arg(long = "in", value_name = "PLACE", default_value = "all", value_parser = ["all", "id", "header", "body"])]
    pub(crate) place: String,
    /// Stop after this many matches, at most 10000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u64).range(1..=10_000))]
    pub(crate) limit: u64,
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
