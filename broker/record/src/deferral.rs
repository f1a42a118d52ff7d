//! The delay of a requeued message.

use crate::Index;

/// When a requeued message may be delivered again, and how many of its requeues were failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deferral {
    pub message: Index,
    /// In milliseconds since 1970. 0 means at once.
    pub due_ms: u64,
    pub failures: u32,
}
