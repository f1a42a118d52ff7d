//! Serves backups that need a full resync. The snapshot's topology is encoded one slice per turn while the backup waits. The
//! backup then fetches each queue's backlog in chunks, and gets later records from the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::BytesMut;
use understudy_core::{BacklogChunk, BacklogItem, Core, RunLimits, SnapshotScope, TopologyReader};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BacklogCursor, BasePiece, Frame, Index, PartRef, Position, QueueId};
use understudy_replication::{BacklogQueue, Primary, PrimaryOutput, StreamId, SyncId};

use super::streams::Streams;
use crate::context::Context;
use crate::frames::{check_writable, reserve_arena};
use crate::{BacklogRequest, BacklogSender, ChunkPlans, ChunkToSend};

/// One chunk of a backlog: large enough for the disk and the network, small enough that the core thread selects it in some tens
/// of microseconds.
const CHUNK: RunLimits = RunLimits { items: 512, bytes: 512 << 10, copied_bytes: 512 << 10 };

/// The chunks of several queues. Repeated bodies cost checksums, but are neither read nor, as a rule, sent again.
const RUN: RunLimits = RunLimits { items: 2048, bytes: 1 << 20, copied_bytes: 8 << 20 };

/// A donor sends every copy.
const PLANNED_RUN: RunLimits = RunLimits { copied_bytes: RUN.bytes, ..RUN };

/// Twice what a backup asks for.
const MAX_BATCH_QUEUES: usize = 1024;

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
        match self.next_chunks(&[request], CHUNK, replication, cx) {
            Ok(mut chunks) => cx.io.read_backlog(chunks.remove(0), reply),
            Err(reason) => _ = reply.send(Err(reason)),
        }
    }

    pub(super) fn fetch_batch(
        &self,
        requests: Vec<(BacklogRequest, BacklogSender)>,
        replication: &mut Primary,
        cx: &mut Context,
    ) {
        let (requests, replies): (Vec<BacklogRequest>, Vec<BacklogSender>) = requests.into_iter().unzip();
        match self.next_chunks(&requests, RUN, replication, cx) {
            Ok(chunks) => cx.io.read_backlogs(chunks.into_iter().zip(replies).collect()),
            Err(reason) => replies.into_iter().for_each(|reply| _ = reply.send(Err(reason.clone()))),
        }
    }

    /// Selects chunks for a backup to read. They can be selected again, so the receiver can still fetch them from here.
    pub(super) fn plan(
        &self,
        requests: Vec<BacklogRequest>,
        replication: &mut Primary,
        cx: &mut Context,
    ) -> Result<ChunkPlans, String> {
        let chunks = self.next_chunks(&requests, PLANNED_RUN, replication, cx)?;
        Ok(ChunkPlans::new(chunks, replication))
    }

    /// One chunk for each of the first requests. A batch belongs to one snapshot.
    fn next_chunks(
        &self,
        requests: &[BacklogRequest],
        limits: RunLimits,
        replication: &mut Primary,
        cx: &mut Context,
    ) -> Result<Vec<ChunkToSend>, String> {
        let Some(&BacklogRequest { epoch, sync_id, .. }) = requests.first() else { return Ok(Vec::new()) };
        if epoch != replication.epoch() {
            return Err(format!("epoch {epoch} is over: it is {} now", replication.epoch()));
        }
        let CatchUp { snapshot_index, unclaimed } =
            self.active.get(&sync_id).ok_or("this catch-up is not known here")?;
        let alike = requests.iter().take(MAX_BATCH_QUEUES).take_while(|it| (it.epoch, it.sync_id) == (epoch, sync_id));
        let cursors: Vec<(QueueId, BacklogCursor)> = alike.map(|request| (request.queue, request.from)).collect();
        let mut chunks: Vec<BacklogChunk> = cx.core.backlog_run(&cursors, *snapshot_index, limits);
        if let Some(at) = cursors.iter().position(|(queue, _)| *queue == UNCLAIMED) {
            chunks[at] = BacklogChunk::of_parts(unclaimed, cursors[at].1, CHUNK.bytes);
        }
        let sync_point = Position { epoch, index: *snapshot_index };
        let finish = |(&(queue, _), mut chunk): (&(QueueId, BacklogCursor), BacklogChunk)| {
            if is_broken(Variant::FinishBatchEarly) && chunk.done && requests.len() > 1 {
                chunk.items.pop_if(|item| matches!(item, BacklogItem::Message(_)));
            }
            replication.handle_fetch(cx.now, sync_id, queue, chunk.done);
            ChunkToSend { queue, sync_point, committed: replication.committed(), as_of: cx.core.last_index(), chunk }
        };
        Ok(cursors.iter().zip(chunks).map(finish).collect())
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
