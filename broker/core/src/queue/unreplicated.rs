//! Unreplicated messages in a replicated queue. Only the store that was the primary at their publish has them.
//!
//! Their entries are marked, so that scrubs and snapshots for backups omit them. The records that settle, retain or reject
//! them are replicated as usual, and backups ignore the indexes that they do not have.

use understudy_record::Index;

use crate::queue::Queue;
use crate::queue::entry::Entry;

/// The totals of a queue's marked entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UnreplicatedCount {
    messages: usize,
    bytes: u64,
}

impl UnreplicatedCount {
    fn add(&mut self, entry: &Entry) {
        self.messages += 1;
        self.bytes += u64::from(entry.bytes());
    }

    /// Call it for every entry that leaves the queue.
    pub(super) fn note_removed(&mut self, entry: &Entry) {
        if entry.is_unreplicated() {
            self.messages -= 1;
            self.bytes -= u64::from(entry.bytes());
        }
    }
}

impl Queue {
    pub(crate) fn has_unreplicated(&self) -> bool {
        self.unreplicated.messages > 0
    }

    /// The number of messages that the backups have.
    pub(crate) fn replicated_len(&self) -> usize {
        if self.is_replicated() { self.len() - self.unreplicated.messages } else { 0 }
    }

    /// The total size of those messages.
    pub(crate) fn replicated_bytes(&self) -> u64 {
        if self.is_replicated() { self.bytes() - self.unreplicated.bytes } else { 0 }
    }

    /// Does nothing in an unreplicated queue, or if the message is not in the queue.
    pub(crate) fn mark_unreplicated(&mut self, index: Index) {
        if !self.is_replicated() {
            return;
        }
        let mut lanes = std::iter::once(&mut self.lane).chain(&mut self.upper_lanes);
        let entry = lanes.find_map(|lane| lane.entries.get_mut(index.0)).or_else(|| self.retained.entry_mut(index));
        if let Some(entry) = entry
            && entry.mark_unreplicated()
        {
            self.unreplicated.add(entry);
        }
    }

    /// Removes the marked messages. Their logged rejections stay, because the other replicas have those too.
    pub(crate) fn drop_unreplicated(&mut self, mut gone: impl FnMut(Index, Entry)) {
        let marked = self.entries().filter(|(_, entry)| entry.is_unreplicated()).map(|(index, _)| index);
        for index in marked.take(self.unreplicated.messages).collect::<Vec<_>>() {
            if let Some(entry) = self.take_entry(index) {
                gone(index, entry);
            }
        }
    }

    pub(super) fn assert_unreplicated_counted(&self) {
        let mut count = UnreplicatedCount::default();
        self.entries().filter(|(_, entry)| entry.is_unreplicated()).for_each(|(_, entry)| count.add(entry));
        assert_eq!(self.unreplicated, count, "unreplicated messages of queue {}", self.id);
    }
}
