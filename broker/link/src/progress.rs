//! How far a shovel has come, over all the links that have run it.

use crate::spec::{Kind, Limit, LinkSpec};

/// What a shovel passes on to its successor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// How many messages it moves in all, once that is known.
    pub limit: Option<u64>,
    /// 0 without a limit.
    pub moved: u64,
    pub place: StreamPlace,
}

/// What a shovel knows of a source at another broker, which stores no offset for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamPlace {
    pub is_stream: bool,
    /// The offset of the first message that the destination may lack.
    pub offset: Option<i64>,
    /// The message at that offset, or the one before it.
    pub landmark: Option<Landmark>,
}

/// A message that a stream is known to have. One that has been deleted and declared again has the same offsets, but lacks it
/// or is younger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Landmark {
    pub offset: i64,
    /// Of the body, the message ID and the timestamp. It is stored.
    pub checksum: u32,
    /// When the shovel received it, in Unix seconds.
    pub read_at: u64,
}

/// The methods take the number of confirms that this link has received.
#[derive(Debug)]
pub(crate) struct Count {
    limit: Option<u64>,
    /// The messages that this link has received no confirm for: those of its predecessors, and those with a lost confirm.
    earlier: u64,
}

impl Count {
    pub(crate) fn new(spec: &LinkSpec) -> Self {
        let limit: Option<u64> =
            if let Kind::Shovel { limit: Some(Limit::Messages(count)), .. } = spec.kind { Some(count) } else { None };
        Self { limit, earlier: 0 }
    }

    pub(crate) fn progress(&self, confirmed: u64) -> Progress {
        Progress { limit: self.limit, moved: self.earlier.saturating_add(confirmed), ..Progress::default() }
    }

    pub(crate) fn resume(&mut self, Progress { limit, moved, .. }: Progress, confirmed: u64) {
        self.limit = self.limit.or(limit);
        self.earlier = self.earlier.max(moved.saturating_sub(confirmed));
    }

    /// A limit of the queue's length is fixed by the first count of that queue.
    pub(crate) fn note_length(&mut self, ready: u64, confirmed: u64) {
        self.limit.get_or_insert(ready.saturating_add(self.progress(confirmed).moved));
    }

    /// `None` if there is no limit, or it is not known yet.
    pub(crate) fn left(&self, confirmed: u64) -> Option<u64> {
        Some(self.limit?.saturating_sub(self.progress(confirmed).moved))
    }
}
