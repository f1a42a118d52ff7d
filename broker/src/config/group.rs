//! Membership in a group of resource sets.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use understudy_group::{SetSpec, SpecError};

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Group")]
pub(crate) struct GroupArguments {
    /// This cluster's name as a set of a group. Until it receives the group's spec or catalog, it behaves as a
    /// standalone cluster. Default: no group.
    #[arg(long, env = "UNDERSTUDY_GROUP_SET", value_name = "NAME", value_parser = set_name)]
    #[arg(requires_all = ["group_listen", "group_tls_dir"])]
    group_set: Option<String>,
    /// Listen address for the other sets of the group, such as 0.0.0.0:7674. A group certificate gives full access.
    #[arg(long, env = "UNDERSTUDY_GROUP_LISTEN", value_name = "ADDRESS", requires = "group_set")]
    group_listen: Option<SocketAddr>,
    /// Directory with ca.crt, tls.crt and tls.key for --group-listen and for calls to the other sets. All sets need the same CA,
    /// and certificates for the name localhost.
    #[arg(long, env = "UNDERSTUDY_GROUP_TLS_DIR", value_name = "DIR", requires = "group_set")]
    group_tls_dir: Option<PathBuf>,
}

#[derive(Clone, Debug)]
pub(crate) struct GroupConfig {
    pub(crate) set: String,
    pub(crate) listen: SocketAddr,
    pub(crate) tls_dir: PathBuf,
}

impl GroupArguments {
    pub(super) fn into_config(self) -> Option<GroupConfig> {
        Some(GroupConfig { set: self.group_set?, listen: self.group_listen?, tls_dir: self.group_tls_dir? })
    }
}

fn set_name(text: &str) -> Result<String, SpecError> {
    SetSpec::check_name(text).map(|()| text.to_owned())
}
