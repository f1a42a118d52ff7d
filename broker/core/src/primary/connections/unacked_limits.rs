//! Limits the unacknowledged deliveries of all channels together. That bounds their memory, and the work of returning them to
//! their queues in one step.
//!
//! A virtual host may hold four fifths of what the others leave, and a channel as much as its virtual host has left. The channels
//! that hold most therefore pause first.

use std::collections::{BTreeMap, BTreeSet};

use understudy_record::VhostId;

use crate::bounds::{MAX_CLAIMS, MAX_UNACKED_PER_CHANNEL};
use crate::context::Context;
use crate::memory::{DELIVERY_BYTES, SHARE_FACTOR};
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::table::Connections;

/// Deliveries take up to this fraction of the state's allowance, which is about what a blocked virtual host leaves free.
const ALLOWANCE_FRACTION: u64 = 6;

/// What every channel may hold. The weights of a channel and its consumer cover it.
const MIN_PER_CHANNEL: usize = 8;

/// The channels are counted again when deliveries may have used this fraction of a virtual host's room.
const REVIEW_FRACTION: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct UnackedLimits {
    /// The counts of the last review.
    by_vhost: BTreeMap<VhostId, usize>,
    total: usize,
    capacity: usize,
    /// The virtual hosts in which a channel has paused below [`MAX_UNACKED_PER_CHANNEL`], for as long as they hold much.
    exhausted: BTreeSet<VhostId>,
    /// The names of the virtual hosts whose links get one delivery at a time.
    throttled_links: BTreeSet<String>,
    /// The number of deliveries until the next review.
    until_review: usize,
}

pub(crate) struct Review {
    /// The channels that may have room again, sorted.
    pub(crate) raised: Vec<Origin>,
    pub(crate) newly_exhausted: Vec<VhostId>,
}

impl UnackedLimits {
    /// The limit for each of the connection's channels.
    pub(crate) fn limit_of(&self, connection: &Connection, cx: &Context) -> usize {
        if connection.info.is_link() && self.throttled_links.contains(&*connection.info.vhost.to_text()) {
            return 1;
        }
        let held: usize = self.by_vhost.get(&connection.vhost).copied().unwrap_or(0);
        self.room(held, cx).clamp(MIN_PER_CHANNEL, MAX_UNACKED_PER_CHANNEL)
    }

    pub(crate) fn throttle_links(&mut self, vhost: &str, is_throttled: bool) {
        match is_throttled {
            true => self.throttled_links.insert(vhost.to_owned()),
            false => self.throttled_links.remove(vhost),
        };
        self.until_review = 0;
    }

    #[inline]
    pub(crate) fn note_delivered(&mut self, count: usize) {
        self.until_review = self.until_review.saturating_sub(count);
    }

    /// Ask periodically, because nothing reports that deliveries were settled or that the allowance has changed.
    pub(crate) fn may_be_outdated(&self, cx: &Context) -> bool {
        self.capacity != capacity(cx) || self.total > self.capacity / REVIEW_FRACTION
    }

    #[inline]
    pub(crate) fn is_review_due(&self) -> bool {
        self.until_review == 0
    }

    /// Counts the deliveries of all channels, and sets their limits.
    pub(crate) fn review(&mut self, connections: &mut Connections, cx: &Context) -> Review {
        self.count(connections, cx);
        let (mut raised, mut exhausted) = (Vec::new(), BTreeSet::new());
        for (id, connection) in connections.iter_mut() {
            let limit: usize = self.limit_of(connection, cx);
            for (number, channel) in &mut connection.channels {
                if channel.is_full() && limit > channel.deliveries.limit() {
                    raised.push(Origin { connection: id, channel: *number });
                }
                channel.deliveries.set_limit(limit);
                if channel.is_full() && (MIN_PER_CHANNEL..MAX_UNACKED_PER_CHANNEL).contains(&limit) {
                    exhausted.insert(connection.vhost);
                }
            }
        }
        raised.sort_unstable();
        let newly_exhausted: Vec<VhostId> = exhausted.difference(&self.exhausted).copied().collect();
        let holds_much =
            |vhost: &&VhostId| self.by_vhost.get(vhost).is_some_and(|held| *held >= self.room(*held, cx) / 2);
        exhausted.extend(self.exhausted.iter().filter(holds_much));
        self.exhausted = exhausted;
        Review { raised, newly_exhausted }
    }

    fn count(&mut self, connections: &Connections, cx: &Context) {
        self.by_vhost.clear();
        let mut channels: usize = 0;
        for (_, connection) in connections.iter() {
            let held: usize = connection.channels.values().map(|channel| channel.unsettled()).sum();
            *self.by_vhost.entry(connection.vhost).or_default() += held;
            channels += connection.channels.len();
        }
        (self.total, self.capacity) = (self.by_vhost.values().sum(), capacity(cx));
        let least_room: usize = self.room(self.by_vhost.values().copied().max().unwrap_or(0), cx);
        // The second term keeps the cost of reviews per delivery constant.
        self.until_review = (least_room / REVIEW_FRACTION).max(connections.iter().len() + channels + 1);
    }

    /// What a virtual host that has `held` deliveries may add.
    fn room(&self, held: usize, cx: &Context) -> usize {
        let available: usize = capacity(cx).saturating_sub(self.total - held);
        (available - available / (SHARE_FACTOR as usize + 1)).saturating_sub(held)
    }
}

/// The deliveries of all virtual hosts. A session can claim whatever it was given.
fn capacity(cx: &Context) -> usize {
    (cx.state_allowance / ALLOWANCE_FRACTION / DELIVERY_BYTES).min(MAX_CLAIMS as u64) as usize
}
