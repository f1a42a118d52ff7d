//! A file that holds disk space for the day when the volume is full. Deleting it lets the replica start, log
//! acknowledgements and deletions, and write the checkpoint that frees their space.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

/// The journal and restores ignore names that begin with a dot.
const FILE: &str = ".reserve";

/// Its size while the volume is far from full.
const SMALL_BYTES: u64 = 256 << 10;
const MAX_BYTES: u64 = 64 << 20;

/// Deletes the file if less is free beside it than it holds. Here and below, `free` includes the file.
pub(crate) fn release_if_needed(directory: &Path, free: u64) {
    if free / 2 < size(directory) && fs::remove_file(directory.join(FILE)).is_ok() {
        tracing::warn!("the volume is full, so its reserve was released; consume or delete messages, or expand it");
    }
}

/// Creates or enlarges the file, unless space is short.
pub(super) fn replenish(directory: &Path, free: u64, watermark: u64) {
    let bytes: u64 = (watermark / 8).min(if free / 4 < watermark { MAX_BYTES } else { SMALL_BYTES });
    if free > watermark && size(directory) < bytes {
        let file = File::options().create(true).append(true).open(directory.join(FILE));
        // A file system without this call has no reserve.
        _ = file.map(|file| fallocate(file, FallocateFlags::empty(), 0, bytes));
    }
}

pub(super) fn size(directory: &Path) -> u64 {
    fs::metadata(directory.join(FILE)).map_or(0, |file| file.len())
}
