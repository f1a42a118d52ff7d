//! The report of a divergence that a scrub has found.

use std::fmt;

use understudy_record::{Index, ShortStr, StateDigest};

/// A divergence between a replica's state and its primary's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The index of the scrub record.
    pub index: Index,
    pub primary: StateDigest,
    /// This replica's digest. `None` if it has no such queue.
    pub here: Option<StateDigest>,
    /// The queue's name on this replica.
    pub name: Option<ShortStr>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, primary, here, name } = self;
        write!(f, "as of record {index}")?;
        if let Some(name) = name {
            write!(f, ", in queue {name:?},")?;
        }
        f.write_str(" the primary has ")?;
        describe(primary, f)?;
        let Some(here) = here else { return f.write_str("; this replica has no such queue") };
        f.write_str("; this replica has ")?;
        describe(here, f)
    }
}

fn describe(digest: &StateDigest, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match digest {
        StateDigest::Topology { exchanges, queues, digest } => {
            write!(f, "{exchanges} exchanges and {queues} queues, digest {digest:016x}")
        }
        StateDigest::Queue { queue, from, to: Index(u64::MAX), messages, digest } => {
            write!(f, "{messages} messages from {from} on in queue {queue}, digest {digest:016x}")
        }
        StateDigest::Queue { queue, from, to, messages, digest } => {
            write!(f, "{messages} messages from {from} to {to} in queue {queue}, digest {digest:016x}")
        }
    }
}
