//! The `Backlogs` service, which serves a snapshot's messages for several queues at a time, or from a backup.

use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};
use understudy_core::{BacklogChunk, BacklogItem, BacklogMessage};
use understudy_node::{BacklogReply, BacklogRequest, ChunkPlans, ChunkToSend, Event, FollowerEvent};
use understudy_proto as wire;
use understudy_record::{Epoch, Frame, Identity, Index, PartRef, QueueId};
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
        let requests = backlog_requests(epoch, sync_id, queues);
        let catch_ups = self.bandwidth_of(SyncId(sync_id))?;
        let urgent = self.core.blocks_publishers() && !SyncId(sync_id).is_for_observer();
        let chunks = catch_ups.make(urgent, fetch_chunks(self.core.events(), requests)).await?;
        let last = chunks.last().ok_or_else(|| Status::unavailable("not the primary, or no queue was requested"))?;
        catch_ups.note(last.as_of);
        let bytes = chunks.iter().flat_map(|chunk| &chunk.frames).map(Frame::len).sum();
        catch_ups.pass(bytes).await;
        let follower = follower.map(|follower| follower.name).unwrap_or_default();
        self.sent_to(&follower).backlog.inc_by(bytes as u64);
        Ok(Response::new(wire::BacklogChunks { chunks: chunks.into_iter().map(convert::backlog_to_wire).collect() }))
    }

    async fn plan_chunks(
        &self,
        request: Request<wire::FetchQueuesRequest>,
    ) -> Result<Response<wire::ChunkPlans>, Status> {
        let wire::FetchQueuesRequest { epoch, sync_id, queues, .. } = request.into_inner();
        self.bandwidth_of(SyncId(sync_id))?; // only to check the caller: plans are small
        let (reply, answer) = oneshot::channel();
        let event = FollowerEvent::PlanBacklogs(backlog_requests(epoch, sync_id, queues), reply);
        send(self.core.events(), StreamId(0), event).await?;
        let ChunkPlans { donors, chunks } = outcome(answer).await?;
        let donors = donors.iter().map(wire::wire_identity).collect();
        Ok(Response::new(wire::ChunkPlans { donors, chunks: chunks.iter().map(plan_to_wire).collect() }))
    }

    async fn read_chunks(
        &self,
        request: Request<wire::ReadChunksRequest>,
    ) -> Result<Response<wire::BacklogChunks>, Status> {
        let wire::ReadChunksRequest { donor, follower, sync_id, chunks } = request.into_inner();
        let catch_ups = self.bandwidth_of(SyncId(sync_id))?;
        let (donor, plans) = (convert::identity(donor.as_ref())?, chunks.into_iter().map(plan).collect());
        // Confirms also wait for this backup's disk, so it yields to live traffic as a primary does.
        let chunks = catch_ups.make(false, read_planned(self.core.events(), donor, plans)).await?;
        if let Some(last) = chunks.last() {
            catch_ups.note(last.as_of);
            let bytes = chunks.iter().flat_map(|chunk| &chunk.frames).map(Frame::len).sum();
            catch_ups.pass(bytes).await;
            self.sent_to(&follower.unwrap_or_default().name).backlog.inc_by(bytes as u64);
        }
        Ok(Response::new(wire::BacklogChunks { chunks: chunks.into_iter().map(convert::backlog_to_wire).collect() }))
    }
}

pub(super) fn backlog_requests(epoch: u64, sync_id: u64, queues: Vec<wire::QueueCursor>) -> Vec<BacklogRequest> {
    let requests = queues.into_iter().map(|wire::QueueCursor { queue, from }| BacklogRequest {
        epoch: Epoch(epoch),
        sync_id: SyncId(sync_id),
        queue: QueueId(Index(queue)),
        from: convert::cursor(from),
    });
    requests.collect()
}

/// Fetches chunks from the core thread, which may answer only the first few requests.
pub(super) async fn fetch_chunks(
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

async fn read_planned(
    events: &mpsc::Sender<Event>,
    donor: Identity,
    plans: Vec<ChunkToSend>,
) -> Result<Vec<BacklogReply>, Status> {
    let (replies, answers): (Vec<_>, Vec<_>) = plans.iter().map(|_| oneshot::channel()).unzip();
    let (chunks, (accepted, acceptance)) = (plans.into_iter().zip(replies).collect(), oneshot::channel());
    send(events, StreamId(0), FollowerEvent::ReadPlanned { donor, chunks, accepted }).await?;
    outcome(acceptance).await?;
    let mut chunks = Vec::with_capacity(answers.len());
    for answer in answers {
        chunks.push(outcome(answer).await?);
    }
    Ok(chunks)
}

async fn outcome<T>(answer: oneshot::Receiver<Result<T, String>>) -> Result<T, Status> {
    let answer = answer.await.map_err(|_| Status::unavailable("the broker is shutting down"))?;
    answer.map_err(Status::failed_precondition)
}

fn plan_to_wire(plan: &ChunkToSend) -> wire::ChunkPlan {
    let item = |item: &BacklogItem| match *item {
        BacklogItem::Part(PartRef { index, bytes }) => {
            wire::PlannedItem { index: index.0, bytes, is_part: true, ..Default::default() }
        }
        BacklogItem::Message(BacklogMessage { index, bytes, delivery_count, expires_ms, .. }) => {
            wire::PlannedItem { index: index.0, bytes, is_part: false, delivery_count, expires_ms }
        }
    };
    wire::ChunkPlan {
        queue: plan.queue.0.0,
        sync_point: Some(convert::position_to_wire(plan.sync_point)),
        committed: plan.committed.0,
        as_of: plan.as_of.0,
        next: Some(convert::cursor_to_wire(plan.chunk.next)),
        done: plan.chunk.done,
        items: plan.chunk.items.iter().map(item).collect(),
    }
}

/// Converts a plan without checking it. The node validates it.
fn plan(from: wire::ChunkPlan) -> ChunkToSend {
    let item = |wire::PlannedItem { index, bytes, is_part, delivery_count, expires_ms }| match is_part {
        true => BacklogItem::Part(PartRef { index: Index(index), bytes }),
        false => BacklogItem::Message(BacklogMessage {
            index: Index(index),
            bytes,
            delivery_count,
            expires_ms,
            message: None,
        }),
    };
    let items = from.items.into_iter().map(item).collect();
    ChunkToSend {
        queue: QueueId(Index(from.queue)),
        sync_point: convert::position(from.sync_point.unwrap_or_default()),
        committed: Index(from.committed),
        as_of: Index(from.as_of),
        chunk: BacklogChunk { items, next: convert::cursor(from.next), done: from.done, held: Vec::new() },
    }
}
