//! Why a backup file cannot be used. The caller adds the file's name.

use understudy_journal::{JournalError, OpenError};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it is not an Understudy backup file; create one with `understudy backup create`")]
    NotABackup,
    #[error(
        "it is truncated: it ends after {bytes} bytes, without its last block; copy it again or use another backup"
    )]
    Truncated { bytes: u64 },
    #[error("it is damaged in the block at byte {offset}: {reason}; copy it again or use another backup")]
    Damaged { offset: u64, reason: String },
    #[error(
        "it has {0}, which this release does not support; use the release that wrote it, unless the file is damaged"
    )]
    Newer(String),
    #[error("it cannot be read: {0}")]
    Read(std::io::Error),
    #[error("the destination already has a log, and a restore never overwrites data")]
    NotEmpty,
    #[error("the destination cannot be used: {0}")]
    Open(#[from] OpenError),
    #[error("its contents cannot be stored: {0}")]
    Store(#[from] JournalError),
}
