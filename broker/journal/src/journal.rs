//! The write side of the log. One thread owns the [`Journal`], and every call blocks until its I/O is done.

use std::io::IoSlice;
use std::sync::{Arc, Mutex};

use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Frame, FrameKind, Index, LogId, Position, ProcessId, StoreId};

use crate::Storage;
use crate::base::PreviousLog;
use crate::bypass::Bypasses;
use crate::checkpoint::{CHECKPOINT_DRAFT_NAME, CHECKPOINT_NAME};
use crate::damage::StoredFile;
use crate::draft::{Checkpointer, Finished, Obsolete};
use crate::error::{Failure, JournalError, OpenError};
use crate::locations::Location;
use crate::peers::Peers;
use crate::reader::{LogReader, Segment, Shared, lock};
use crate::recovery::{self, Progress, Recovery, Visit, create_segment};
use crate::segment::{SegmentId, encode_mark};
use crate::state::{Base, LogState};
use crate::store::{Flaw, StandbyFilter, StandbyState, Stopped, StoreMeta};
use crate::store_map::StoreMap;
use crate::tail::Tail;

/// Frames per vectored write. A frame usually has two slices, and the kernel accepts 1,024 per call.
const FRAMES_PER_WRITE: usize = 512;

/// A full resync hands its data to the disk in steps of this size, so that the disk works while a batch is being copied.
const WRITE_BEHIND_BYTES: u64 = 1 << 20;

/// The smallest segment size. It leaves room for frames after the header.
const MIN_SEGMENT_BYTES: u64 = 256;

/// The free space below which the journal creates no file that it can do without.
pub(crate) const NEW_FILE_BYTES: u64 = 32 << 10;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A segment is closed once it has at least this many bytes. A frame is never split.
    pub segment_bytes: u64,
    /// Bytes of log that a checkpoint retains before its position, so that a backup can resume after a short absence.
    pub retain_bytes: u64,
    /// The limit that replaces `retain_bytes` for records that a backup still lacks. A large volume raises it: see
    /// [`Checkpointer::set_volume_bytes`].
    pub retain_for_followers_bytes: u64,
    /// A store of a later cluster version is refused.
    pub newest_version: ClusterVersion,
}

impl Default for Options {
    /// A segment of 64 MiB holds a few seconds of heavy traffic, so space is freed in small steps. One extra segment is
    /// retained, or 1 GiB for a backup that lags.
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            retain_bytes: 64 << 20,
            retain_for_followers_bytes: 1 << 30,
            newest_version: ClusterVersion::NEWEST,
        }
    }
}

/// The log, open for writing.
///
/// Normal operation alternates [`append`](Self::append) and [`sync`](Self::sync). A backup that follows a new primary
/// calls [`persist_epoch`](Self::persist_epoch) and [`truncate_after`](Self::truncate_after), or starts a full resync
/// with [`begin_base`](Self::begin_base). After an I/O error, every later command returns that same error.
pub struct Journal {
    pub(crate) storage: Arc<dyn Storage>,
    options: Options,
    preallocation_bytes: u64,
    pub(crate) meta: StoreMeta,
    pub(crate) log: Log,
    /// The current log, while a full resync writes its replacement to `log`.
    pub(crate) previous: Option<PreviousLog>,
    pub(crate) shared: Arc<Mutex<Shared>>,
    failure: Option<Failure>,
}

/// The writer's state for one generation of the log. Its segment list is in [`Shared`], where readers see it.
pub(crate) struct Log {
    pub(crate) state: LogState,
    pub(crate) durable: Position,
    pub(crate) tail: Tail,
    pub(crate) names_unsynced: bool,
}

impl Journal {
    /// Recovers the log in `storage`, or creates a store with the ID `fresh` if there is none. Passes the checkpoint's
    /// frames and all later frames to `visit`.
    pub fn open(
        storage: Arc<dyn Storage>,
        options: Options,
        fresh: StoreId,
        visit: Visit<'_>,
    ) -> Result<(Self, Recovery), OpenError> {
        Self::open_watched(storage, options, fresh, &Progress::default(), visit)
    }

    /// Like [`Self::open`], and updates `progress` as it reads.
    pub fn open_watched(
        storage: Arc<dyn Storage>,
        options: Options,
        fresh: StoreId,
        progress: &Progress,
        visit: Visit<'_>,
    ) -> Result<(Self, Recovery), OpenError> {
        Self::open_mended(storage, options, fresh, progress, Bypasses::default(), visit)
    }

    /// Like [`Self::open_watched`], but continues after these damaged places. Their segments count as damaged.
    pub fn open_mended(
        storage: Arc<dyn Storage>,
        options: Options,
        fresh: StoreId,
        progress: &Progress,
        bypasses: Bypasses,
        visit: Visit<'_>,
    ) -> Result<(Self, Recovery), OpenError> {
        let options = Options { segment_bytes: options.segment_bytes.max(MIN_SEGMENT_BYTES), ..options };
        let opened = recovery::open(&*storage, fresh, options.newest_version, progress, &bypasses, visit)?;
        let state = opened.state;
        let recovery = Recovery {
            store: opened.meta.id,
            fresh: opened.fresh,
            known_epoch: opened.meta.epoch,
            first: state.first(),
            last: state.head.last,
            committed: state.committed,
            floor: state.floor(),
            epochs: state.epochs.clone(),
            base: match state.head.base {
                Base::Whole { sync_point, .. } => Some(sync_point),
                Base::None | Base::Awaited | Base::Open { .. } => None,
            },
            cut: opened.cut,
        };
        let last = opened.segments.last().expect("an opened log has a segment");
        let tail = Tail::new(last.id, opened.tail, last.len);
        let shared = Shared {
            version: 0,
            cluster_version: opened.meta.version,
            moves: 0,
            segments: opened.segments,
            older: opened.older,
            checkpoint: opened.checkpoint,
            next_kept: opened.next_kept,
            drafts: 0,
            first: state.first(),
            last: state.head.last,
            epochs: state.epochs.clone(),
            log_id: opened.meta.log_id,
            damage: bypasses.damage(),
            bypasses,
            peers: None,
            previous: None,
        };
        let log = Log { durable: state.head.last, state, tail, names_unsynced: false };
        let shared = Arc::new(Mutex::new(shared));
        let meta = opened.meta;
        Ok((
            Self { storage, options, preallocation_bytes: 0, meta, log, previous: None, shared, failure: None },
            recovery,
        ))
    }

    /// Extends the last segment by up to this many zero bytes at a time while batches are small, which makes syncs faster.
    /// The default is 0. The storage must implement [`write_at`](crate::StorageFile::write_at).
    pub fn set_preallocation(&mut self, bytes: u64) {
        self.preallocation_bytes = bytes;
    }

    /// Lets all readers of this store, and its compaction, take damaged messages and records from `peers`.
    pub fn set_peers(&mut self, peers: Arc<dyn Peers>) {
        lock(&self.shared).peers = Some(peers);
    }

    pub fn store_id(&self) -> StoreId {
        self.meta.id
    }

    /// The ID of the log that this store holds (rule 9). `None` until a primary has assigned one.
    pub fn log_id(&self) -> Option<LogId> {
        self.meta.log_id
    }

    /// The highest cluster version that this store has persisted.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.meta.version
    }

    /// The highest epoch that this store has persisted (rule 2).
    pub fn known_epoch(&self) -> Epoch {
        self.meta.epoch
    }

    /// The index of the log's first record, or of the next record if the log is empty.
    pub fn first(&self) -> Index {
        self.log.state.first()
    }

    /// The last record written. It may not be durable yet.
    pub fn last(&self) -> Position {
        self.log.state.head.last
    }

    /// The last record that survives any crash.
    pub fn durable(&self) -> Position {
        self.log.durable
    }

    /// The highest commit index found in a frame header.
    pub fn committed(&self) -> Index {
        self.log.state.committed
    }

    /// The lowest index that the log can be truncated to. The checkpoint or snapshot depends on the records up to it.
    pub fn floor(&self) -> Index {
        self.log.state.floor()
    }

    /// The first position of each epoch, oldest first.
    pub fn epochs(&self) -> &[Position] {
        &self.log.state.epochs
    }

    /// The epoch of record `index`. `None` if `index` is 0 or beyond the end of the log.
    pub fn epoch_at(&self, index: Index) -> Option<Epoch> {
        self.log.state.epoch_at(index)
    }

    /// The reason why the log cannot be trusted, if [`Self::mark_flawed`] has recorded one.
    pub fn flaw(&self) -> Option<Flaw> {
        self.meta.flaw
    }

    /// Whether a full resync is in progress. Meanwhile [`sync`](Self::sync) reports positions of the new log, which a
    /// crash discards entirely. They must not count towards a commit (rule 3).
    pub fn base_in_progress(&self) -> bool {
        self.previous.is_some()
    }

    /// Whether recovery needs the whole snapshot of a full resync or a restore, because no checkpoint has followed.
    pub fn depends_on_snapshot(&self) -> bool {
        self.meta.generation > 0 && lock(&self.shared).checkpoint.is_none()
    }

    /// The total size of the log's segments in bytes, without kept segments. A checkpoint can free up to this much.
    pub fn log_bytes(&self) -> u64 {
        lock(&self.shared).segments.iter().map(|segment| segment.len).sum()
    }

    /// The free space of the volume, in bytes.
    pub fn free_space(&self) -> Result<u64, JournalError> {
        Ok(self.storage.free_space().map_err(Failure::of(&*self.storage, "measure", "the free space"))?)
    }

    /// Returns a handle with which another thread writes checkpoints.
    pub fn checkpointer(&self) -> Checkpointer {
        Checkpointer::new(self.storage.clone(), self.meta.id, self.options, self.shared.clone())
    }

    /// Puts a checkpoint into effect, and returns the segments that can now be removed. Durable on return. The caller
    /// must know that the checkpoint's floor is committed.
    ///
    /// Returns `None` if the log was truncated or replaced meanwhile, the floor is not durable here or is below the
    /// current floor, or the disk has no room for the rename. Pass the checkpoint to [`Checkpointer::discard`] then.
    pub fn install(&mut self, finished: &Finished) -> Result<Option<Obsolete>, JournalError> {
        self.usable()?;
        let sync_point = finished.sync_point;
        let stale = self.base_in_progress()
            || finished.generation != self.meta.generation
            || finished.version != lock(&self.shared).version
            || self.epoch_at(sync_point.index).is_some_and(|epoch| epoch != sync_point.epoch);
        if stale || finished.floor > self.log.durable.index || finished.floor < self.floor() {
            return Ok(None);
        }
        let storage = &*self.storage;
        let renamed = storage.rename(CHECKPOINT_DRAFT_NAME, CHECKPOINT_NAME).map_err(Failure::of(
            storage,
            "replace",
            CHECKPOINT_NAME,
        ));
        if renamed.as_ref().is_err_and(Failure::is_full) {
            return Ok(None); // a rename needs space on some file systems; the previous checkpoint stays in effect
        }
        let renamed = renamed.and_then(|()| storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory")));
        self.or_fail(renamed)?;
        let mut shared = lock(&self.shared);
        shared.moves += 1;
        shared.checkpoint = Some(finished.sync_point);
        let replaced: StoreMap = std::mem::replace(&mut shared.older, finished.older.clone());
        shared.segments.retain(|segment| segment.id.sequence >= finished.log_start);
        shared.first = finished.first_record;
        shared.forget_removed();
        shared.damage.forget(StoredFile::Checkpoint);
        shared.damage.forget_unreadable(&finished.unneeded);
        drop(shared);
        drop(replaced); // closing the previous checkpoint frees its space, which readers must not wait for
        self.log.state.set_checkpoint(finished.sync_point, finished.floor, finished.first_record);
        if self.free_space().is_ok_and(|free| free >= NEW_FILE_BYTES) {
            self.renew_files(finished)?;
        }
        Ok(Some(Obsolete(finished.obsolete.clone())))
    }

    /// Closes the last segment if the next checkpoint is to compact it, and rewrites a damaged `store` file.
    fn renew_files(&mut self, finished: &Finished) -> Result<(), JournalError> {
        let tail: SegmentId = self.log.tail.id();
        if finished.closes == Some(tail) || lock(&self.shared).damage.has(StoredFile::Segment(tail)) {
            let (storage, log) = (&*self.storage, &mut self.log);
            let trimmed = log.tail.truncate(log.tail.len()).map_err(log.failed(storage, "cut"));
            let rolled = trimmed.and_then(|()| self.roll(self.last()));
            self.or_fail(rolled)?;
            self.sync()?;
        }
        if lock(&self.shared).damage.has(StoredFile::Store) {
            self.replace_meta(self.meta.clone())?;
        }
        Ok(())
    }

    /// Returns a reader for use on another thread.
    pub fn reader(&self) -> LogReader {
        LogReader::new(self.storage.clone(), self.meta.id, self.shared.clone())
    }

    /// Appends `frames`. Readers see them at once, but a crash can lose them until [`sync`](Self::sync) returns. If any
    /// frame is out of order, none is written. A higher epoch is persisted before its first record (rule 2).
    pub fn append(&mut self, frames: &[Frame]) -> Result<(), JournalError> {
        self.usable()?;
        let advance = self.log.state.admit(frames)?;
        self.persist_epoch(advance.head.last.epoch)?;
        let written = self.write(frames);
        self.or_fail(written)?;
        self.log.state.apply(advance);
        lock(&self.shared).follow(&self.log.state);
        Ok(())
    }

    /// Makes everything appended durable, and returns the position of the last record.
    pub fn sync(&mut self) -> Result<Position, JournalError> {
        self.sync_and_report(|_| ())
    }

    /// Like [`sync`](Self::sync), and calls `report` as soon as the log is durable, before the sync mark is written.
    pub fn sync_and_report(&mut self, report: impl FnOnce(Position)) -> Result<Position, JournalError> {
        self.usable()?;
        if !self.log.tail.is_unsynced() && !self.log.names_unsynced {
            report(self.log.durable);
            return Ok(self.log.durable);
        }
        if is_broken(Variant::ReportUnsynced) {
            report(self.last());
            return Ok(self.last());
        }
        let (storage, log) = (&*self.storage, &mut self.log);
        let extended = log.tail.preallocate(self.preallocation_bytes, self.options.segment_bytes);
        let synced = extended.map_err(log.failed(storage, "extend")).and_then(|()| log.make_durable(storage));
        self.or_fail(synced)?;
        self.log.durable = self.log.state.head.last;
        report(self.log.durable);
        // The records are durable even if the mark cannot be written. The next call reports that failure.
        let marked = self.mark();
        _ = self.or_fail(marked);
        Ok(self.log.durable)
    }

    /// Persists `epoch` if it is higher than the known epoch (rule 2). Durable on return.
    pub fn persist_epoch(&mut self, epoch: Epoch) -> Result<(), JournalError> {
        self.usable()?;
        if epoch <= self.meta.epoch {
            return Ok(());
        }
        self.replace_meta(StoreMeta { epoch, ..self.meta.clone() })
    }

    /// Persists `version` if it is higher than the known cluster version. Call this before appending a frame that needs
    /// it, so that older builds refuse the store. Durable on return.
    pub fn persist_version(&mut self, version: ClusterVersion) -> Result<(), JournalError> {
        self.usable()?;
        if version <= self.meta.version {
            return Ok(());
        }
        self.replace_meta(StoreMeta { version, ..self.meta.clone() })
    }

    /// Records which log this store holds (rule 9). Durable on return.
    pub fn persist_log_id(&mut self, log_id: LogId) -> Result<(), JournalError> {
        self.usable()?;
        self.replace_meta(StoreMeta { log_id: Some(log_id), ..self.meta.clone() })
    }

    /// Marks the log as untrusted until a full resync replaces it. The first flaw is kept. Durable on return.
    pub fn mark_flawed(&mut self, flaw: Flaw) -> Result<(), JournalError> {
        self.usable()?;
        if self.meta.flaw.is_some() {
            return Ok(());
        }
        self.replace_meta(StoreMeta { flaw: Some(flaw), ..self.meta.clone() })
    }

    /// The processes that [`Self::mark_stopped`] has recorded since [`Self::clear_stopped`].
    pub fn stopped(&self) -> Vec<ProcessId> {
        self.meta.stopped.iter().collect()
    }

    /// Syncs the log, then records that it holds everything that `process` has acknowledged, so that the next process
    /// can inherit its membership (rule 8). `process` must append and acknowledge nothing more. Durable on return.
    pub fn mark_stopped(&mut self, process: ProcessId) -> Result<(), JournalError> {
        self.sync()?;
        self.usable()?; // writing the sync mark may have failed
        self.replace_meta(StoreMeta { stopped: self.meta.stopped.with(process), ..self.meta.clone() })
    }

    /// Clears the list of [stopped](Self::stopped) processes. Durable on return.
    pub fn clear_stopped(&mut self) -> Result<(), JournalError> {
        self.usable()?;
        self.replace_meta(StoreMeta { stopped: Stopped::NONE, ..self.meta.clone() })
    }

    /// `None` for the store of an ordinary replica.
    pub fn standby_state(&self) -> Option<StandbyState> {
        self.meta.standby
    }

    /// Syncs the log, then records the state. Durable on return.
    pub fn persist_standby_state(&mut self, standby: Option<StandbyState>) -> Result<(), JournalError> {
        self.sync()?;
        self.usable()?; // writing the sync mark may have failed
        let standby_filter = standby.and(self.meta.standby_filter.clone());
        self.replace_meta(StoreMeta { standby, standby_filter, ..self.meta.clone() })
    }

    /// `None` unless this is a standby of chosen queues. It is removed together with the standby state.
    pub fn standby_filter(&self) -> Option<&StandbyFilter> {
        self.meta.standby_filter.as_ref()
    }

    /// Marks the store as a standby that follows with this filter. The log must be empty. Durable on return.
    pub fn persist_following(&mut self, standby_filter: Option<StandbyFilter>) -> Result<(), JournalError> {
        self.usable()?;
        self.replace_meta(StoreMeta { standby: Some(StandbyState::Following), standby_filter, ..self.meta.clone() })
    }

    pub(crate) fn replace_meta(&mut self, meta: StoreMeta) -> Result<(), JournalError> {
        let written = meta.write(&*self.storage);
        self.or_fail(written)?;
        let mut shared = lock(&self.shared);
        (shared.cluster_version, shared.log_id) = (meta.version, meta.log_id);
        shared.damage.forget(StoredFile::Store);
        self.meta = meta;
        Ok(())
    }

    pub(crate) fn usable(&self) -> Result<(), JournalError> {
        self.failure.clone().map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Records the first I/O failure, which every later command returns.
    pub(crate) fn or_fail<T>(&mut self, done: Result<T, Failure>) -> Result<T, JournalError> {
        done.map_err(|failure| self.failure.get_or_insert(failure).clone().into())
    }

    fn write(&mut self, mut frames: &[Frame]) -> Result<(), Failure> {
        let mut before = self.log.state.head.last;
        while !frames.is_empty() {
            if self.log.tail.len() >= self.options.segment_bytes {
                self.roll(before)?;
            }
            let mut len = 0;
            let room = self.options.segment_bytes.saturating_sub(self.log.tail.len());
            let fits = |frame: &&Frame| {
                let starts_inside = len < room;
                len += if starts_inside { frame.len() as u64 } else { 0 };
                starts_inside
            };
            let count = frames.iter().take(FRAMES_PER_WRITE).take_while(fits).count();
            let (now, later) = frames.split_at(count);
            self.write_to_tail(now, len, &mut before)?;
            frames = later;
        }
        Ok(())
    }

    /// Writes `frames`, which are `len` bytes long, to the tail segment.
    fn write_to_tail(&mut self, frames: &[Frame], len: u64, before: &mut Position) -> Result<(), Failure> {
        let log = &mut self.log;
        let mut slices: Vec<_> = frames.iter().flat_map(Frame::pieces).map(|piece| IoSlice::new(piece)).collect();
        let mut offset = log.tail.len();
        log.tail.require_sync();
        log.tail.write(&mut slices).map_err(log.failed(&*self.storage, "write"))?;
        if self.previous.is_some() && offset / WRITE_BEHIND_BYTES < log.tail.len() / WRITE_BEHIND_BYTES {
            log.tail.write_behind();
        }
        let Shared { segments, older, .. } = &mut *lock(&self.shared);
        let segment = segments.last_mut().expect("the tail is one of the segments");
        for frame in frames {
            segment.note(before.index.next(), offset);
            if let (FrameKind::Base, Some(index)) = (frame.kind, frame.message_index()) {
                older.note_base_message(Location::of(index, log.tail.id(), offset, frame));
            }
            offset += frame.len() as u64;
            // A snapshot piece carries the snapshot position, which can be behind the records already written.
            *before = frame.position.max(*before);
        }
        assert_eq!(segment.len + len, log.tail.len(), "the tail's length as readers and as the writer know it");
        segment.len = log.tail.len();
        Ok(())
    }

    /// Syncs the tail segment and creates the next one. `before` is the last record written.
    fn roll(&mut self, before: Position) -> Result<(), Failure> {
        self.log.tail.require_sync(); // sync its last mark too: a torn write in a closed segment counts as damage
        self.log.make_durable(&*self.storage)?;
        let id = SegmentId { sequence: self.log.tail.id().sequence + 1, ..self.log.tail.id() };
        let file = create_segment(&*self.storage, self.meta.id, id, before)?;
        let segment = Segment::new(id, before.index.next());
        self.log.tail = Tail::new(id, file, segment.len);
        self.log.require_sync();
        lock(&self.shared).segments.push(segment);
        Ok(())
    }

    /// Appends a sync mark, which states that everything before it is durable. Call it only after a sync.
    pub(crate) fn mark(&mut self) -> Result<(), Failure> {
        let log = &mut self.log;
        let mark = encode_mark(self.meta.id, log.tail.id(), log.tail.len());
        log.tail.write(&mut [IoSlice::new(&mark)]).map_err(log.failed(&*self.storage, "write"))?;
        lock(&self.shared).segments.last_mut().expect("the tail is one of the segments").len = log.tail.len();
        Ok(())
    }
}

impl Log {
    /// Makes the next sync cover both the tail segment and the directory.
    pub(crate) fn require_sync(&mut self) {
        self.tail.require_sync();
        self.names_unsynced = true;
    }

    /// Converts an I/O error on the tail segment. The file name is formatted only if there is an error.
    fn failed<'a>(
        &self,
        storage: &'a dyn Storage,
        action: &'static str,
    ) -> impl FnOnce(std::io::Error) -> Failure + use<'a> {
        let id = self.tail.id();
        move |error| Failure::of(storage, action, &id.name())(error)
    }

    /// Syncs the tail segment, and the directory if it has changed.
    pub(crate) fn make_durable(&mut self, storage: &dyn Storage) -> Result<(), Failure> {
        self.tail.sync().map_err(self.failed(storage, "sync"))?;
        if self.names_unsynced {
            storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory"))?;
            self.names_unsynced = false;
        }
        Ok(())
    }
}
