//! The progress of reading a queue's backlog for a snapshot, from the newest message to the oldest.

use crate::Index;

/// The point in a queue's backlog at which the next chunk starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BacklogCursor {
    /// Messages with this or a higher index have been read.
    pub before: Index,
    /// A partly read large message, and the number of its parts that have been read. Ignored if it has left the queue.
    pub begun: Option<(Index, usize)>,
}

impl BacklogCursor {
    /// Nothing has been read.
    pub const START: Self = Self { before: Index(u64::MAX), begun: None };
}

/// A cursor between two messages.
impl From<Index> for BacklogCursor {
    fn from(before: Index) -> Self {
        Self { before, begun: None }
    }
}
