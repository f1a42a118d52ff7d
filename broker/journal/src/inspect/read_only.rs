//! Read-only [`Storage`] for inspection. It takes no lock, and creates and changes no file.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Dev, major, minor};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::dir::LOCK_NAME;
use crate::{Storage, StorageFile};

/// A valid lock file contains only a process ID, which is short.
const MAX_LOCK_TEXT: usize = 16;

#[derive(Clone, Debug)]
pub struct ReadOnlyDir {
    path: PathBuf,
}

/// Whether a broker is using the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    Nobody,
    Process(u32),
    /// The process that last took the lock exists, but whether it still holds the lock is not visible.
    Perhaps(u32),
}

impl ReadOnlyDir {
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Finds the process that holds the lock, from `/proc`. Testing the lock would take it briefly, and could make a
    /// starting broker fail. A process in another PID namespace is not detected.
    pub fn user(&self) -> User {
        let path = self.path.join(LOCK_NAME);
        let Ok(lock) = std::fs::metadata(&path) else { return User::Nobody };
        let named = self.pid_in_lock_file();
        if let Some(pid) = holder(&std::fs::read_to_string("/proc/locks").unwrap_or_default(), &lock, named) {
            return User::Process(pid);
        }
        // Fall back to the process that the file names: if it has the file open, it holds the lock.
        let Some(pid) = named else { return User::Nobody };
        match std::fs::read_dir(format!("/proc/{pid}/fd")) {
            Ok(open) => {
                let is_lock = |file: &std::fs::Metadata| (file.dev(), file.ino()) == (lock.dev(), lock.ino());
                let mut open = open.flatten().filter_map(|entry| std::fs::metadata(entry.path()).ok());
                if open.any(|file| is_lock(&file)) { User::Process(pid) } else { User::Nobody }
            }
            // Permissions hide the process's files, or the system has no `/proc`.
            Err(_) if process_exists(pid) => User::Perhaps(pid),
            Err(_) => User::Nobody,
        }
    }

    fn pid_in_lock_file(&self) -> Option<u32> {
        let mut bytes = [0; MAX_LOCK_TEXT];
        let filled = File::open(self.path.join(LOCK_NAME)).and_then(|file| file.read_at(&mut bytes, 0)).ok()?;
        std::str::from_utf8(&bytes[..filled]).ok()?.trim().parse().ok()
    }
}

/// Finds the holder of `lock` in the text of `/proc/locks`. Some file systems list another device number there than
/// `stat` reports, so the device is ignored for the process that the lock file names.
fn holder(locks: &str, lock: &std::fs::Metadata, named: Option<u32>) -> Option<u32> {
    let device = device_of(lock);
    locks.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, "FLOCK", _, "WRITE", pid, place, ..] = words[..] else { return None };
        let pid: u32 = pid.parse().ok()?;
        let (found_device, inode) = place.rsplit_once(':')?;
        let is_here = inode.parse() == Ok(lock.ino()) && (found_device == device || Some(pid) == named);
        is_here.then_some(pid)
    })
}

/// The file's device, as `/proc/locks` writes it. The type of a device number differs between systems.
fn device_of(file: &std::fs::Metadata) -> String {
    let device = file.dev() as Dev;
    format!("{:02x}:{:02x}", major(device), minor(device))
}

fn process_exists(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid) != Err(Errno::SRCH))
}

impl Storage for ReadOnlyDir {
    fn list(&self) -> io::Result<Vec<String>> {
        std::fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn create(&self, _name: &str) -> io::Result<Arc<dyn StorageFile>> {
        Err(refused())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        Ok(Arc::new(ReadOnlyFile(OpenOptions::new().read(true).open(self.path.join(name))?)))
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(refused())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Err(refused())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Err(refused())
    }

    fn free_space(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn place(&self) -> String {
        self.path.display().to_string()
    }
}

struct ReadOnlyFile(File);

impl StorageFile for ReadOnlyFile {
    fn append(&self, _slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        Err(refused())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(refused())
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match self.0.read_at(into, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                done => return done,
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.0.metadata().map(|metadata| metadata.len())
    }

    fn truncate(&self, _len: u64) -> io::Result<()> {
        Err(refused())
    }
}

fn refused() -> io::Error {
    io::ErrorKind::ReadOnlyFilesystem.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_is_found_among_locks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(LOCK_NAME);
        std::fs::write(&path, "77\n").unwrap();
        let lock = std::fs::metadata(&path).unwrap();
        let device = device_of(&lock);
        let inode = lock.ino();
        let table = [
            (format!("1: FLOCK  ADVISORY  WRITE 55 {device}:{inode} 0 EOF"), Some(55)),
            (format!("1: POSIX  ADVISORY  WRITE 55 {device}:{inode} 0 EOF"), None),
            (format!("1: FLOCK  ADVISORY  READ 55 {device}:{inode} 0 EOF"), None),
            (format!("1: -> FLOCK  ADVISORY  WRITE 55 {device}:{inode} 0 EOF"), None),
            (format!("1: FLOCK  ADVISORY  WRITE 55 {device}:{inode}0 0 EOF"), None),
            (format!("1: FLOCK  ADVISORY  WRITE 55 ff:ff:{inode} 0 EOF"), None),
            (format!("nonsense\n\n2: FLOCK  ADVISORY  WRITE 77 ff:ff:{inode} 0 EOF"), Some(77)),
        ];
        for (locks, expected) in table {
            assert_eq!(holder(&locks, &lock, ReadOnlyDir::new(dir.path()).pid_in_lock_file()), expected, "{locks}");
        }
    }
}
