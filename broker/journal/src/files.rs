//! Classifies the files of a data directory: which belong to the store, which are leftovers, and which are missing.
//! This module reads no frames and changes nothing.

use std::collections::BTreeSet;

use crate::Storage;
use crate::checkpoint::{self, CHECKPOINT_DRAFT_NAME, CHECKPOINT_NAME, Entry, FindError, Found};
use crate::dir::LOCK_NAME;
use crate::error::{Failure, OpenError};
use crate::index_file;
use crate::quarantine::QUARANTINE_NAME;
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentId, SegmentKind};
use crate::store::{STORE_DRAFT_NAME, STORE_NAME, StoreMeta};

/// The kind of a file, judged by its name alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileName {
    Lock,
    Store,
    StoreDraft,
    Checkpoint,
    CheckpointDraft,
    Segment(SegmentId),
    /// The sparse index of this segment.
    Index(SegmentId),
    /// Belongs to the file system: `lost+found`, or a hidden name such as a file server's `.snapshot`.
    FileSystem,
    /// The directory that holds a damaged log until the replica is in sync again.
    Quarantine,
    /// Not part of the log.
    Foreign,
}

impl FileName {
    pub(crate) fn of(name: &str) -> Self {
        match name {
            LOCK_NAME => Self::Lock,
            STORE_NAME => Self::Store,
            STORE_DRAFT_NAME => Self::StoreDraft,
            CHECKPOINT_NAME => Self::Checkpoint,
            CHECKPOINT_DRAFT_NAME => Self::CheckpointDraft,
            "lost+found" => Self::FileSystem,
            name if name.starts_with('.') => Self::FileSystem,
            QUARANTINE_NAME => Self::Quarantine,
            name => match index_file::segment_of(name) {
                Some(id) => Self::Index(id),
                None => SegmentId::from_name(name).map_or(Self::Foreign, Self::Segment),
            },
        }
    }

    pub(crate) fn is_in(self, names: &[String]) -> bool {
        names.iter().any(|name| Self::of(name) == self)
    }
}

/// The state of a store's checkpoint.
pub(crate) enum Checkpoint {
    None,
    /// The file exists but cannot be read.
    Damaged,
    Current(Found),
}

impl Checkpoint {
    /// Opens the checkpoint, if there is one. Never returns `Damaged`: a caller may derive that from the error.
    pub(crate) fn find(storage: &dyn Storage, meta: &StoreMeta, names: &[String]) -> Result<Self, FindError> {
        if !FileName::Checkpoint.is_in(names) {
            return Ok(Self::None);
        }
        let found = checkpoint::find(storage, meta.id)?;
        // A checkpoint of another generation is a leftover from before a full resync.
        Ok(if found.manifest.generation == meta.generation { Self::Current(found) } else { Self::None })
    }

    pub(crate) fn current(&self) -> Option<&Found> {
        match self {
            Self::Current(found) => Some(found),
            Self::None | Self::Damaged => None,
        }
    }
}

/// The files of a data directory, grouped by their role in the store.
pub(crate) struct Files {
    /// The log's segments, in order.
    pub(crate) log: Vec<SegmentId>,
    /// The snapshot segments and kept segments in the manifest, whether or not their files exist. If the checkpoint
    /// is damaged, all compacted segments of this generation, without entries.
    pub(crate) kept: Vec<(SegmentId, Option<Entry>)>,
    /// Files of other generations, unfinished replacements, and segments that the checkpoint does not need.
    pub(crate) leftovers: Vec<Leftover>,
    /// Files that are not part of the log. They are left alone.
    pub(crate) foreign: Vec<String>,
    /// The sequence number of the next compacted segment.
    pub(crate) next_kept: u32,
    generation: u32,
    /// The sequence number of the log's first segment. `None` if the checkpoint is damaged.
    log_start: Option<u32>,
}

/// A file that the store no longer needs. Recovery deletes it.
pub(crate) struct Leftover {
    pub(crate) name: String,
    /// A description for the administrator.
    pub(crate) what: &'static str,
}

impl Files {
    pub(crate) fn sort(names: &[String], meta: &StoreMeta, checkpoint: &Checkpoint) -> Self {
        let is_damaged = matches!(checkpoint, Checkpoint::Damaged);
        let manifest = checkpoint.current().map(|found| &found.manifest);
        let entries: Vec<Entry> = manifest.iter().flat_map(|it| it.snapshot.iter().chain(&it.kept)).copied().collect();
        let log_start = manifest.map_or(0, |manifest| manifest.log_start);
        let listed: BTreeSet<SegmentId> = entries.iter().map(|entry| entry.id).collect();
        let log = SegmentId::log(meta.generation, log_start)..=SegmentId::log(meta.generation, u32::MAX);
        let mut files = Self {
            log: Vec::new(),
            // Taken from the manifest rather than the directory listing, so that a missing file is detected.
            kept: entries.iter().map(|entry| (entry.id, Some(*entry))).collect(),
            leftovers: Vec::new(),
            foreign: Vec::new(),
            next_kept: 0,
            generation: meta.generation,
            log_start: (!is_damaged).then_some(log_start),
        };
        for name in names {
            let what = match FileName::of(name) {
                FileName::Lock | FileName::Store | FileName::FileSystem | FileName::Quarantine => continue,
                FileName::Foreign => {
                    files.foreign.push(name.clone());
                    continue;
                }
                FileName::StoreDraft => "unfinished update of the `store` file",
                FileName::CheckpointDraft => "checkpoint that is being written or was cancelled",
                FileName::Checkpoint if matches!(checkpoint, Checkpoint::None) => "checkpoint of a different log",
                FileName::Checkpoint => continue,
                FileName::Index(id) if is_damaged || listed.contains(&id) || log.contains(&id) => continue,
                FileName::Index(_) => "index of an obsolete segment",
                FileName::Segment(id) if id.generation < meta.generation => {
                    "segment of an earlier log that a full resync replaced"
                }
                FileName::Segment(id) if id.generation > meta.generation => "segment of an incomplete full resync",
                FileName::Segment(id) => {
                    if id.kind == SegmentKind::Kept {
                        files.next_kept = files.next_kept.max(id.sequence.saturating_add(1));
                    }
                    match id.kind {
                        SegmentKind::Log if id.sequence >= log_start => {
                            files.log.push(id);
                            continue;
                        }
                        _ if listed.contains(&id) => continue,
                        SegmentKind::Kept if is_damaged => {
                            files.kept.push((id, None));
                            continue;
                        }
                        SegmentKind::Log => "log segment that the checkpoint made obsolete",
                        SegmentKind::Kept => "compacted segment of an unfinished, cancelled or replaced checkpoint",
                    }
                }
            };
            files.leftovers.push(Leftover { name: name.clone(), what });
        }
        files.log.sort_unstable();
        files
    }

    /// The gaps in the sequence of log segments, in order. Each gap is reported once, by its first missing segment.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Missing> + '_ {
        let mut expected = self.log_start;
        let holes = self.log.iter().filter_map(move |id| {
            let hole = expected.filter(|expected| *expected != id.sequence);
            expected = expected.and(Some(id.sequence.saturating_add(1)));
            hole.map(|hole| Missing::segment(SegmentId::log(self.generation, hole), "a later segment exists"))
        });
        let start = SegmentId::log(self.generation, self.log_start.unwrap_or(0));
        holes.chain(self.log.is_empty().then(|| Missing::tail(start)))
    }
}

/// A required segment that is missing or too short.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) id: SegmentId,
    pub(crate) offset: u64,
    pub(crate) reason: String,
}

impl Missing {
    fn segment(id: SegmentId, why: &str) -> Self {
        Self { id, offset: 0, reason: format!("this segment is missing, but {why}") }
    }

    /// The error for a log that has no segment at all.
    pub(crate) fn tail(id: SegmentId) -> Self {
        Self::segment(id, "a store needs at least one")
    }

    pub(crate) fn named(id: SegmentId) -> Self {
        Self::segment(id, "the checkpoint refers to it")
    }

    /// The error for a kept segment whose file, of `len` bytes, is shorter than the manifest says.
    pub(crate) fn end_of(entry: &Entry, len: u64) -> Option<Self> {
        let reason = || format!("the file is truncated: the checkpoint expects {} bytes", entry.len);
        (len < entry.len).then(|| Self { id: entry.id, offset: len, reason: reason() })
    }

    pub(crate) fn into_open_error(self, storage: &dyn Storage) -> OpenError {
        let Self { id, offset, reason } = self;
        OpenError::Damaged { place: storage.place(), segment: id.name(), offset, reason }
    }
}

/// Whether a segment has data after its header. An interrupted first start leaves a segment without any.
pub(crate) fn has_frames(storage: &dyn Storage, name: &str) -> Result<bool, Failure> {
    Ok(len_of(storage, name)? > SEGMENT_HEADER_BYTES)
}

pub(crate) fn len_of(storage: &dyn Storage, name: &str) -> Result<u64, Failure> {
    let file = storage.open(name).map_err(Failure::of(storage, "open", name))?;
    file.len().map_err(Failure::of(storage, "measure", name))
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use understudy_record::version::ClusterVersion;
    use understudy_record::{Epoch, Index, StoreId};

    use super::*;
    use crate::checkpoint::{Manifest, create_draft};
    use crate::sim::SimStorage;

    const META: StoreMeta = StoreMeta {
        id: StoreId(7),
        epoch: Epoch(1),
        generation: 2,
        flaw: None,
        version: ClusterVersion::FIRST,
        log_id: None,
        stopped: crate::store::Stopped::NONE,
        standby: None,
        standby_filter: None,
    };

    /// A checkpoint of `generation` whose log starts at segment 3. It lists one segment of each kind, of 100 bytes.
    fn checkpoint(generation: u32) -> Checkpoint {
        let storage = SimStorage::new();
        let (file, offset) = create_draft(&storage, META.id, generation).expect("a draft");
        let entry = |id, first, last| Entry { id, first: Index(first), last: Index(last), len: 100 };
        let kept = vec![entry(SegmentId::kept(generation, 4), 1, 10), entry(SegmentId::log(generation, 1), 11, 20)];
        let manifest =
            Manifest { generation, log_start: 3, first_record: Index(21), kept, table_at: None, snapshot: Vec::new() };
        file.append(&mut [IoSlice::new(&manifest.encode(offset))]).expect("written");
        storage.rename(CHECKPOINT_DRAFT_NAME, CHECKPOINT_NAME).expect("renamed");
        Checkpoint::find(&storage, &META, &[CHECKPOINT_NAME.to_owned()]).expect("found")
    }

    /// A directory listing with current, leftover and foreign files.
    fn names() -> Vec<String> {
        let log = |generation, sequences: &[u32]| -> Vec<SegmentId> {
            sequences.iter().map(|sequence| SegmentId::log(generation, *sequence)).collect()
        };
        let kept = [SegmentId::kept(1, 0), SegmentId::kept(2, 4), SegmentId::kept(2, 6)];
        let segments = [log(2, &[5, 4, 3, 2, 1]), log(1, &[9]), log(3, &[0]), kept.to_vec()].concat();
        let others = ["lock", "store", "store.new", "checkpoint", "checkpoint.new", "lost+found", "notes.txt"];
        segments.into_iter().map(SegmentId::name).chain(others.map(str::to_owned)).collect()
    }

    fn sequences(ids: &[SegmentId]) -> Vec<u32> {
        ids.iter().map(|id| id.sequence).collect()
    }

    fn left(files: &Files) -> Vec<&str> {
        files.leftovers.iter().map(|leftover| &*leftover.name).collect()
    }

    const ALWAYS_LEFT: [&str; 3] =
        ["log-00000001-00000009.seg", "log-00000003-00000000.seg", "kept-00000001-00000000.seg"];

    #[test]
    fn a_checkpoint_says_where_the_log_begins_and_what_is_kept() {
        let files = Files::sort(&names(), &META, &checkpoint(2));
        assert_eq!(sequences(&files.log), [3, 4, 5]);
        let kept: Vec<_> = files.kept.iter().map(|(id, entry)| (*id, entry.is_some())).collect();
        assert_eq!(kept, [(SegmentId::kept(2, 4), true), (SegmentId::log(2, 1), true)]);
        let before = ["log-00000002-00000002.seg"];
        let drafts = ["kept-00000002-00000006.seg", "store.new", "checkpoint.new"];
        assert_eq!(left(&files), [&before[..], &ALWAYS_LEFT, &drafts].concat());
        assert_eq!((files.next_kept, &*files.foreign), (7, &["notes.txt".to_owned()][..]));
        assert_eq!(files.gaps().next(), None);
    }

    #[test]
    fn without_a_checkpoint_of_this_log_all_of_it_counts() {
        let other = checkpoint(1);
        assert!(matches!(other, Checkpoint::None), "it is of the log before");
        let files = Files::sort(&names(), &META, &other);
        assert_eq!((sequences(&files.log), files.kept.len()), (vec![1, 2, 3, 4, 5], 0));
        let kept = ["kept-00000002-00000004.seg", "kept-00000002-00000006.seg"];
        let others = ["store.new", "checkpoint", "checkpoint.new"];
        assert_eq!(left(&files), [&ALWAYS_LEFT[..], &kept, &others].concat());
        let gaps: Vec<_> = files.gaps().map(|missing| missing.id).collect();
        assert_eq!(gaps, [SegmentId::log(2, 0)]);
    }

    #[test]
    fn what_a_damaged_checkpoint_may_have_named_is_not_left_over() {
        let files = Files::sort(&names(), &META, &Checkpoint::Damaged);
        assert_eq!(sequences(&files.log), [1, 2, 3, 4, 5]);
        assert_eq!(files.kept, [(SegmentId::kept(2, 4), None), (SegmentId::kept(2, 6), None)]);
        assert_eq!(left(&files), [&ALWAYS_LEFT[..], &["store.new", "checkpoint.new"]].concat());
        assert_eq!(files.gaps().next(), None, "nobody knows where the log begins");
    }

    #[test]
    fn each_hole_in_the_log_is_named_by_its_first_segment() {
        let names: Vec<_> = [2, 5, 6, 9].map(|sequence| SegmentId::log(2, sequence).name()).to_vec();
        let gaps = |names: &[String], checkpoint| {
            let files = Files::sort(names, &META, &checkpoint);
            files.gaps().map(|missing| (missing.id.sequence, missing.reason)).collect::<Vec<_>>()
        };
        let hole = |sequence| (sequence, "this segment is missing, but a later segment exists".to_owned());
        let empty = |sequence| (sequence, "this segment is missing, but a store needs at least one".to_owned());
        assert_eq!(gaps(&names, Checkpoint::None), [hole(0), hole(3), hole(7)]);
        assert_eq!(gaps(&names, checkpoint(2)), [hole(3), hole(7)]);
        assert_eq!(gaps(&[], Checkpoint::None), [empty(0)]);
        assert_eq!(gaps(&[], checkpoint(2)), [empty(3)]);
        assert_eq!(gaps(&[], Checkpoint::Damaged), [empty(0)]);
    }
}
