//! The `Backlogs` service, which serves a snapshot's messages for several queues at a time.

use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};
use understudy_node::{BacklogReply, BacklogRequest, Event, Flow, FollowerEvent};
use understudy_proto as wire;
use understudy_record::{Epoch, Frame, Index, QueueId};
use understudy_replication::{StreamId, SyncId};

use super::replica::send;
use super::{ReplicaService, convert};

#[tonic::async_trait]
impl wire::backlogs_server::Backlogs for ReplicaService {
    async fn fetch_queues(
        &self,
        request: Request<wire::FetchQueuesRequest>,
    ) -> Result<Response<wire::BacklogChunks>, Status> {
        let wire::FetchQueuesRequest { epoch, sync_id, follower, queues } = request.into_inner();
        let requests = queues.into_iter().map(|wire::QueueCursor { queue, from }| BacklogRequest {
            epoch: Epoch(epoch),
            sync_id: SyncId(sync_id),
            queue: QueueId(Index(queue)),
            from: convert::cursor(from),
        });
        let catch_ups = self.bandwidth_of(SyncId(sync_id))?;
        let urgent = matches!(*self.amqp.flow.borrow(), Flow::Blocked(_)) && !SyncId(sync_id).is_for_observer();
        let chunks = catch_ups.make(urgent, fetch_chunks(&self.events, requests.collect())).await?;
        let last = chunks.last().ok_or_else(|| Status::unavailable("not the primary, or no queue was requested"))?;
        catch_ups.note(last.as_of);
        let bytes = chunks.iter().flat_map(|chunk| &chunk.frames).map(Frame::len).sum();
        catch_ups.pass(bytes).await;
        let follower = follower.map(|follower| follower.name).unwrap_or_default();
        self.sent_to(&follower).backlog.inc_by(bytes as u64);
        Ok(Response::new(wire::BacklogChunks { chunks: chunks.into_iter().map(convert::backlog_to_wire).collect() }))
    }
}

/// The chunks that the core thread answers, which are those of the first requests.
async fn fetch_chunks(
    events: &mpsc::Sender<Event>,
    requests: Vec<BacklogRequest>,
) -> Result<Vec<BacklogReply>, Status> {
    let (replies, answers): (Vec<_>, Vec<_>) = requests.iter().map(|_| oneshot::channel()).unzip();
    send(events, StreamId(0), FollowerEvent::Backlogs(requests.into_iter().zip(replies).collect())).await?;
    let mut chunks = Vec::with_capacity(answers.len());
    for answer in answers {
        let Ok(chunk) = answer.await else { break };
        chunks.push(chunk.map_err(Status::failed_precondition)?);
    }
    Ok(chunks)
}
