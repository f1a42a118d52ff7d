//! Starts a cluster sealed, as requested by `understudy seal` or `--seal` (rule 10). The node writes the seal record.
//! This module passes the request to it, and removes the marker file once the node no longer needs it.

use std::sync::Arc;

use understudy_journal::Mark;
use understudy_node::Shared;

use crate::config::Config;

/// Must be called before the node starts.
pub(crate) fn apply(config: &Config, shared: &Arc<Shared>) {
    let directory = config.data_dir.clone();
    if !config.standby.seal && !Mark::Seal.is_set(&directory) {
        return;
    }
    let mark = directory.join(Mark::Seal.file_name());
    tracing::warn!("this broker seals the cluster if it is elected");
    let mut is_requested = shared.request_seal();
    tokio::spawn(async move {
        if is_requested.wait_for(|is_requested| !is_requested).await.is_err() {
            return;
        }
        let removed = tokio::task::spawn_blocking(move || Mark::Seal.set(&directory, false)).await;
        match removed.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => tracing::info!("the cluster has started: its log now decides whether it is sealed"),
            Err(error) => {
                tracing::warn!("cannot delete {}: {error}; the next start may seal the cluster again", mark.display());
            }
        }
    });
}
