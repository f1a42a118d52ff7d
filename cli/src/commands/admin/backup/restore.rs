//! Restores a backup into a broker's data directory.
//!
//! The directory may be a mount point, so it cannot be renamed into place. A marker file identifies an unfinished restore
//! instead, which is the only content that is ever deleted.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use understudy_backup_file::{Backup, Contents, GroupReader, PendingStore};
use understudy_journal::{DirStorage, Mark, StandbyState};
use understudy_record::StoreId;

use crate::backup_file::{Source, fill_stores};
use crate::object_storage::Purpose;

/// A store ignores hidden files.
const MARKER: &str = ".restore-unfinished";
/// Holds the source argument of the restore that made the store.
const SOURCE_FILE: &str = ".restore-source";
/// Entries that an unused directory may have, besides hidden ones.
const IGNORED: [&str; 2] = ["lock", "lost+found"];

/// Returns `None` if `skip_existing` is set and the directory holds a store, unless that was restored from another source.
/// `set` applies only to the backup of a group.
pub(super) async fn restore(
    file: &Path,
    dir: &Path,
    set: Option<&str>,
    skip_existing: bool,
) -> anyhow::Result<Option<(Source, Contents)>> {
    let (shown, marker) = (dir.display(), dir.join(MARKER));
    let cannot_write = || format!("cannot write {shown}");
    // Its lock keeps brokers and other restores out.
    let storage = Arc::new(DirStorage::open(dir)?);
    match (StandbyState::read(&*storage), marker.exists()) {
        (Ok(Some(StandbyState::Following)), true) => discard(dir).with_context(cannot_write)?,
        // The first restore ended just before it removed the marker.
        (Ok(Some(StandbyState::Promoted)), true) if skip_existing => {
            check_source(dir, file)?;
            return remove_marker(dir).map(|()| None).with_context(cannot_write);
        }
        (Ok(_), false) if skip_existing => return check_source(dir, file).map(|()| None),
        (Ok(_), _) => {
            bail!("{shown} already holds a store, and a restore never overwrites data; use an empty directory")
        }
        (Err(_), _) => {}
    }
    ensure!(
        contents(dir).with_context(|| format!("cannot read {shown}"))?.is_empty(),
        "{shown} is not empty, and a restore never overwrites data; use an empty directory"
    );
    let source = Source::find(file, Purpose::Restore).await?;
    source.ensure_fits(dir, set)?;
    // The mark is a hidden file, so it may be left from the store that this one replaces.
    Mark::Seal.set(dir, false).with_context(cannot_write)?;
    record_source(dir, file).with_context(cannot_write)?;
    File::create(&marker).and_then(|_| File::open(dir)?.sync_all()).with_context(cannot_write)?;
    let restored = source.read(|backup| {
        let store = match backup {
            Backup::Cluster(input) => PendingStore::fill(input, storage.clone(), StoreId(rand::random()), &mut |_| {})?,
            Backup::Group(reader) => fill_from_group(reader, set, &storage)?,
        };
        Ok(store.finish()?)
    });
    if restored.is_err() {
        // The first error is the one to report.
        _ = discard(dir).and_then(|()| fs::remove_file(dir.join(SOURCE_FILE))).and_then(|()| remove_marker(dir));
    }
    let summary = restored?;
    remove_marker(dir).with_context(cannot_write)?;
    Ok(Some((source, summary)))
}

fn fill_from_group(
    mut reader: GroupReader<impl Read>,
    set: Option<&str>,
    storage: &Arc<DirStorage>,
) -> anyhow::Result<PendingStore> {
    let sets = reader.sets().join(", ");
    let set = set.with_context(|| format!("it is the backup of a group; choose one of its sets with --set: {sets}"))?;
    let missing = || format!("it is the backup of a group without a set {set}; its sets are {sets}");
    ensure!(reader.sets().iter().any(|listed| listed == set), missing());
    fill_stores(&mut reader, [(set, storage.clone())])?.pop().with_context(missing)
}

fn record_source(dir: &Path, source: &Path) -> io::Result<()> {
    let mut file = File::create(dir.join(SOURCE_FILE))?;
    file.write_all(source.as_os_str().as_encoded_bytes())?;
    file.sync_all()
}

/// Accepts a store that no restore has made.
fn check_source(dir: &Path, source: &Path) -> anyhow::Result<()> {
    let path = dir.join(SOURCE_FILE);
    let recorded = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    ensure!(
        recorded == source.as_os_str().as_encoded_bytes(),
        "{} was restored from another source, {}, and a restore never overwrites data; name that source, or use an \
         empty directory",
        dir.display(),
        understudy_text::escape(&String::from_utf8_lossy(&recorded))
    );
    Ok(())
}

fn contents(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    let is_ignored = |name: &str| name.starts_with('.') || IGNORED.contains(&name);
    entries.retain(|entry| !is_ignored(&entry.file_name().to_string_lossy()));
    Ok(entries)
}

/// The file `store` is deleted last, so that an interrupted call leaves a directory that is recognized again.
fn discard(dir: &Path) -> io::Result<()> {
    let mut entries = contents(dir)?;
    entries.sort_by_key(|entry| entry.file_name() == "store");
    entries.iter().try_for_each(|entry| fs::remove_file(entry.path()))
}

fn remove_marker(dir: &Path) -> io::Result<()> {
    fs::remove_file(dir.join(MARKER))?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use understudy_journal::{Journal, Options};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_an_unfinished_restore_is_deleted() {
        let (following, promoted) = (Some(StandbyState::Following), Some(StandbyState::Promoted));
        for (state, has_marker, skip_existing, expected, is_kept) in [
            (None, false, false, "never overwrites", true),
            (None, false, true, "skipped", true),
            (None, true, true, "never overwrites", true),
            (following, false, false, "never overwrites", true),
            (promoted, true, true, "skipped", true),
            (following, true, true, "not an Understudy backup", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let storage = Arc::new(DirStorage::open(dir.path()).unwrap());
            let (mut journal, _) = Journal::open(storage, Options::default(), StoreId(1), &mut |_| Ok(())).unwrap();
            journal.persist_standby_state(state).unwrap();
            drop(journal);
            if has_marker {
                File::create(dir.path().join(MARKER)).unwrap();
            }
            let outcome = match restore("/dev/null".as_ref(), dir.path(), None, skip_existing).await {
                Ok(restored) => restored.map_or("skipped", |_| "restored").to_owned(),
                Err(error) => error.to_string(),
            };
            assert!(outcome.contains(expected), "{state:?}, {has_marker}: {outcome}");
            assert_eq!(dir.path().join("store").exists(), is_kept, "{state:?}, {has_marker}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_store_from_another_source_is_not_skipped() {
        for has_marker in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            record_source(dir.path(), "first.backup".as_ref()).unwrap();
            // The journal ignores the record, both in a new store and in an existing one.
            for _ in 0..2 {
                let storage = Arc::new(DirStorage::open(dir.path()).unwrap());
                let (mut journal, _) = Journal::open(storage, Options::default(), StoreId(1), &mut |_| Ok(())).unwrap();
                journal.persist_standby_state(Some(StandbyState::Promoted)).unwrap();
            }
            if has_marker {
                File::create(dir.path().join(MARKER)).unwrap();
            }
            let error = restore("second.backup".as_ref(), dir.path(), None, true).await.map(drop).unwrap_err();
            assert!(error.to_string().contains("restored from another source, first.backup"), "{error}");
            assert!(restore("first.backup".as_ref(), dir.path(), None, true).await.unwrap().is_none());
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn other_files_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("notes"), "mine").unwrap();
        let error = restore("/dev/null".as_ref(), dir.path(), None, true).await.map(drop).unwrap_err();
        assert!(error.to_string().contains("is not empty"), "{error}");
        assert_eq!(fs::read(dir.path().join("notes")).unwrap(), b"mine");
    }
}
