//! The journal's interface to a disk: one flat directory of files. [`DirStorage`](crate::DirStorage) is a real
//! directory, and [`SimStorage`](crate::sim::SimStorage) simulates faults. Neither hides a failed operation.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// A directory of files. A creation, rename or removal is durable only after [`sync_dir`](Storage::sync_dir).
pub trait Storage: Send + Sync {
    /// The names of all files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates an empty file. Fails if the name exists.
    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>>;
    /// A hint that these byte ranges of a file are about to be read. It changes no result, so it reports no error.
    fn prefetch(&self, name: &str, ranges: &[Range<u64>]) {
        _ = (name, ranges);
    }
    /// Renames `from` atomically, replacing any file named `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn sync_dir(&self) -> io::Result<()>;
    /// The bytes that an unprivileged process can still write.
    fn free_space(&self) -> io::Result<u64>;
    /// The directory's path, for error messages.
    fn place(&self) -> String;
}

/// An open file. Readers use it while one writer appends.
pub trait StorageFile: Send + Sync {
    /// Appends all slices, and may modify `slices` in doing so. A failure can leave a partial write.
    fn append(&self, slices: &mut [IoSlice<'_>]) -> io::Result<()>;
    /// Like [`append`](Self::append), but at `offset`, which is within the file.
    fn write_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        _ = (slices, offset);
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Writes `bytes` again at `offset`, where the file already has them. A failed sync may have left them only in the
    /// page cache, marked as clean. Read-only files return an error.
    fn rewrite(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        _ = (bytes, offset);
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes the file's contents and length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Reads into `into` from `offset`, and returns the number of bytes read. Returns 0 only at the end of the file.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;
    /// A hint to drop the file from the page cache, so that the next reads come from the disk. Writing of unsynced data begins.
    fn uncache(&self) {}
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|len| len == 0)
    }
    fn truncate(&self, len: u64) -> io::Result<()>;
}

/// Reads from `offset` until `into` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_full(file: &dyn StorageFile, into: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < into.len() {
        match file.read_at(&mut into[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(filled)
}
