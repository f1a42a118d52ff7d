//! Messages on their way into their queues.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::Properties;
use understudy_record::{Index, Message, PartRef, QueueId};

use crate::queue::Queue;

/// Whether messages stay in memory as they come. Either way they are in the log, or about to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Residency {
    /// A primary is about to deliver them.
    Resident,
    /// A replica delivers nothing.
    Stored,
}

/// A message on its way into its queues.
#[derive(Debug)]
pub(crate) struct Arriving<'a> {
    pub(crate) bytes: u32,
    pub(crate) parts: Option<&'a Arc<[PartRef]>>,
    pub(crate) placement: Placement,
    /// Where there is a queue that drops duplicates.
    pub(crate) properties: &'a Bytes,
    /// If it stays in memory.
    pub(crate) resident: Option<Arc<Message>>,
}

/// A message in no queue yet. Their number is what the primary lets a transaction have.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) index: Index,
    pub(crate) targets: Vec<QueueId>,
    pub(crate) bytes: u32,
    /// Set aside: nobody else can claim them.
    pub(super) parts: Option<Arc<[PartRef]>>,
    pub(super) placement: Placement,
    /// Where there is a queue that drops duplicates.
    pub(super) properties: Bytes,
    /// If it stays in memory.
    pub(super) message: Option<Arc<Message>>,
}

/// What a message says of its own place in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) priority: u8,
    /// How long it stays, in milliseconds.
    pub(crate) expiration: Option<u64>,
    pub(crate) property_bytes: u32,
}

impl Placement {
    /// `properties`: checked.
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

    /// Deadlines are in milliseconds since 1970, as `wall_ms`, which is 0 where nobody has said what time it is.
    pub(crate) fn deadline(self, queue: &Queue, wall_ms: u64) -> Option<NonZeroU64> {
        let lives = queue.rules.message_ttl.into_iter().chain(self.expiration).min()?;
        (wall_ms > 0).then(|| NonZeroU64::new(wall_ms.saturating_add(lives)))?
    }
}
