//! Keeps saturating publishers from starving consumers.
//!
//! A consumer gets one prefetch window per round trip, and a round trip takes at least two turns. Turns with thousands of
//! publishes would therefore let a queue grow although its consumers are idle. While consumers are held back by their windows,
//! each connection gets only a small slice of publishes per turn. Small slices cost throughput, so consumers earn them with
//! deliveries: a slow consumer barely affects publishers, and publishers never wait for one.

use std::collections::BTreeMap;

use understudy_core::ConnectionId;

/// A small slice has about 128 ordinary publishes.
const SMALL_SLICES_PER_SLICE: usize = 32;

/// The work that is done in small slices for each limited delivery: about 16 ordinary publishes.
const WORK_PER_DELIVERY: usize = 32;

/// The most work that can be owed, in ordinary slices.
const MAX_OWED_SLICES: usize = 2;

#[derive(Default)]
pub(super) struct ConsumerBias {
    /// [`Core::limited_deliveries`](understudy_core::Core::limited_deliveries) at the start of the turn.
    deliveries: u64,
    /// The work of publishers that has yet to be done in small slices.
    owed: usize,
    /// Each publisher's work in this turn.
    done: BTreeMap<ConnectionId, usize>,
}

impl ConsumerBias {
    pub(super) fn begin_turn(&mut self, limited_deliveries: u64, slice_work: usize) {
        let new: u64 = limited_deliveries.saturating_sub(std::mem::replace(&mut self.deliveries, limited_deliveries));
        let earned: usize = usize::try_from(new).unwrap_or(usize::MAX).saturating_mul(WORK_PER_DELIVERY);
        self.owed = self.owed.saturating_add(earned).min(slice_work.saturating_mul(MAX_OWED_SLICES));
        if !self.done.is_empty() {
            self.done.clear();
        }
    }

    /// The work that `publisher` may still cause in this turn. It is never zero.
    pub(super) fn limit(&self, publisher: ConnectionId, slice_work: usize) -> usize {
        if self.owed == 0 {
            return slice_work;
        }
        let done: usize = self.done.get(&publisher).copied().unwrap_or(0);
        (slice_work / SMALL_SLICES_PER_SLICE).saturating_sub(done).max(1)
    }

    pub(super) fn note_work(&mut self, publisher: ConnectionId, work: usize) {
        if self.owed > 0 {
            self.owed = self.owed.saturating_sub(work);
            *self.done.entry(publisher).or_default() += work;
        }
    }
}
