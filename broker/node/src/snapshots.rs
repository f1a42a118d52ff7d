//! Prepares the snapshots that backups catch up from, one slice of the topology per turn. The backup waits meanwhile, and then
//! gets the records that were written since from the log.

use bytes::BytesMut;
use understudy_core::{SnapshotScope, TopologyReader};
use understudy_record::{BasePiece, Frame, Index, PartRef, Position};
use understudy_replication::{BacklogQueue, StreamId, SyncId};

use crate::node::reserve_arena;
use crate::primary::{Sync, UNCLAIMED};
use crate::{Node, Role, versions};

/// A snapshot whose topology is being encoded.
pub(crate) struct PendingSnapshot {
    stream: StreamId,
    sync_id: SyncId,
    position: Position,
    committed: Index,
    topology: TopologyReader,
    unclaimed: Option<BacklogQueue>,
    arena: BytesMut,
    frames: Vec<Frame>,
}

impl PendingSnapshot {
    pub(crate) fn is_for(&self, sync_id: SyncId) -> bool {
        self.sync_id == sync_id
    }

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

impl Node {
    /// Begins a snapshot at the last record. A small one is sent at once.
    pub(crate) fn begin_snapshot(&mut self, stream: StreamId, sync_id: SyncId) {
        self.write_records();
        let Role::Primary(role) = &mut self.role else { return };
        let Some(position) = role.primary.begin_base(stream, sync_id) else { return };
        let unclaimed = self.core.unclaimed_parts();
        let mut snapshot = PendingSnapshot {
            stream,
            sync_id,
            position,
            committed: role.primary.committed(),
            topology: self.core.begin_topology(SnapshotScope::Replicated),
            unclaimed: backlog_of(&unclaimed),
            arena: BytesMut::new(),
            frames: Vec::new(),
        };
        let start = BasePiece::Start {
            sync_point: position,
            epochs: role.primary.history().starts().to_vec(),
            in_sync: role.primary.in_force().iter().cloned().collect(),
        };
        versions::check_writable(snapshot.encode([start]), role.primary.cluster_version());
        role.syncs.insert(sync_id, Sync { sync_point: self.core.begin_sync(), unclaimed });
        role.snapshots.push_front(snapshot);
        self.continue_snapshot();
    }

    pub(crate) fn has_pending_snapshots(&self) -> bool {
        matches!(&self.role, Role::Primary(role) if !role.snapshots.is_empty())
    }

    /// Encodes one slice of the next snapshot in rotation, and sends the snapshot if that was its last.
    pub(crate) fn continue_snapshot(&mut self) {
        let Role::Primary(role) = &mut self.role else { return };
        let Some(mut snapshot) = role.snapshots.pop_front() else { return };
        let mut pieces = self.core.read_topology(&mut snapshot.topology, self.jobs.topology_slice());
        pieces.extend(snapshot.topology.is_done().then_some(BasePiece::TopologyEnd));
        versions::check_writable(snapshot.encode(pieces), role.primary.cluster_version());
        if !snapshot.topology.is_done() {
            role.primary.handle_fetch(self.now, snapshot.sync_id, UNCLAIMED, false);
            return role.snapshots.push_back(snapshot);
        }
        let PendingSnapshot { stream, sync_id, position: sync_point, topology, unclaimed, frames, .. } = snapshot;
        let queues = topology.into_backlogs().into_iter();
        let queues = queues.map(|(queue, messages, bytes)| BacklogQueue { queue, messages, bytes });
        let queues: Vec<_> = unclaimed.into_iter().chain(queues).collect();
        tracing::info!(?stream, %sync_point, queues = queues.len(), "a follower catches up from a sync point");
        role.primary.send_base(self.now, stream, sync_id, frames, queues, &mut role.outputs);
    }
}

fn backlog_of(unclaimed: &[PartRef]) -> Option<BacklogQueue> {
    let bytes = unclaimed.iter().map(|part| u64::from(part.bytes)).sum();
    (!unclaimed.is_empty()).then_some(BacklogQueue { queue: UNCLAIMED, messages: unclaimed.len() as u64, bytes })
}
