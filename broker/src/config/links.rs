//! Settings of shovels, federation links and proxies.

use std::path::PathBuf;

use clap::Args;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Links")]
pub(crate) struct Links {
    /// Directory with credentials for other brokers. A URI with ?credentials=NAME uses the files username, password, ca.crt,
    /// tls.crt and tls.key in its subdirectory NAME. Each is optional, and is read at every connection attempt. Default: none.
    #[arg(long = "link-credentials-dir", env = "UNDERSTUDY_LINK_CREDENTIALS_DIR", value_name = "DIR")]
    pub(crate) credentials_dir: Option<PathBuf>,
}
