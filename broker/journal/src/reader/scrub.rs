//! Reads a whole store from its disk, a little at a time, and verifies every checksum. Index files are left out, because they
//! are verified and rebuilt when they are used.

use std::sync::Arc;

use super::damaged::unless_damaged;
use super::{LogReader, ReadError, lock};
use crate::checkpoint::{self, CHECKPOINT_NAME};
use crate::damage::StoredFile;
use crate::segment::{Cursor, HeaderError, SEGMENT_HEADER_BYTES, ScanError, SegmentHeader, SegmentId};
use crate::store::{STORE_NAME, StoreMeta};
use crate::{OpenError, StorageFile};

/// One pass over the files that a store had at its start. [`LogReader::damage`] reports the findings.
pub struct Scrub {
    reader: LogReader,
    /// The files that remain, with their lengths. The last is being read.
    files: Vec<(StoredFile, u64)>,
    offset: u64,
    /// [`Shared::version`](super::Shared::version) and [`Shared::moves`](super::Shared::moves) when that file was begun.
    since: (u64, u64),
}

impl Scrub {
    /// `start` chooses the first segment. With a random one, frequent restarts leave no segment out for long.
    pub fn new(reader: LogReader, start: usize) -> Self {
        let segments: Vec<(SegmentId, u64)> = lock(&reader.shared).lengths().collect();
        let mut files: Vec<(StoredFile, u64)> =
            segments.iter().rev().map(|(id, len)| (StoredFile::Segment(*id), *len)).collect();
        files.rotate_right(start % segments.len().max(1));
        let checkpoint_bytes: u64 = crate::files::len_of(&*reader.storage, CHECKPOINT_NAME).unwrap_or(0);
        files.extend([(StoredFile::Checkpoint, checkpoint_bytes), (StoredFile::Store, 0)]);
        Self { reader, files, offset: 0, since: (0, 0) }
    }

    pub fn remaining_bytes(&self) -> u64 {
        self.files.iter().map(|(_, len)| len).sum::<u64>().saturating_sub(self.offset)
    }

    /// Verifies about `bytes` of one file, and returns how many it has read. `None` at the end of the pass. The rest of a
    /// damaged file is skipped, because its repair reads all that is needed.
    pub fn step(&mut self, bytes: u64) -> Option<u64> {
        let (file, len): (StoredFile, u64) = *self.files.last()?;
        if self.offset == 0 {
            let shared = lock(&self.reader.shared);
            self.since = (shared.version, shared.moves);
        }
        let from: u64 = self.offset;
        let verified: Result<bool, ReadError> = match file {
            StoredFile::Store => self.verify_store(),
            StoredFile::Checkpoint => self.verify_checkpoint(bytes),
            StoredFile::Segment(id) => self.verify_segment(id, len, bytes),
        };
        let read: u64 = self.offset - from;
        match unless_damaged(verified) {
            Ok(Some(false)) => {}
            Ok(Some(true) | None) => (_, self.offset) = (self.files.pop(), 0),
            // The log has changed, or the system lacks a resource.
            Err(_) => self.offset = 0,
        }
        Some(read)
    }

    /// Like the two below, returns whether the file is done.
    fn verify_store(&self) -> Result<bool, ReadError> {
        self.reader.storage.open(STORE_NAME).iter().for_each(|file| file.uncache());
        match StoreMeta::read(&*self.reader.storage) {
            Err(OpenError::Failed(failure)) if failure.is_passing() => return Err(failure.into()),
            Err(_) => {
                let error = ReadError::Damaged { segment: STORE_NAME.into(), offset: 0, reason: "unreadable".into() };
                lock(&self.reader.shared).damage.note(StoredFile::Store, &error);
            }
            Ok(_) => {}
        }
        Ok(true)
    }

    fn verify_checkpoint(&mut self, bytes: u64) -> Result<bool, ReadError> {
        let LogReader { storage, store, shared, .. } = &self.reader;
        let identity = || lock(shared).checkpoint_identity();
        let before: Option<(u64, u64)> = identity();
        if before.is_none_or(|(_, moves)| moves != self.since.1) {
            return Ok(true); // there is none, or it has just been written
        }
        match checkpoint::verify(&**storage, *store, &mut self.offset, bytes) {
            // The offset may belong to a file that has just been replaced.
            Err(_) if identity() != before || checkpoint::verify(&**storage, *store, &mut 0, u64::MAX).is_ok() => {
                Ok(true)
            }
            verified => verified.map_err(|error| self.reader.checkpoint_error(error)),
        }
    }

    /// `len` is its length at the start of the pass, which would never catch up with a growing segment.
    fn verify_segment(&mut self, id: SegmentId, len: u64, bytes: u64) -> Result<bool, ReadError> {
        let (reader, version): (&LogReader, u64) = (&self.reader, self.since.0);
        let Some((_, end)) = lock(&reader.shared).lengths().find(|(other, _)| *other == id) else { return Ok(true) };
        let failed = |error: ScanError| reader.scan_error(error, version, id);
        let file: Arc<dyn StorageFile> = reader.open(id, version)?;
        let (from, until): (u64, u64) = (self.offset, len.min(end));
        if from == 0 {
            file.uncache(); // so that the disk is verified, not the cache
            let bad = |_: HeaderError| failed(ScanError::Bad { offset: 0, reason: "invalid segment header".into() });
            SegmentHeader::read(&*file, reader.store, id)
                .map_err(|error| failed(ScanError::Io(error)))?
                .map_err(bad)?;
        }
        let mut cursor: Cursor =
            Cursor::new(file.clone(), reader.store, id, from.max(SEGMENT_HEADER_BYTES), end).reading_first(bytes);
        while cursor.offset() < until.min(from.saturating_add(bytes)) {
            cursor.next().map_err(failed)?;
        }
        self.offset = cursor.offset();
        if self.offset >= until {
            file.uncache(); // so that a pass does not displace what readers need
        }
        Ok(self.offset >= until)
    }
}
