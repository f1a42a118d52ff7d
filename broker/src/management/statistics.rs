//! Keeps the API's statistics beyond this process. Backups copy them from the primary, and every replica saves the times
//! of messages in its data directory. A failure only leaves a gap in a chart, or an age that is a lower bound.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};
use understudy_management::StatisticsPull;
use understudy_node::{NodeStatus, RoleStatus};
use understudy_proto::StatisticsDocument;
use understudy_proto::statistics_client::StatisticsClient;
use understudy_proto::statistics_server::Statistics;
use understudy_record::Identity;

use super::Management;

/// The journal and restores ignore names that begin with a dot.
const FILE: &str = ".message-times";

/// Several times the largest valid file.
const MAX_FILE_BYTES: u64 = 1 << 20;
const SAVE_INTERVAL: Duration = Duration::from_secs(4);

/// The status is polled, because it changes with every commit.
const ROLE_INTERVAL: Duration = Duration::from_millis(250);
const PULL_INTERVAL: Duration = Duration::from_secs(1);
const PULL_TIMEOUT: Duration = Duration::from_secs(5);

/// Spreads the copy of a whole hour over about two seconds.
const BATCH_PAUSE: Duration = Duration::from_millis(50);

impl Management {
    /// Not for a standby, whose promotion starts another log.
    pub(crate) fn preserve_statistics(self: &Arc<Self>) {
        let (path, mut saved): (PathBuf, Vec<u8>) = (self.config.data_dir.join(FILE), Vec::new());
        if File::open(&path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut saved)).is_ok() {
            self.api.restore_message_times(&saved);
        }
        tokio::spawn(self.clone().keep_saving(path));
        tokio::spawn(self.clone().keep_pulling());
    }

    async fn keep_saving(self: Arc<Self>, path: PathBuf) {
        let mut saved: u64 = 0;
        loop {
            sleep(SAVE_INTERVAL).await;
            let is_ready: bool = self.core.shared().status.borrow().is_ready();
            if is_ready && let Some(bytes) = self.api.save_message_times(&mut saved) {
                let path: PathBuf = path.clone();
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || replace(&path, &bytes)).await {
                    tracing::debug!("cannot save {FILE}: {error}");
                    saved = 0;
                }
            }
        }
    }

    async fn keep_pulling(self: Arc<Self>) {
        loop {
            let primary: Option<Identity> = followed(&self.core.shared().status.borrow());
            if let Some(primary) = primary
                && self.pull_from(&primary).await.is_none()
            {
                sleep(PULL_INTERVAL).await;
            }
            sleep(ROLE_INTERVAL).await;
        }
    }

    /// Returns at the first failure, or when this replica no longer follows the primary.
    async fn pull_from(&self, primary: &Identity) -> Option<()> {
        let address: String = self.config.address_of(&primary.name)?;
        let connection = timeout(PULL_TIMEOUT, self.dialer.connect(&primary.name, &address)).await.ok()?.ok()?;
        let mut client = StatisticsClient::new(connection.channel);
        let mut pull: StatisticsPull = StatisticsPull::new(self.api.clone());
        let mut is_complete: bool = false;
        while self.follows(primary) {
            let request: StatisticsDocument = StatisticsDocument { json: pull.request().into() };
            let mut pause: Duration = PULL_INTERVAL;
            let reply = timeout(PULL_TIMEOUT, client.pull(request)).await.ok()?.ok()?;
            if pull.accept(&reply.get_ref().json) {
                pause = BATCH_PAUSE;
            } else if !std::mem::replace(&mut is_complete, true) {
                tracing::info!(primary = %primary.name, "copied the primary's statistics");
            }
            sleep(pause).await;
        }
        Some(())
    }

    fn follows(&self, primary: &Identity) -> bool {
        followed(&self.core.shared().status.borrow()).as_ref() == Some(primary)
    }
}

#[tonic::async_trait]
impl Statistics for Management {
    async fn pull(&self, request: Request<StatisticsDocument>) -> Result<Response<StatisticsDocument>, Status> {
        let json: Option<Vec<u8>> = self.api.share_statistics(&request.get_ref().json);
        let json: Vec<u8> = json.ok_or_else(|| Status::invalid_argument("the request for statistics is malformed"))?;
        Ok(Response::new(StatisticsDocument { json: json.into() }))
    }
}

/// The primary of a backup that is in sync.
fn followed(status: &NodeStatus) -> Option<Identity> {
    match &status.role {
        RoleStatus::Backup { primary, lost: None, .. } if status.is_ready() => primary.clone(),
        _ => None,
    }
}

/// Without a sync, which would compete with the journal's. The content has a checksum.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new: PathBuf = path.with_extension("new");
    fs::write(&new, bytes)?;
    fs::rename(new, path)
}
