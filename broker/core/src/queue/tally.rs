//! The total size of all messages and of the resident ones. A message counts once, however many queues hold it.
//!
//! A message that arrived in a snapshot counts once per queue, because its queues do not share it.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use understudy_record::{Index, Message, VhostId};

use crate::queue::entry::Entry;

/// A table of this capacity is not worth shrinking.
const SPARE_COPIES: usize = 1 << 14;

#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Messages that were published to several queues and are still in at least one.
    copies: HashMap<Index, Copies>,
    /// Their number in each virtual host. None is 0.
    shared: HashMap<VhostId, u64>,
    bytes: u64,
    resident_bytes: u64,
    resident_messages: u64,
}

#[derive(Debug)]
struct Copies {
    vhost: VhostId,
    /// The number of queues that hold the message.
    held: u32,
    /// The number of queues in which it is resident.
    resident: u32,
    /// The content that the resident copies share.
    message: Weak<Message>,
}

impl Tally {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.resident_bytes
    }

    pub(crate) fn resident_messages(&self) -> u64 {
        self.resident_messages
    }

    /// The number of the virtual host's messages that were published to several queues.
    pub(crate) fn shared_messages(&self, vhost: VhostId) -> u64 {
        self.shared.get(&vhost).copied().unwrap_or(0)
    }

    /// Counts a message published to `queues` queues. If it is resident, `message` has its content and its size in
    /// memory.
    pub(crate) fn publish(
        &mut self,
        index: Index,
        vhost: impl FnOnce() -> VhostId,
        queues: usize,
        bytes: u32,
        message: Option<&(Arc<Message>, u32)>,
    ) {
        if queues == 0 {
            return;
        }
        self.bytes += u64::from(bytes);
        if let Some((_, bytes)) = message {
            self.resident_bytes += u64::from(*bytes);
            self.resident_messages += 1;
        }
        if let Ok(held @ 2..) = u32::try_from(queues) {
            let resident = if message.is_some() { held } else { 0 };
            let message = message.map_or_else(Weak::new, |(message, _)| Arc::downgrade(message));
            let vhost = vhost();
            *self.shared.entry(vhost).or_default() += 1;
            self.copies.insert(index, Copies { vhost, held, resident, message });
        }
    }

    /// Counts a stored message that arrived in one queue from a snapshot.
    pub(crate) fn arrive(&mut self, bytes: u32) {
        self.bytes += u64::from(bytes);
    }

    /// Called when a queue removes its copy.
    pub(crate) fn release(&mut self, index: Index, entry: &Entry) {
        if entry.is_resident() {
            self.evict_message(index, entry.memory_bytes());
        }
        if let Some(copies) = self.copies.get_mut(&index) {
            copies.held -= 1;
            if copies.held > 0 {
                return;
            }
            match self.shared.get_mut(&copies.vhost) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.shared.remove(&copies.vhost),
            }
            self.copies.remove(&index);
            if self.copies.capacity() > SPARE_COPIES + 8 * self.copies.len() {
                self.copies.shrink_to(2 * self.copies.len());
            }
        }
        self.bytes -= u64::from(entry.bytes());
    }

    /// Called when a queue's copy leaves memory. `bytes` is its size in memory.
    pub(crate) fn evict_message(&mut self, index: Index, bytes: u32) {
        if let Some(copies) = self.copies.get_mut(&index) {
            copies.resident -= 1;
            if copies.resident > 0 {
                return;
            }
            copies.message = Weak::new();
        }
        self.resident_bytes -= u64::from(bytes);
        self.resident_messages -= 1;
    }

    /// Counts a copy loaded from the log. Returns the content to hold, shared with other queues if it is resident
    /// there.
    pub(crate) fn load(&mut self, index: Index, bytes: u32, message: Message) -> Arc<Message> {
        if let Some(copies) = self.copies.get_mut(&index) {
            copies.resident += 1;
            if let Some(shared) = copies.message.upgrade().filter(|_| copies.resident > 1) {
                return shared;
            }
            let message = Arc::new(message);
            copies.message = Arc::downgrade(&message);
            self.resident_bytes += u64::from(bytes);
            self.resident_messages += 1;
            return message;
        }
        self.resident_bytes += u64::from(bytes);
        self.resident_messages += 1;
        Arc::new(message)
    }

    /// `entries` must be all entries of all queues.
    pub(crate) fn assert_consistent<'a>(&self, entries: impl Iterator<Item = (Index, &'a Entry)>) {
        let mut seen: HashMap<Index, (u32, u32)> = HashMap::new();
        let (mut bytes, mut resident_bytes, mut resident_messages) = (0, 0, 0);
        for (index, entry) in entries {
            let shared = self.copies.contains_key(&index);
            let (held, resident) = seen.entry(index).or_default();
            if !shared || *held == 0 {
                bytes += u64::from(entry.bytes());
            }
            if entry.is_resident() && (!shared || *resident == 0) {
                resident_bytes += u64::from(entry.memory_bytes());
                resident_messages += 1;
            }
            (*held, *resident) = (*held + 1, *resident + u32::from(entry.is_resident()));
        }
        assert_eq!(self.bytes, bytes, "bytes of all messages");
        assert_eq!(self.resident_bytes, resident_bytes, "bytes of all messages in memory");
        assert_eq!(self.resident_messages, resident_messages, "messages in memory");
        assert_eq!(self.shared.values().sum::<u64>(), self.copies.len() as u64, "messages in several queues");
        for (index, copies) in &self.copies {
            assert_eq!(Some(&(copies.held, copies.resident)), seen.get(index), "queues that hold message {index}");
        }
    }
}
