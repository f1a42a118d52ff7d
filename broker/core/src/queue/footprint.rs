//! The estimated memory of queues, and the size of their messages.

use crate::bounds::KEY_BYTES;
use crate::memory::{COLLECTION_BYTES, QUEUE_BYTES, TREE_ENTRY_BYTES};
use crate::queue::Queue;
use crate::queue::lane::Lane;

/// A full resync holds an encoded copy of all annotations, which may be most of the state.
const ANNOTATION_COPIES: u64 = 2;

/// For one queue or several, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// What remains when the queues are empty.
    pub(crate) fixed: u64,
    pub(crate) messages: u64,
    /// The part of `messages` that is [`Queue::outstanding_bytes`].
    pub(crate) outstanding: u64,
    /// The part of `fixed` and `messages` that is names, arguments and annotations.
    pub(crate) verbatim: u64,
    pub(crate) keys: u64,
    /// Bodies and properties, which need not be in memory.
    pub(crate) stored: u64,
}

impl Footprint {
    pub(crate) fn of(queue: &Queue) -> Self {
        let spec: usize = queue.spec.name.as_bytes().len() + queue.spec.arguments.len();
        // Lanes are created on demand, but are charged at once, so that a publish cannot fill memory with them.
        let lanes: usize = usize::from(queue.rules.max_priority) * size_of::<Lane>();
        Self {
            fixed: QUEUE_BYTES + (spec + lanes) as u64,
            messages: queue.lanes().map(Lane::memory_bytes).sum::<u64>()
                + queue.upper_lanes.iter().filter(|lane| lane.len() > 0).count() as u64 * COLLECTION_BYTES
                + (queue.retained.len() + queue.rejected.len()) as u64 * TREE_ENTRY_BYTES
                + ANNOTATION_COPIES * queue.annotation_bytes()
                + queue.outstanding_bytes()
                + queue.stream.as_ref().map_or(0, |stream| stream.memory_bytes()),
            outstanding: queue.outstanding_bytes(),
            verbatim: spec as u64 + queue.annotation_bytes(),
            keys: queue.remembered() as u64 * KEY_BYTES,
            stored: queue.bytes(),
        }
    }

    pub(super) fn replace(&mut self, old: Self, new: Self) {
        self.fixed = self.fixed - old.fixed + new.fixed;
        self.messages = self.messages - old.messages + new.messages;
        self.outstanding = self.outstanding - old.outstanding + new.outstanding;
        self.verbatim = self.verbatim - old.verbatim + new.verbatim;
        self.keys = self.keys - old.keys + new.keys;
        self.stored = self.stored - old.stored + new.stored;
    }
}

impl Queue {
    /// The index of ordering keys, and the deferrals.
    pub(crate) fn outstanding_bytes(&self) -> u64 {
        self.deferral_bytes() + self.ordering_bytes()
    }
}
