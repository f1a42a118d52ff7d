//! [`Storage`] in a real directory, which one process uses at a time.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, IoSlice, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{FileLock, Reserve, Storage, StorageFile};

/// The file that a process locks while it uses the directory. It contains the process ID, for diagnostics.
pub(crate) const LOCK_NAME: &str = "lock";

/// Blocks until no process has the directory open as a store.
///
/// # Errors
/// If its lock file exists and cannot be locked.
pub fn wait_until_unused(path: &Path) -> io::Result<()> {
    match File::open(path.join(LOCK_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => FileLock::acquire(file?).map(drop),
    }
}

/// An exclusively locked directory. The lock is released when this is dropped or the process ends for any reason.
#[derive(Debug)]
pub struct DirStorage {
    path: PathBuf,
    /// A handle for syncing the directory.
    dir: File,
    reserve: Arc<Reserve>,
    _lock: FileLock,
}

#[derive(Debug, thiserror::Error)]
pub enum DirError {
    #[error("another broker{} uses the data directory {path}; stop it, or use a different directory", holder(*.pid))]
    InUse { path: String, pid: Option<u32> },
    #[error("the data directory {path} cannot be used: {action} failed: {source}; it must be a directory that user {uid} may read and write", uid = rustix::process::getuid().as_raw())]
    Unusable { path: String, action: &'static str, source: io::Error },
}

fn holder(pid: Option<u32>) -> String {
    pid.map_or(String::new(), |pid| format!(" (process {pid})"))
}

impl DirStorage {
    /// Opens and locks `path`. Creates the directory if necessary.
    pub fn open(path: &Path) -> Result<Self, DirError> {
        let shown = || path.display().to_string();
        let unusable = |action| move |source| DirError::Unusable { path: shown(), action, source };
        if !path.is_dir() {
            std::fs::create_dir_all(path).map_err(unusable("creating it"))?;
            if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                File::open(parent).and_then(|dir| dir.sync_all()).map_err(unusable("syncing its parent"))?;
            }
        }
        let dir = File::open(path).map_err(unusable("opening it"))?;
        let options = &mut OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let reserve = Arc::new(Reserve::of(path));
        let mut lock =
            reserve.supply(|| options.open(path.join(LOCK_NAME))).map_err(unusable("opening its lock file"))?;
        let guard = match FileLock::try_acquire(&lock) {
            Ok(guard) => guard,
            Err(TryLockError::WouldBlock) => {
                let mut text = String::new();
                // A valid lock file contains only a process ID, which is short.
                let pid = (&lock).take(16).read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
                return Err(DirError::InUse { path: shown(), pid });
            }
            Err(TryLockError::Error(source)) => return Err(unusable("locking it")(source)),
        };
        let write_pid = |lock: &mut File| {
            lock.set_len(0)?;
            lock.rewind()?;
            writeln!(lock, "{}", std::process::id())
        };
        // The process ID is only informative. A full disk must not keep the broker from opening its log.
        if let Err(source) = write_pid(&mut lock)
            && !crate::error::is_full(source.kind())
        {
            return Err(unusable("writing its lock file")(source));
        }
        Ok(Self { path: path.to_owned(), dir, reserve, _lock: guard })
    }

    fn file(&self, name: &str, options: &OpenOptions) -> io::Result<Arc<dyn StorageFile>> {
        let file: File = self.reserve.supply(|| options.open(self.path.join(name)))?;
        Ok(Arc::new(DirFile { file, reserve: self.reserve.clone() }))
    }
}

impl Storage for DirStorage {
    fn list(&self) -> io::Result<Vec<String>> {
        std::fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.file(name, OpenOptions::new().read(true).write(true).create_new(true))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.file(name, OpenOptions::new().read(true).write(true))
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, name: &str, ranges: &[std::ops::Range<u64>]) {
        let Ok(file) = File::open(self.path.join(name)) else { return };
        // Advice costs a system call per range and gains nothing for cached data. Sample the last range to decide.
        let is_cached = |offset| {
            let flags = rustix::io::ReadWriteFlags::NOWAIT;
            rustix::io::preadv2(&file, &mut [io::IoSliceMut::new(&mut [0])], offset, flags).is_ok()
        };
        if ranges.last().is_some_and(|last| is_cached(last.start)) {
            return;
        }
        for range in ranges {
            // Without a length, the advice would cover the rest of the file.
            if let length @ Some(_) = std::num::NonZeroU64::new(range.end.saturating_sub(range.start)) {
                _ = rustix::fs::fadvise(&file, range.start, length, rustix::fs::Advice::WillNeed);
            }
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.reserve.supply(|| std::fs::rename(self.path.join(from), self.path.join(to)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.dir.sync_all()
    }

    fn free_space(&self) -> io::Result<u64> {
        let space = rustix::fs::fstatvfs(&self.dir)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize).saturating_add(self.reserve.bytes()))
    }

    fn place(&self) -> String {
        self.path.display().to_string()
    }
}

struct DirFile {
    /// Not in append mode, in which Linux ignores the offset of a write.
    file: File,
    reserve: Arc<Reserve>,
}

impl StorageFile for DirFile {
    fn append(&self, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        self.write_at(slices, (&self.file).seek(io::SeekFrom::End(0))?)
    }

    fn write_at(&self, mut slices: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        IoSlice::advance_slices(&mut slices, 0); // skip empty slices: writing nothing would look like `WriteZero`
        while !slices.is_empty() {
            match self.reserve.supply(|| Ok(rustix::io::pwritev(&self.file, slices, offset)?)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    IoSlice::advance_slices(&mut slices, count);
                    offset += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn rewrite(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(&mut [IoSlice::new(bytes)], offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match FileExt::read_at(&self.file, into, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                done => return done,
            }
        }
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self) {
        _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn len(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.len())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
}
