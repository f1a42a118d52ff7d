//! An advisory file lock that ends when its guard is dropped.

use std::fs::{File, TryLockError};

/// An exclusive `flock`, released when this is dropped or the process ends.
///
/// Closing the file is not enough to release it: a child process that another thread is starting holds a copy of the
/// descriptor until it calls `exec`.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks the file without waiting.
    ///
    /// # Errors
    /// If the file is locked already or cannot be locked.
    pub fn try_acquire(file: &File) -> Result<Self, TryLockError> {
        let file = file.try_clone().map_err(TryLockError::Error)?;
        file.try_lock()?;
        Ok(Self(file))
    }

    /// Waits until the file is unlocked, and locks it.
    ///
    /// # Errors
    /// If the file cannot be locked.
    pub fn acquire(file: File) -> std::io::Result<Self> {
        file.lock()?;
        Ok(Self(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // If this fails, closing the last descriptor releases the lock.
        _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let inherited = File::open(&path).unwrap();
        let other = File::open(&path).unwrap();
        let lock = FileLock::try_acquire(&inherited).unwrap();
        assert!(matches!(FileLock::try_acquire(&other), Err(TryLockError::WouldBlock)));
        drop(lock);
        FileLock::try_acquire(&other).unwrap();
    }
}
