//! Keeps a watch open to one address and reports what the broker there announces.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use understudy_protocol::discovery::{KEEP_ALIVE_INTERVAL, Update, WATCH_HEADER, WatchError};

use super::backoff::Backoff;
use super::supervisor::Event;
use super::view::Report;
use crate::transport::Tls;

/// A broker that has been silent for two keep-alives and a margin is frozen or cut off.
const SILENCE_LIMIT: Duration = KEEP_ALIVE_INTERVAL.saturating_mul(2).saturating_add(Duration::from_secs(1));

/// Between two requests to a broker that has no room for another watcher.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Watcher {
    pub(super) address: SocketAddr,
    pub(super) tls: Option<Tls>,
    pub(super) backoff: Backoff,
    pub(super) events: mpsc::Sender<Event>,
}

impl Watcher {
    /// Runs until it is aborted.
    pub(super) async fn run(mut self) {
        loop {
            match self.watch().await {
                Ok(()) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(report) => {
                    self.report(report).await;
                    self.backoff.pause().await;
                }
            }
        }
    }

    /// Returns `Ok` after an announcement that is marked as the last.
    async fn watch(&mut self) -> Result<(), Report> {
        let mut stream = super::open(self.address, self.tls.as_ref()).await.map_err(failed)?;
        stream.write_all(&WATCH_HEADER).await.map_err(failed)?;
        stream.flush().await.map_err(failed)?;
        let mut buffer = BytesMut::new();
        loop {
            match Update::decode(&mut buffer) {
                Ok(Some(Update::KeepAlive)) => self.backoff.reset(),
                Ok(Some(Update::Announcement(announcement))) => {
                    let is_last = announcement.is_last;
                    self.report(Report::Announced(Box::new(announcement))).await;
                    if is_last {
                        return Ok(());
                    }
                }
                Ok(None) => {
                    buffer.reserve(1024);
                    let read = tokio::time::timeout(SILENCE_LIMIT, stream.read_buf(&mut buffer)).await;
                    let read = read.map_err(|_| failed(format!("no data for {SILENCE_LIMIT:?}")))?;
                    if read.map_err(failed)? == 0 {
                        return Err(failed("the connection was closed"));
                    }
                }
                Err(WatchError::Unsupported) => return Err(Report::Unsupported),
                Err(error) => return Err(failed(error)),
            }
        }
    }

    async fn report(&self, report: Report) {
        // The supervisor aborts this task when it ends.
        _ = self.events.send(Event::Reported(self.address, report)).await;
    }
}

fn failed(reason: impl ToString) -> Report {
    Report::Failed(reason.to_string())
}
