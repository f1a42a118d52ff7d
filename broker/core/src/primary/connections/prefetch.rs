//! The prefetch limits of one channel, and the consumers that are parked until the channel can take deliveries again.
//!
//! One free place must not wake thousands of consumers. They are woken in batches, one per step, until the channel is at its
//! limit again or none is left.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::primary::connections::origin::ConsumerId;

/// The smallest batch. Consumer priorities are exact among the consumers of one batch.
const MIN_BATCH: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    /// The limit of each new consumer. 0: none.
    per_consumer: u16,
    /// The limit of all the channel's consumers together. 0: none.
    shared: u16,
    /// Unacknowledged deliveries to consumers. `basic.get` does not count.
    used: usize,
    /// The consumer of the last delivery. The others are woken before it.
    last_served: ConsumerId,
    /// May name consumers that have since been cancelled or woken.
    parked: BTreeSet<ConsumerId>,
    /// A consumer was parked because the answer to a `basic.get` had to be sent first.
    is_behind_get: bool,
}

impl Prefetch {
    /// `basic.qos`. Without `global` it also lifts the shared limit, as in RabbitMQ.
    pub(crate) fn set(&mut self, count: u16, global: bool) {
        (self.per_consumer, self.shared) = if global { (self.per_consumer, count) } else { (count, 0) };
    }

    pub(crate) fn per_consumer(&self) -> u16 {
        self.per_consumer
    }

    pub(crate) fn shared(&self) -> u16 {
        self.shared
    }

    /// Free places under the shared limit; `usize::MAX` without one.
    pub(crate) fn room(&self) -> usize {
        if self.shared == 0 { usize::MAX } else { usize::from(self.shared).saturating_sub(self.used) }
    }

    pub(crate) fn note_delivered(&mut self, consumer: ConsumerId) {
        (self.used, self.last_served) = (self.used + 1, consumer);
    }

    pub(crate) fn note_settled(&mut self) {
        self.used -= 1;
    }

    /// `consumers`: how many the channel has. Cancelled ones are dropped once they outnumber those.
    pub(crate) fn park(&mut self, id: ConsumerId, consumers: usize, exists: impl Fn(&ConsumerId) -> bool) {
        self.parked.insert(id);
        if self.parked.len() > 2 * consumers {
            self.parked.retain(exists);
        }
    }

    pub(crate) fn note_behind_get(&mut self) {
        self.is_behind_get = true;
    }

    pub(crate) fn take_behind_get(&mut self) -> bool {
        std::mem::take(&mut self.is_behind_get)
    }

    pub(crate) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Removes the next batch of parked consumers, or all of them, in rotation.
    pub(crate) fn unpark(&mut self, all: bool) -> Vec<ConsumerId> {
        let count = if all { usize::MAX } else { self.room().max(MIN_BATCH) };
        let after = self.parked.range((Excluded(self.last_served), Unbounded));
        let taken: Vec<_> = after.chain(self.parked.range(..=self.last_served)).take(count).copied().collect();
        taken.iter().for_each(|id| _ = self.parked.remove(id));
        taken
    }
}
