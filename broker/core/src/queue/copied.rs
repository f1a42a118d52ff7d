//! Tracks what happens to the messages that a move has already copied to another set. Only the primary has this.

use std::collections::{BTreeMap, BTreeSet};

use understudy_record::Index;

use crate::queue::Queue;
use crate::queue::entry::Entry;

/// Each collection has at most one entry per copied message.
#[derive(Debug, Default)]
pub(super) struct Copied {
    up_to: Index,
    /// The size of the copied messages that the queue still has.
    bytes: u64,
    changes: CopiedChanges,
}

#[derive(Debug, Default)]
pub(crate) struct CopiedChanges {
    pub(crate) removed: Vec<Index>,
    /// How often each message was requeued. 0 if only its deferral has changed.
    pub(crate) returned: BTreeMap<Index, u32>,
    pub(crate) retained: BTreeSet<Index>,
}

impl Copied {
    pub(super) fn note_removed(&mut self, index: Index, entry: &Entry) {
        if index <= self.up_to {
            self.bytes = self.bytes.saturating_sub(entry.bytes().into());
            self.changes.returned.remove(&index);
            self.changes.retained.remove(&index);
            self.changes.removed.push(index);
        }
    }

    pub(super) fn note_returned(&mut self, index: Index) {
        if index <= self.up_to {
            let count = self.changes.returned.entry(index).or_default();
            *count = count.saturating_add(1);
        }
    }
}

impl Queue {
    /// The newest message that was copied.
    pub(crate) fn copied_up_to(&self) -> Index {
        self.copied.as_ref().map_or(Index(0), |copied| copied.up_to)
    }

    pub(crate) fn uncopied_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.copied.as_ref().map_or(0, |copied| copied.bytes))
    }

    /// Further messages of this total size were copied.
    pub(crate) fn note_copied(&mut self, up_to: Index, bytes: u64) {
        let copied = self.copied.get_or_insert_default();
        (copied.up_to, copied.bytes) = (up_to, copied.bytes + bytes);
    }

    pub(crate) fn note_retained(&mut self, index: Index) {
        self.copied.iter_mut().filter(|it| index <= it.up_to).for_each(|it| _ = it.changes.retained.insert(index));
    }

    pub(crate) fn note_deferral_changed(&mut self, index: Index) {
        let copied = self.copied.iter_mut().filter(|it| index <= it.up_to);
        copied.for_each(|it| _ = it.changes.returned.entry(index).or_default());
    }

    /// The changes since the last call.
    pub(crate) fn take_copied_changes(&mut self) -> CopiedChanges {
        self.copied.as_mut().map(|copied| std::mem::take(&mut copied.changes)).unwrap_or_default()
    }

    pub(crate) fn forget_copied(&mut self) {
        self.copied = None;
    }
}
