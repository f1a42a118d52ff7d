//! Types for messages that are about to enter their queues.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::{FieldTable, Properties};
use understudy_record::{Index, Message, PartRef, QueueId};

use crate::queue::Queue;
use crate::routing::delay::delay_ms;

/// Whether incoming messages stay in memory. Either way they are in the log, or about to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Residency {
    /// On the primary, which is about to deliver them.
    Resident,
    /// On a backup, which delivers nothing.
    Stored,
}

#[derive(Debug)]
pub(crate) struct Arriving<'a> {
    pub(crate) bytes: u32,
    pub(crate) parts: Option<&'a Arc<[PartRef]>>,
    pub(crate) placement: Placement,
    /// Needed only by deduplicating and internal queues.
    pub(crate) properties: &'a Bytes,
    /// Set if the message stays in memory.
    pub(crate) resident: Option<Arc<Message>>,
}

/// A transaction's message that is in no queue yet. The primary's transaction limits bound their number.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) index: Index,
    pub(crate) targets: Vec<QueueId>,
    pub(crate) bytes: u32,
    /// Reserved, so that no other message can claim them.
    pub(super) parts: Option<Arc<[PartRef]>>,
    pub(super) placement: Placement,
    /// Empty unless a deduplicating or internal queue exists.
    pub(super) properties: Bytes,
    /// Set if the message stays in memory.
    pub(super) message: Option<Arc<Message>>,
}

/// When a moved message and its cached deduplication key expire, in Unix milliseconds. 0: never.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadlines {
    pub(crate) message_ms: u64,
    pub(crate) key_ms: u64,
}

impl Deadlines {
    /// A delayed message always has a deadline, and the message of a stream never has one.
    pub(crate) fn of_message(self, queue: &Queue) -> Option<NonZeroU64> {
        NonZeroU64::new(self.message_ms.max(queue.is_internal().into())).filter(|_| !queue.is_stream())
    }
}

/// The message properties that affect its place in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) priority: u8,
    /// The message's TTL, in milliseconds.
    pub(crate) expiration: Option<u64>,
    pub(crate) property_bytes: u32,
}

impl Placement {
    /// `properties` must have been validated.
    pub(crate) fn of(properties: &Bytes) -> Self {
        let property_bytes = u32::try_from(properties.len()).unwrap_or(u32::MAX);
        if !Properties::may_have_priority_or_expiration(properties) {
            return Self { property_bytes, ..Self::default() };
        }
        let properties = Properties::from_raw(properties.clone());
        let expiration = properties.expiration().and_then(|text| {
            let text = text.to_text();
            text.trim_start_matches(['+', '-']).parse().ok()
        });
        Self { priority: properties.priority().unwrap_or(0), expiration, property_bytes }
    }

    /// The expiry time, in milliseconds since 1970 like `wall_ms`. `None` without a TTL, or if `wall_ms` is 0
    /// (unknown).
    pub(crate) fn deadline(self, queue: &Queue, wall_ms: u64) -> Option<NonZeroU64> {
        let lives = queue.rules.message_ttl.into_iter().chain(self.expiration).min()?;
        (wall_ms > 0 && !queue.is_stream()).then(|| NonZeroU64::new(wall_ms.saturating_add(lives)))?
    }
}

/// The deadline of a delayed message, which is never `None`. `wall_ms` was rounded down, so one millisecond is added.
pub(crate) fn release_time(headers: &FieldTable, wall_ms: u64) -> Option<NonZeroU64> {
    NonZeroU64::new(wall_ms.saturating_add(delay_ms(headers).unwrap_or(0)).saturating_add(1))
}
