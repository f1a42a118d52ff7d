//! Continues a broken download. The `object_store` crate does that only in the first three minutes, and ten times.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore};

struct Download {
    store: Arc<dyn ObjectStore>,
    object: ObjectMeta,
    body: BoxStream<'static, object_store::Result<Bytes>>,
    /// The offset at which `body` began.
    opened_at: u64,
    offset: u64,
}

/// The bytes of `object`. A broken response is followed by a request for the rest of the same version, provided that it
/// delivered something.
pub(super) fn resuming(store: Arc<dyn ObjectStore>, object: GetResult) -> BoxStream<'static, io::Result<Bytes>> {
    let download = Download { store, object: object.meta.clone(), body: object.into_stream(), opened_at: 0, offset: 0 };
    stream::try_unfold(download, async |mut download| Ok(download.next().await?.map(|bytes| (bytes, download)))).boxed()
}

impl Download {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            match self.body.next().await {
                Some(Ok(bytes)) => {
                    self.offset += bytes.len() as u64;
                    return Ok(Some(bytes));
                }
                Some(Err(error)) if self.offset < self.object.size => self.reopen(error).await?,
                _ => return Ok(None),
            }
        }
    }

    async fn reopen(&mut self, cause: object_store::Error) -> io::Result<()> {
        if self.offset == self.opened_at || self.object.e_tag.is_none() {
            return Err(io::Error::other(cause));
        }
        let (if_match, range) = (self.object.e_tag.clone(), Some(GetRange::Offset(self.offset)));
        let rest = self.store.get_opts(&self.object.location, GetOptions { if_match, range, ..GetOptions::default() });
        self.body = match rest.await {
            // Some compatible stores ignore the precondition.
            Ok(rest) if rest.meta.e_tag == self.object.e_tag => rest.into_stream(),
            Ok(_) | Err(object_store::Error::Precondition { .. }) => {
                return Err(io::Error::other("the object was replaced during the download"));
            }
            Err(error) => return Err(io::Error::other(error)),
        };
        self.opened_at = self.offset;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use object_store::memory::InMemory;
    use object_store::{GetResultPayload, ObjectStoreExt};

    use super::*;

    /// Reads an object whose first response breaks after `delivered`.
    async fn read(delivered: &'static str, replacement: Option<&'static str>) -> Result<Vec<u8>, String> {
        let (store, path) = (Arc::new(InMemory::new()), "backup".into());
        store.put(&path, "abcdef".into()).await.unwrap();
        let mut object = store.get(&path).await.unwrap();
        let reset = object_store::Error::Generic { store: "test", source: "connection reset".into() };
        object.payload = GetResultPayload::Stream(stream::iter([Ok(delivered.into()), Err(reset)]).boxed());
        if let Some(replacement) = replacement {
            store.put(&path, replacement.into()).await.unwrap();
        }
        let chunks: io::Result<Vec<_>> = resuming(store, object).try_collect().await;
        chunks.map(|chunks| chunks.concat()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_download_continues_where_it_broke() {
        for delivered in ["a", "abcde", "abcdef"] {
            assert_eq!(read(delivered, None).await.unwrap(), b"abcdef");
        }
    }

    #[tokio::test]
    async fn it_fails_without_progress_or_if_the_object_has_changed() {
        assert!(read("", None).await.unwrap_err().contains("connection reset"));
        assert!(read("ab", Some("uvwxyz")).await.unwrap_err().contains("was replaced"));
    }
}
