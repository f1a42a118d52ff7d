//! An I/O interface that records the node's requests and carries out none of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use understudy_core::{Load, PartLoad};
use understudy_journal::Flaw;
use understudy_node::{BacklogReply, CheckpointCommand, CheckpointId, ChunkToSend, JournalCommand, NodeIo, Target};
use understudy_record::{Epoch, Index, ReplicaName};
use understudy_replication::{LeaseRequest, StreamId};

#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) orders: Vec<JournalCommand>,
    pub(crate) log_reads: Vec<(StreamId, Index)>,
    pub(crate) part_loads: Vec<PartLoad>,
    pub(crate) lease_requests: Vec<LeaseRequest>,
    pub(crate) flaw: Option<Flaw>,
    /// To be set by the test.
    pub(crate) stalled_for: Duration,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RecordingIo(Arc<Mutex<Requests>>);

impl RecordingIo {
    pub(crate) fn requests(&self) -> MutexGuard<'_, Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeIo for RecordingIo {
    fn order(&mut self, order: JournalCommand) {
        self.requests().orders.push(order);
    }

    fn journal_stalled_for(&self) -> Duration {
        self.requests().stalled_for
    }

    fn mark_flawed(&mut self, flaw: Flaw) {
        self.requests().flaw = Some(flaw);
    }

    fn checkpoint(&mut self, _: CheckpointId, _: CheckpointCommand) {}

    fn has_room_for_pieces(&self) -> bool {
        false
    }

    fn give_up_checkpoint(&mut self, _: CheckpointId) {}

    fn address_of(&self, replica: &ReplicaName) -> Option<String> {
        Some(replica.to_string())
    }

    fn dial(&mut self, _: Target) -> u64 {
        0
    }

    fn hang_up(&mut self) {}

    fn read_log(&mut self, stream: StreamId, from: Index, _: bool) {
        self.requests().log_reads.push((stream, from));
    }

    fn load(&mut self, _: Epoch, _: Load) {}

    fn load_part(&mut self, _: Epoch, load: PartLoad) {
        self.requests().part_loads.push(load);
    }

    fn read_backlog(&mut self, _: ChunkToSend, _: oneshot::Sender<Result<BacklogReply, String>>) {}

    fn request_lease(&mut self, _: Epoch, request: LeaseRequest) {
        self.requests().lease_requests.push(request);
    }
}
