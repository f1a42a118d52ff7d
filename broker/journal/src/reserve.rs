//! A file that holds disk space for a full volume. It lets a replica start, log acknowledgements and deletions, and write the
//! checkpoint that frees their space.
//!
//! It shrinks only when an operation has failed for lack of space, and by little at a time, because another program that is
//! filling the volume would take the rest.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{FallocateFlags, fallocate};

use crate::error::is_full;

/// The journal and restores ignore names that begin with a dot.
const NAME: &str = ".reserve";

/// The first release for an operation. Each further one is twice as large.
const STEP_BYTES: u64 = 16 << 10;

/// Keeps a release from extending a file that another thread has just shortened.
static RESIZING: Mutex<()> = Mutex::new(());

/// The reserve of a data directory. A [`DirStorage`](crate::DirStorage) counts it as free space, and uses it last.
#[derive(Clone, Debug)]
pub struct Reserve {
    path: PathBuf,
}

impl Reserve {
    pub fn of(data_dir: &Path) -> Self {
        Self { path: data_dir.join(NAME) }
    }

    pub fn bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |file| file.len())
    }

    /// It does not grow on a file system that cannot allocate space in advance.
    pub fn resize(&self, bytes: u64) {
        let _resizing = RESIZING.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(file) = File::options().create(true).append(true).open(&self.path) else { return };
        if self.bytes() > bytes {
            _ = file.set_len(bytes);
        } else {
            _ = fallocate(file, FallocateFlags::empty(), 0, bytes);
        }
    }

    /// Repeats an operation that had no room, as long as there is space to release.
    pub(crate) fn supply<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut step: u64 = STEP_BYTES;
        loop {
            match operation() {
                Err(error) if is_full(error.kind()) && self.release(step).is_ok() => step = step.saturating_mul(2),
                outcome => return outcome,
            }
        }
    }

    /// An empty file is removed, which frees an inode.
    fn release(&self, bytes: u64) -> io::Result<()> {
        let _resizing = RESIZING.lock().unwrap_or_else(PoisonError::into_inner);
        let file = File::options().write(true).open(&self.path)?;
        match file.metadata()?.len() {
            0 => fs::remove_file(&self.path),
            // Some file systems reuse blocks only after a sync.
            length => file.set_len(length.saturating_sub(bytes)).and_then(|()| file.sync_all()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_space_releases_it_and_only_as_much_as_needed() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = Reserve::of(directory.path());
        reserve.resize(8 * STEP_BYTES);
        let needing = |bytes: u64| {
            let has_room = || 8 * STEP_BYTES - reserve.bytes() >= bytes;
            reserve.supply(|| if has_room() { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }).is_ok()
        };
        assert!(reserve.supply(|| Err::<(), _>(io::ErrorKind::NotFound.into())).is_err());
        assert_eq!((needing(0), reserve.bytes()), (true, 8 * STEP_BYTES));
        assert_eq!((needing(2 * STEP_BYTES), reserve.bytes()), (true, 5 * STEP_BYTES));
        assert_eq!((needing(9 * STEP_BYTES), reserve.bytes()), (false, 0));
    }
}
