//! Reaches a standby that an administrator runs with `understudy-broker`, and restarts after the promotion.

use std::path::Path;

use anyhow::{Context, bail};

use super::Standby;
use crate::commands::admin::direct;
use crate::control::Tls;

pub(super) const NEXT_STEP: &str = "to serve clients, restart the standby without --replica-of and --source-tls-dir, and start the \
                                    cluster's other brokers with empty data directories";

/// `brokers` may also list the cluster's other brokers, which do not run yet.
pub(super) async fn connect(brokers: &[String], tls_dir: &Path) -> anyhow::Result<Standby> {
    let (mut replies, problems) = direct::statuses(brokers, &Tls::read(tls_dir)?).await;
    let standbys: Vec<_> = replies.extract_if(.., |(_, status)| status.standby.is_some()).collect();
    // One name can resolve to several addresses of one broker.
    if standbys.iter().any(|(_, status)| status.identity != standbys[0].1.identity) {
        bail!("--brokers names several standbys; name the one to promote");
    }
    let (channel, status) = standbys.into_iter().chain(replies).next().with_context(|| {
        format!("cannot reach the standby{problems}; start it with --replica-of, even if the source is down")
    })?;
    Standby::new(channel, status, "the broker")
}
