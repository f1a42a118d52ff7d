//! Opens a backup file, shows the progress of a transfer, and describes the file's contents.

mod group;
mod placements;

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use understudy_backup_file::{Backup, Contents, Summary, inspect, restored_bytes};

pub(crate) use self::group::{GroupFiles, GroupSummary, fill_stores};
use crate::object_storage::{Location, Purpose, Url};
use crate::output::mebibytes;
use crate::progress::Progress;

/// Whether the path stands for standard input or output.
pub(crate) fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// What a valid backup contains.
pub(crate) enum Verified {
    Cluster(Contents),
    Group(GroupSummary),
}

impl Verified {
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Cluster(contents) => describe(&contents.summary),
            Self::Group(group) => group.describe(),
        }
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Cluster(contents) => to_json(&contents.summary),
            Self::Group(group) => group.to_json(),
        }
    }

    /// What the backup may lack, although its user would expect it.
    pub(crate) fn warning(&self) -> Option<String> {
        match self {
            Self::Cluster(contents) => membership(contents).map(|set| format!("the backup has only {set}")),
            Self::Group(group) => group.warning(),
        }
    }
}

/// Names the set and the group that a file is from.
pub(crate) fn membership(contents: &Contents) -> Option<String> {
    let state = understudy_group::GroupState::parse(contents.group.as_deref()?).ok()?;
    Some(understudy_text::escape(&format!("set '{}' of group '{}'", state.own_set(), state.spec().name)).to_string())
}

/// A backup to read. It displays as its name.
pub(crate) enum Source {
    StandardInput,
    File(PathBuf),
    Object(Location),
}

impl Source {
    /// Takes `-`, a file name or a URL. A prefix stands for its newest backup.
    pub(crate) async fn find(argument: &Path, purpose: Purpose) -> anyhow::Result<Self> {
        Ok(match Url::parse(argument)? {
            Some(url) => Self::Object(Location::new(url)?.for_reading(purpose).await?),
            None if is_standard_stream(argument) => Self::StandardInput,
            None => Self::File(argument.to_owned()),
        })
    }

    pub(crate) fn url(&self) -> Option<&Url> {
        match self {
            Self::Object(object) => Some(&object.url),
            Self::StandardInput | Self::File(_) => None,
        }
    }

    /// Runs `consume` on the backup, with progress. Blocks the thread. Errors name the backup.
    pub(crate) fn read<T>(&self, consume: impl FnOnce(Backup<Input>) -> anyhow::Result<T>) -> anyhow::Result<T> {
        tokio::task::block_in_place(|| {
            let (bytes, size) = self.open()?;
            let input = Input { bytes, size, done: 0, progress: Progress::new() };
            let outcome = Backup::open(input).map_err(anyhow::Error::from).and_then(consume);
            outcome.map_err(|error| anyhow!("cannot use {self}: {error}"))
        })
    }

    pub(crate) fn verify(&self) -> anyhow::Result<Verified> {
        self.read(|backup| match backup {
            Backup::Cluster(input) => Ok(Verified::Cluster(inspect(input, &mut |_| {})?)),
            Backup::Group(mut reader) => {
                let (sets, read) = (reader.sets().to_vec(), |input| inspect(input, &mut |_| {}));
                let contents = reader.read_sets(sets.iter().map(|set| (set.as_str(), read)))?;
                let files = GroupFiles::new(&sets, contents, reader.is_synchronized())?;
                files.finish(reader.position()).map(Verified::Group)
            }
        })
    }

    /// Fails if the stores of `set`, or of all sets, do not fit in `dir`. A stream cannot be measured in advance.
    pub(crate) fn ensure_fits(&self, dir: &Path, set: Option<&str>) -> anyhow::Result<()> {
        if matches!(self, Self::File(path) if !path.is_file()) {
            return Ok(());
        }
        let space = rustix::fs::statvfs(dir).with_context(|| format!("cannot measure {}", dir.display()))?;
        let free: u64 = space.f_bavail.saturating_mul(space.f_frsize);
        if tokio::task::block_in_place(|| self.open())?.1 <= free {
            return Ok(());
        }
        // The stores may still fit: an earlier release repeated bodies, and a group has other sets.
        self.read(|backup| {
            let needed: u64 = match backup {
                Backup::Cluster(input) => restored_bytes(input)?,
                Backup::Group(mut reader) => {
                    let sets: Vec<String> = reader.sets().to_vec();
                    let chosen = sets.iter().filter(|listed| set.is_none_or(|set| set == *listed));
                    reader.read_sets(chosen.map(|set| (set.as_str(), restored_bytes)))?.into_iter().sum()
                }
            };
            ensure!(
                needed <= free,
                "it needs {} of disk space, and {} has {}; use a larger volume",
                mebibytes(needed),
                dir.display(),
                mebibytes(free)
            );
            Ok(())
        })
    }

    fn open(&self) -> anyhow::Result<(Box<dyn Read>, u64)> {
        Ok(match self {
            Self::StandardInput => (Box::new(std::io::stdin()), 0),
            Self::File(path) => {
                let file = File::open(path).with_context(|| format!("cannot open {self}"))?;
                let size = file.metadata().map_or(0, |metadata| metadata.len());
                (Box::new(file), size)
            }
            Self::Object(object) => {
                let (reader, size) = tokio::runtime::Handle::current().block_on(object.open())?;
                (Box::new(reader), size)
            }
        })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StandardInput => f.write_str("the stream"),
            Self::File(path) => path.display().fmt(f),
            Self::Object(object) => object.url.fmt(f),
        }
    }
}

/// The bytes of a [`Source`]. Reading them shows the progress.
pub(crate) struct Input {
    bytes: Box<dyn Read>,
    size: u64,
    done: u64,
    progress: Progress,
}

impl Read for Input {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.bytes.read(into)?;
        self.done += count as u64;
        self.progress.update(|| format!("read {}", fraction(self.done, self.size)));
        Ok(count)
    }
}

/// A total of 0 is unknown.
pub(crate) fn fraction(done: u64, total: u64) -> String {
    match total {
        0 => mebibytes(done),
        _ => format!(
            "{} of {} ({:.0} %)",
            mebibytes(done),
            mebibytes(total),
            (done as f64 / total as f64 * 100.0).floor()
        ),
    }
}

fn describe(summary: &Summary) -> String {
    let Summary { trailer, file_bytes, vhosts, queues, messages, message_bytes } = summary;
    format!(
        "cluster {} as of {} (position {}:{}); virtual hosts: {vhosts}, queues: {queues}, replicated messages: {messages} ({}); file size {}",
        understudy_text::escape(&trailer.cluster),
        moment(trailer.started_ms),
        trailer.epoch,
        trailer.index,
        mebibytes(*message_bytes),
        mebibytes(*file_bytes),
    )
}

fn to_json(summary: &Summary) -> serde_json::Value {
    let Summary { trailer, file_bytes, vhosts, queues, messages, message_bytes } = summary;
    serde_json::json!({
        "cluster": trailer.cluster,
        "clusterVersion": trailer.cluster_version,
        "position": format!("{}:{}", trailer.epoch, trailer.index),
        "startedAt": moment(trailer.started_ms),
        "finishedAt": moment(trailer.finished_ms),
        "vhosts": vhosts,
        "queues": queues,
        "messages": messages,
        "messageBytes": message_bytes,
        "fileBytes": file_bytes,
    })
}

fn moment(unix_ms: u64) -> String {
    let moment = OffsetDateTime::from_unix_timestamp((unix_ms / 1000).cast_signed()).ok();
    moment.and_then(|moment| moment.format(&Rfc3339).ok()).unwrap_or_else(|| "an unknown time".into())
}
