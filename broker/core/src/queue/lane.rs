//! A lane holds a queue's messages of one priority in index order, and tracks which of them are handed out. A queue
//! without priorities has one lane.
//!
//! The messages and their delivery counts are replicated state, changed only by records. The cursor and the set of
//! requeued messages are local to the primary. A backup's cursor stays before the first message, so all its messages
//! are ready.
//!
//! See [`crate::queue::read_ahead`] for loading messages before delivery, and [`crate::queue::evict`] for eviction.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;

use hashbrown::HashSet;
use understudy_record::{Index, Message};

use crate::collections::runs::Runs;
use crate::collections::slots::Slots;
use crate::memory::ENTRY_BYTES;
use crate::queue::deadlines::Deadlines;
use crate::queue::entry::Entry;
use crate::queue::lane_mark::LaneMark;
use crate::queue::property_sizes::PropertySizes;
use crate::queue::residency::Window;

/// An index in a half-full B-tree.
const RETURNED_BYTES: u64 = 20;

#[derive(Debug)]
pub(crate) struct Lane {
    pub(super) entries: Slots<Entry>,
    /// The total size of bodies and properties.
    bytes: u64,
    /// The highest index handed out or passed so far. All messages above it are ready.
    pub(super) cursor: u64,
    pub(super) mark: LaneMark,
    /// Ready messages at or below the cursor: requeued, or left by [`Self::pass_over`].
    pub(super) returned: BTreeSet<u64>,
    /// The number of messages that are handed out and neither settled nor requeued.
    unacked: usize,
    unacked_bytes: u64,
    /// The number of messages in memory.
    pub(super) resident: usize,
    /// Index ranges that cover the resident messages.
    pub(super) runs: Runs,
    /// The read-ahead window over `returned`.
    pub(super) returned_ahead: Window,
    /// The read-ahead window above the cursor.
    pub(super) ahead: Window,
    /// No message below this index is both handed out and resident.
    pub(super) handed_out_from: u64,
    /// `None` if no message has a deadline, which is the usual case.
    deadlines: Option<Box<Deadlines>>,
    /// Only in a queue that has, or had, a byte limit.
    property_sizes: Option<Box<PropertySizes>>,
}

impl Default for Lane {
    fn default() -> Self {
        Self {
            entries: Slots::default(),
            bytes: 0,
            cursor: 0,
            mark: LaneMark::default(),
            returned: BTreeSet::new(),
            unacked: 0,
            unacked_bytes: 0,
            resident: 0,
            runs: Runs::default(),
            returned_ahead: Window::default(),
            ahead: Window::default(),
            handed_out_from: u64::MAX,
            deadlines: None,
            property_sizes: None,
        }
    }
}

impl Lane {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The estimated memory of its entries, without their content.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.entries.estimated_slots() * ENTRY_BYTES
            + self.deadlines.as_ref().map_or(0, |deadlines| deadlines.memory_bytes())
            + self.property_sizes.as_ref().map_or(0, |sizes| sizes.memory_bytes())
    }

    /// The estimated memory for the ready messages behind the cursor, which only a primary has.
    pub(super) fn returned_bytes(&self) -> u64 {
        self.returned.len() as u64 * if self.deadlines.is_some() { 3 * RETURNED_BYTES } else { RETURNED_BYTES }
    }

    pub(super) fn shrink_if_empty(&mut self) {
        if self.len() == 0 {
            (self.entries, self.returned, self.property_sizes) = Default::default();
        }
    }

    pub(crate) fn unacked(&self) -> usize {
        self.unacked
    }

    /// The size of the ready messages, excluding properties whose size is recorded.
    pub(crate) fn ready_bytes(&self) -> u64 {
        self.bytes - self.unacked_bytes - self.property_sizes.as_ref().map_or(0, |sizes| sizes.ready_bytes())
    }

    /// 0 if none is recorded.
    pub(crate) fn property_size(&self, index: Index) -> u32 {
        self.property_sizes.as_ref().map_or(0, |sizes| sizes.get(index))
    }

    /// For a message that has just been added.
    pub(crate) fn set_property_size(&mut self, index: Index, bytes: u32) {
        if let Some(entry) = self.entries.get(index.0) {
            self.property_sizes.get_or_insert_default().insert(index, bytes.min(entry.bytes()));
        }
    }

    /// `expires` is the message's deadline, in Unix milliseconds.
    pub(crate) fn push(&mut self, index: Index, entry: Entry, expires: Option<NonZeroU64>) {
        self.bytes += u64::from(entry.bytes());
        if entry.is_resident() {
            self.resident += 1;
            self.runs.push_back(index.0, self.entries.last_key());
        }
        self.entries.push_back(index.0, entry);
        if let Some(expires) = expires {
            self.deadlines.get_or_insert_default().push_back(index.0, expires);
        }
    }

    /// Prepends a stored message. Returns `false` if it is not older than all others in the lane.
    pub(crate) fn push_front(&mut self, index: Index, entry: Entry, expires: Option<NonZeroU64>) -> bool {
        if self.entries.first_key().is_some_and(|lowest| lowest <= index.0) {
            return false;
        }
        self.bytes += u64::from(entry.bytes());
        self.entries.push_front(index.0, entry);
        if let Some(expires) = expires {
            self.deadlines.get_or_insert_default().push_front(index.0, expires);
        }
        true
    }

    pub(crate) fn remove(&mut self, index: Index) -> Option<Entry> {
        let entry = self.entries.remove(index.0)?;
        self.forget(index, &entry);
        Some(entry)
    }

    /// Makes a stored message resident. `message` is called with the entry's [`Entry::memory_bytes`].
    pub(crate) fn load(&mut self, index: Index, message: impl FnOnce(u32) -> Arc<Message>) {
        let Some(entry) = self.entries.get_mut(index.0) else { return };
        entry.load(message(entry.memory_bytes()));
        self.resident += 1;
        // Consecutively loaded messages share one range, which does not extend below the first of them.
        let before = self.runs.down_from(index.0).filter(|(_, end)| *end < index.0);
        let next = before.and_then(|(_, end)| self.entries.next_after(end));
        let from = match (before, next) {
            (Some((_, end)), Some((next, _))) if next == index.0 => end + 1,
            _ => index.0,
        };
        self.runs.add(from, index.0);
    }

    /// Requeues a delivered message at its original position. Returns `false` if it is not in this lane.
    pub(crate) fn give_back(&mut self, index: Index) -> bool {
        let Some(entry) = self.entries.get_mut(index.0) else { return false };
        entry.delivery_count = entry.delivery_count.saturating_add(1);
        self.take_back(index);
        true
    }

    /// Makes a message ready again if it is handed out.
    pub(crate) fn take_back(&mut self, index: Index) {
        let Some(entry) = self.entries.get(index.0) else { return };
        let (bytes, resident) = (entry.memory_bytes(), entry.is_resident());
        if index.0 <= self.cursor && self.returned.insert(index.0) {
            self.unacked -= 1;
            self.unacked_bytes -= u64::from(entry.bytes());
            self.returned_ahead.come_back(index.0, bytes, resident);
            self.deadlines.iter_mut().for_each(|deadlines| deadlines.came_back(index.0));
            self.property_sizes.iter_mut().for_each(|sizes| sizes.came_back(index));
        }
    }

    pub(crate) fn purge(&mut self, up_to: Index, except: &HashSet<Index>, gone: &mut impl FnMut(Index, Entry)) {
        let mut entries = std::mem::take(&mut self.entries);
        entries.drain_up_to(
            up_to.0,
            |key| !except.contains(&Index(key)),
            |key, entry| {
                self.forget(Index(key), &entry);
                gone(Index(key), entry);
            },
        );
        self.entries = entries;
    }

    fn forget(&mut self, index: Index, entry: &Entry) {
        self.bytes -= u64::from(entry.bytes());
        self.resident -= usize::from(entry.is_resident());
        if let Some(sizes) = &mut self.property_sizes {
            sizes.remove(index, index.0 > self.cursor || self.returned.contains(&index.0));
        }
        if index.0 > self.cursor {
            self.ahead.leave(index.0, entry.memory_bytes());
        } else if self.returned.remove(&index.0) {
            self.returned_ahead.leave(index.0, entry.memory_bytes());
        } else {
            self.unacked -= 1;
            self.unacked_bytes -= u64::from(entry.bytes());
        }
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.remove(index.0);
            if deadlines.is_empty() {
                self.deadlines = None;
            }
        }
    }

    // ---- handing out, on the primary

    /// Makes all messages ready again, for a new primary.
    pub(crate) fn hand_out_from_start(&mut self) {
        self.cursor = 0;
        self.returned.clear();
        (self.unacked, self.unacked_bytes) = (0, 0);
        self.forget_ahead();
        self.deadlines.iter_mut().for_each(|deadlines| deadlines.start_over());
        self.property_sizes.iter_mut().for_each(|sizes| sizes.start_over());
    }

    /// The next message to hand out.
    pub(crate) fn peek(&self) -> Option<(Index, &Entry)> {
        if let Some(returned) = self.returned.first() {
            return self.entries.get(*returned).map(|entry| (Index(*returned), entry));
        }
        self.entries.next_after(self.cursor).map(|(key, entry)| (Index(key), entry))
    }

    /// `index` must be the result of [`Self::peek`], or a ready message behind the cursor.
    pub(crate) fn hand_out(&mut self, index: Index) {
        let entry = self.entries.get(index.0);
        let (bytes, in_memory) = entry.map_or((0, 0), |entry| (entry.bytes(), entry.memory_bytes()));
        if self.returned.remove(&index.0) {
            self.returned_ahead.leave(index.0, in_memory);
        } else {
            debug_assert!(index.0 > self.cursor, "{index} was handed out before (cursor {})", self.cursor);
            self.cursor = index.0;
            self.ahead.leave(index.0, in_memory);
        }
        self.handed_out_from = self.handed_out_from.min(index.0);
        self.unacked += 1;
        self.unacked_bytes += u64::from(bytes);
        self.deadlines.iter_mut().for_each(|deadlines| deadlines.handed_out(index.0));
        self.property_sizes.iter_mut().for_each(|sizes| sizes.handed_out(index));
    }

    /// Hands out any ready message. The read-ahead windows must be empty. The messages that it overtakes stay ready.
    pub(crate) fn hand_out_early(&mut self, index: Index) {
        self.pass_over(Index(index.0.saturating_sub(1)), usize::MAX);
        self.hand_out(index);
    }

    /// Moves the cursor over at most `limit` messages, which stay ready, and returns their number. The read-ahead windows
    /// must be empty.
    pub(super) fn pass_over(&mut self, up_to: Index, limit: usize) -> usize {
        let before = self.returned.len();
        for (key, _) in self.entries.iter_after(self.cursor).take_while(|(key, _)| *key <= up_to.0).take(limit) {
            self.returned.insert(key);
            self.deadlines.iter_mut().for_each(|deadlines| deadlines.came_back(key));
            self.cursor = key;
        }
        self.returned.len() - before
    }

    /// A message is ready if it was never handed out, or was requeued.
    pub(crate) fn is_ready(&self, index: Index) -> bool {
        index.0 > self.cursor || self.returned.contains(&index.0)
    }

    /// Oldest first. It does not visit the messages that are handed out.
    pub(super) fn ready_indexes(&self) -> impl Iterator<Item = Index> {
        self.returned.iter().copied().chain(self.entries.iter_after(self.cursor).map(|(key, _)| key)).map(Index)
    }

    // ---- expiry

    pub(crate) fn expires(&self, index: Index) -> Option<NonZeroU64> {
        self.deadlines.as_ref()?.get(index.0)
    }

    /// The earliest deadline of a ready message.
    pub(crate) fn first_deadline(&self) -> Option<NonZeroU64> {
        self.deadlines.as_ref()?.first(self.cursor)
    }

    /// The ready messages that have expired at `now`, in no particular order.
    pub(crate) fn due(&self, now: u64) -> impl Iterator<Item = Index> {
        self.deadlines.iter().flat_map(move |deadlines| deadlines.due(self.cursor, now)).map(Index)
    }

    pub(crate) fn assert_consistent(&self) {
        let handed_out = || self.entries.iter().filter(|(key, _)| !self.is_ready(Index(*key)));
        assert_eq!(self.unacked, handed_out().count(), "unacked");
        let bytes: u64 = self.entries.iter().map(|(_, entry)| u64::from(entry.bytes())).sum();
        assert_eq!(self.bytes, bytes, "bytes");
        let unacked: u64 = handed_out().map(|(_, entry)| u64::from(entry.bytes())).sum();
        assert_eq!(self.unacked_bytes, unacked, "bytes that are handed out");
        let ready = self.entries.iter().filter(|(key, _)| self.is_ready(Index(*key)));
        let ready: u64 = ready.map(|(key, entry)| u64::from(entry.bytes() - self.property_size(Index(key)))).sum();
        assert_eq!(self.ready_bytes(), ready, "bytes that are ready");
        assert!(self.returned.iter().all(|key| *key <= self.cursor && self.entries.contains(*key)));
        if let Some(deadlines) = &self.deadlines {
            let (holds, is_ready) = (|index| self.entries.contains(index), |index| self.is_ready(Index(index)));
            deadlines.assert_consistent(holds, self.cursor, is_ready);
        }
        self.assert_memory_consistent();
    }
}
