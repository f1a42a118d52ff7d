//! Writes a backup to a new file.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context, ensure};

use super::subject::Subject;
use crate::backup_file::Verified;

/// The bytes after which the kernel is told to write to the disk.
const WRITE_BEHIND_BYTES: usize = 2 << 20;

/// The file gets its name only when it is complete, verified and on the disk. Only its owner can read it.
pub(super) async fn create(subject: &Subject, path: &Path) -> anyhow::Result<Verified> {
    let shown = path.display();
    ensure!(
        path.symlink_metadata().is_err(),
        "{shown} exists, and a backup never overwrites a file; choose another name"
    );
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let cannot_write = || format!("cannot write {shown}");
    let mut attempt = 1;
    loop {
        let temporary = tempfile::Builder::new().prefix(".understudy-backup-").tempfile_in(directory);
        let temporary = temporary.with_context(cannot_write)?;
        match subject.download(None, WriteBehind { file: temporary.as_file().try_clone()?, unflushed: 0 }).await {
            Ok(summary) => {
                temporary.as_file().sync_all().with_context(cannot_write)?;
                temporary.persist_noclobber(path).map_err(|failed| failed.error).with_context(cannot_write)?;
                File::open(directory).and_then(|directory| directory.sync_all()).with_context(cannot_write)?;
                return Ok(summary);
            }
            Err(failure) => {
                drop(temporary);
                failure.prepare_retry(attempt).await.with_context(|| format!("{shown} was not written"))?;
                attempt += 1;
            }
        }
    }
}

/// Keeps the disk busy during the transfer, so that the final sync is short.
struct WriteBehind {
    file: File,
    unflushed: usize,
}

impl Write for WriteBehind {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unflushed >= WRITE_BEHIND_BYTES {
            self.flush()?;
        }
        self.file.write(bytes).inspect(|count| self.unflushed += count)
    }

    fn flush(&mut self) -> io::Result<()> {
        // Starts writing the dirty pages without waiting for them, and drops the others from the cache.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        self.unflushed = 0;
        Ok(())
    }
}
