//! The `BacklogRuns` service and its encoding. Chunks refer to a table of pieces, so a body that several queues share travels
//! once. The receiver restores the whole frames and verifies their checksums.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use understudy_core::Core;
use understudy_node::{BacklogReply, BacklogRequest};
use understudy_proto as wire;
use understudy_record::{Index, QueueId};
use understudy_replication::SyncId;

use super::backlogs::{backlog_requests, fetch_chunks};
use super::{Bandwidth, MAX_MESSAGE_BYTES, ReplicaService, convert};

/// Runs that are ready while an earlier one is being sent. Each has about 1 MiB.
const RUNS_IN_FLIGHT: usize = 2;

#[tonic::async_trait]
impl wire::backlog_runs_server::BacklogRuns for ReplicaService {
    type FetchStream = ReceiverStream<Result<wire::BacklogRun, Status>>;

    async fn fetch(&self, request: Request<wire::FetchQueuesRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let wire::FetchQueuesRequest { epoch, sync_id, follower, queues } = request.into_inner();
        let mut requests: Vec<BacklogRequest> = backlog_requests(epoch, sync_id, queues);
        let (service, bandwidth) = (self.clone(), self.bandwidth_of(SyncId(sync_id))?);
        let (sent, (sender, runs)) = (self.sent_to(&follower.unwrap_or_default().name), mpsc::channel(RUNS_IN_FLIGHT));
        tokio::spawn(async move {
            while !requests.is_empty() {
                let run = service.next_run(&mut requests, &bandwidth).await;
                let (is_last, bytes): (bool, usize) =
                    (run.is_err(), run.iter().flat_map(|run| &run.pieces).map(Bytes::len).sum());
                bandwidth.pass(bytes).await;
                sent.backlog.inc_by(bytes as u64);
                if sender.send(run).await.is_err() || is_last {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(runs)))
    }

    async fn measure(&self, _: Request<wire::MeasureBacklogsRequest>) -> Result<Response<wire::BacklogSizes>, Status> {
        let unavailable = || Status::unavailable("not the primary");
        let mut repeated_bytes: u64 = 0;
        for vhost in self.core.inspect(Core::holdings).await.ok_or_else(unavailable)?.iter().filter(|it| it.bytes > 0) {
            let distinct: u64 = self.core.distinct_bytes(&vhost.name).await.ok_or_else(unavailable)?;
            repeated_bytes += vhost.bytes.saturating_sub(distinct);
        }
        Ok(Response::new(wire::BacklogSizes { repeated_bytes }))
    }
}

impl ReplicaService {
    /// Advances the cursors of `requests`, and removes those that are done.
    async fn next_run(
        &self,
        requests: &mut Vec<BacklogRequest>,
        bandwidth: &Arc<Bandwidth>,
    ) -> Result<wire::BacklogRun, Status> {
        // Blocked publishers may be waiting for this replica to catch up.
        let urgent: bool = self.core.blocks_publishers() && requests.iter().all(|it| !it.sync_id.is_for_observer());
        let replies: Vec<BacklogReply> =
            bandwidth.make(urgent, fetch_chunks(self.core.events(), requests.clone())).await?;
        bandwidth.note(replies.last().ok_or_else(|| Status::unavailable("not the primary"))?.as_of);
        let (mut replies, mut chunks) = (replies.into_iter(), Vec::new());
        requests.retain_mut(|request| {
            let Some(reply) = replies.next().filter(|it| it.done || it.next != request.from) else { return true };
            let continues: bool = !reply.done;
            request.from = reply.next;
            chunks.push((request.queue, convert::backlog_to_wire(reply)));
            continues
        });
        Ok(encode(chunks))
    }
}

/// Pieces are equal if they are the same memory.
fn encode(chunks: Vec<(QueueId, wire::BacklogChunk)>) -> wire::BacklogRun {
    let (mut run, mut known): (wire::BacklogRun, HashMap<(usize, usize), u32>) = Default::default();
    for (queue, mut chunk) in chunks {
        let place = |piece: Bytes| {
            *known.entry((piece.as_ptr().addr(), piece.len())).or_insert_with(|| {
                run.pieces.push(piece);
                run.pieces.len() as u32 - 1
            })
        };
        let pieces: Vec<u32> = std::mem::take(&mut chunk.pieces).into_iter().map(place).collect();
        run.chunks.push(wire::RunChunk { queue: queue.0.0, chunk: Some(chunk), pieces });
    }
    run
}

pub(super) fn decode(run: wire::BacklogRun) -> Result<Vec<(QueueId, wire::BacklogChunk)>, &'static str> {
    let mut room: usize = MAX_MESSAGE_BYTES;
    let mut piece = |place: u32| {
        let piece: &Bytes = run.pieces.get(place as usize).ok_or("a chunk refers to a missing piece")?;
        room = room.checked_sub(piece.len().max(size_of::<Bytes>())).ok_or("the chunks are too large")?;
        Ok(piece.clone())
    };
    let whole = |wire::RunChunk { queue, chunk, pieces }| {
        let pieces: Vec<Bytes> = pieces.into_iter().map(&mut piece).collect::<Result<_, &str>>()?;
        Ok((QueueId(Index(queue)), wire::BacklogChunk { pieces, ..chunk.ok_or("a chunk is empty")? }))
    };
    run.chunks.into_iter().map(whole).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared(body: &Bytes, queues: u64) -> Vec<(QueueId, wire::BacklogChunk)> {
        let chunk = |queue: u64| {
            let pieces = vec![queue.to_string().into(), body.clone(), body.slice(..1)];
            (QueueId(Index(queue)), wire::BacklogChunk { pieces, messages: queue, ..Default::default() })
        };
        (1..=queues).map(chunk).collect()
    }

    #[test]
    fn a_shared_body_travels_once() {
        let chunks = shared(&Bytes::from("body"), 3);
        let run = encode(chunks.clone());
        assert_eq!(run.pieces, ["1", "body", "b", "2", "3"]);
        assert_eq!(decode(run), Ok(chunks));
    }

    #[test]
    fn missing_and_excessive_pieces_are_refused() {
        let mut run = encode(shared(&Bytes::from(vec![0; 1 << 20]), 1000));
        assert_eq!(decode(run.clone()).map(drop), Err("the chunks are too large"));
        run.pieces.clear();
        assert_eq!(decode(run).map(drop), Err("a chunk refers to a missing piece"));
    }
}
