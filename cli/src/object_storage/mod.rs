//! Backups in S3, Google Cloud Storage and Azure Blob Storage. This module moves bytes and does not interpret them.

mod client;
mod names;
mod upload;
mod url;

use std::io::{self, Read};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use time::OffsetDateTime;
use tokio_util::io::{StreamReader, SyncIoBridge};

pub(crate) use upload::Upload;
pub(crate) use url::Url;

/// An object or a prefix, and the client for its bucket.
#[derive(Clone)]
pub(crate) struct Location {
    store: Arc<dyn ObjectStore>,
    pub(crate) url: Url,
}

impl Location {
    /// Takes the endpoint and the credentials from the environment. Sends no request.
    pub(crate) fn new(url: Url) -> anyhow::Result<Self> {
        let store = client::build(&url).map_err(|error| anyhow!("cannot configure access to {url}: {error}"))?;
        Ok(Self { store, url })
    }

    /// The object to write: this one, or a new name under this prefix.
    pub(crate) fn for_new_backup(&self) -> Self {
        match self.url.is_prefix {
            true => self.child(&names::generate(OffsetDateTime::now_utc(), rand::random())),
            false => self.clone(),
        }
    }

    /// The object to read: this one, or the newest backup under this prefix.
    pub(crate) async fn for_reading(&self) -> anyhow::Result<Self> {
        if !self.url.is_prefix {
            return Ok(self.clone());
        }
        let newest = self.backups().await?.into_iter().max();
        let newest = newest.with_context(|| {
            format!("{} holds no backup with a generated name; check the prefix, or name an object", self.url)
        })?;
        Ok(self.child(&newest))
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
        Ok((SyncIoBridge::new(StreamReader::new(object.into_stream().map_err(io::Error::other))), size))
    }

    /// Deletes the oldest backups under this prefix until `keep` remain, and reports each. `written` always remains.
    pub(crate) async fn prune(&self, keep: u32, written: &Self, mut deleted: impl FnMut(&Url)) -> anyhow::Result<()> {
        let written = written.url.path.filename().unwrap_or_default();
        for name in names::expired(self.backups().await?, written, keep) {
            let url = self.child(&name).url;
            match self.store.delete(&url.path).await {
                Ok(()) => deleted(&url),
                Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => bail!("cannot delete {url}: {error}"),
            }
        }
        Ok(())
    }

    /// The generated names directly under this prefix.
    async fn backups(&self) -> anyhow::Result<Vec<String>> {
        let listed = self.store.list_with_delimiter(Some(&self.url.path)).await;
        let listed = listed.map_err(|error| anyhow!("cannot list {}: {error}", self.url))?;
        let all = listed.objects.iter().filter_map(|object| object.location.filename());
        Ok(all.filter(|name| names::is_generated(name)).map(str::to_owned).collect())
    }

    fn child(&self, name: &str) -> Self {
        let path: Path = self.url.path.parts().chain([name.into()]).collect();
        Self { store: self.store.clone(), url: Url { path, is_prefix: false, ..self.url.clone() } }
    }
}
