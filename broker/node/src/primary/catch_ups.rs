//! Serves backups that need a full resync. The snapshot's topology is encoded one slice per turn while the backup waits. The
//! backup then fetches each queue's backlog in chunks, and gets later records from the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::BytesMut;
use understudy_core::{BacklogChunk, BacklogItem, Core, SnapshotScope, TopologyReader};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BasePiece, Frame, Index, PartRef, Position, QueueId};
use understudy_replication::{BacklogQueue, Primary, PrimaryOutput, StreamId, SyncId};

use super::streams::Streams;
use crate::context::Context;
use crate::frames::{check_writable, reserve_arena};
use crate::{BacklogRequest, BacklogSender, ChunkPlans, ChunkToSend};

/// One chunk of a backlog: large enough for the disk and the network, small enough that the core thread selects it in some tens
/// of microseconds.
const BACKLOG_CHUNK_BYTES: usize = 512 << 10;
const BACKLOG_CHUNK_MESSAGES: usize = 512;

/// No queue has this ID. A backup uses it to fetch the unclaimed parts.
const UNCLAIMED: QueueId = QueueId(Index(0));

#[derive(Default)]
pub(super) struct CatchUps {
    active: BTreeMap<SyncId, CatchUp>,
    /// Snapshots whose topology is being encoded, in rotation.
    encoding: VecDeque<PendingSnapshot>,
}

struct CatchUp {
    snapshot_index: Index,
    /// Parts of large messages that no message had claimed at the snapshot position. Holding the list keeps them in the log.
    unclaimed: Arc<[PartRef]>,
}

struct PendingSnapshot {
    stream: StreamId,
    sync_id: SyncId,
    position: Position,
    committed: Index,
    topology: TopologyReader,
    unclaimed: Option<BacklogQueue>,
    /// The queues that a standby has not chosen, in the order in which they were read. They are complete without a backlog.
    omitted: Vec<QueueId>,
    arena: BytesMut,
    frames: Vec<Frame>,
}

impl CatchUps {
    pub(super) fn is_encoding(&self) -> bool {
        !self.encoding.is_empty()
    }

    /// Begins a snapshot at the last record, which must be written. A small one is sent at once.
    pub(super) fn begin(
        &mut self,
        stream: StreamId,
        sync_id: SyncId,
        streams: &mut Streams,
        replication: &mut Primary,
        outputs: &mut Vec<PrimaryOutput>,
        cx: &mut Context,
    ) {
        let Some(position) = replication.begin_base(stream, sync_id) else { return };
        let unclaimed = cx.core.unclaimed_parts();
        let mut snapshot = PendingSnapshot {
            stream,
            sync_id,
            position,
            committed: replication.committed(),
            topology: cx.core.begin_topology(SnapshotScope::Replicated),
            unclaimed: backlog_of(&unclaimed),
            omitted: Vec::new(),
            arena: BytesMut::new(),
            frames: Vec::new(),
        };
        let start = BasePiece::Start {
            sync_point: position,
            epochs: replication.history().starts().to_vec(),
            in_sync: replication.in_force().iter().cloned().collect(),
        };
        check_writable(snapshot.encode([start]), replication.cluster_version());
        self.active.insert(sync_id, CatchUp { snapshot_index: cx.core.begin_sync(), unclaimed });
        self.encoding.push_front(snapshot);
        self.encode_slice(streams, replication, outputs, cx);
    }

    /// Encodes one slice of the next snapshot in rotation, and sends the snapshot if that was its last.
    pub(super) fn encode_slice(
        &mut self,
        streams: &mut Streams,
        replication: &mut Primary,
        outputs: &mut Vec<PrimaryOutput>,
        cx: &mut Context,
    ) {
        let Some(mut snapshot) = self.encoding.pop_front() else { return };
        let read = snapshot.topology.backlogs().len();
        let mut pieces = cx.core.read_topology(&mut snapshot.topology, cx.topology_slice());
        if let Some(chosen) = streams.chosen(snapshot.stream) {
            chosen.filter_topology(&mut pieces, &cx.core);
            for &(queue, ..) in &snapshot.topology.backlogs()[read..] {
                if !chosen.contains(queue, &cx.core) {
                    snapshot.omitted.push(queue);
                }
            }
        }
        if snapshot.topology.is_done() {
            pieces.push(BasePiece::TopologyEnd);
            pieces.extend(snapshot.omitted.iter().map(|&queue| BasePiece::QueueDone { queue }));
        }
        check_writable(snapshot.encode(pieces), replication.cluster_version());
        if !snapshot.topology.is_done() {
            replication.handle_fetch(cx.now, snapshot.sync_id, UNCLAIMED, false);
            return self.encoding.push_back(snapshot);
        }
        let PendingSnapshot { stream, sync_id, position, topology, unclaimed, omitted, frames, .. } = snapshot;
        let mut omitted = omitted.iter().peekable();
        let queues = topology.into_backlogs().into_iter().filter(|(queue, ..)| omitted.next_if_eq(&queue).is_none());
        let queues = queues.map(|(queue, messages, bytes)| BacklogQueue { queue, messages, bytes });
        let queues: Vec<_> = unclaimed.into_iter().chain(queues).collect();
        tracing::info!(?stream, %position, queues = queues.len(), "sending a snapshot to a backup");
        replication.send_base(cx.now, stream, sync_id, frames, queues, outputs);
    }

    pub(super) fn end(&mut self, sync_id: SyncId, core: &mut Core) {
        self.encoding.retain(|snapshot| snapshot.sync_id != sync_id);
        if let Some(catch_up) = self.active.remove(&sync_id) {
            core.end_sync(catch_up.snapshot_index);
        }
    }

    pub(super) fn fetch(
        &self,
        request: BacklogRequest,
        reply: BacklogSender,
        replication: &mut Primary,
        cx: &mut Context,
    ) {
        match self.next_chunk(request, replication, cx) {
            Ok(chunk) => cx.io.read_backlog(chunk, reply),
            Err(reason) => _ = reply.send(Err(reason)),
        }
    }

    pub(super) fn fetch_batch(
        &self,
        requests: Vec<(BacklogRequest, BacklogSender)>,
        replication: &mut Primary,
        cx: &mut Context,
    ) {
        let selected = self.next_chunks(requests.iter().map(|(request, _)| *request), replication, cx);
        let mut chunks = Vec::new();
        for (next, (_, reply)) in selected.into_iter().zip(requests) {
            match next {
                Ok(next) => chunks.push((next, reply)),
                Err(reason) => _ = reply.send(Err(reason)),
            }
        }
        cx.io.read_backlogs(chunks);
    }

    /// Selects chunks for a backup to read. They can be selected again, so the receiver can still fetch them from here.
    pub(super) fn plan(
        &self,
        requests: Vec<BacklogRequest>,
        replication: &mut Primary,
        cx: &mut Context,
    ) -> Result<ChunkPlans, String> {
        let chunks = self.next_chunks(requests.into_iter(), replication, cx).into_iter().collect::<Result<_, _>>()?;
        Ok(ChunkPlans::new(chunks, replication))
    }

    /// Stops once the chunks add up to twice the limits of one chunk. A backup's batches are about half of that.
    fn next_chunks(
        &self,
        requests: impl Iterator<Item = BacklogRequest>,
        replication: &mut Primary,
        cx: &mut Context,
    ) -> Vec<Result<ChunkToSend, String>> {
        let (mut chunks, mut items, mut bytes) = (Vec::new(), 0, 0);
        for request in requests.take(2 * BACKLOG_CHUNK_MESSAGES) {
            if items >= 2 * BACKLOG_CHUNK_MESSAGES || bytes >= 2 * BACKLOG_CHUNK_BYTES {
                break;
            }
            match self.next_chunk(request, replication, cx) {
                Ok(mut next) => {
                    if is_broken(Variant::FinishBatchEarly) && next.chunk.done {
                        next.chunk.items.pop_if(|item| matches!(item, BacklogItem::Message(_)));
                    }
                    let weigh = |item: &BacklogItem| match item {
                        BacklogItem::Part(part) => part.bytes as usize,
                        BacklogItem::Message(message) => message.bytes as usize,
                    };
                    // Skipping an unreplicated message is work too.
                    items += next.chunk.items.len() + cx.core.omitted_messages(next.queue).min(BACKLOG_CHUNK_MESSAGES);
                    bytes += next.chunk.items.iter().map(weigh).sum::<usize>();
                    chunks.push(Ok(next));
                }
                Err(reason) => chunks.push(Err(reason)),
            }
        }
        chunks
    }

    fn next_chunk(
        &self,
        request: BacklogRequest,
        replication: &mut Primary,
        cx: &mut Context,
    ) -> Result<ChunkToSend, String> {
        if request.epoch != replication.epoch() {
            return Err(format!("epoch {} is over: it is {} now", request.epoch, replication.epoch()));
        }
        let CatchUp { snapshot_index, unclaimed } =
            self.active.get(&request.sync_id).ok_or("this catch-up is not known here")?;
        let chunk = if request.queue == UNCLAIMED {
            BacklogChunk::of_parts(unclaimed, request.from, BACKLOG_CHUNK_BYTES)
        } else {
            let (bytes, messages) = (BACKLOG_CHUNK_BYTES, BACKLOG_CHUNK_MESSAGES);
            cx.core.backlog_chunk(request.queue, request.from, *snapshot_index, bytes, messages)
        };
        replication.handle_fetch(cx.now, request.sync_id, request.queue, chunk.done);
        Ok(ChunkToSend {
            queue: request.queue,
            sync_point: Position { epoch: request.epoch, index: *snapshot_index },
            committed: replication.committed(),
            as_of: cx.core.last_index(),
            chunk,
        })
    }
}

impl PendingSnapshot {
    /// Returns the new frames.
    fn encode(&mut self, pieces: impl IntoIterator<Item = BasePiece>) -> &[Frame] {
        let before = self.frames.len();
        for piece in pieces {
            reserve_arena(&mut self.arena);
            self.frames.push(Frame::base(self.position, self.committed, &piece, &mut self.arena));
        }
        &self.frames[before..]
    }
}

fn backlog_of(unclaimed: &[PartRef]) -> Option<BacklogQueue> {
    let bytes = unclaimed.iter().map(|part| u64::from(part.bytes)).sum();
    (!unclaimed.is_empty()).then_some(BacklogQueue { queue: UNCLAIMED, messages: unclaimed.len() as u64, bytes })
}
