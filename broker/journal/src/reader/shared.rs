//! The description of a store that its writer, readers and checkpointer share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use understudy_record::version::ClusterVersion;
use understudy_record::{Index, LogId, Position};

use super::Segment;
use crate::bypass::Bypasses;
use crate::damage::{Damage, StoredFile};
use crate::index_file::SparseIndex;
use crate::peers::Peers;
use crate::segment::SegmentId;
use crate::state::LogState;
use crate::store_map::StoreMap;

#[derive(Clone)]
pub(crate) struct Shared {
    /// Incremented whenever the log is truncated or replaced.
    pub(crate) version: u64,
    /// The cluster version that is durable in the `store` file.
    pub(crate) cluster_version: ClusterVersion,
    /// Incremented whenever a checkpoint is installed, which may move messages.
    pub(crate) moves: u64,
    pub(crate) segments: Vec<Segment>,
    /// The locations of messages that are not records of the log.
    pub(crate) older: StoreMap,
    /// The position of the current checkpoint.
    pub(crate) checkpoint: Option<Position>,
    /// The sequence number of the next compacted segment.
    pub(crate) next_kept: u32,
    /// The number of checkpoint drafts started. The latest owns `checkpoint.new`.
    pub(crate) drafts: u64,
    pub(crate) first: Index,
    pub(crate) last: Position,
    /// The first position of each epoch.
    pub(crate) epochs: Vec<Position>,
    pub(crate) log_id: Option<LogId>,
    pub(crate) damage: Damage,
    /// Those with which the log was opened.
    pub(crate) bypasses: Bypasses,
    pub(crate) peers: Option<Arc<dyn Peers>>,
    /// The log that stays in effect during a full resync. It may have the only good copy of a message.
    pub(crate) previous: Option<Arc<Mutex<Self>>>,
}

impl Shared {
    /// The generation that is being written. During a full resync, that is the new one.
    pub(crate) fn generation(&self) -> u32 {
        self.segments.last().map_or(0, |segment| segment.id.generation)
    }

    /// Whether this segment is part of the store.
    pub(crate) fn counts(&self, id: SegmentId) -> bool {
        self.lengths().any(|(other, _)| other == id)
    }

    /// All segments, oldest first.
    pub(crate) fn lengths(&self) -> impl Iterator<Item = (SegmentId, u64)> {
        let snapshot = self.older.snapshot.iter().map(|it| (it.id, it.len));
        let kept = self.older.kept.iter().map(|it| (it.id, it.len));
        snapshot.chain(kept).chain(self.segments.iter().map(|it| (it.id, it.len)))
    }

    /// Takes over the extent of the writer's log.
    pub(crate) fn follow(&mut self, log: &LogState) {
        (self.first, self.last) = (log.first(), log.head.last);
        if self.epochs.last() != log.epochs.last() {
            self.epochs.clone_from(&log.epochs);
        }
    }

    /// Where record `index` was written, even if it has left the log since.
    pub(crate) fn position_of(&self, index: Index) -> Option<Position> {
        let start: &Position = self.epochs[..self.epochs.partition_point(|start| start.index <= index)].last()?;
        (index <= self.last.index).then(|| Position::new(start.epoch, index))
    }

    /// Changes whenever the checkpoint is replaced or set aside. `None` if there is none.
    pub(crate) fn checkpoint_identity(&self) -> Option<(u64, u64)> {
        self.checkpoint.map(|_| (self.version, self.moves))
    }

    /// Forgets the damage of files that have left the store.
    pub(crate) fn forget_removed(&mut self) {
        for id in self.damage.segments().into_keys() {
            if !self.counts(id) {
                self.damage.forget(StoredFile::Segment(id));
            }
        }
        if self.checkpoint.is_none() {
            self.damage.forget(StoredFile::Checkpoint);
        }
    }

    pub(crate) fn log_segment(&self, id: SegmentId) -> Option<&Segment> {
        self.segments.get(self.segments.binary_search_by_key(&id, |segment| segment.id).ok()?)
    }

    /// The sparse index of segment `id`, whose range includes `index`. `None` if the segment has left the store.
    pub(crate) fn sparse_index_mut(&mut self, id: SegmentId, index: Index) -> Option<&mut SparseIndex> {
        if let Ok(at) = self.segments.binary_search_by_key(&id, |segment| segment.id) {
            return self.segments.get_mut(at).map(|segment| &mut segment.sparse_index);
        }
        let at: usize = self.older.kept.partition_point(|kept| kept.last < index);
        self.older.kept.get_mut(at).filter(|kept| kept.id == id).map(|kept| &mut kept.sparse_index)
    }

    pub(crate) fn take_kept_sequence(&mut self) -> u32 {
        let sequence = self.next_kept;
        self.next_kept += 1;
        sequence
    }

    /// The segment that holds record `index`, if the log does.
    pub(crate) fn segment_of(&self, index: Index) -> Option<&Segment> {
        if index < self.first || index > self.last.index {
            return None;
        }
        // Segments that hold only snapshot pieces have the same `first` as the next. The last of them has the record.
        let after = self.segments.partition_point(|segment| segment.first <= index);
        after.checked_sub(1).map(|at| &self.segments[at])
    }
}

pub(crate) fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    // Poisoning can be ignored, because no code panics between two updates that belong together.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
