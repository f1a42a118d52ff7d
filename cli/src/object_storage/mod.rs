//! Backups in S3, Google Cloud Storage and Azure Blob Storage. This module moves bytes and does not interpret them.

mod client;
mod download;
mod names;
mod upload;
mod url;

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};
use time::OffsetDateTime;
use tokio_util::io::{StreamReader, SyncIoBridge};
use understudy_text::escape;

use names::Newest;
pub(crate) use names::Series;
pub(crate) use upload::{PartSize, Upload};
pub(crate) use url::Url;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Verify,
    Restore,
}

/// An object or a prefix, and the client for its bucket.
#[derive(Clone)]
pub(crate) struct Location {
    store: Arc<dyn ObjectStore>,
    pub(crate) url: Url,
}

impl Location {
    /// Takes the endpoint and the credentials from the environment. Sends no request.
    pub(crate) fn new(url: Url) -> anyhow::Result<Self> {
        let store = client::build(&url).map_err(|error| match error.to_string() {
            error if error.contains("unknown variant `external_account") => anyhow!(
                "cannot configure access to {url}: credentials files for Workload Identity Federation (external_account) \
                 are not supported; use a service account key"
            ),
            error => anyhow!("cannot configure access to {url}: {error}"),
        })?;
        Ok(Self { store, url })
    }

    /// A new name under this prefix. Also writes the marker of its series if that is missing.
    ///
    /// Copies of a cluster's volumes have its series, which belongs to its first `writer`. Any other gets a series of its own,
    /// and so neither deletes nor supersedes the original's backups.
    pub(crate) async fn new_backup(&self, mut series: Series, writer: Option<&str>) -> anyhow::Result<Self> {
        if let Some(writer) = writer
            && !self.child(&series.claim()).ensure_exists(writer).await?
        {
            series = series.of_writer(writer);
        }
        self.child(&series.marker()).ensure_exists("").await?;
        Ok(self.child(&names::generate(OffsetDateTime::now_utc(), series)))
    }

    /// Creates a missing object, and returns whether it has this text. Replacing one could need another permission.
    async fn ensure_exists(&self, text: &str) -> anyhow::Result<bool> {
        let path: &Path = &self.url.path;
        let has_text = async {
            match self.store.head(path).await {
                Err(object_store::Error::NotFound { .. }) => {
                    self.store.put(path, PutPayload::from(text.to_owned())).await.map(|_| true)
                }
                Ok(found) if found.size != text.len() as u64 => Ok(false),
                Ok(_) => Ok(text.is_empty() || self.store.get(path).await?.bytes().await? == text),
                Err(error) => Err(error),
            }
        };
        has_text.await.map_err(|error| anyhow!("cannot create {}: {error}", self.url))
    }

    /// The object to read: this one, or the newest backup under this prefix. If the prefix has several series, they are listed on
    /// standard error, and a restore is refused: the newest backup may be that of a cluster that has lost its data.
    pub(crate) async fn for_reading(&self, purpose: Purpose) -> anyhow::Result<Self> {
        if !self.url.is_prefix {
            return Ok(self.clone());
        }
        let (prefix, objects) = (&self.url, self.list().await?);
        let all = names::newest_of_each_series(objects.keys().map(String::as_str));
        let newest = all.first().with_context(|| {
            format!("{prefix} holds no backup with a generated name; check the prefix, or name an object")
        })?;
        if all.len() > 1 {
            eprintln!("{} has backups of several logs. The newest of each:", escape(&prefix.to_string()));
            for Newest { name, series, count } in &all {
                let origin = series.map_or("from an earlier release".into(), |series| format!("in series {series}"));
                let (url, bytes) = (self.child(name).url.to_string(), objects.get(*name).copied().unwrap_or_default());
                eprintln!("  {}  {bytes} bytes, newest of {count} {origin}", escape(&url));
            }
            ensure!(
                purpose == Purpose::Verify,
                "nothing was restored, because {prefix} has backups of several logs, and the newest may be from a cluster \
                 that had lost its data. Name one backup instead of the prefix; on Kubernetes, in spec.restore.source. \
                 `understudy backup verify URL` shows what a backup contains"
            );
        }
        Ok(self.child(newest.name))
    }

    /// Returns the object's bytes and their number. The reader blocks, so it must not be used in an async task.
    pub(crate) async fn open(&self) -> anyhow::Result<(impl Read + use<>, u64)> {
        let object = match self.store.get(&self.url.path).await {
            Err(object_store::Error::NotFound { .. }) => {
                bail!("{} does not exist; to use the newest backup under a prefix, end the URL with /", self.url)
            }
            result => result.map_err(|error| anyhow!("cannot open {}: {error}", self.url))?,
        };
        let size = object.meta.size;
        Ok((SyncIoBridge::new(StreamReader::new(download::resuming(self.store.clone(), object))), size))
    }

    /// Deletes the oldest backups of the series of `written` until `keep` remain, and reports each. `written` always remains.
    /// Returns the number of backups under this prefix that belong to no or another series.
    pub(crate) async fn prune(
        &self,
        keep: u32,
        written: &Self,
        mut deleted: impl FnMut(&Url),
    ) -> anyhow::Result<usize> {
        let written = written.url.path.filename().unwrap_or_default();
        let backups = self.list().await?.into_keys().filter(|name| Series::of_backup(name).is_some());
        let (own, others): (Vec<_>, Vec<_>) =
            backups.partition(|name| Series::of_backup(name) == Series::of_backup(written));
        for name in names::expired(own, written, keep) {
            let url = self.child(&name).url;
            match self.store.delete(&url.path).await {
                Ok(()) => deleted(&url),
                Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => bail!("cannot delete {url}: {error}"),
            }
        }
        Ok(others.len())
    }

    /// The names and sizes of the objects directly under this prefix.
    async fn list(&self) -> anyhow::Result<BTreeMap<String, u64>> {
        let listed = self.store.list_with_delimiter(Some(&self.url.path)).await;
        let listed = listed.map_err(|error| anyhow!("cannot list {}: {error}", self.url))?;
        let named = |object: &ObjectMeta| Some((object.location.filename()?.to_owned(), object.size));
        Ok(listed.objects.iter().filter_map(named).collect())
    }

    fn child(&self, name: &str) -> Self {
        let path: Path = self.url.path.parts().chain([name.into()]).collect();
        Self { store: self.store.clone(), url: Url { path, is_prefix: false, ..self.url.clone() } }
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_copy_of_the_volumes_neither_deletes_nor_supersedes_the_originals_backups() {
        let url = Url::parse("s3://backups/shop/".as_ref()).unwrap().unwrap();
        let prefix = Location { store: Arc::new(InMemory::new()), url };
        let series = Series::new(understudy_record::LogId(7), 1);
        let earlier = prefix.child(&names::generate(OffsetDateTime::UNIX_EPOCH, series));
        let write = async |writer| {
            let object = prefix.new_backup(series, Some(writer)).await.unwrap();
            object.ensure_exists("").await.unwrap();
            let mut deleted = Vec::new();
            prefix.prune(1, &object, |url| deleted.push(url.to_string())).await.unwrap();
            deleted
        };
        earlier.ensure_exists("").await.unwrap();
        assert_eq!(write("uid-1").await, [earlier.url.to_string()]);

        earlier.ensure_exists("").await.unwrap();
        assert_eq!(write("uid-2").await, [""; 0]);
        assert!(prefix.for_reading(Purpose::Restore).await.is_err_and(|it| it.to_string().contains("several logs")));
        assert!(write("uid-1").await.contains(&earlier.url.to_string()));
    }
}
