//! Opens a data directory, following the steps in the crate documentation. `files` classifies the directory and `scan`
//! reads the log. This module then repairs the tail and deletes leftovers, or creates a new store.

use std::error::Error;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Frame, Index, Position, StoreId};

use crate::bypass::Bypasses;
use crate::error::{Failure, OpenError};
use crate::files::{self, Checkpoint, FileName, Files, Missing};
use crate::reader::Segment;
use crate::scan::{self, Scanned};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, SegmentId, encode_mark};
use crate::state::LogState;
use crate::storage::read_full;
use crate::store::{STORE_NAME, Stopped, StoreMeta};
use crate::store_map::StoreMap;
use crate::{Storage, StorageFile};

/// The buffer size for [`rewrite`].
const REWRITE_BYTES: usize = 1 << 20;

pub type VisitError = Box<dyn Error + Send + Sync>;

/// Receives the frames to apply, in order. A frame shares its read buffer of up to 256 KiB, so copy long-lived data.
pub type Visit<'a> = &'a mut dyn FnMut(Frame) -> Result<(), VisitError>;

/// The result of recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    pub store: StoreId,
    /// Whether the store was just created.
    pub fresh: bool,
    /// The highest epoch that this store has persisted (rule 2).
    pub known_epoch: Epoch,
    /// The index of the log's first record, or of the next record if the log is empty.
    pub first: Index,
    pub last: Position,
    /// The highest commit index found in a frame header. It may exceed `last`.
    pub committed: Index,
    /// The lowest index that the log can be truncated to.
    pub floor: Index,
    /// The first position of each epoch, oldest first.
    pub epochs: Vec<Position>,
    /// The position of the checkpoint or snapshot that the log begins with, if any.
    pub base: Option<Position>,
    /// The torn tail that was truncated, if any.
    pub cut: Option<TornTail>,
}

/// Invalid data at the end of the log that no sync mark follows. Recovery treats it as an interrupted write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub segment: String,
    pub offset: u64,
    pub bytes: u64,
    pub reason: String,
}

/// Counters with which another thread can report the progress of recovery.
#[derive(Debug, Default)]
pub struct Progress {
    /// Segments to read.
    pub segments: AtomicU64,
    pub segments_done: AtomicU64,
    /// Records and pieces of a checkpoint that have been read.
    pub records_done: AtomicU64,
}

/// A recovered log, from which a [`Journal`](crate::Journal) is built.
pub(crate) struct Opened {
    pub(crate) meta: StoreMeta,
    pub(crate) fresh: bool,
    pub(crate) state: LogState,
    pub(crate) segments: Vec<Segment>,
    pub(crate) tail: Arc<dyn StorageFile>,
    pub(crate) cut: Option<TornTail>,
    pub(crate) older: StoreMap,
    /// The position of the current checkpoint.
    pub(crate) checkpoint: Option<Position>,
    /// The sequence number of the next compacted segment.
    pub(crate) next_kept: u32,
}

pub(crate) fn open(
    storage: &dyn Storage,
    fresh: StoreId,
    newest: ClusterVersion,
    progress: &Progress,
    bypasses: &Bypasses,
    visit: Visit<'_>,
) -> Result<Opened, OpenError> {
    let names = storage.list().map_err(Failure::of(storage, "list", "the files"))?;
    if !FileName::Store.is_in(&names) {
        return begin(storage, fresh, &names);
    }
    let meta = StoreMeta::read(storage)?;
    check_version(storage, &meta, newest)?;
    let checkpoint = Checkpoint::find(storage, &meta, &names).map_err(|error| error.into_open_error(storage))?;
    let files = Files::sort(&names, &meta, &checkpoint);
    check(storage, &files)?;
    // Nothing is changed until the scan has succeeded.
    let mut counted = |frame| {
        progress.records_done.fetch_add(1, Ordering::Relaxed);
        visit(frame)
    };
    let found = checkpoint.current();
    let mut scanned = scan::scan(storage, &meta, &files, found, progress, bypasses, &mut counted)?;
    repair_tail(storage, &meta, &mut scanned)?;
    scanned.cut.take_if(|_| scanned.is_cut_unused);
    let Scanned { order, segments, tail, cut, mut older, .. } = scanned;
    let checkpoint = order.sync_point();
    let mut state = order.state;
    state.first_record = found.map(|found| found.manifest.first_record);
    older.base();
    remove_all(storage, files.leftovers.iter().map(|leftover| &*leftover.name))?;
    let next_kept = files.next_kept;
    Ok(Opened { meta, fresh: false, state, segments, tail, cut, older, checkpoint, next_kept })
}

/// Checks that this build supports the store's cluster version, and so every record that the log may hold.
pub(crate) fn check_version(storage: &dyn Storage, meta: &StoreMeta, newest: ClusterVersion) -> Result<(), OpenError> {
    let unknown = |why| OpenError::Version { place: storage.place(), name: STORE_NAME.to_owned(), why };
    VersionRange::readable(newest).check(meta.version).map_err(unknown)
}

/// Creates a store. The `store` file is written last, so its presence implies that the first segment exists.
fn begin(storage: &dyn Storage, id: StoreId, names: &[String]) -> Result<Opened, OpenError> {
    remove_all(storage, left_by_first_start(storage, names)?.into_iter())?;
    let meta = StoreMeta {
        id,
        epoch: Epoch(0),
        generation: 0,
        flaw: None,
        version: ClusterVersion::FIRST,
        log_id: None,
        stopped: Stopped::NONE,
        standby: None,
        standby_filter: None,
    };
    let id = SegmentId::log(0, 0);
    let tail = create_segment(storage, meta.id, id, Position::default())?;
    tail.sync_data().map_err(Failure::of(storage, "sync", &id.name()))?;
    storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory"))?;
    meta.write(storage)?;
    let segments = vec![Segment::new(id, Index(1))];
    let (state, older) = (LogState::default(), StoreMap::default());
    Ok(Opened { meta, fresh: true, state, segments, tail, cut: None, older, checkpoint: None, next_kept: 0 })
}

/// Checks that a directory without a `store` file holds nothing of value. Returns the leftovers of an interrupted first
/// start.
fn left_by_first_start<'a>(storage: &dyn Storage, names: &'a [String]) -> Result<Vec<&'a str>, OpenError> {
    let mut left = Vec::new();
    for name in names {
        match FileName::of(name) {
            FileName::Lock | FileName::FileSystem | FileName::Quarantine => {}
            // The directory held a store before, and an existing store tolerates foreign files.
            FileName::Foreign if FileName::Quarantine.is_in(names) => {}
            FileName::StoreDraft | FileName::CheckpointDraft | FileName::Index(_) => left.push(&**name),
            FileName::Segment(_) if files::has_frames(storage, name)? => {
                return Err(OpenError::StoreMissing { place: storage.place() });
            }
            FileName::Segment(_) => left.push(name),
            FileName::Store | FileName::Checkpoint | FileName::Foreign => {
                return Err(OpenError::NotOurs { place: storage.place(), name: name.clone() });
            }
        }
    }
    Ok(left)
}

/// Checks that no segment is missing, and that every kept segment has its full length.
fn check(storage: &dyn Storage, files: &Files) -> Result<(), OpenError> {
    let refused = |missing: Missing| Err(missing.into_open_error(storage));
    if let Some(missing) = files.gaps().next() {
        return refused(missing);
    }
    for entry in files.kept.iter().filter_map(|(_, entry)| entry.as_ref()) {
        match files::len_of(storage, &entry.id.name()) {
            Ok(len) => Missing::end_of(entry, len).map_or(Ok(()), refused)?,
            Err(failure) if failure.kind == io::ErrorKind::NotFound => return refused(Missing::named(entry.id)),
            Err(failure) => return Err(failure.into()),
        }
    }
    Ok(())
}

/// Truncates a torn tail, makes the rest durable and appends a sync mark. The previous process may have died before it
/// synced.
fn repair_tail(storage: &dyn Storage, meta: &StoreMeta, scanned: &mut Scanned) -> Result<(), OpenError> {
    let before = scanned.order.last();
    let Scanned { segments, tail, cut, synced_to, .. } = scanned;
    let segment = segments.last_mut().expect("the tail is one of the segments");
    let (id, name) = (segment.id, segment.id.name());
    if let Some(cut) = cut {
        tail.truncate(cut.offset).map_err(Failure::of(storage, "truncate the incomplete write in", &name))?;
        if cut.offset == 0 {
            let header = SegmentHeader { store: meta.id, id, before }.encode();
            tail.append(&mut [IoSlice::new(&header)]).map_err(Failure::of(storage, "write", &name))?;
            segment.len = SEGMENT_HEADER_BYTES;
        }
    }
    rewrite(&**tail, *synced_to, segment.len).map_err(Failure::of(storage, "rewrite", &name))?;
    tail.sync_data().map_err(Failure::of(storage, "sync", &name))?;
    storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory"))?;
    let mark = encode_mark(meta.id, id, segment.len);
    match tail.append(&mut [IoSlice::new(&mark)]) {
        Ok(()) => segment.len += mark.len() as u64,
        // A full disk must not keep a broker from serving its messages. The next sync writes a mark.
        Err(error) if crate::error::is_full(error.kind()) => {
            tail.truncate(segment.len).map_err(Failure::of(storage, "cut", &name))?;
        }
        Err(error) => return Err(Failure::of(storage, "write", &name)(error).into()),
    }
    Ok(())
}

fn remove_all<'a>(storage: &dyn Storage, names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let mut removed = false;
    for name in names {
        storage.remove(name).map_err(Failure::of(storage, "remove", name))?;
        removed = true;
    }
    if removed { storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory")) } else { Ok(()) }
}

/// Creates a segment and writes its header. Syncs neither the file nor the directory.
pub(crate) fn create_segment(
    storage: &dyn Storage,
    store: StoreId,
    id: SegmentId,
    before: Position,
) -> Result<Arc<dyn StorageFile>, Failure> {
    let name = id.name();
    let file = storage.create(&name).map_err(Failure::of(storage, "create", &name))?;
    let header = SegmentHeader { store, id, before }.encode();
    file.append(&mut [IoSlice::new(&header)]).map_err(Failure::of(storage, "write", &name))?;
    Ok(file)
}

/// Writes `from..to` of a file again. The previous process may have exited after a failed sync. The kernel then marks
/// pages as clean that never reached the disk, and a new sync would succeed without writing them.
fn rewrite(file: &dyn StorageFile, from: u64, to: u64) -> io::Result<()> {
    let mut buffer = vec![0; REWRITE_BYTES];
    let mut offset = from;
    while offset < to {
        let wanted = usize::try_from(to - offset).unwrap_or(usize::MAX).min(REWRITE_BYTES);
        let filled = read_full(file, &mut buffer[..wanted], offset)?;
        if filled == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.rewrite(&buffer[..filled], offset)?;
        offset += filled as u64;
    }
    Ok(())
}
