//! Moves a log that cannot be opened into a subdirectory, so that a new store can be created in its place. The caller
//! decides whether that is safe.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::files::FileName;
use crate::store::STORE_NAME;
use crate::{DirStorage, Reserve, Storage};

pub(crate) const QUARANTINE_NAME: &str = "damaged";
const KEEP_NAME: &str = "keep";

/// The `damaged` subdirectory of a data directory. It holds at most one log.
#[derive(Debug)]
pub struct Quarantine {
    data_dir: PathBuf,
    path: PathBuf,
}

impl Quarantine {
    pub fn of(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), path: data_dir.join(QUARANTINE_NAME) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the subdirectory exists and has no `keep` file.
    pub fn is_removable(&self) -> bool {
        self.path.exists() && !self.path.join(KEEP_NAME).exists()
    }

    /// The size of its files, or 0 if they cannot be listed.
    pub fn bytes(&self) -> u64 {
        fs::read_dir(&self.path)
            .into_iter()
            .flatten()
            .flatten()
            .flat_map(|file| file.metadata())
            .map(|it| it.len())
            .sum()
    }

    /// Creates the `keep` file, which leaves the deletion to an administrator. Durable on return.
    pub fn keep(&self) -> io::Result<()> {
        File::create(self.path.join(KEEP_NAME))?;
        File::open(&self.path)?.sync_all()
    }

    /// Moves the log's files while holding the data directory's lock. Durable on return. `store` moves last, so after a
    /// crash the remaining files are still the same store. If it cannot be opened, the next call moves them.
    ///
    /// # Errors
    /// If the directory is in use, a damaged log is there already, or a file cannot be moved.
    pub fn move_log(&self) -> io::Result<()> {
        let storage = DirStorage::open(&self.data_dir).map_err(io::Error::other)?;
        if self.path.join(STORE_NAME).exists() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "it already holds an earlier damaged log"));
        }
        Reserve::of(&self.data_dir).supply(|| fs::create_dir_all(&self.path))?;
        let mut names = storage.list()?;
        names.retain(|name| matches!(FileName::of(name), FileName::Segment(_) | FileName::Checkpoint));
        names.sort();
        for group in [names, vec![STORE_NAME.to_owned()]] {
            for name in group {
                fs::rename(self.data_dir.join(&name), self.path.join(&name))?;
            }
            File::open(&self.path)?.sync_all()?;
            storage.sync_dir()?;
        }
        Ok(())
    }

    /// Deletes the damaged log.
    pub fn remove(&self) -> io::Result<()> {
        fs::remove_dir_all(&self.path)
    }
}
