//! How a store asks other replicas for what it cannot read. Rule 16 of `docs/replication.md` says which copies count.

use understudy_record::{Frame, Index, LogId, Position};

/// The most messages in one request. Each has up to 1 MiB.
pub(crate) const MAX_WANTED_MESSAGES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyRequest {
    /// The messages that were published at these ascending positions, each as a record or as a snapshot piece.
    Messages { log: LogId, positions: Vec<Position> },
    /// Consecutive records. The one who asks checks that they are its own.
    Records { log: LogId, from: Index },
}

/// The other replicas. They answer with [`LogReader::copies`](crate::LogReader::copies).
pub trait Peers: Send + Sync {
    fn count(&self) -> usize;

    /// Blocks for a limited time. `peer` is below [`Self::count`]. `None` if it did not answer.
    fn ask(&self, peer: usize, request: &CopyRequest) -> Option<Vec<Frame>>;
}
