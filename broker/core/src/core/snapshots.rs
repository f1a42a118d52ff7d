//! The methods that read and apply snapshots, for a replica's resync and for checkpoints, and that free deleted data.

use std::sync::Arc;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BacklogCursor, BasePiece, HeldMessage, Index, PartRef, QueueId};

use crate::bounds::{BINDINGS_PER_SLICE, MESSAGES_PER_SLICE};
use crate::core::Core;
use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::queue::image::SnapshotScope;
use crate::state::backlog::{BacklogChunk, HeldChunk, RunLimits};
use crate::state::error::ApplyError;
use crate::state::topology::TopologyReader;

impl Core {
    /// On a replica: applies a piece of a snapshot. [`BasePiece::Start`] discards the state. From [`BasePiece::TopologyEnd`]
    /// on, live records may come between the pieces, through [`Self::apply`].
    pub fn apply_base(&mut self, piece: BasePiece) -> Result<(), ApplyError> {
        debug_assert!(self.primary().is_none(), "a primary never resyncs");
        self.state_mut().apply_base(piece)
    }

    /// Whether the snapshot has been applied to its end, or the state was built from the beginning of the log.
    pub fn base_complete(&self) -> bool {
        self.state().is_snapshot_complete()
    }

    /// Starts a snapshot at [`Self::last_index`], which it returns; not [amid a transaction](Self::is_amid_transaction).
    /// Until [`Self::end_sync`], its backlog shows the delivery counts as of that position.
    pub fn begin_sync(&mut self) -> Index {
        self.state_mut().begin_snapshot()
    }

    /// The snapshot's reader has finished or is gone.
    pub fn end_sync(&mut self, sync_point: Index) {
        self.state_mut().end_snapshot(sync_point);
    }

    /// Everything but the messages, as of [`Self::last_index`], in an order that can be applied.
    pub fn snapshot_topology(&self) -> Vec<BasePiece> {
        self.state().topology()
    }

    /// Starts reading the same in slices. This step copies the exchanges, users and policies, and the IDs of the queues.
    pub fn begin_topology(&mut self, scope: SnapshotScope) -> TopologyReader {
        self.state_mut().begin_topology(scope)
    }

    /// The next pieces: those of `count` exchanges, queues and bindings at most.
    ///
    /// # Panics
    /// If the reader was started on another state.
    pub fn read_topology(&mut self, reader: &mut TopologyReader, count: usize) -> Vec<BasePiece> {
        self.state_mut().read_topology(reader, count)
    }

    /// Each queue with the number and bytes of its messages, oldest queue first.
    pub fn queues(&self) -> Vec<(QueueId, u64, u64)> {
        self.state().queues().oldest_first().map(|queue| (queue.id, queue.len() as u64, queue.bytes())).collect()
    }

    /// The same for the messages that a backup gets.
    pub fn backlogs(&self) -> Vec<(QueueId, u64, u64)> {
        let queues = self.state().queues().oldest_first();
        queues.map(|queue| (queue.id, queue.replicated_len() as u64, queue.replicated_bytes())).collect()
    }

    /// The next part of a queue's backlog: the messages up to `sync_point` that are still there, newest first, each after its
    /// parts. Those that are not in memory come without their content. The first item that crosses `max_bytes` is the last, so
    /// a large message takes several chunks. Unreplicated messages are omitted, and a deleted or unreplicated queue is done
    /// at once.
    pub fn backlog_chunk(
        &self,
        queue: QueueId,
        from: impl Into<BacklogCursor>,
        sync_point: Index,
        max_bytes: usize,
        max_items: usize,
    ) -> BacklogChunk {
        let limits = RunLimits { items: max_items, bytes: max_bytes, copied_bytes: max_bytes };
        self.backlog_run(&[(queue, from.into())], sync_point, limits).remove(0)
    }

    /// The same for several queues at once, with one chunk for each. The chunks have the newest of all remaining messages, so they
    /// can be read in one pass over the log. Those of queues with only older messages are empty.
    pub fn backlog_run(
        &self,
        cursors: &[(QueueId, BacklogCursor)],
        sync_point: Index,
        limits: RunLimits,
    ) -> Vec<BacklogChunk> {
        self.state().backlog_run(cursors, sync_point, limits)
    }

    /// The same by reference, for a checkpoint: the content stays in the log.
    pub fn held_chunk(&self, queue: QueueId, before: Index, sync_point: Index, max_messages: usize) -> HeldChunk {
        self.state().held_chunk(queue, before, sync_point, max_messages)
    }

    /// The piece that follows a checkpoint's [`BasePiece::Held`] with these messages, if the queue needs one.
    pub fn property_sizes(&self, queue: QueueId, messages: &[HeldMessage]) -> Option<BasePiece> {
        let known = self.state().queue(queue).filter(|known| known.limits_bytes() && self.state().is_version_4())?;
        let sizes = messages.iter().map(|message| (message.index, known.property_size(message.index)));
        Some(BasePiece::PropertySizes { queue, sizes: sizes.filter(|(_, bytes)| *bytes > 0).collect() })
    }

    /// The piece that follows a checkpoint's [`BasePiece::Held`] with these messages, if some of them are unreplicated.
    pub fn unreplicated_messages(&self, queue: QueueId, messages: &[HeldMessage]) -> Option<BasePiece> {
        let known = self.state().queue(queue).filter(|known| known.has_unreplicated())?;
        let is_marked = |index: &Index| known.entry(*index).is_some_and(Entry::is_unreplicated);
        let messages: Vec<_> = messages.iter().map(|message| message.index).filter(is_marked).collect();
        let is_needed = !messages.is_empty() && !is_broken(Variant::ForgetUnreplicated);
        is_needed.then_some(BasePiece::Unreplicated { queue, messages })
    }

    /// The number of messages that a backup's snapshot omits from a replicated queue.
    pub fn omitted_messages(&self, queue: QueueId) -> usize {
        let known = self.state().queue(queue).filter(|known| known.has_unreplicated());
        known.map_or(0, |known| known.len() - known.replicated_len())
    }

    /// For a checkpoint's topology: the store that owns the unreplicated messages.
    pub fn writer(&self) -> Option<BasePiece> {
        self.state().writer()
    }

    /// For a checkpoint's topology: the deduplication keys of unreplicated queues.
    pub fn unreplicated_keys(&self) -> Vec<BasePiece> {
        self.state()
            .queues()
            .oldest_first()
            .filter(|queue| !queue.is_replicated())
            .flat_map(Queue::key_pieces)
            .collect()
    }

    /// For a checkpoint's topology: the logged rejections and deferrals of unreplicated queues.
    pub fn unreplicated_rejections(&self) -> Vec<BasePiece> {
        self.state()
            .queues()
            .oldest_first()
            .filter(|queue| !queue.is_replicated())
            .flat_map(|queue| queue.rejection_pieces().into_iter().chain(queue.deferral_pieces()))
            .collect()
    }

    /// The parts that no message has claimed, as the topology names them. They stay in the log while the list is held.
    pub fn unclaimed_parts(&mut self) -> Arc<[PartRef]> {
        let parts: Arc<[PartRef]> = self.state().parts().unclaimed().collect();
        self.state_mut().pin_parts(parts.clone());
        parts
    }

    /// The parts that must stay in the log because they are being sent, although no queue holds their messages. For a
    /// checkpoint that has been read to its end.
    pub fn pinned_parts(&mut self) -> Vec<PartRef> {
        self.state_mut().pinned_parts()
    }

    /// Whether deleted queues and exchanges still have messages or bindings in memory.
    pub fn has_deleted(&self) -> bool {
        self.state().has_deleted()
    }

    /// Frees one slice of those messages and bindings.
    pub fn free_deleted(&mut self) {
        self.state_mut().free_deleted(MESSAGES_PER_SLICE);
        self.state_mut().free_deleted_bindings(BINDINGS_PER_SLICE);
    }
}
