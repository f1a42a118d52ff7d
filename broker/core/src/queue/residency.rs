//! What a queue and its lanes record about their messages in memory. `read_ahead` and `evict` maintain it.

use understudy_record::Index;

use crate::bounds::{HEAD_BYTES, LEAST_REACH, LOAD_MESSAGES, MAX_DELIVERIES_PER_STEP};

/// How many messages are enough ahead; twice as many are asked for in one go, up to a batch's bounds. It falls back to a few
/// where memory is so short that what was ahead had to leave before somebody took it, and doubles with each batch: such a
/// queue would else read the same messages again for each one that it hands out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadAheadDepth(usize);

impl Default for ReadAheadDepth {
    /// More messages than one step hands out need not lie there, however light they are.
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

/// A stretch of ready messages, from the next one to hand out: all of them are in memory or asked for.
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The index of the last; 0: none.
    pub(crate) to: u64,
    pub(super) bytes: u64,
    pub(super) messages: usize,
}

impl Window {
    pub(crate) fn covers(&self, key: u64) -> bool {
        key <= self.to
    }

    /// The message was handed out, or is gone.
    pub(crate) fn leave(&mut self, key: u64, bytes: u32) {
        if self.covers(key) {
            self.bytes -= u64::from(bytes);
            self.messages -= 1;
        }
    }

    /// The message is ready again. If it is stored the queue must look anew.
    pub(crate) fn come_back(&mut self, key: u64, bytes: u32, resident: bool) {
        if !self.covers(key) {
        } else if resident {
            self.grow(self.to, bytes);
        } else {
            *self = Self::default();
        }
    }

    /// Half a batch, so that the next is there before the last one is used up.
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

/// Where a queue stands among those that have something in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listed {
    No,
    At(Level),
    /// What it has in memory is not in the log yet, from this message on; the rest has left.
    Unwritten(Index),
}

/// In the order in which memory is freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// More than its head may be in memory.
    Body,
    /// Only its head is.
    Head,
    /// Only its head is, and it has consumers.
    ConsumedHead,
}
