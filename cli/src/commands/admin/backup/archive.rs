//! Writes the files of a group's sets, which arrive concurrently, to one destination.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::anyhow;
use understudy_backup_file::GroupWriter;

use super::download::Failure;

/// The backup that is being written.
pub(super) struct Archive<W>(Arc<Mutex<Output<W>>>);

/// Takes the bytes of one set's file.
pub(super) struct SetWriter<W> {
    archive: Archive<W>,
    set: String,
}

struct Output<W> {
    /// `None` once the backup has ended.
    writer: Option<GroupWriter>,
    destination: W,
    bytes: u64,
}

impl<W: Write + Send + 'static> Archive<W> {
    pub(super) async fn begin(sets: &[String], destination: W) -> Result<Self, Failure> {
        let (writer, start) = GroupWriter::begin(sets, true);
        let archive = Self(Arc::new(Mutex::new(Output { writer: Some(writer), destination, bytes: 0 })));
        archive.blocking(move |output| output.put(Some(start))).await?;
        Ok(archive)
    }

    pub(super) fn writer(&self, set: &str) -> SetWriter<W> {
        SetWriter { archive: Self(self.0.clone()), set: set.to_owned() }
    }

    /// Returns the backup's size.
    pub(super) async fn finish(self) -> Result<u64, Failure> {
        let block = self.output().writer.take().map(GroupWriter::finish);
        self.blocking(move |output| output.put(block).and_then(|()| output.destination.flush())).await?;
        Ok(self.output().bytes)
    }

    /// Writing to the destination blocks.
    async fn blocking(
        &self,
        write: impl FnOnce(&mut Output<W>) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Failure> {
        let archive = Self(self.0.clone());
        let written = tokio::task::spawn_blocking(move || write(&mut archive.output())).await;
        let written = written.map_err(|error| Failure::Permanent(error.into()))?;
        written.map_err(|error| Failure::Permanent(anyhow!("cannot write the backup: {error}")))
    }
}

impl<W> Archive<W> {
    fn output(&self) -> MutexGuard<'_, Output<W>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<W: Write> Output<W> {
    fn put(&mut self, blocks: impl IntoIterator<Item = bytes::Bytes>) -> io::Result<()> {
        blocks.into_iter().try_for_each(|block| {
            self.bytes += block.len() as u64;
            self.destination.write_all(&block)
        })
    }
}

impl<W: Write> Write for SetWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut output = self.archive.output();
        let blocks = output.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.data(&self.set, bytes);
        output.put(blocks).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.archive.output().destination.flush()
    }
}
