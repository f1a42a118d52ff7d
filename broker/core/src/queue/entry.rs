//! A message's entry in a queue. The content is either in memory (*resident*) or only in the log (*stored*). The index
//! is enough to read it back.
//!
//! A queue keeps its entries in rings of 24-byte slots (the index and a 16-byte entry), so a stored backlog costs 24
//! bytes per message, and up to 48 in a ring that has just grown. A message published to several queues also costs one
//! hash map entry of about 40 bytes, shared by all of them.

use std::num::NonZeroU32;
use std::sync::Arc;

use understudy_record::Message;

use crate::bounds::LARGE_RESIDENT_BYTES;

#[derive(Debug)]
pub(crate) struct Entry {
    message: Option<Arc<Message>>,
    /// The size in bytes plus one, which leaves zero to represent an empty slot. The top bits are [`LARGE`] and
    /// [`UNREPLICATED`].
    weight: NonZeroU32,
    /// The number of times the message was requeued.
    pub(crate) delivery_count: u32,
}

/// The bit of `weight` that marks a message whose body has parts.
const LARGE: u32 = 1 << 31;

/// The bit of `weight` that marks a message which the backups lack although its queue is replicated.
const UNREPLICATED: u32 = 1 << 30;

/// The largest size that an entry can represent: twice that of the largest body.
const MAX_WEIGHT: u32 = UNREPLICATED - 2;

impl Entry {
    pub(crate) fn resident(message: Arc<Message>, bytes: u32) -> Self {
        let large = message.parts.is_some();
        Self { message: Some(message), ..Self::stored(bytes, 0, large) }
    }

    /// `bytes` is the message's size, and `large` whether its body has parts.
    pub(crate) fn stored(bytes: u32, delivery_count: u32, large: bool) -> Self {
        let weight = NonZeroU32::MIN.saturating_add(bytes.min(MAX_WEIGHT));
        let weight = if large { weight | LARGE } else { weight };
        Self { message: None, weight, delivery_count }
    }

    /// The size of body and properties.
    pub(crate) fn bytes(&self) -> u32 {
        (self.weight.get() & !(LARGE | UNREPLICATED)) - 1
    }

    /// Whether the body has parts.
    pub(crate) fn is_large(&self) -> bool {
        self.weight.get() & LARGE != 0
    }

    /// Always `false` in an unreplicated queue.
    pub(crate) fn is_unreplicated(&self) -> bool {
        self.weight.get() & UNREPLICATED != 0
    }

    /// Returns `false` if it was marked already.
    pub(super) fn mark_unreplicated(&mut self) -> bool {
        let is_new = !self.is_unreplicated();
        self.weight |= UNREPLICATED;
        is_new
    }

    /// The bytes that the message counts for when resident. The parts of a large message are never in memory.
    pub(crate) fn memory_bytes(&self) -> u32 {
        if self.is_large() { self.bytes().min(LARGE_RESIDENT_BYTES) } else { self.bytes() }
    }

    /// `None` if the message is not resident.
    pub(crate) fn message(&self) -> Option<&Arc<Message>> {
        self.message.as_ref()
    }

    pub(crate) fn is_resident(&self) -> bool {
        self.message.is_some()
    }

    pub(crate) fn load(&mut self, message: Arc<Message>) {
        self.message = Some(message);
    }

    /// Returns `false` if the message was not resident.
    pub(crate) fn evict_message(&mut self) -> bool {
        self.message.take().is_some()
    }
}

/// The size of body and properties. A message too large for the result is rejected long before this point.
pub(crate) fn message_bytes(message: &Message) -> u32 {
    let bytes = message.body_bytes() + message.properties.len() as u64;
    u32::try_from(bytes).map_or(MAX_WEIGHT, |bytes| bytes.min(MAX_WEIGHT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_in_a_queue_takes_24_bytes() {
        assert_eq!(size_of::<(u64, Option<Entry>)>(), 24);
    }

    #[test]
    fn the_heaviest_weight_is_still_a_weight() {
        for large in [false, true] {
            for (bytes, expected) in [(0, 0), (7, 7), (u32::MAX, MAX_WEIGHT)] {
                let mut entry = Entry::stored(bytes, 0, large);
                assert_eq!((entry.bytes(), entry.is_large(), entry.is_unreplicated()), (expected, large, false));
                assert!(entry.mark_unreplicated());
                assert_eq!((entry.bytes(), entry.is_large(), entry.is_unreplicated()), (expected, large, true));
            }
        }
    }

    #[test]
    fn a_large_message_counts_for_its_last_part_in_memory() {
        assert_eq!(Entry::stored(9 << 20, 0, false).memory_bytes(), 9 << 20);
        assert_eq!(Entry::stored(9 << 20, 0, true).memory_bytes(), LARGE_RESIDENT_BYTES);
        assert_eq!(Entry::stored(9 << 10, 0, true).memory_bytes(), 9 << 10);
    }
}
