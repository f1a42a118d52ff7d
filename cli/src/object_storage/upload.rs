//! A multipart upload. The object appears only when the upload is completed.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt, PutPayload};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{Location, Url, client};

/// The part size doubles every so many parts, so that small backups need little memory and 585 GiB fit in [`MAX_PARTS`].
const PARTS_PER_SIZE: usize = 2500;
const FIRST_PART_BYTES: usize = 16 << 20;
/// For a store that needs equal parts. It allows 625 GiB.
const EQUAL_PART_BYTES: usize = 64 << 20;
/// The limit of S3 and Google Cloud Storage.
const MAX_PARTS: usize = 10_000;
/// One more part is filled meanwhile.
const PARTS_IN_FLIGHT: usize = 2;
/// Writes of about 1 MiB that wait for a part.
const WAITING_WRITES: usize = 2;
/// Shorter than a pod's default grace period.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of an upload's parts. Only the last one is smaller.
#[derive(Clone, Copy)]
pub(crate) enum PartSize {
    Growing,
    Equal(usize),
}

impl PartSize {
    /// `mebibytes` is the user's choice.
    pub(crate) fn choose(url: &Url, mebibytes: Option<u16>) -> Self {
        match mebibytes {
            Some(mebibytes) => Self::Equal(usize::from(mebibytes) << 20),
            None if client::needs_equal_parts(url) => Self::Equal(EQUAL_PART_BYTES),
            None => Self::Growing,
        }
    }

    fn bytes(self, part: usize) -> usize {
        match self {
            Self::Growing => FIRST_PART_BYTES << (part / PARTS_PER_SIZE),
            Self::Equal(bytes) => bytes,
        }
    }
}

pub(crate) struct Upload {
    object: Location,
    part_size: PartSize,
    upload: Box<dyn MultipartUpload>,
    in_flight: JoinSet<object_store::Result<()>>,
    parts: usize,
}

impl Upload {
    /// Fails if the object exists.
    pub(crate) async fn begin(object: &Location, part_size: PartSize) -> anyhow::Result<Self> {
        ensure_absent(object).await?;
        let upload = object.store.put_multipart(&object.url.path).await;
        let upload = upload.map_err(|error| anyhow!("cannot start the upload: {error}"))?;
        Ok(Self { object: object.clone(), part_size, upload, in_flight: JoinSet::new(), parts: 0 })
    }

    /// Returns a blocking writer, and a future that uploads what is written until the writer is dropped.
    pub(crate) fn pipe(&mut self) -> (impl Write + Send + use<>, impl Future<Output = anyhow::Result<()>>) {
        let (sender, receiver) = mpsc::channel(WAITING_WRITES);
        (Writer(sender), self.send_all(receiver))
    }

    /// Makes the object visible. Multipart uploads have no portable precondition, so the name is checked once more.
    pub(crate) async fn complete(&mut self) -> anyhow::Result<()> {
        ensure_absent(&self.object).await?;
        self.upload.complete().await.map(drop).map_err(|error| anyhow!("cannot complete the upload: {error}"))
    }

    /// Discards the uploaded parts. If that fails, they remain invisible until the bucket's lifecycle rules remove them.
    pub(crate) async fn abort(mut self) {
        self.in_flight.shutdown().await;
        if !matches!(tokio::time::timeout(ABORT_TIMEOUT, self.upload.abort()).await, Ok(Ok(()))) {
            eprintln!("warning: cannot discard the incomplete upload; the bucket may keep its parts");
        }
    }

    async fn send_all(&mut self, mut writes: mpsc::Receiver<Bytes>) -> anyhow::Result<()> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while let Some(mut write) = writes.recv().await {
            while !write.is_empty() {
                let part_bytes = self.part_size.bytes(self.parts);
                let piece = write.split_to(write.len().min(part_bytes - bytes));
                bytes += piece.len();
                part.push(piece);
                if bytes == part_bytes {
                    self.send(part.drain(..).collect()).await?;
                    bytes = 0;
                }
            }
        }
        if bytes > 0 {
            self.send(part.into_iter().collect()).await?;
        }
        self.await_in_flight(0).await
    }

    async fn send(&mut self, part: PutPayload) -> anyhow::Result<()> {
        ensure!(
            self.parts < MAX_PARTS,
            "the backup needs more than {MAX_PARTS} parts; raise --part-size-mib or UNDERSTUDY_PART_SIZE_MIB"
        );
        self.await_in_flight(PARTS_IN_FLIGHT - 1).await?;
        self.in_flight.spawn(self.upload.put_part(part));
        self.parts += 1;
        Ok(())
    }

    async fn await_in_flight(&mut self, at_most: usize) -> anyhow::Result<()> {
        while self.in_flight.len() > at_most
            && let Some(sent) = self.in_flight.join_next().await
        {
            sent?.map_err(|error| anyhow!("cannot upload a part: {error}"))?;
        }
        Ok(())
    }
}

async fn ensure_absent(object: &Location) -> anyhow::Result<()> {
    match object.store.head(&object.url.path).await {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        Err(error) => bail!("cannot check whether the object exists: {error}"),
        Ok(_) => bail!("the object exists, and a backup never overwrites one; choose another name"),
    }
}

struct Writer(mpsc::Sender<Bytes>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_sizes_fit_in_an_upload() {
        let gibibytes = |size: PartSize| (0..MAX_PARTS).map(|part| size.bytes(part)).sum::<usize>() >> 30;
        assert_eq!([PartSize::Growing, PartSize::Equal(EQUAL_PART_BYTES)].map(gibibytes), [585, 625]);
    }

    #[test]
    fn a_chosen_size_never_grows() {
        let size = PartSize::choose(&Url::parse("s3://b/x".as_ref()).unwrap().unwrap(), Some(5));
        assert!((0..MAX_PARTS).all(|part| size.bytes(part) == 5 << 20));
    }
}
