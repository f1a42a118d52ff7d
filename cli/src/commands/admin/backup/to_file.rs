//! Writes a backup to a new file.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, ensure};

use super::subject::Subject;
use crate::backup_file::Verified;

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
        match subject.download(None, temporary.as_file().try_clone()?).await {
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
