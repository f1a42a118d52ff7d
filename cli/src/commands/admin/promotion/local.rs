//! Reaches a standby that `understudy dev` runs. That process restarts it as a cluster after the promotion.

use std::path::Path;

use anyhow::{Context, anyhow};
use tokio::time::Instant;
use understudy_text::escape;

use super::{POLL_INTERVAL, SERVING_TIMEOUT, Standby};
use crate::commands::admin::direct;
use crate::control::Tls;
use crate::local::cluster_file::ClusterFile;
use crate::local::query;
use crate::progress::Progress;

pub(super) async fn connect(dir: &Path) -> anyhow::Result<Standby> {
    let file = ClusterFile::read(dir)?;
    let broker = file.brokers.first().context("the cluster has no broker")?;
    let (channel, status) = direct::status(broker.grpc, &Tls::read(&file.tls_dir)?).await.map_err(|reason| {
        anyhow!("cannot reach the standby ({reason}); start it with `understudy dev --replica-of`, even if the source is down")
    })?;
    Standby::new(channel, status, &format!("the cluster in {}", dir.display()))
}

/// Describes the promoted cluster once it confirms messages, or after a timeout.
pub(super) async fn await_confirms(dir: &Path, began: Instant) -> String {
    let deadline = Instant::now() + SERVING_TIMEOUT;
    let mut state = "has no primary yet".to_owned();
    let _progress: Progress = Progress::on_terminal("waiting for the new cluster to confirm messages");
    while Instant::now() < deadline {
        if let Ok(file) = ClusterFile::read(dir)
            && let Ok(tls) = Tls::read(&file.tls_dir)
            && let Some((broker, status)) = query::primary(&file, &query::statuses(&file, &tls).await)
        {
            if status.confirms_held.is_empty() && status.in_sync.len() >= file.min_in_sync.into() {
                return format!(
                    "the new cluster confirms messages at {}, after {:.1} s",
                    broker.amqp,
                    began.elapsed().as_secs_f64()
                );
            }
            state = format!("delivers at {}, and confirms once its backups have copied the data", broker.amqp);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    format!(
        "the new cluster {state}; watch it with `understudy status --dir {} --watch`",
        escape(&dir.display().to_string())
    )
}
