//! Writes a checkpoint and compacts segments, on a thread other than the journal's. Nothing refers to the new files
//! until [`Journal::install`](crate::Journal::install) puts the checkpoint into effect. If the process crashes before
//! that, recovery deletes them.

mod copies;
mod removal;
mod repair;
mod snapshot;
mod sources;
mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{ErrorKind, IoSlice};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use roaring::RoaringTreemap;
use understudy_record::{BasePiece, Frame, HeldMessage, Index, PartRef, Position, StoreId};

use self::copies::Copies;
use self::snapshot::Snapshot;
use self::space::Space;
use crate::checkpoint::{self, CHECKPOINT_DRAFT_NAME, CHECKPOINT_NAME, Entry, Manifest};
use crate::compaction::{Budget, Health, Source, Step, plan, plan_without_room, postpone};
use crate::error::Failure;
use crate::journal::{NEW_FILE_BYTES, Options};
use crate::live::LiveSet;
use crate::locations::LocationTable;
use crate::reader::{LogReader, ReadError, Shared, lock};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentId};
use crate::store_map::{KeptSegment, StoreMap};
use crate::{Storage, StorageFile};

/// The most messages that compaction reads in one batch.
const COPY_MESSAGES: usize = 256;

/// The approximate size of such a batch, which bounds the memory that compaction uses.
const COPY_BYTES: u64 = 1 << 20;

/// The most slices that the kernel accepts in one vectored write.
const SLICES_PER_WRITE: usize = 1024;

/// A checkpoint copies one segment's worth of messages, or this many times its own size if that is more. Copying
/// everything would delay it while the log that a restart must read grows, and could need more space than is free.
const COPIES_PER_CHECKPOINT_BYTE: u64 = 8;

/// The log that is kept for a backup may take the volume's size divided by this.
const VOLUME_PER_RETAINED_BYTE: u64 = 10;

/// Bytes written between two syncs. Small enough that a concurrent sync of the journal does not wait long.
const SYNC_BYTES: u64 = 512 << 10;

/// The reason why a checkpoint was not written. The log is unaffected.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the checkpoint was cancelled")]
    GivenUp,
    #[error("invalid checkpoint contents: {what}")]
    Order { what: &'static str },
}

/// Called after each write with its size in bytes, and may pause to limit the rate. `false` cancels the checkpoint.
pub type Pace<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Writes checkpoints, one at a time. Every call blocks, so it needs its own thread.
#[derive(Clone)]
pub struct Checkpointer {
    storage: Arc<dyn Storage>,
    store: StoreId,
    options: Options,
    volume_bytes: u64,
    free_watermark: u64,
    queued_bytes: Arc<AtomicUsize>,
    shared: Arc<Mutex<Shared>>,
}

/// A checkpoint that is being written.
pub struct Draft {
    maker: Checkpointer,
    name: DraftGuard,
    generation: u32,
    file: Arc<dyn StorageFile>,
    len: u64,
    unsynced: u64,
    sync_point: Option<Position>,
    live: LiveSet,
    /// The total size of each large message's parts, in bytes.
    in_parts: HashMap<Index, u64>,
    arena: BytesMut,
    /// As of the start of compaction, like `damaged`.
    space: Space,
    damaged: BTreeMap<SegmentId, Health>,
}

/// A checkpoint that is complete and synced, but not yet in effect.
#[derive(Debug)]
pub struct Finished {
    /// The draft's number; see [`Shared::drafts`].
    number: u64,
    pub(crate) generation: u32,
    /// [`Shared::version`] when compaction was planned. A later truncation invalidates the segment list.
    pub(crate) version: u64,
    pub(crate) sync_point: Position,
    /// The log must be committed and durable up to this index before the checkpoint is installed.
    pub(crate) floor: Index,
    pub(crate) log_start: u32,
    pub(crate) first_record: Index,
    pub(crate) older: StoreMap,
    /// The segments in `older` that were written for this checkpoint.
    created: Vec<SegmentId>,
    /// The segments that become unnecessary once it is installed.
    pub(crate) obsolete: Vec<SegmentId>,
    /// The last segment, if it is to be closed early so that it can be compacted.
    pub(crate) closes: Option<SegmentId>,
    /// The unreadable messages that it does not refer to.
    pub(crate) unneeded: RoaringTreemap,
    has_more_to_compact: bool,
    /// The size of the checkpoint file.
    pub bytes: u64,
    /// The size of the live messages that compaction copied.
    pub moved_bytes: u64,
}

impl Finished {
    /// Compaction reached its limit. Another checkpoint would continue it.
    pub fn has_more_to_compact(&self) -> bool {
        self.has_more_to_compact
    }

    pub fn floor(&self) -> Index {
        self.floor
    }

    pub fn sync_point(&self) -> Position {
        self.sync_point
    }
}

/// Segments that the installed checkpoint no longer needs. Pass them to [`Checkpointer::remove`].
#[derive(Debug, Default)]
pub struct Obsolete(pub(crate) Vec<SegmentId>);

impl Checkpointer {
    pub(crate) fn new(storage: Arc<dyn Storage>, store: StoreId, options: Options, shared: Arc<Mutex<Shared>>) -> Self {
        Self { storage, store, options, volume_bytes: 0, free_watermark: 0, queued_bytes: Arc::default(), shared }
    }

    /// Lets later checkpoints keep a tenth of `bytes` for a backup, if that exceeds [`Options::retain_for_followers_bytes`].
    pub fn set_volume_bytes(&mut self, bytes: u64) {
        self.volume_bytes = bytes;
    }

    /// Near this much free space, later checkpoints free all that they can. Their copies never take its last eighth.
    pub fn set_free_watermark(&mut self, bytes: u64) {
        self.free_watermark = bytes;
    }

    /// The caller's count of the bytes that wait to be appended to the log. A checkpoint and its copies leave room for them.
    pub fn watch_queued_bytes(&mut self, bytes: Arc<AtomicUsize>) {
        self.queued_bytes = bytes;
    }

    fn space(&self) -> Space {
        // Read first, so that bytes that are written meanwhile count at least once.
        let queued: u64 = self.queued_bytes.load(Ordering::Acquire) as u64;
        Space::new(self.storage.free_space().unwrap_or(u64::MAX).saturating_sub(queued), self.free_watermark)
    }

    fn max_retained_bytes(&self) -> u64 {
        self.options.retain_for_followers_bytes.max(self.volume_bytes / VOLUME_PER_RETAINED_BYTE)
    }

    /// Starts a checkpoint. Deletes the file of any earlier draft.
    pub fn begin(&self) -> Result<Draft, CheckpointError> {
        let storage = &*self.storage;
        self.remove_draft()?;
        let (number, generation) = {
            let shared = &mut *lock(&self.shared);
            shared.drafts += 1;
            (shared.drafts, shared.generation())
        };
        let name = DraftGuard { maker: self.clone(), number, is_wanted: false };
        let (file, len) = checkpoint::create_draft(storage, self.store, generation)?;
        let (live, in_parts, arena) = (LiveSet::default(), HashMap::new(), BytesMut::new());
        Ok(Draft {
            maker: self.clone(),
            name,
            generation,
            file,
            len,
            unsynced: 0,
            sync_point: None,
            live,
            in_parts,
            arena,
            space: self.space(),
            damaged: BTreeMap::new(),
        })
    }

    /// Deletes the files of a checkpoint that will not be installed. Leaves the files of a newer draft alone.
    pub fn discard(&self, finished: Finished) -> Result<(), CheckpointError> {
        if self.is_latest(finished.number) {
            self.remove_draft()?;
        }
        for id in finished.created {
            self.remove_file(&id.name())?;
        }
        Ok(())
    }

    /// Whether `checkpoint.new` belongs to draft `number`.
    fn is_latest(&self, number: u64) -> bool {
        lock(&self.shared).drafts == number
    }

    fn remove_draft(&self) -> Result<(), Failure> {
        self.remove_file(CHECKPOINT_DRAFT_NAME)
    }

    fn remove_file(&self, name: &str) -> Result<(), Failure> {
        match self.storage.remove(name) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Failure::of(&*self.storage, "remove", name)(error))
            }
            _ => Ok(()),
        }
    }
}

/// Deletes `checkpoint.new` when dropped, unless the draft was finished or a newer one has started.
struct DraftGuard {
    maker: Checkpointer,
    number: u64,
    is_wanted: bool,
}

impl Drop for DraftGuard {
    fn drop(&mut self) {
        if !self.is_wanted && self.maker.is_latest(self.number) {
            _ = self.maker.remove_draft(); // the next draft or recovery tries again
        }
    }
}

/// Deletes newly written compacted segments when dropped. [`Draft::finish`] takes the IDs out on success.
struct Created {
    maker: Checkpointer,
    ids: Vec<SegmentId>,
}

impl Drop for Created {
    fn drop(&mut self) {
        for id in &self.ids {
            _ = self.maker.remove_file(&id.name()); // recovery tries again
        }
    }
}

/// The result of compaction: the segments that the manifest will list, and which of them are new.
struct Arranged {
    kept: Vec<KeptSegment>,
    snapshot: Vec<Entry>,
    /// The size of the location table, which follows the frames.
    table_bytes: u64,
    has_more_to_compact: bool,
    created: Created,
    moved_bytes: u64,
}

impl Draft {
    /// Writes `pieces` in the order in which recovery applies them, and notes the messages that they refer to as live.
    /// The first piece must be `Start`. `End` and message bodies are refused. `committed` is the current commit index.
    pub fn add(&mut self, committed: Index, pieces: &[BasePiece], pace: Pace<'_>) -> Result<(), CheckpointError> {
        let (mut frames, mut unwritten): (Vec<Frame>, u64) = (Vec::with_capacity(pieces.len()), 0);
        for piece in pieces {
            // Pieces share their bytes with the state, but frames are copies, and one slice can have most of the state.
            if unwritten >= COPY_BYTES {
                self.write(&frames, &mut *pace)?;
                (frames, unwritten) = (Vec::new(), 0);
            }
            match piece {
                BasePiece::Start { sync_point, .. } => {
                    self.sync_point = Some(*sync_point);
                    self.live = LiveSet::of_ranges(self.range_starts());
                }
                BasePiece::Held { messages, .. } => {
                    for message in messages {
                        self.live.insert(message.index, weight(message, &self.in_parts));
                    }
                }
                BasePiece::Parts { message, parts } => {
                    let bytes = parts.iter().map(|part| u64::from(part.bytes)).sum();
                    self.in_parts.insert(*message, bytes);
                    self.pin(parts);
                }
                BasePiece::Message { .. } | BasePiece::Part { .. } => {
                    return Err(CheckpointError::Order { what: "a message body instead of a reference" });
                }
                BasePiece::End { .. } => {
                    return Err(CheckpointError::Order { what: "an end marker before the last piece" });
                }
                _ => {}
            }
            let position = self.sync_point.ok_or(CheckpointError::Order { what: "a piece before the start marker" })?;
            let frame: Frame = Frame::base(position, committed, piece, &mut self.arena);
            unwritten += frame.len() as u64;
            frames.push(frame);
        }
        self.write(&frames, pace)
    }

    /// Treats `parts` as live even if the state no longer refers to them, because they are still being read.
    pub fn pin(&mut self, parts: &[PartRef]) {
        parts.iter().for_each(|part| self.live.insert(part.index, part.bytes.into()));
    }

    /// Ends the checkpoint, compacts the older segments, writes the manifest and syncs everything.
    ///
    /// `floor` is the last record whose effects the pieces may show. `retain_from` is the first record that a backup
    /// still lacks. The log keeps the records from there on, within a [limit](Checkpointer::set_volume_bytes).
    pub fn finish(mut self, floor: Index, retain_from: Index, pace: Pace<'_>) -> Result<Finished, CheckpointError> {
        let sync_point =
            self.sync_point.ok_or(CheckpointError::Order { what: "an end marker without a start marker" })?;
        let end = Frame::base(sync_point, floor, &BasePiece::End { floor }, &mut self.arena);
        self.write(&[end], pace)?;
        let version = lock(&self.maker.shared).version;
        let snapshot: Snapshot = self.measure_snapshot()?;
        self.space = self.maker.space();
        let (mut sources, log_start, first_record) = self.sources(&snapshot, sync_point.index, retain_from)?;
        self.damaged = self.examine_damage(&mut sources, &snapshot, log_start, pace)?;
        let Arranged { kept, snapshot, table_bytes, has_more_to_compact, mut created, moved_bytes } =
            self.compact(&sources, &snapshot, log_start, pace)?;
        let table: Option<Arc<LocationTable>> =
            LocationTable::open(self.file.clone(), self.generation, self.len..self.len + table_bytes)
                .map_err(|error| error.into_read_error(&*self.maker.storage))?;
        let table_at: Option<u64> = table.is_some().then_some(self.len);
        self.len += table_bytes;
        let older: StoreMap = StoreMap::new(kept, snapshot.clone(), table);
        // Readers locate messages by these ranges, so an invalid list must never be installed.
        if !older.is_ordered(first_record) {
            return Err(CheckpointError::Order { what: "overlapping segment ranges" });
        }
        let listed: BTreeSet<SegmentId> = older.ids().collect();
        let obsolete: Vec<SegmentId> =
            self.superseded(log_start).into_iter().filter(|id| !listed.contains(id)).collect();
        let closes: Option<SegmentId> = self.wasteful_tail();
        // What had no room now would have none in the next checkpoint either, unless this one achieves something.
        let has_more_to_compact: bool =
            has_more_to_compact && (moved_bytes > 0 || !obsolete.is_empty()) || closes.is_some();

        let kept: Vec<Entry> = older.kept.iter().map(KeptSegment::entry).collect();
        let manifest = Manifest { generation: self.generation, log_start, first_record, kept, table_at, snapshot };
        let manifest = manifest.encode(self.len);
        self.append(&[IoSlice::new(&manifest)])?;
        self.len += manifest.len() as u64;
        let storage = &*self.maker.storage;
        if self.takes_last_space(&obsolete, moved_bytes) {
            return Err(Failure::of(storage, "write", CHECKPOINT_DRAFT_NAME)(ErrorKind::StorageFull.into()).into());
        }
        self.file.sync_data().map_err(Failure::of(storage, "sync", CHECKPOINT_DRAFT_NAME))?;
        if !created.ids.is_empty() {
            // The new segments' names must be durable before the rename that makes the checkpoint refer to them.
            storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory"))?;
        }
        self.name.is_wanted = true;
        let created = std::mem::take(&mut created.ids);
        let (number, generation, bytes) = (self.name.number, self.generation, self.len);
        Ok(Finished {
            number,
            generation,
            version,
            sync_point,
            floor,
            log_start,
            first_record,
            older,
            created,
            obsolete,
            closes,
            unneeded: self.unneeded(sync_point.index),
            has_more_to_compact,
            bytes,
            moved_bytes,
        })
    }

    /// Whether the checkpoint would take more than it frees, and leave too little to begin a full resync.
    fn takes_last_space(&self, obsolete: &[SegmentId], moved_bytes: u64) -> bool {
        let free: u64 = self.maker.space().free();
        free < NEW_FILE_BYTES && {
            let names = obsolete.iter().map(|id| id.name()).chain([CHECKPOINT_NAME.to_owned()]);
            let freed: u64 = names.filter_map(|name| self.maker.storage.open(&name).ok()?.len().ok()).sum();
            freed < self.len + moved_bytes && free + freed < NEW_FILE_BYTES
        }
    }

    /// Copies live messages out of mostly dead segments, and writes the location table.
    fn compact(
        &self,
        sources: &[Source],
        snapshot: &Snapshot,
        log_start: u32,
        pace: Pace<'_>,
    ) -> Result<Arranged, CheckpointError> {
        let segment_bytes: u64 = self.maker.options.segment_bytes;
        let budget =
            Budget { bytes: segment_bytes.max(self.len * COPIES_PER_CHECKPOINT_BYTE), room: self.space.room() };
        let postponed: BTreeSet<Index> = postpone(sources, segment_bytes, budget);
        let mut attempt = |steps: Vec<Step>, budget: Option<Budget>| {
            let mut arranged: Arranged = self.arrange(steps, pace)?;
            // Without room, another checkpoint could not continue either.
            arranged.has_more_to_compact = budget.is_some() && !postponed.is_empty();
            let budget: Option<Budget> =
                budget.map(|it| Budget { room: it.room.saturating_sub(arranged.moved_bytes), ..it });
            self.arrange_snapshot(snapshot, log_start, budget, &mut arranged, pace).map(|()| arranged)
        };
        match attempt(plan(sources, segment_bytes, &postponed), Some(budget)) {
            // A disk without room for copies can still drop the segments that have no live messages.
            Err(CheckpointError::Failed(failure)) if failure.is_full() => {
                self.file.truncate(self.len).map_err(Failure::of(
                    &*self.maker.storage,
                    "shorten",
                    CHECKPOINT_DRAFT_NAME,
                ))?;
                attempt(plan_without_room(sources), None)
            }
            arranged => arranged,
        }
    }

    fn reader(&self) -> LogReader {
        LogReader::new(self.maker.storage.clone(), self.maker.store, self.maker.shared.clone())
    }

    fn arrange(&self, steps: Vec<Step>, pace: Pace<'_>) -> Result<Arranged, CheckpointError> {
        let created = Created { maker: self.maker.clone(), ids: Vec::new() };
        let mut arranged = Arranged {
            kept: Vec::new(),
            snapshot: Vec::new(),
            table_bytes: 0,
            has_more_to_compact: false,
            created,
            moved_bytes: 0,
        };
        for step in steps {
            match step {
                Step::Keep(source) => arranged.kept.push(self.stays(source)?),
                Step::Rewrite { first, last } => self.rewrite(first, last, &mut arranged, pace)?,
            }
        }
        Ok(arranged)
    }

    /// Copies the live messages of `first..=last` to new compacted segments.
    fn rewrite(
        &self,
        first: Index,
        last: Index,
        arranged: &mut Arranged,
        pace: Pace<'_>,
    ) -> Result<(), CheckpointError> {
        let mut reader = self.reader();
        let (count, bytes) = self.live.within(first, last);
        let mean = (bytes / count.max(1)).max(1);
        let at_once = usize::try_from(COPY_BYTES / mean).unwrap_or(1).clamp(1, COPY_MESSAGES);
        let mut live = self.live.range(first, last).peekable();
        let mut copies = Copies::new(self, first, &mut arranged.created.ids);
        while live.peek().is_some() {
            let indexes: Vec<Index> = live.by_ref().take(at_once).collect();
            copies.add(&indexes, &reader.messages(&indexes)?, pace)?;
        }
        let (mut moved, moved_bytes) = copies.finish(last)?;
        // Size estimates are far too low for frames that name many queues. Use the estimate as the weight, so that a
        // fully live segment does not look half dead and get copied by every checkpoint.
        for kept in &mut moved {
            let frames: u64 = kept.len.saturating_sub(SEGMENT_HEADER_BYTES);
            let share = u128::from(bytes) * u128::from(frames) / u128::from(moved_bytes.max(1));
            kept.weight = u64::try_from(share).map_or(frames, |share| share.min(frames));
        }
        arranged.kept.extend(moved);
        arranged.moved_bytes += moved_bytes;
        Ok(())
    }

    fn write(&mut self, frames: &[Frame], pace: Pace<'_>) -> Result<(), CheckpointError> {
        let slices: Vec<_> = frames.iter().flat_map(Frame::pieces).map(|piece| IoSlice::new(piece)).collect();
        let bytes: u64 = frames.iter().map(|frame| frame.len() as u64).sum();
        self.append(&slices)?;
        self.len += bytes;
        self.unsynced += bytes;
        if self.unsynced >= SYNC_BYTES {
            let storage = &*self.maker.storage;
            self.file.sync_data().map_err(Failure::of(storage, "sync", CHECKPOINT_DRAFT_NAME))?;
            self.unsynced = 0;
        }
        if pace(bytes) { Ok(()) } else { Err(CheckpointError::GivenUp) }
    }

    fn append(&self, slices: &[IoSlice<'_>]) -> Result<(), CheckpointError> {
        let storage = &*self.maker.storage;
        // A checkpoint is tried again, but the journal fails if its waiting records do not fit.
        let bytes: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
        if self.maker.queued_bytes.load(Ordering::Acquire) > 0 && self.maker.space().free() < bytes {
            return Err(Failure::of(storage, "write", CHECKPOINT_DRAFT_NAME)(ErrorKind::StorageFull.into()).into());
        }
        for slices in slices.chunks(SLICES_PER_WRITE) {
            let failed = Failure::of(storage, "write", CHECKPOINT_DRAFT_NAME);
            self.file.append(&mut slices.to_vec()).map_err(failed)?;
        }
        Ok(())
    }
}

/// The bytes of a message that are in its own frame rather than in its parts.
fn weight(message: &HeldMessage, in_parts: &HashMap<Index, u64>) -> u64 {
    let elsewhere = if in_parts.is_empty() { None } else { in_parts.get(&message.index) };
    u64::from(message.bytes).saturating_sub(elsewhere.copied().unwrap_or(0))
}
