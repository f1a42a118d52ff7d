//! Receives the backup of a group: one set after the other, and then again those whose files do not fit the others.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, anyhow};
use understudy_backup_file::GroupWriter;
use understudy_text::escape;

use super::download::{Failure, current_series, download};
use crate::backup_file::{GroupFiles, GroupSummary};
use crate::commands::admin::client::Target;
use crate::object_storage::Series;

/// One move can outdate its source and then its target. The rest is for moves that begin meanwhile.
const ROUNDS: usize = 5;

pub(super) async fn series_of_sets(sets: &[(String, Target)]) -> anyhow::Result<Vec<Series>> {
    let mut all = Vec::new();
    for (set, target) in sets {
        all.push(current_series(target).await.with_context(|| format!("set {set}"))?);
    }
    Ok(all)
}

/// `sets` starts with the first set, which is read last in every round. No other set then has a newer catalog.
pub(super) async fn download_sets(
    sets: &[(String, Target)],
    series: Option<Series>,
    destination: impl Write + Send + 'static,
) -> Result<GroupSummary, Failure> {
    let own_series = match series {
        Some(_) => series_of_sets(sets).await.map_err(Failure::Permanent)?,
        None => Vec::new(),
    };
    if series.is_some_and(|series| series != Series::of_group(own_series.clone())) {
        return Err(Failure::Interrupted(anyhow!("a set's log was replaced as the backup began")));
    }
    let names = Vec::from_iter(sets.iter().map(|(set, _)| set.clone()));
    let (archive, mut files) = (Archive::begin(&names, destination).await?, GroupFiles::new(&names));
    let mut due = names;
    for round in 1..=ROUNDS {
        for (at, (set, target)) in sets.iter().enumerate().rev().filter(|(at, (set, _))| *at == 0 || due.contains(set))
        {
            let file = archive.begin_set(set).await?;
            let contents = download(target, own_series.get(at).copied(), file).await;
            files.insert(set, contents.map_err(|failure| failure.in_set(set))?).map_err(Failure::Permanent)?;
        }
        let outdated = files.outdated().map_err(Failure::Permanent)?;
        match outdated.values().next() {
            None => break,
            Some(reason) if round < ROUNDS => eprintln!("{}; reading the outdated sets again", escape(reason)),
            Some(reason) => {
                return Err(Failure::Permanent(anyhow!(
                    "after {ROUNDS} rounds, {reason}. Repeat the backup when `understudy group status` shows no move and \
                     no problem, or back up each set with --set"
                )));
            }
        }
        due = outdated.into_keys().collect();
    }
    files.finish(archive.finish().await?).map_err(Failure::Permanent)
}

/// The backup that is being written. As a writer, it takes the bytes of the current set's file.
struct Archive<W>(Arc<Mutex<Output<W>>>);

struct Output<W> {
    /// `None` once the backup has ended.
    writer: Option<GroupWriter>,
    destination: W,
    bytes: u64,
}

impl<W: Write + Send + 'static> Archive<W> {
    async fn begin(sets: &[String], destination: W) -> Result<Self, Failure> {
        let (writer, start) = GroupWriter::begin(sets);
        let archive = Self(Arc::new(Mutex::new(Output { writer: Some(writer), destination, bytes: 0 })));
        archive.blocking(move |output| output.put(Some(start))).await?;
        Ok(archive)
    }

    /// Returns the writer for the set's file.
    async fn begin_set(&self, set: &str) -> Result<Self, Failure> {
        let block = self.output().writer.as_mut().map(|writer| writer.set(set));
        self.blocking(move |output| output.put(block)).await?;
        Ok(Self(self.0.clone()))
    }

    /// Returns the backup's size.
    async fn finish(self) -> Result<u64, Failure> {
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

impl<W: Write> Write for Archive<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut output = self.output();
        let blocks = output.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.data(bytes);
        output.put(blocks).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output().destination.flush()
    }
}
