//! Fetches the backlogs of a snapshot, on a connection of their own, and passes their chunks to the core thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Request;
use tonic::transport::Channel;
use understudy_node::UpstreamEvent;
use understudy_proto as wire;
use understudy_proto::backlog_runs_client::BacklogRunsClient;
use understudy_proto::backlog_runs_server::BacklogRuns;
use understudy_record::{BacklogCursor, Index, QueueId};
use understudy_replication::Backlog;

use super::{BacklogSources, DIAL_TIMEOUT, Fetch, Route, UpstreamShared, no_answer};
use crate::peers::donors::Donors;
use crate::peers::{MAX_MESSAGE_BYTES, backlog_runs, convert};

/// Backlog fetches pause while this many bytes wait for the disk, so that a catch-up does not fill memory. The limit is
/// low to keep each sync short, for the sake of live records and other users of the disk.
const QUEUED_BYTES: usize = 2 << 20;

/// The timeout of one request for several queues. The primary may delay its answer by some seconds to stay within its
/// catch-up bandwidth.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// A signal that the core thread has handled a chunk, and the next cursor if there is more.
type Passed = (oneshot::Receiver<()>, Option<BacklogCursor>);

impl BacklogSources {
    /// `None` if the call fails.
    pub(super) async fn repeated_bytes(&self) -> Option<u64> {
        let mut client = BacklogRunsClient::new(self.primary.clone());
        Some(client.measure(wire::MeasureBacklogsRequest {}).await.ok()?.into_inner().repeated_bytes)
    }
}

impl UpstreamShared {
    /// Fetches the queues' backlogs. An error closes the connection, and the catch-up resumes on the next one.
    pub(super) async fn fetch(
        self: Arc<Self>,
        fetch: Fetch,
        sources: Arc<BacklogSources>,
        queues: Vec<(QueueId, BacklogCursor)>,
    ) {
        let primary: Channel = sources.primary.clone();
        let outcome: Result<(), String> = match &sources.donors {
            Some(donors) => self.fetch_from_donors(fetch, donors, primary, queues).await,
            None => self.fetch_from_primary(fetch, primary, queues).await,
        };
        if let Err(reason) = outcome {
            let reason = format!("the queues' messages cannot be fetched: {reason}");
            self.send_event(fetch.link, UpstreamEvent::Closed { reset: true, reason }).await;
        }
    }

    async fn fetch_from_primary(
        &self,
        fetch: Fetch,
        primary: Channel,
        queues: Vec<(QueueId, BacklogCursor)>,
    ) -> Result<(), String> {
        let (request, cursors) = (self.batch_request(fetch, &queues), queues.into_iter().collect());
        let refused = |status: tonic::Status| status.message().to_owned();
        if let Route::Observer(_, service) = &self.route {
            let runs = BacklogRuns::fetch(service, Request::new(request)).await.map_err(refused)?;
            return self.pass_runs(fetch, runs.into_inner(), cursors).await;
        }
        let mut client = BacklogRunsClient::new(primary).max_decoding_message_size(MAX_MESSAGE_BYTES);
        // The first call opens the connection. The primary responds before it reads any chunk, so this is quick.
        let opened = timeout(DIAL_TIMEOUT, client.fetch(request)).await.map_err(|_| no_answer(DIAL_TIMEOUT))?;
        self.pass_runs(fetch, opened.map_err(refused)?.into_inner(), cursors).await
    }

    async fn fetch_from_donors(
        &self,
        fetch: Fetch,
        donors: &Donors,
        primary: Channel,
        mut queues: Vec<(QueueId, BacklogCursor)>,
    ) -> Result<(), String> {
        while !queues.is_empty() {
            self.queued.below(QUEUED_BYTES).await;
            // One chunk of each queue, but perhaps only of the first few.
            let chunks = donors.fetch(&self.route, primary.clone(), self.batch_request(fetch, &queues));
            let chunks = timeout(BATCH_TIMEOUT, chunks).await.map_err(|_| no_answer(BATCH_TIMEOUT))?;
            let chunks = chunks.map_err(|status| status.message().to_owned())?;
            let unanswered = queues.split_off(chunks.len().min(queues.len()));
            let mut last = None;
            for ((queue, from), chunk) in std::mem::replace(&mut queues, unanswered).into_iter().zip(chunks) {
                self.received.backlog.inc_by(chunk.pieces.iter().map(Bytes::len).sum::<usize>() as u64);
                let (is_taken, next) = self.pass_on(fetch, queue, from, chunk).await?;
                queues.extend(next.map(|next| (queue, next)));
                last = Some(is_taken);
            }
            if is_abandoned(last).await? {
                break;
            }
        }
        Ok(())
    }

    async fn pass_runs(
        &self,
        fetch: Fetch,
        mut runs: impl Stream<Item = Result<wire::BacklogRun, tonic::Status>> + Unpin,
        mut cursors: BTreeMap<QueueId, BacklogCursor>,
    ) -> Result<(), String> {
        while !cursors.is_empty() {
            self.queued.below(QUEUED_BYTES).await;
            let run = runs.try_next().await.map_err(|status| status.message().to_owned())?;
            let run: wire::BacklogRun = run.ok_or("the primary closed the stream before the last chunk")?;
            self.received.backlog.inc_by(run.pieces.iter().map(Bytes::len).sum::<usize>() as u64);
            let mut last: Option<oneshot::Receiver<()>> = None;
            for (queue, chunk) in backlog_runs::decode(run)? {
                let from: BacklogCursor =
                    cursors.remove(&queue).ok_or("the primary sent a queue that was not requested")?;
                let (is_taken, next) = self.pass_on(fetch, queue, from, chunk).await?;
                cursors.extend(next.map(|next| (queue, next)));
                last = Some(is_taken);
            }
            if is_abandoned(last).await? {
                break;
            }
        }
        Ok(())
    }

    fn batch_request(&self, fetch: Fetch, queues: &[(QueueId, BacklogCursor)]) -> wire::FetchQueuesRequest {
        let cursor = |(queue, from): &(QueueId, BacklogCursor)| wire::QueueCursor {
            queue: queue.0.0,
            from: Some(convert::cursor_to_wire(*from)),
        };
        wire::FetchQueuesRequest {
            epoch: fetch.epoch.0,
            sync_id: fetch.sync_id.0,
            follower: Some(wire::wire_identity(&self.me)),
            queues: queues.iter().map(cursor).collect(),
        }
    }

    /// Passes a chunk to the core thread.
    async fn pass_on(
        &self,
        fetch: Fetch,
        queue: QueueId,
        from: BacklogCursor,
        chunk: wire::BacklogChunk,
    ) -> Result<Passed, String> {
        let frames = convert::frames(chunk.pieces).map_err(|error| error.to_string())?;
        let (as_of, done, next) = (Index(chunk.as_of), chunk.done, convert::cursor(chunk.next));
        let (sync_id, messages, bytes) = (fetch.sync_id, chunk.messages, chunk.bytes);
        let backlog = Backlog { sync_id, queue, from, next, as_of, frames, messages, bytes, done };
        let (taken, is_taken) = oneshot::channel();
        self.send_event(fetch.link, UpstreamEvent::Backlog(backlog, taken)).await;
        Ok((is_taken, (!done).then_some(next)))
    }
}

/// Waits until the core thread has handled the last chunk of a response, or has abandoned the connection.
async fn is_abandoned(last: Option<oneshot::Receiver<()>>) -> Result<bool, String> {
    Ok(last.ok_or("the primary's response contains no queue")?.await.is_err())
}
