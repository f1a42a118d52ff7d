//! Examines a data directory, and reports its contents, what recovery would do, and all damage with file and offset.
//! Inspection takes no lock and writes nothing, so it works while a broker is running.
//!
//! It uses the same checks as recovery, but continues after the first error. It does not apply records, so it does not
//! detect a log that is well formed but makes no sense. A running broker can make files look inconsistent for a moment,
//! so damage other than an I/O error is reported only if two consecutive passes find it.

mod directory;
mod live;
mod read_only;
mod walk;

use std::io;
use std::time::Duration;

use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Index, Position, RecordError, StoreId};

use crate::error::{Failure, OpenError};
use crate::files::Missing;
use crate::order::Unread;
use crate::recovery::TornTail;
use crate::segment::{FORMAT, ScanError};
use crate::{OrderError, Storage};

pub use read_only::{ReadOnlyDir, User};

/// The most passes before [`inspect`] gives up. A broker changes its files a few times a second at most, and reading
/// the headers takes milliseconds, so more passes are unlikely to agree.
const MAX_READINGS: usize = 8;

/// The most errors listed per file, after which the rest is skipped. So many cannot be repaired manually anyway.
const MAX_PLACES_PER_FILE: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Reads all headers and what recovery reads: the checkpoint and the log after it, or else the whole log.
    Opening,
    /// Reads every frame of every file in use. Memory holds one frame at a time, and a few bits per live message.
    Everything,
}

/// The result of an inspection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    pub place: String,
    pub depth: Depth,
    /// `None` if the `store` file is missing or damaged.
    pub store: Option<StoreSeen>,
    /// `None` if there is none, or it is damaged.
    pub checkpoint: Option<CheckpointSeen>,
    /// The segments in use, in index order.
    pub segments: Vec<SegmentSeen>,
    /// The last record. `None` if damage makes it unknown.
    pub last: Option<Position>,
    /// The highest commit index in the frames that were read.
    pub committed: Index,
    /// A torn tail, which recovery will truncate, or a write in progress. This is not damage.
    pub cut: Option<TornTail>,
    pub leftovers: Vec<Leftover>,
    pub damage: Vec<Damage>,
    /// Bytes read from segments and the checkpoint.
    pub bytes_read: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreSeen {
    pub id: StoreId,
    pub known_epoch: Epoch,
    pub generation: u32,
    /// The highest cluster version that the store has persisted.
    pub version: ClusterVersion,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointSeen {
    pub bytes: u64,
    pub sync_point: Position,
    /// The lowest index that the log can be truncated to.
    pub floor: Index,
    /// The sequence number of the log's first segment, and the first record in it.
    pub log_start: u32,
    pub first_record: Index,
    pub queues: u64,
    pub exchanges: u64,
    pub bindings: u64,
    /// The number of live messages. Each counts once, however many queues hold it.
    pub messages: u64,
    /// The total size of their bodies and properties.
    pub message_bytes: u64,
    /// The number of queue entries.
    pub held: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentRole {
    /// Part of the log.
    Log,
    /// A compacted segment, with copies of live messages.
    Kept,
    /// A former log segment that is kept for its live messages.
    KeptLog,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSeen {
    pub name: String,
    pub role: SegmentRole,
    /// The range of indexes that it covers. `None` if the range is empty or unknown.
    pub range: Option<(Index, Index)>,
    /// The file's length.
    pub bytes: u64,
    /// `None` if its frames were not read.
    pub counts: Option<Counts>,
    /// Its messages that the checkpoint refers to. `None` if the checkpoint does not cover this segment.
    pub live: Option<Live>,
    /// The number of messages that the checkpoint refers to but that were not found in this segment.
    pub lost: u64,
    /// A running broker removed the segment before it could be read.
    pub gone: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub records: u64,
    /// Snapshot pieces.
    pub pieces: u64,
    pub marks: u64,
    /// The records and pieces that carry a message.
    pub messages: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Live {
    pub messages: u64,
    /// The size of their frames. If the segment was not read, a slightly low estimate: bodies, properties and headers.
    pub bytes: u64,
}

/// A file that the store does not use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leftover {
    pub name: String,
    pub bytes: u64,
    pub what: &'static str,
    /// Whether recovery deletes it. Otherwise it is left alone.
    pub is_removed_at_opening: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub file: String,
    pub offset: u64,
    pub kind: DamageKind,
    /// A description for the administrator.
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// Data is corrupt or misplaced.
    Bytes,
    /// A required file, or a part of one, is missing.
    Missing,
    /// The data is intact, but needs a newer build.
    Newer,
    /// Reading failed with an I/O error.
    Unreadable,
}

/// The reason why an inspection has no result.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error("{place} is not the data directory of a broker: {why}")]
    NotAStore { place: String, why: &'static str },
    #[error("{place} changes faster than it can be read; try again, or stop the broker that uses it")]
    Restless { place: String },
}

/// Inspects the store in `storage`. If a pass finds damage, sleeps for `pause` and reads again. The pause must let a
/// running broker finish a change, even if it has to wait for a processor.
///
/// # Errors
/// If there is no store, or the directory cannot be read or changes too fast. Damage is a result, not an error.
pub fn inspect(storage: &dyn Storage, depth: Depth, pause: Duration) -> Result<Inspection, InspectError> {
    let mut before: Vec<Damage> = Vec::new();
    for _ in 0..MAX_READINGS {
        let mut found = match directory::read(storage, depth) {
            Ok(found) => found,
            Err(Stopped::Changed) => continue,
            Err(Stopped::Error(error)) => return Err(error),
        };
        // An I/O error counts even if it does not recur.
        let is_certain = found.damage.iter().any(|damage| damage.kind == DamageKind::Unreadable);
        if found.damage.is_empty() || is_certain {
            return Ok(found);
        }
        let was_there = |damage: &Damage| before.iter().any(|other| other.is_same_place(damage));
        let (twice, once) = std::mem::take(&mut found.damage).into_iter().partition(was_there);
        (found.damage, before) = (twice, once);
        if !found.damage.is_empty() {
            return Ok(found);
        }
        std::thread::sleep(pause);
    }
    Err(InspectError::Restless { place: storage.place() })
}

impl Inspection {
    /// The total size of the segments and the checkpoint.
    pub fn bytes(&self) -> u64 {
        let checkpoint = self.checkpoint.map_or(0, |checkpoint| checkpoint.bytes);
        checkpoint + self.segments.iter().map(|segment| segment.bytes).sum::<u64>()
    }

    /// The number of live messages in the checkpoint. `None` without a checkpoint.
    pub fn live_messages(&self) -> Option<u64> {
        self.checkpoint.map(|checkpoint| checkpoint.messages)
    }
}

impl SegmentSeen {
    /// The live fraction of the file's bytes, from 0 to 1.
    pub fn share_live(&self) -> Option<f64> {
        let live = self.live?;
        (self.bytes > 0).then(|| (live.bytes as f64 / self.bytes as f64).min(1.0))
    }
}

impl Counts {
    pub fn frames(&self) -> u64 {
        self.records + self.pieces
    }
}

/// The reason why a pass ended early.
enum Stopped {
    /// The files changed during the pass.
    Changed,
    Error(InspectError),
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Self {
        match failure.kind {
            io::ErrorKind::NotFound => Self::Changed,
            _ => Self::Error(failure.into()),
        }
    }
}

impl Damage {
    /// Ignores `reason`, whose text can change as the file grows.
    fn is_same_place(&self, other: &Self) -> bool {
        (&self.file, self.offset, self.kind) == (&other.file, other.offset, other.kind)
    }

    fn bytes(file: impl Into<String>, offset: u64, reason: impl Into<String>) -> Self {
        Self { file: file.into(), offset, kind: DamageKind::Bytes, reason: reason.into() }
    }

    fn missing(file: impl Into<String>, offset: u64, reason: impl Into<String>) -> Self {
        Self { kind: DamageKind::Missing, ..Self::bytes(file, offset, reason) }
    }

    fn of_missing(missing: Missing) -> Self {
        Self::missing(missing.id.name(), missing.offset, missing.reason)
    }

    fn newer(file: impl Into<String>, offset: u64, found: u32) -> Self {
        let reason = format!(
            "it has format {found}, but this version supports format {FORMAT}; run the version that wrote it, or a \
             newer one"
        );
        Self { kind: DamageKind::Newer, ..Self::bytes(file, offset, reason) }
    }

    /// The damage for a frame that has a valid checksum but cannot be decoded.
    fn undecodable(file: impl Into<String>, offset: u64, error: &RecordError) -> Self {
        let kind = match error {
            RecordError::UnknownTag { .. } => DamageKind::Newer,
            _ => DamageKind::Bytes,
        };
        Self { kind, ..Self::bytes(file, offset, error.to_string()) }
    }

    fn of_scan(file: &str, offset: u64, error: ScanError) -> Result<Self, Stopped> {
        match error {
            ScanError::Bad { offset, reason } => Ok(Self::bytes(file, offset, reason)),
            ScanError::Io(error) => Self::unreadable(file, offset, &error),
        }
    }

    fn of_unread(file: &str, unread: Unread<Self>) -> Result<Self, Stopped> {
        match unread {
            Unread::Scan { offset, error } => Self::of_scan(file, offset, error),
            Unread::Order { offset, error: OrderError::BasePiece(error) } => {
                Ok(Self::undecodable(file, offset, &error))
            }
            Unread::Order { offset, error } => Ok(Self::bytes(file, offset, error.to_string())),
            Unread::NotWhole { offset, reason } => Ok(Self::missing(file, offset, reason)),
            Unread::Refused(damage) => Ok(damage),
        }
    }

    /// The damage for a failed read, unless the file was removed or truncated meanwhile.
    fn unreadable(file: &str, offset: u64, error: &io::Error) -> Result<Self, Stopped> {
        match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => Err(Stopped::Changed),
            _ => {
                let reason = format!("it cannot be read: {error}");
                Ok(Self { kind: DamageKind::Unreadable, ..Self::bytes(file, offset, reason) })
            }
        }
    }

    /// Converts an error of recovery.
    fn of_opening(file: &str, error: OpenError) -> Result<Self, Stopped> {
        match error {
            OpenError::Newer { found, .. } => Ok(Self::newer(file, 0, found)),
            OpenError::Version { why, .. } => {
                Ok(Self { kind: DamageKind::Newer, ..Self::bytes(file, 0, format!("this build {why}")) })
            }
            OpenError::MetaDamaged { reason, .. } => Ok(Self::bytes(file, 0, reason)),
            OpenError::Failed(failure) if failure.kind == io::ErrorKind::NotFound => Err(Stopped::Changed),
            OpenError::Failed(failure) => {
                let reason = format!("it cannot be read: {}", failure.text);
                Ok(Self { kind: DamageKind::Unreadable, ..Self::bytes(file, 0, reason) })
            }
            other => Ok(Self::bytes(file, 0, other.to_string())),
        }
    }
}
