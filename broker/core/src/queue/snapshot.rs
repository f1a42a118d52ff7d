//! A queue's messages during a snapshot: the delivery counts that its sender reports, and the backlog that its receiver adds.

use std::num::NonZeroU64;

use understudy_record::{DeathReason, HeldMessage, Index, MessageKey};

use crate::queue::Queue;
use crate::queue::entry::Entry;

/// The outcome of adding a message from a snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// Holds the message's size in bytes.
    Added(u32),
    /// The message was settled or purged after the snapshot position.
    AlreadyGone,
    /// The message is above the snapshot position or not older than the lane's messages, or the backlog is complete.
    OutOfPlace,
}

impl Queue {
    /// The message's delivery count at the snapshot position `sync_point`. Valid while that snapshot is being sent.
    pub(crate) fn delivery_count_at(&self, sync_point: Index, index: Index, entry: &Entry) -> u32 {
        if self.returns_since_sync.is_empty() {
            return entry.delivery_count;
        }
        let since = self.returns_since_sync.get(&(sync_point, index)).copied().unwrap_or(0);
        entry.delivery_count.saturating_sub(since)
    }

    pub(crate) fn has_returns_since_sync(&self) -> bool {
        !self.returns_since_sync.is_empty()
    }

    pub(crate) fn forget_sync(&mut self, sync_point: Index) {
        self.returns_since_sync.retain(|(other, _), _| *other != sync_point);
    }

    /// Adds a message from a snapshot, as a stored entry. It must be older than all messages of its priority.
    pub(crate) fn arrive(&mut self, message: HeldMessage, key: Option<MessageKey>, large: bool) -> Arrival {
        let HeldMessage { index, bytes, priority, expires_ms, .. } = message;
        let Some(backlog) = &mut self.backlog else { return Arrival::OutOfPlace };
        if index > backlog.sync_point {
            return Arrival::OutOfPlace;
        }
        let purged = backlog.purges.iter().any(|(up_to, except)| index <= *up_to && !except.contains(&index));
        let retained = backlog.retained.remove(&index);
        let gone = backlog.gone.remove(&index) || purged && retained.is_none();
        let returned = backlog.returned.remove(&index).unwrap_or(0);
        let entry = Entry::stored(bytes, message.delivery_count.saturating_add(returned), large);
        let bytes = entry.bytes();
        let lane = self.lane_for(priority);
        if gone {
            let in_place = lane.entries.first_key().is_none_or(|lowest| lowest > index.0);
            return if in_place { Arrival::AlreadyGone } else { Arrival::OutOfPlace };
        }
        let added = match retained {
            Some(reason) => {
                self.retained.insert(index, entry, reason);
                true
            }
            None => lane.push_front(index, entry, NonZeroU64::new(expires_ms)),
        };
        if added {
            if let (Some(keys), Some(key)) = (&mut self.keys, key.filter(|_| retained != Some(DeathReason::MaxLength)))
            {
                keys.arrive(index, key);
            }
            Arrival::Added(bytes)
        } else {
            Arrival::OutOfPlace
        }
    }

    /// Ends the backlog transfer, and drops the changes recorded for messages that never arrived.
    pub(crate) fn backlog_done(&mut self) {
        self.backlog = None;
    }

    pub(crate) fn awaits_backlog(&self) -> bool {
        self.backlog.is_some()
    }
}
