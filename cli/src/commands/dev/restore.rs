//! Fills the directory of a new local cluster or group from a backup.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use understudy_backup_file::{Backup, Contents, GroupReader, PendingStore};
use understudy_journal::DirStorage;
use understudy_record::StoreId;

use crate::arguments::DevOptions;
use crate::backup_file::{GroupFiles, GroupSummary, Source, Verified, fill_stores, membership};
use crate::local::{Config, SetConfig, count_sets};
use crate::object_storage::Purpose;

/// Creates the store of each set's first broker. The stores appear under their names only when all are complete.
///
/// Returns the configuration to start, because the backup of a group determines the number of sets.
pub(super) async fn restore(options: &DevOptions, file: &Path) -> anyhow::Result<(Config, Verified)> {
    let config = Config::try_from(options)?;
    ensure_unused(&config)?;
    let source = Source::find(file, Purpose::Restore).await?;
    let dir: &Path = config.first.dir().path();
    source.ensure_fits(dir.ancestors().find(|it| it.exists()).unwrap_or(".".as_ref()), None)?;
    source.read(|backup| match backup {
        Backup::Cluster(input) => {
            let contents = restore_cluster(&config, input)?;
            Ok((config, Verified::Cluster(contents)))
        }
        Backup::Group(reader) => {
            drop(config);
            let mut config = Config::try_from(&with_sets(options, reader.sets())?)?;
            ensure_unused(&config)?;
            let summary = restore_group(&mut config, reader)?;
            Ok((config, Verified::Group(summary)))
        }
    })
}

fn ensure_unused(config: &Config) -> anyhow::Result<()> {
    ensure!(
        !config.sets().any(|set| set.dir().has_cluster() || set.first_store().exists()),
        "{} already holds a cluster, and a restore never overwrites data. Choose an empty --dir, or omit --restore to start \
         that cluster",
        config.first.dir().path().display()
    );
    Ok(())
}

fn restore_cluster(config: &Config, input: impl Read) -> anyhow::Result<Contents> {
    let staging = Staging::new(config)?;
    let store = PendingStore::fill(input, staging.open(&config.first)?, StoreId(rand::random()), &mut |_| {})?;
    if let Some(set) = membership(store.contents()).filter(|_| config.is_group()) {
        bail!(
            "it has only {set}, so the other sets would start empty. Restore a backup of the whole group, or omit --sets \
             to run this set alone"
        );
    }
    let contents = store.finish()?;
    staging.publish(config)?;
    Ok(contents)
}

fn with_sets(options: &DevOptions, sets: &[String]) -> anyhow::Result<DevOptions> {
    let needed = count_sets(sets).ok_or_else(|| {
        anyhow!(
            "its sets are {}, but those of a local group are set-0, set-1 and so on. Restore each with `understudy backup \
             restore --set`",
            sets.join(", ")
        )
    })?;
    let mut options = options.clone();
    let given = *options.group.sets.get_or_insert(needed);
    ensure!(given >= needed, "it has {needed} sets; omit --sets, and lower the number at a later start");
    Ok(options)
}

fn restore_group(config: &mut Config, mut reader: GroupReader<impl Read>) -> anyhow::Result<GroupSummary> {
    let (staging, names, mut stores) = (Staging::new(config)?, reader.sets().to_vec(), Vec::new());
    for name in &names {
        let set = config.sets().find(|set| set.name_in_group() == Some(name));
        let set = set.with_context(|| format!("the local group has no set {name}"))?;
        stores.push((name.as_str(), staging.open(set)?));
    }
    let contents = fill_stores(&mut reader, stores)?.into_iter().map(PendingStore::finish).collect::<Result<_, _>>()?;
    let summary = GroupFiles::new(&names, contents, reader.is_synchronized())?.finish(reader.position())?;
    config.adopt_group_id(summary.id())?;
    staging.publish(config)?;
    Ok(summary)
}

/// Holds the unfinished stores. Dropping it deletes them.
struct Staging(PathBuf);

impl Staging {
    fn new(config: &Config) -> anyhow::Result<Self> {
        let staging = Self(config.first.dir().path().join(".understudy-restore"));
        remove(&staging.0).map_err(cannot_write(&staging.0))?;
        Ok(staging)
    }

    fn open(&self, set: &SetConfig) -> anyhow::Result<Arc<DirStorage>> {
        let path = self.0.join(set.cluster());
        fs::create_dir_all(&self.0).map_err(cannot_write(&path))?;
        Ok(Arc::new(DirStorage::open(&path)?))
    }

    fn publish(self, config: &Config) -> anyhow::Result<()> {
        for set in config.sets().filter(|set| self.0.join(set.cluster()).exists()) {
            let renamed = fs::rename(self.0.join(set.cluster()), set.first_store());
            renamed.and_then(|()| File::open(set.dir().path())?.sync_all()).map_err(cannot_write(set.dir().path()))?;
        }
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        _ = remove(&self.0); // the next restore tries again
    }
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_dir_all(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn cannot_write(path: &Path) -> impl FnOnce(io::Error) -> anyhow::Error {
    move |error| anyhow!("cannot write {}: {error}", path.display())
}
