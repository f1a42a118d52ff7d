//! Bookkeeping for the resident messages of a queue and its lanes. [`crate::queue::read_ahead`] and
//! [`crate::queue::evict`] maintain it.

use understudy_record::Index;

use crate::bounds::{HEAD_BYTES, LEAST_REACH, LOAD_MESSAGES, MAX_DELIVERIES_PER_STEP};

/// The number of messages to keep loaded ahead. A batch requests twice as many, within the batch limits.
///
/// The depth falls to [`LEAST_REACH`] when messages that were read ahead are evicted before delivery, and doubles with
/// each batch. Otherwise a queue that is short of memory would reload the same messages for every delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadAheadDepth(usize);

impl Default for ReadAheadDepth {
    /// There is no need to load more messages than one step delivers, however small they are.
    fn default() -> Self {
        Self(MAX_DELIVERIES_PER_STEP)
    }
}

impl ReadAheadDepth {
    pub(crate) fn fall_back(&mut self) {
        self.0 = LEAST_REACH;
    }

    pub(crate) fn grow(&mut self) {
        self.0 = (self.0 * 2).min(MAX_DELIVERIES_PER_STEP);
    }

    pub(super) fn is_short(self) -> bool {
        self.0 < MAX_DELIVERIES_PER_STEP
    }

    pub(super) fn batch_messages(self) -> usize {
        (self.0 * 2).min(LOAD_MESSAGES)
    }
}

/// A range of ready messages that starts at the next one to hand out. All of them are resident or requested.
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The index of the last message, or 0 if there is none.
    pub(crate) to: u64,
    pub(super) bytes: u64,
    pub(super) messages: usize,
}

impl Window {
    pub(crate) fn covers(&self, key: u64) -> bool {
        key <= self.to
    }

    /// Called when a message is handed out or removed.
    pub(crate) fn leave(&mut self, key: u64, bytes: u32) {
        if self.covers(key) {
            self.bytes -= u64::from(bytes);
            self.messages -= 1;
        }
    }

    /// Called when a message is requeued. A stored message inside the window resets it, so the queue scans again.
    pub(crate) fn come_back(&mut self, key: u64, bytes: u32, resident: bool) {
        if !self.covers(key) {
        } else if resident {
            self.grow(self.to, bytes);
        } else {
            *self = Self::default();
        }
    }

    /// The threshold is half a batch, so that the next batch arrives before the current one is used up.
    pub(super) fn is_enough_with(&self, next: Option<&Self>, reach: ReadAheadDepth) -> bool {
        let (bytes, messages) = next.map_or((0, 0), |next| (next.bytes, next.messages));
        self.bytes + bytes >= HEAD_BYTES || self.messages + messages >= reach.0
    }

    pub(super) fn grow(&mut self, to: u64, bytes: u32) {
        self.to = to;
        self.bytes += u64::from(bytes);
        self.messages += 1;
    }
}

/// A queue's position in the eviction lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listed {
    No,
    At(Level),
    /// The remaining resident messages, from this index on, are not in the log yet.
    Unwritten(Index),
}

/// Eviction levels, in the order in which they are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Messages beyond the queue's head may be resident.
    Body,
    /// Only the head is resident.
    Head,
    /// Only the head is resident, and the queue has consumers.
    ConsumedHead,
}
