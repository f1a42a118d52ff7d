//! Consumers that wait for their channel: for room under its shared prefetch limit, or for its client to read.
//!
//! One free place must not wake thousands of consumers. They are woken in batches, one per step, until the channel is at its limit
//! again or none is left.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::client::Origin;
use crate::core::Core;
use crate::session::{Channel, ConsumerId};

/// Consumers woken together at least. Consumer priorities are exact among the consumers of one batch.
const MIN_BATCH: usize = 16;

/// Of one channel. It may name consumers that have since been cancelled or woken.
#[derive(Debug, Default)]
pub(crate) struct Parked(BTreeSet<ConsumerId>);

impl Parked {
    /// Removes up to `count` consumers, in rotation from the one after `last_served`.
    fn take(&mut self, last_served: ConsumerId, count: usize) -> Vec<ConsumerId> {
        let rotation = self.0.range((Excluded(last_served), Unbounded)).chain(self.0.range(..=last_served));
        let taken: Vec<_> = rotation.take(count).copied().collect();
        taken.iter().for_each(|id| _ = self.0.remove(id));
        taken
    }
}

impl Channel {
    fn batch_size(&self) -> usize {
        match self.channel_prefetch {
            0 => usize::MAX,
            prefetch => usize::from(prefetch).saturating_sub(self.consumer_unacked).max(MIN_BATCH),
        }
    }
}

impl Core {
    /// The consumer is woken when its channel can take deliveries again. One that is at its own limit is woken by its next
    /// acknowledgement instead.
    pub(crate) fn wait_for_channel(&mut self, id: ConsumerId) {
        let Some(consumer) = self.consumers.get(&id).filter(|consumer| !consumer.is_at_limit()) else { return };
        let connection = self.connections.get_mut(&consumer.connection);
        let Some(channel) = connection.and_then(|it| it.channels.get_mut(&consumer.channel)) else { return };
        channel.parked.0.insert(id);
        if channel.parked.0.len() > 2 * channel.consumers.len() {
            channel.parked.0.retain(|id| self.consumers.contains_key(id));
        }
    }

    /// The channel may be able to take deliveries again. Wakes the next batch of its consumers.
    pub(crate) fn resume_channel(&mut self, origin: Origin) {
        let count = self.channel_mut(origin).batch_size();
        self.wake_parked(origin, count);
    }

    /// The client reads again. This wakes all, because consumers without acknowledgements are not subject to the channel's limit.
    pub(crate) fn resume_whole_channel(&mut self, origin: Origin) {
        self.wake_parked(origin, usize::MAX);
    }

    fn wake_parked(&mut self, origin: Origin, count: usize) {
        let channel = self.channel_mut(origin);
        let batch = channel.parked.take(channel.last_served, count);
        if !channel.parked.0.is_empty() {
            self.resuming.insert(origin);
        }
        batch.into_iter().for_each(|consumer| self.resume_consumer(consumer));
    }

    /// At the end of a step: wakes more consumers of channels whose last batch left room.
    pub(crate) fn resume_channels(&mut self) {
        for origin in std::mem::take(&mut self.resuming) {
            let connection = self.connections.get(&origin.connection).filter(|connection| connection.writable);
            let channel = connection.and_then(|connection| connection.channels.get(&origin.channel));
            if channel.is_some_and(|channel| !channel.is_at_limit()) {
                self.resume_channel(origin);
            }
        }
    }
}
