//! Arguments of `understudy standalone`.

use std::path::PathBuf;

use clap::Args;

/// The default of `--dir` for `standalone`, and for every command that acts on a cluster.
pub(crate) const DIRECTORY_VARIABLE: &str = "UNDERSTUDY_DIR";

#[derive(Debug, Args)]
pub(crate) struct StandaloneOptions {
    /// Directory for the data; the next run resumes from it
    #[arg(long, value_name = "DIR", env = DIRECTORY_VARIABLE)]
    pub(crate) dir: PathBuf,
    /// Extra flags for the broker, such as --log-format=json
    #[arg(last = true, value_name = "FLAG")]
    pub(crate) broker_arguments: Vec<String>,
}
