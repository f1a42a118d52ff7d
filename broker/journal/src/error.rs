//! The journal's errors. Their messages name the cause and, where there is one, the remedy.

use std::io;

use rustix::io::Errno;
use understudy_record::Index;
use understudy_record::version::UnknownVersion;

use crate::{OrderError, Storage, VisitError};

/// A failed I/O operation. After a failed write or sync, the state of the disk is unknown. The journal therefore does
/// not retry, and reports nothing more as durable. A restart recovers what reached the disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {action} {name} in {place}: {text}{}", remedy(*.kind))]
pub struct Failure {
    pub action: &'static str,
    pub name: String,
    pub place: String,
    pub kind: io::ErrorKind,
    /// The operating system's error number, if there is one.
    pub code: Option<i32>,
    pub text: String,
}

impl Failure {
    /// Whether the volume or its quota is full. The stored data is intact.
    pub fn is_full(&self) -> bool {
        is_full(self.kind)
    }

    /// Whether the error is transient and unrelated to the disk, such as too many open files or too little memory.
    pub fn is_passing(&self) -> bool {
        let passing = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN];
        passing.iter().any(|errno| self.code == Some(errno.raw_os_error()))
    }

    /// Returns a function that adds the action and the file's location to an [`io::Error`].
    pub(crate) fn of(storage: &dyn Storage, action: &'static str, name: &str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self {
            action,
            name: name.to_owned(),
            place: storage.place(),
            kind: error.kind(),
            code: error.raw_os_error(),
            text: error.to_string(),
        }
    }
}

pub(crate) fn is_full(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn remedy(kind: io::ErrorKind) -> &'static str {
    match kind {
        kind if is_full(kind) => "; free up space or expand the volume, then restart this broker: its log is intact",
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => "; the broker's user needs write access",
        _ => "",
    }
}

/// The reason why a journal command failed. Every variant but [`Failed`](Self::Failed) leaves the journal unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error(transparent)]
    Order(#[from] OrderError),
    #[error(
        "cannot truncate the log to record {index}: the lowest possible record is {floor}, so this store needs a full \
         resync"
    )]
    BelowFloor { index: Index, floor: Index },
    #[error("a snapshot is being installed; complete or abandon it first")]
    BaseInProgress,
    #[error("no snapshot is being installed")]
    NoBase,
    #[error("the snapshot is incomplete: {missing}")]
    BaseIncomplete { missing: &'static str },
}

/// The reason why a data directory could not be opened. Every variant but `Failed` leaves the directory unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error("{place} contains {name}, which is not an Understudy file; give the broker an empty directory")]
    NotOurs { place: String, name: String },
    #[error(
        "{place} contains a log but no `store` file to identify it; restore that file. If another replica has the \
         data, you can instead empty the directory so that this broker resyncs from the primary"
    )]
    StoreMissing { place: String },
    #[error(
        "{place}/{name} is damaged ({reason}); restore it. If another replica has the data, you can instead empty the \
         directory so that this broker resyncs from the primary"
    )]
    MetaDamaged { place: String, name: String, reason: String },
    #[error(
        "{place}/{name} has format {found}, but this version supports format {known}; run the version that wrote it, \
         or a newer one"
    )]
    Newer { place: String, name: String, found: u32, known: u32 },
    /// The store records a cluster version that this build does not support.
    #[error("{place}/{name}: this build {why}")]
    Version { place: String, name: String, why: UnknownVersion },
    #[error("{place}/{segment} at byte {offset}: unknown record kind, written by a newer build; upgrade this broker")]
    UnknownKind { place: String, segment: String, offset: u64 },
    #[error(
        "the log is damaged: {place}/{segment} at byte {offset}: {reason}; the rest of the log may hold confirmed \
         messages, so nothing was skipped. If another replica of this cluster is in sync, empty the directory so that \
         this broker resyncs from it; otherwise copy the directory before you change anything"
    )]
    Damaged { place: String, segment: String, offset: u64, reason: String },
    #[error("{place}/{segment} at byte {offset}: the record cannot be applied: {source}")]
    Refused { place: String, segment: String, offset: u64, source: VisitError },
}

impl OpenError {
    /// The store's own files are corrupt or incomplete, so a copy from another replica would repair it.
    pub fn is_damage(&self) -> bool {
        self.damaged_file().is_some()
    }

    /// The name of the file, if this [is damage](Self::is_damage).
    pub fn damaged_file(&self) -> Option<&str> {
        match self {
            Self::Damaged { segment: name, .. } | Self::MetaDamaged { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Whether a newer build is needed to open the store, which is otherwise intact.
    pub fn needs_upgrade(&self) -> bool {
        matches!(self, Self::Version { .. } | Self::UnknownKind { .. })
    }
}
