//! What administrators see of distributed transactions.

use understudy_record::ShortStr;
use understudy_record::branch::{Decision, Xid};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchDescription {
    pub vhost: ShortStr,
    pub xid: Xid,
    pub user: ShortStr,
    /// In Unix milliseconds.
    pub prepared_ms: u64,
    /// `None` while it is in doubt. A decided branch is empty.
    pub heuristic: Option<Decision>,
    pub publishes: usize,
    pub settlements: usize,
    pub bytes: u64,
    /// The first few queues that it publishes to or settles in.
    pub queues: Vec<ShortStr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BranchFigures {
    pub in_doubt: usize,
    pub heuristic: usize,
    pub memory_bytes: u64,
    /// The parts of large messages, which are only on disk.
    pub part_bytes: u64,
    /// Of the branches in doubt, in Unix milliseconds.
    pub oldest_prepared_ms: Option<u64>,
}
