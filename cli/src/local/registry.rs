//! The list of this user's running `understudy dev` processes, by which other commands find them.
//!
//! Each has a file with the path of its directory, and locks it. The kernel releases the lock however the process ends.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use tempfile::NamedTempFile;

/// A file gets this extension once it is locked and complete.
const EXTENSION: &str = "running";
const MAX_PATH_BYTES: u64 = 4096;

/// Dropping it removes the entry.
pub(crate) struct Registration {
    path: PathBuf,
    _locked: File,
}

impl Registration {
    pub(crate) fn new(cluster_dir: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(location())?;
        let mut file: NamedTempFile = tempfile::Builder::new().prefix("dev-").tempfile_in(private_location()?)?;
        file.as_file().lock()?;
        file.write_all(cluster_dir.as_os_str().as_bytes())?;
        let path: PathBuf = file.path().with_extension(EXTENSION);
        Ok(Self { _locked: file.persist(&path)?, path })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path); // `running` removes what is left
    }
}

/// The directories of the running clusters, sorted.
pub(crate) fn running() -> Vec<PathBuf> {
    let entries = private_location().and_then(fs::read_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let complete = entries.filter(|path| path.extension().is_some_and(|it| it == EXTENSION));
    let mut directories: Vec<PathBuf> = complete.filter_map(|path| read_if_running(&path)).collect();
    directories.sort();
    directories
}

fn read_if_running(path: &Path) -> Option<PathBuf> {
    let file: File = File::open(path).ok()?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {
            let mut bytes: Vec<u8> = Vec::new();
            file.take(MAX_PATH_BYTES).read_to_end(&mut bytes).ok()?;
            Some(OsString::from_vec(bytes).into())
        }
        Err(TryLockError::Error(_)) => None,
        Ok(()) => fs::remove_file(path).ok().and(None),
    }
}

fn location() -> PathBuf {
    std::env::temp_dir().join(format!("understudy-user-{}", geteuid().as_raw()))
}

/// Another user could have created it, to direct this user's commands to another cluster.
fn private_location() -> io::Result<PathBuf> {
    let path: PathBuf = location();
    let found: fs::Metadata = fs::symlink_metadata(&path)?;
    match found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0 {
        true => Ok(path),
        false => Err(io::Error::other(format!("other users can write to {}; remove it", path.display()))),
    }
}
