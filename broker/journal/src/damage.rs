//! What readers and the scrub have found wrong with the store. It is kept in memory until a checkpoint has replaced the
//! damaged files. After a restart, the scrub finds them again.

use std::collections::BTreeMap;

use roaring::RoaringTreemap;
use understudy_record::Index;

use crate::segment::SegmentId;

/// Findings that wait to be logged. Further ones are only counted.
const MAX_UNREPORTED: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoredFile {
    Store,
    Checkpoint,
    Segment(SegmentId),
}

/// The condition of a store. The totals count from its opening.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DamageReport {
    /// Files that are damaged now.
    pub files: u64,
    /// Messages, and parts of large ones, of which no good copy was found at the last attempt.
    pub unreadable: u64,
    pub found_total: u64,
    /// Frames that peers have supplied.
    pub fetched_total: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Damage {
    /// Each with whether all its live messages have been tried, so that `unreadable` is complete for it.
    files: BTreeMap<StoredFile, bool>,
    unreadable: RoaringTreemap,
    unreported: Vec<String>,
    found_total: u64,
    fetched_total: u64,
}

impl Damage {
    pub(crate) fn note(&mut self, file: StoredFile, error: &dyn std::error::Error) {
        if !self.has(file) {
            self.files.insert(file, false);
            self.found_total += 1;
            self.unreported.extend((self.unreported.len() < MAX_UNREPORTED).then(|| error.to_string()));
        }
    }

    pub(crate) fn has(&self, file: StoredFile) -> bool {
        self.files.contains_key(&file)
    }

    /// Each with whether it is [examined](Self::note_examined).
    pub(crate) fn segments(&self) -> BTreeMap<SegmentId, bool> {
        let segment = |(file, is_examined): (&StoredFile, &bool)| match file {
            StoredFile::Segment(id) => Some((*id, *is_examined)),
            StoredFile::Store | StoredFile::Checkpoint => None,
        };
        self.files.iter().filter_map(segment).collect()
    }

    /// Every live message of the segment has been read, fetched or noted as unreadable.
    pub(crate) fn note_examined(&mut self, id: SegmentId) {
        self.files.entry(StoredFile::Segment(id)).and_modify(|is_examined| *is_examined = true);
    }

    /// The file was replaced or has left the store.
    pub(crate) fn forget(&mut self, file: StoredFile) {
        if self.files.remove(&file).is_some() && self.files.is_empty() {
            self.unreadable.clear();
        }
    }

    pub(crate) fn note_fetched(&mut self, frames: usize) {
        self.fetched_total += frames as u64;
    }

    pub(crate) fn set_unreadable(&mut self, index: Index, is_unreadable: bool) {
        match is_unreadable && !self.files.is_empty() {
            true => self.unreadable.insert(index.0),
            false => self.unreadable.remove(index.0),
        };
    }

    pub(crate) fn unreadable(&self) -> &RoaringTreemap {
        &self.unreadable
    }

    pub(crate) fn forget_unreadable(&mut self, indexes: &RoaringTreemap) {
        self.unreadable -= indexes;
    }

    pub(crate) fn take_unreported(&mut self) -> Vec<String> {
        std::mem::take(&mut self.unreported)
    }

    pub(crate) fn report(&self) -> DamageReport {
        let Self { found_total, fetched_total, .. } = *self;
        DamageReport { files: self.files.len() as u64, unreadable: self.unreadable.len(), found_total, fetched_total }
    }
}
