//! Reads the log from any thread while it is being written: for a lagging backup, to load a message body, or to rebuild
//! the state. Readers also see frames that are not yet durable. They compare [`Shared::version`] to detect that the log
//! was truncated or replaced during a read, and return [`ReadError::Changed`] then.

mod damaged;
mod prefetch;
mod scrub;
mod shared;
mod snapshot;

use std::io;
use std::sync::{Arc, Mutex};

use understudy_record::{Frame, FrameKind, Index, Position, StoreId};

use self::damaged::unless_damaged;
pub use self::scrub::Scrub;
pub(crate) use self::shared::{Shared, lock};
use crate::bypass::Replayed;
use crate::checkpoint::{self, FindError};
use crate::damage::StoredFile;
use crate::error::Failure;
use crate::index_file::{self, SparseIndex};
use crate::locations::LocationTable;
use crate::order;
use crate::recovery::{Visit, VisitError};
use crate::salvage::Salvage;
use crate::segment::{Cursor, Item, SEGMENT_HEADER_BYTES, ScanError, SegmentId};
use crate::{Storage, StorageFile};

/// The spacing of a segment's sparse index. A lookup scans about this many bytes at most, and a segment of 64 MiB has a
/// few thousand entries.
pub(crate) const INDEX_INTERVAL_BYTES: u64 = 16 << 10;

/// The most attempts to read messages that checkpoints keep moving. Each retry means that a whole checkpoint completed
/// during the read, so more than one indicates a fault.
const MAX_READ_ATTEMPTS: usize = 8;

/// The in-memory description of a segment.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) id: SegmentId,
    /// The index of the first record in this segment, or of the next record if it has none.
    pub(crate) first: Index,
    pub(crate) len: u64,
    /// The sparse index: pairs of the next record's index and the offset from which to scan for it.
    pub(crate) sparse_index: Vec<(Index, u64)>,
}

impl Segment {
    /// A segment that has only its header.
    pub(crate) fn new(id: SegmentId, first: Index) -> Self {
        Self { id, first, len: SEGMENT_HEADER_BYTES, sparse_index: vec![(first, SEGMENT_HEADER_BYTES)] }
    }

    /// A closed segment that recovery skipped. Its sparse index is loaded on the first lookup.
    pub(crate) fn unread(id: SegmentId, first: Index, len: u64) -> Self {
        Self { id, first, len, sparse_index: Vec::new() }
    }

    /// Adds a sparse index entry if one is due. A frame begins at `offset`, and the next record is `next`.
    pub(crate) fn note(&mut self, next: Index, offset: u64) {
        let last = self.sparse_index.last().map_or(0, |(_, offset)| *offset);
        if offset >= last + INDEX_INTERVAL_BYTES {
            self.sparse_index.push((next, offset));
        }
    }

    /// The offset from which to scan for record `index`, which must be in this segment.
    pub(crate) fn scan_start(&self, index: Index) -> u64 {
        scan_range(&self.sparse_index, index).0
    }

    pub(crate) fn cut(&mut self, len: u64) {
        self.len = len;
        self.sparse_index.retain(|(_, offset)| *offset <= len);
    }
}

/// Returns the offsets between which `index` lies. The second is `None` after the last entry of the sparse index.
pub(crate) fn scan_range(sparse_index: &[(Index, u64)], index: Index) -> (u64, Option<u64>) {
    let after = sparse_index.partition_point(|(next, _)| *next <= index);
    let begin = after.checked_sub(1).map_or(SEGMENT_HEADER_BYTES, |at| sparse_index[at].1);
    (begin, sparse_index.get(after).map(|(_, offset)| *offset))
}

/// Copying a small frame frees the read buffer for reuse, which is cheaper than new memory.
fn detach_if_small(frame: Frame) -> Frame {
    if (frame.len() as u64) < INDEX_INTERVAL_BYTES { frame.detached() } else { frame }
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error("record {index} is not in this log, which begins with {first}")]
    Gone { index: Index, first: Index },
    #[error("the log was truncated or replaced during the read; try again")]
    Changed,
    #[error("the log is damaged: {segment} at byte {offset}: {reason}")]
    Damaged { segment: String, offset: u64, reason: String },
    #[error("a record cannot be applied: {0}")]
    Refused(VisitError),
}

impl ReadError {
    /// Whether a file is corrupt, missing or on a failing disk.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. }) || matches!(self, Self::Failed(failure) if !failure.is_passing())
    }
}

/// A read position in an open segment.
struct Place {
    version: u64,
    id: SegmentId,
    file: Arc<dyn StorageFile>,
    /// The next record at or after `offset`.
    next: Index,
    offset: u64,
}

/// The result of looking up a message's location.
struct Located {
    version: u64,
    id: SegmentId,
    /// The segment's length.
    end: u64,
    /// The message's offset if `exact`, otherwise the offset from which to scan.
    offset: u64,
    exact: bool,
    /// An upper bound for the message's end, if the sparse index has one.
    until: Option<u64>,
}

impl Located {
    /// The distance from `offset` to `until`, or 0 if that is unknown.
    fn reach(&self) -> u64 {
        self.until.map_or(0, |until| until.saturating_sub(self.offset))
    }
}

pub struct LogReader {
    storage: Arc<dyn Storage>,
    store: StoreId,
    shared: Arc<Mutex<Shared>>,
    /// Where the last read ended. Most reads continue from there.
    place: Option<Place>,
}

impl Clone for LogReader {
    fn clone(&self) -> Self {
        Self::new(self.storage.clone(), self.store, self.shared.clone())
    }
}

impl LogReader {
    pub(crate) fn new(storage: Arc<dyn Storage>, store: StoreId, shared: Arc<Mutex<Shared>>) -> Self {
        Self { storage, store, shared, place: None }
    }

    /// The index of the log's first record, or of the next record if the log is empty.
    pub fn first(&self) -> Index {
        lock(&self.shared).first
    }

    /// The last record written.
    pub fn last(&self) -> Position {
        lock(&self.shared).last
    }

    /// The size of all segments. During a full resync, those of the old log count too.
    pub fn stored_bytes(&self) -> u64 {
        let own = |shared: &Shared| shared.lengths().map(|(_, len)| len).sum::<u64>();
        let shared = lock(&self.shared);
        own(&shared) + shared.previous.as_ref().map_or(0, |previous| own(&lock(previous)))
    }

    /// Reads consecutive records from `index` on: about `max_bytes`, but at least one. Returns none if the log ends
    /// before `index`. If a later record is unreadable, returns the records before it.
    ///
    /// # Errors
    /// If record `index` is unreadable or no longer in the log, or the log changed during the read.
    pub fn read_from(&mut self, index: Index, max_bytes: usize) -> Result<Vec<Frame>, ReadError> {
        let mut frames = Vec::new();
        match self.read_into(&mut frames, index, max_bytes) {
            Err(ReadError::Damaged { .. } | ReadError::Failed(_)) if !frames.is_empty() => Ok(frames),
            Err(error) if error.is_damage() => {
                Some(self.recover_records(index)?).filter(|it| !it.is_empty()).ok_or(error)
            }
            read => read.map(|()| frames),
        }
    }

    fn read_into(&mut self, frames: &mut Vec<Frame>, index: Index, max_bytes: usize) -> Result<(), ReadError> {
        let (mut next, mut bytes) = (index, 0);
        while bytes < max_bytes || frames.is_empty() {
            let Some((mut place, end)) = self.seek(next)? else { break };
            let (version, before) = (place.version, next);
            let mut cursor = Cursor::new(place.file.clone(), self.store, place.id, place.offset, end);
            while bytes < max_bytes || frames.is_empty() {
                let frame = match cursor.next() {
                    Ok(Some(Item::Frame(frame))) => frame,
                    Ok(Some(Item::Mark)) => continue,
                    Ok(None) => break,
                    Err(error) => return Err(self.scan_error(error, version, place.id)),
                };
                if frame.kind == FrameKind::Record && frame.position.index >= next {
                    if frame.position.index != next {
                        let reason = format!("found record {}, expected {next}", frame.position.index);
                        let bad = ScanError::Bad { offset: cursor.offset(), reason };
                        return Err(self.scan_error(bad, version, place.id));
                    }
                    next = next.next();
                    bytes += frame.len();
                    frames.push(frame);
                }
            }
            if next == before {
                let reason = format!("record {next} is missing from the segment");
                return Err(self.scan_error(ScanError::Bad { offset: cursor.offset(), reason }, version, place.id));
            }
            (place.next, place.offset) = (next, cursor.offset());
            self.place = Some(place);
            self.unchanged_since(version)?;
        }
        Ok(())
    }

    /// Passes the checkpoint's frames and all later frames to `visit`, as recovery does, up to the end that the log had
    /// when this call began. Must not run concurrently with [`Journal::install`](crate::Journal::install).
    pub fn replay(&mut self, visit: Visit<'_>) -> Result<(), ReadError> {
        let (version, segments, checkpoint, bypasses) = {
            let shared = lock(&self.shared);
            let from = shared.checkpoint.map_or(0, |sync_point| {
                let befores = shared.segments.iter().map(|segment| segment.first.previous());
                order::covered_segments(befores, sync_point.index)
            });
            let segments = shared.segments.get(from..).unwrap_or_default();
            let ends: Vec<_> = segments.iter().map(|segment| (segment.id, segment.len)).collect();
            (shared.version, ends, shared.checkpoint, shared.bypasses.clone())
        };
        if checkpoint.is_some() {
            checkpoint::replay(&*self.storage, self.store, visit)?;
        }
        for (id, end) in segments {
            let file = self.open(id, version)?;
            let mut cursor = Cursor::new(file, self.store, id, SEGMENT_HEADER_BYTES, end);
            while let Some(item) = bypasses.next(&mut cursor).map_err(|error| self.scan_error(error, version, id))? {
                if let Replayed::Frame(frame) = item {
                    let covered = |sync_point: Position| {
                        frame.kind == FrameKind::Base || frame.position.index <= sync_point.index
                    };
                    if checkpoint.is_some_and(covered) {
                        continue;
                    }
                    self.unchanged_since(version)?;
                    visit(frame).map_err(ReadError::Refused)?;
                }
            }
        }
        self.unchanged_since(version)
    }

    /// Reads the frames of the messages `indexes`, which must ascend, and verifies their checksums.
    ///
    /// # Errors
    /// As [`Self::messages_if_there`], or if a message is missing.
    pub fn messages(&mut self, indexes: &[Index]) -> Result<Vec<Frame>, ReadError> {
        let first = self.first();
        let found = self.messages_if_there(indexes)?.into_iter().zip(indexes);
        found.map(|(frame, index)| frame.ok_or(ReadError::Gone { index: *index, first })).collect()
    }

    /// Like [`Self::messages`], but yields `None` for a missing message. It was compacted away, or the store is faulty.
    ///
    /// # Errors
    /// If a message is damaged and no peer supplies it, or the log changed during the read.
    pub fn messages_if_there(&mut self, indexes: &[Index]) -> Result<Vec<Option<Frame>>, ReadError> {
        match self.intact_messages(indexes) {
            Err(error) if error.is_damage() => {
                let (available, _) = self.recover_messages(indexes)?;
                indexes.iter().map(|index| available.get(index).cloned()).collect::<Option<_>>().ok_or(error)
            }
            frames => frames,
        }
    }

    /// Fails at the first damage on its way.
    fn intact_messages(&self, indexes: &[Index]) -> Result<Vec<Option<Frame>>, ReadError> {
        debug_assert!(indexes.is_sorted(), "indexes ascend");
        for _ in 0..MAX_READ_ATTEMPTS {
            let moves = lock(&self.shared).moves;
            let found = self.find_messages(indexes);
            // Retry if a checkpoint may have moved messages during the read.
            let whole = found.as_ref().is_ok_and(|frames| frames.iter().all(Option::is_some));
            if whole || lock(&self.shared).moves == moves {
                return found;
            }
        }
        Err(ReadError::Changed)
    }

    fn find_messages(&self, indexes: &[Index]) -> Result<Vec<Option<Frame>>, ReadError> {
        let (version, table): (u64, Option<Arc<LocationTable>>) = {
            let shared = lock(&self.shared);
            (shared.version, shared.older.table.clone())
        };
        let Some(table) = table else { return self.scan_for_messages(indexes, None) };
        let (listed, later): (&[Index], &[Index]) =
            indexes.split_at(indexes.partition_point(|index| *index <= table.last()));
        let mut frames: Vec<Option<Frame>> = self.snapshot_messages(&table, version, listed)?;
        frames.extend(self.scan_for_messages(later, Some(version))?);
        Ok(frames)
    }

    /// Reads messages that are in no location table. `since` is [`Shared::version`] if the read began earlier.
    fn scan_for_messages(&self, indexes: &[Index], mut since: Option<u64>) -> Result<Vec<Option<Frame>>, ReadError> {
        self.prefetch(indexes)?;
        let mut frames = Vec::with_capacity(indexes.len());
        // The segment and cursor of the previous message, and whether it was a snapshot piece.
        let mut at: Option<(SegmentId, Cursor, bool)> = None;
        for &index in indexes {
            let Some(located @ Located { version, id, end, offset, exact, .. }) = self.locate(index)? else {
                frames.push(None);
                continue;
            };
            if *since.get_or_insert(version) != version {
                return Err(ReadError::Changed); // the cursor may be in a part that has since been truncated
            }
            let near = |cursor: &Cursor, was_exact: bool| {
                // Scan on to a nearby message rather than read the same bytes again. Snapshot pieces are not in index
                // order, so the message may lie behind the cursor.
                let behind = (exact || was_exact) && offset < cursor.offset();
                !behind && offset <= cursor.offset() + INDEX_INTERVAL_BYTES
            };
            let from = |file: Arc<dyn StorageFile>| {
                Cursor::new(file, self.store, id, offset, end).reading_first(located.reach())
            };
            let mut cursor = match at.take() {
                Some((open, cursor, was_exact)) if open == id && near(&cursor, was_exact) => cursor,
                Some((open, cursor, _)) if open == id => from(cursor.into_file()),
                _ => from(self.open(id, version)?),
            };
            let mut found = None;
            while let Some(item) = cursor.next().map_err(|error| self.scan_error(error, version, id))? {
                let Item::Frame(frame) = item else { continue };
                match frame.message_index() {
                    Some(other) if other == index => {
                        found = Some(detach_if_small(frame));
                        break;
                    }
                    // Indexes ascend within the segment, so the message is not here.
                    Some(other) if other > index && !exact => {
                        cursor = from(self.open(id, version)?);
                        break;
                    }
                    _ => {}
                }
            }
            frames.push(found);
            at = Some((id, cursor, exact));
        }
        Ok(frames)
    }

    /// Locates a message, loading the segment's sparse index if necessary. `None` if no segment covers `index`.
    fn locate(&self, index: Index) -> Result<Option<Located>, ReadError> {
        loop {
            let unknown = {
                let shared = &mut *lock(&self.shared);
                let version = shared.version;
                let (id, len, sparse_index) = if let Some(kept) = shared.older.kept_with(index) {
                    (kept.id, kept.len, &kept.sparse_index)
                } else if let Some(segment) = shared.segment_of(index) {
                    (segment.id, segment.len, &segment.sparse_index)
                } else if let Some((id, offset)) = shared.older.base_message(index) {
                    let len = shared.log_segment(id).map_or(0, |segment| segment.len);
                    return Ok(Some(Located { version, id, end: len, offset, exact: true, until: None }));
                } else {
                    return Ok(None);
                };
                if !sparse_index.is_empty() {
                    let (offset, until) = scan_range(sparse_index, index);
                    return Ok(Some(Located { version, id, end: len, offset, exact: false, until }));
                }
                (version, id, len)
            };
            let (version, id, len) = unknown;
            let sparse_index: SparseIndex = match index_file::read(&*self.storage, id, len) {
                Some(stored) => stored,
                None => self.build_sparse_index(id, len, version)?,
            };
            if let Some(unloaded) = lock(&self.shared).sparse_index_mut(id, index) {
                *unloaded = sparse_index;
            }
        }
    }

    /// Builds the sparse index of a segment that has no valid index file.
    fn build_sparse_index(&self, id: SegmentId, len: u64, version: u64) -> Result<SparseIndex, ReadError> {
        let mut sparse_index: SparseIndex = vec![(Index(0), SEGMENT_HEADER_BYTES)];
        let Some(file) = unless_damaged(self.open(id, version))? else { return Ok(sparse_index) };
        let mut noted: u64 = SEGMENT_HEADER_BYTES;
        let pick = |_, offset: u64, _: &Frame| {
            (offset >= noted + INDEX_INTERVAL_BYTES).then_some(offset).inspect(|_| noted = offset)
        };
        let (entries, error) =
            Salvage::new(file, self.store, id, SEGMENT_HEADER_BYTES..len).collect(Index(u64::MAX), pick);
        unless_damaged(error.map_or(Ok(()), |error| Err(self.scan_error(error, version, id))))?;
        sparse_index.extend(entries);
        Ok(sparse_index)
    }

    /// Returns where to scan for record `index`, and its segment's length. `None` if the log ends before `index`.
    fn seek(&mut self, index: Index) -> Result<Option<(Place, u64)>, ReadError> {
        if lock(&self.shared).segment_of(index).is_some_and(|segment| segment.sparse_index.is_empty()) {
            // Without an index, the scan begins at the segment's start and still yields the records before any damage.
            _ = self.locate(index);
        }
        let (version, id, end, scan_start) = {
            let shared = lock(&self.shared);
            if index < shared.first {
                return Err(ReadError::Gone { index, first: shared.first });
            }
            match shared.segment_of(index) {
                Some(segment) => (shared.version, segment.id, segment.len, segment.scan_start(index)),
                None => return Ok(None),
            }
        };
        let place = match self.place.take() {
            Some(place) if place.version == version && place.id == id => {
                let offset = if place.next == index { place.offset } else { scan_start };
                Place { offset, ..place }
            }
            _ => Place { version, id, file: self.open(id, version)?, next: index, offset: scan_start },
        };
        Ok(Some((place, end)))
    }

    fn open(&self, id: SegmentId, version: u64) -> Result<Arc<dyn StorageFile>, ReadError> {
        self.storage.open(&id.name()).map_err(|error| self.scan_error(ScanError::Io(error), version, id))
    }

    /// Converts a read error, and notes the damage. If the log changed during the read, the error does not indicate damage.
    fn scan_error(&self, error: ScanError, version: u64, id: SegmentId) -> ReadError {
        let mut shared = lock(&self.shared);
        if shared.version != version || !shared.counts(id) {
            return ReadError::Changed; // a new checkpoint may have made the segment obsolete
        }
        let error: ReadError = match error {
            ScanError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => ReadError::Damaged {
                segment: id.name(),
                offset: 0,
                reason: "the file is shorter than expected".to_owned(),
            },
            ScanError::Io(error) => Failure::of(&*self.storage, "read", &id.name())(error).into(),
            ScanError::Bad { offset, reason } => ReadError::Damaged { segment: id.name(), offset, reason },
        };
        if error.is_damage() {
            shared.damage.note(StoredFile::Segment(id), &error);
        }
        error
    }

    pub(crate) fn checkpoint_error(&self, error: FindError) -> ReadError {
        let error: ReadError = error.into_read_error(&*self.storage);
        if error.is_damage() {
            lock(&self.shared).damage.note(StoredFile::Checkpoint, &error);
        }
        error
    }

    fn unchanged_since(&self, version: u64) -> Result<(), ReadError> {
        if lock(&self.shared).version == version { Ok(()) } else { Err(ReadError::Changed) }
    }
}
