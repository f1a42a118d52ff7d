//! The segment that is being written.
//!
//! Syncing a file that has grown also commits file system metadata, which about doubles the time of a small sync. While
//! batches are small, the tail is therefore extended with zeros, which later batches overwrite. Recovery removes the
//! zeros like a torn tail. They never extend beyond the segment size, so a closed segment has none.

use std::io::{self, IoSlice};
use std::sync::Arc;

use understudy_record::variant::{Variant, is_broken};

use crate::StorageFile;
use crate::segment::SegmentId;
use crate::storage::read_full;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Zeros are written only if one step holds this many batches. For larger ones, writing twice costs more than it saves.
const BATCHES_PER_STEP: u64 = 8;

pub(crate) struct Tail {
    id: SegmentId,
    file: Arc<dyn StorageFile>,
    /// The end of the last frame or mark.
    len: u64,
    /// The length of the file, including zeros.
    file_len: u64,
    /// `len` at the last sync.
    synced_len: u64,
    /// A moving average of the bytes per sync.
    usual_batch: u64,
    is_unsynced: bool,
}

impl Tail {
    /// `file` is exactly `len` bytes long.
    pub(crate) fn new(id: SegmentId, file: Arc<dyn StorageFile>, len: u64) -> Self {
        Self { id, file, len, file_len: len, synced_len: len, usual_batch: 0, is_unsynced: false }
    }

    pub(crate) fn id(&self) -> SegmentId {
        self.id
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Whether anything but a sync mark is unsynced.
    pub(crate) fn is_unsynced(&self) -> bool {
        self.is_unsynced
    }

    /// Makes the next [`Self::sync`] reach the disk.
    pub(crate) fn require_sync(&mut self) {
        self.is_unsynced = true;
    }

    /// Writes after the last frame or mark.
    pub(crate) fn write(&mut self, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let bytes: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
        let written =
            if self.len < self.file_len { self.file.write_at(slices, self.len) } else { self.file.append(slices) };
        if written.is_err() {
            // If this fails too, recovery removes the partial write.
            _ = self.truncate(self.len);
            return written;
        }
        self.len += bytes;
        self.file_len = self.file_len.max(self.len);
        Ok(())
    }

    /// Lets the disk start on what has been written, and frees the cache of the rest.
    pub(crate) fn write_behind(&self) {
        self.file.uncache();
    }

    pub(crate) fn truncate(&mut self, len: u64) -> io::Result<()> {
        (self.len, self.file_len, self.synced_len) = (len, len, self.synced_len.min(len));
        self.file.truncate(len)
    }

    /// Call this before a sync. Appends up to `max_step` zeros if batches are small and a similar batch would not fit. That
    /// sync waits for the zeros, so smaller batches get a smaller step.
    pub(crate) fn preallocate(&mut self, max_step: u64, segment_bytes: u64) -> io::Result<()> {
        let batch = self.len - self.synced_len;
        self.usual_batch = (self.usual_batch * 7 + batch) / 8;
        let limit = if is_broken(Variant::PreallocateBeyondSegment) { u64::MAX } else { segment_bytes };
        let needed: u64 = batch.max(self.usual_batch).saturating_mul(BATCHES_PER_STEP);
        let step: u64 = needed.max(ZEROS.len() as u64).min(max_step);
        let bytes = step.min(limit.saturating_sub(self.file_len));
        if bytes == 0 || needed > max_step || self.file_len - self.len > batch {
            return Ok(());
        }
        let starts = (0..bytes).step_by(ZEROS.len());
        let mut zeros: Vec<_> =
            starts.map(|at| IoSlice::new(&ZEROS[..ZEROS.len().min((bytes - at) as usize)])).collect();
        match self.file.append(&mut zeros) {
            Ok(()) => self.file_len += bytes,
            // The remaining space is better used for records.
            Err(error) if crate::error::is_full(error.kind()) => self.file.truncate(self.file_len)?,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if self.is_unsynced {
            self.file.sync_data()?;
            (self.is_unsynced, self.synced_len) = (false, self.len);
        }
        Ok(())
    }
}

/// Whether the file has only zeros in `from..to`.
pub(crate) fn is_unused(file: &dyn StorageFile, mut from: u64, to: u64) -> io::Result<bool> {
    let mut buffer = vec![0; ZEROS.len()];
    while from < to {
        let wanted = (to - from).min(ZEROS.len() as u64) as usize;
        let filled = read_full(file, &mut buffer[..wanted], from)?;
        if buffer[..filled] != ZEROS[..filled] {
            return Ok(false);
        }
        from += wanted as u64;
    }
    Ok(true)
}
