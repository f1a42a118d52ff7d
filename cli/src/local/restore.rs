//! Fills the directory of a new local cluster from a backup file.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use understudy_backup_file::Summary;
use understudy_journal::DirStorage;
use understudy_record::StoreId;

use super::SetConfig;
use crate::backup_file::Source;
use crate::object_storage::Purpose;

/// Creates the first broker's store. It appears under its name only when it is complete.
pub(crate) async fn restore(config: &SetConfig, file: &Path) -> anyhow::Result<Summary> {
    let dir = config.dir.path();
    ensure!(
        !config.dir.has_cluster(),
        "{} already holds a cluster, and a restore never overwrites data. Choose an empty --dir, or omit --restore to start \
         that cluster",
        dir.display()
    );
    let source = Source::find(file, Purpose::Restore).await?;
    let unfinished = dir.join(".understudy-restore");
    let cannot_write = || format!("cannot write {}", unfinished.display());
    match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error).with_context(cannot_write),
        _ => {}
    }
    let storage = Arc::new(DirStorage::open(&unfinished)?);
    let restored = source
        .read(|input, progress| understudy_backup_file::restore(input, storage, StoreId(rand::random()), progress));
    if restored.is_err() {
        _ = fs::remove_dir_all(&unfinished); // the first error is the one to report
        return restored;
    }
    fs::rename(&unfinished, config.first_store())
        .and_then(|()| File::open(dir)?.sync_all())
        .with_context(cannot_write)?;
    restored
}
