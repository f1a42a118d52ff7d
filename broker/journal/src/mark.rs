//! Administrators' requests that outlive the process and the pod. Each is an empty file in the data directory, and is
//! set without opening the log. They are unrelated to sync marks.

use std::fs::{self, File};
use std::io;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The replica stays out of its cluster.
    Fenced,
    /// The replica seals its cluster if it is elected.
    Seal,
}

impl Mark {
    pub fn file_name(self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Seal => ".seal",
        }
    }

    pub fn is_set(self, data_dir: &Path) -> bool {
        data_dir.join(self.file_name()).exists()
    }

    /// Sets or clears the mark. Syncs even if nothing changed, because an earlier call may have been interrupted.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn set(self, data_dir: &Path, is_set: bool) -> io::Result<()> {
        let file = data_dir.join(self.file_name());
        match is_set {
            true => File::create(file)?.sync_all()?,
            false => match fs::remove_file(file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            },
        }
        File::open(data_dir)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_and_removing_can_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!Mark::Fenced.is_set(dir.path()));
        for is_set in [false, true, true, false, false] {
            Mark::Fenced.set(dir.path(), is_set).unwrap();
            assert_eq!((Mark::Fenced.is_set(dir.path()), Mark::Seal.is_set(dir.path())), (is_set, false));
        }
    }
}
