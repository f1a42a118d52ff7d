//! The expiry deadlines of a lane's messages. Every replica stores them, and the primary asks which ready message
//! expires first.
//!
//! Usually all messages of a queue have the same TTL, so deadlines ascend with the indexes. These messages form a
//! *chain*, in which the first ready message expires next. Messages that expire before an earlier message are kept
//! separately in deadline order, and so are requeued messages. A message takes 16 bytes in the chain, and about 80
//! outside it.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use crate::collections::slots::Slots;
use crate::memory::{COLLECTION_BYTES, TREE_ENTRY_BYTES};

/// Maps message indexes to deadlines, in Unix milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// Deadlines ascend with the indexes.
    chain: Slots<NonZeroU64>,
    /// Deadlines that do not fit the order of the chain.
    early: BTreeMap<u64, NonZeroU64>,
    /// The ready messages of `early` and the requeued messages of `chain`, as (deadline, index).
    due: BTreeSet<(NonZeroU64, u64)>,
}

impl Deadlines {
    /// `index` must be above all existing indexes.
    pub(crate) fn push_back(&mut self, index: u64, deadline: NonZeroU64) {
        let last = self.chain.last_key().and_then(|last| self.chain.get(last));
        if last.is_none_or(|last| *last <= deadline) {
            self.chain.push_back(index, deadline);
        } else {
            self.add_early(index, deadline);
        }
    }

    /// `index` must be below all existing indexes.
    pub(crate) fn push_front(&mut self, index: u64, deadline: NonZeroU64) {
        let first = self.chain.first_key().and_then(|first| self.chain.get(first));
        if first.is_none_or(|first| deadline <= *first) {
            self.chain.push_front(index, deadline);
        } else {
            self.add_early(index, deadline);
        }
    }

    fn add_early(&mut self, index: u64, deadline: NonZeroU64) {
        self.early.insert(index, deadline);
        self.due.insert((deadline, index));
    }

    pub(crate) fn get(&self, index: u64) -> Option<NonZeroU64> {
        self.chain.get(index).or_else(|| self.early.get(&index)).copied()
    }

    pub(crate) fn remove(&mut self, index: u64) {
        if let Some(deadline) = self.chain.remove(index).or_else(|| self.early.remove(&index)) {
            self.due.remove(&(deadline, index));
        }
    }

    pub(crate) fn handed_out(&mut self, index: u64) {
        if !self.due.is_empty()
            && let Some(deadline) = self.get(index)
        {
            self.due.remove(&(deadline, index));
        }
    }

    pub(crate) fn came_back(&mut self, index: u64) {
        if let Some(deadline) = self.get(index) {
            self.due.insert((deadline, index));
        }
    }

    /// Resets to the state in which all messages are ready and none has been handed out.
    pub(crate) fn start_over(&mut self) {
        self.due = self.early.iter().map(|(index, deadline)| (*deadline, *index)).collect();
    }

    /// The earliest deadline of a ready message. All messages above `cursor` are ready.
    pub(crate) fn first(&self, cursor: u64) -> Option<NonZeroU64> {
        let chain = self.chain.next_after(cursor).map(|(_, deadline)| *deadline);
        let due = self.due.first().map(|(deadline, _)| *deadline);
        chain.into_iter().chain(due).min()
    }

    /// The ready messages that have expired at `now`, by deadline and then by index.
    pub(crate) fn due(&self, cursor: u64, now: u64) -> impl Iterator<Item = u64> {
        let mut chain = self.chain.iter_after(cursor).map(|(index, deadline)| (*deadline, index)).peekable();
        let mut due = self.due.iter().copied().peekable();
        // A requeued message of the chain is not above the cursor, so it is not returned twice.
        let merged = std::iter::from_fn(move || match due.peek() {
            Some(other) => chain.next_if(|next| next < other).or_else(|| due.next()),
            None => chain.next(),
        });
        merged.take_while(move |(deadline, _)| deadline.get() <= now).map(|(_, index)| index)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let collections: u64 = if self.early.is_empty() { 1 } else { 3 };
        collections * COLLECTION_BYTES
            + self.chain.estimated_slots() * size_of::<[u64; 2]>() as u64
            + self.early.len() as u64 * TREE_ENTRY_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chain.len() == 0 && self.early.is_empty()
    }

    /// `holds` tells whether the lane contains a message, and `is_ready` whether that message is ready.
    pub(crate) fn assert_consistent(&self, holds: impl Fn(u64) -> bool, cursor: u64, is_ready: impl Fn(u64) -> bool) {
        assert!(self.chain.iter().is_sorted_by_key(|(_, deadline)| deadline), "the chain of deadlines");
        let all = self.chain.iter().map(|(index, _)| index).chain(self.early.keys().copied());
        all.for_each(|index| assert!(holds(index), "a deadline of message {index}, which is gone"));
        let came_back =
            self.chain.iter().filter(|(index, _)| *index <= cursor).map(|(index, deadline)| (index, *deadline));
        let early = self.early.iter().map(|(index, deadline)| (*index, *deadline));
        let ready = came_back.chain(early).filter(|(index, _)| is_ready(*index));
        let ready: BTreeSet<_> = ready.map(|(index, deadline)| (deadline, index)).collect();
        assert_eq!(self.due, ready, "ready messages off the chain that are due");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(deadline: u64) -> NonZeroU64 {
        NonZeroU64::new(deadline).unwrap()
    }

    fn with(deadlines: &[(u64, u64)]) -> Deadlines {
        let mut all = Deadlines::default();
        deadlines.iter().for_each(|(index, deadline)| all.push_back(*index, at(*deadline)));
        all
    }

    fn due(deadlines: &Deadlines, cursor: u64, now: u64) -> Vec<u64> {
        let mut due: Vec<_> = deadlines.due(cursor, now).collect();
        due.sort_unstable();
        due
    }

    /// A message expires on time even if it is not at the head.
    #[test]
    fn whatever_is_due_is_found_wherever_it_is() {
        let mut deadlines = with(&[(1, 50), (2, 20), (3, 60), (4, 20), (5, 60)]);
        assert_eq!((deadlines.chain.len(), deadlines.early.len()), (3, 2));
        assert_eq!(deadlines.first(0), Some(at(20)));
        assert_eq!(due(&deadlines, 0, 50), [1, 2, 4]);
        deadlines.remove(2);
        deadlines.handed_out(1);
        assert_eq!(due(&deadlines, 1, 50), [4]);
        deadlines.came_back(1);
        deadlines.handed_out(4);
        assert_eq!(due(&deadlines, 4, 50), [1]);
        assert_eq!(deadlines.first(4), Some(at(50)));
        deadlines.start_over();
        assert_eq!(due(&deadlines, 0, 60), [1, 3, 4, 5]);
        deadlines.assert_consistent(|_| true, 0, |_| true);
    }

    #[test]
    fn what_comes_newest_first_makes_a_chain_too() {
        let mut deadlines = Deadlines::default();
        for (index, deadline) in [(9, 90), (8, 80), (7, 85), (6, 70)] {
            deadlines.push_front(index, at(deadline));
        }
        assert_eq!((deadlines.chain.len(), deadlines.get(7)), (3, Some(at(85))));
        deadlines.push_back(10, at(90));
        assert_eq!(due(&deadlines, 0, 85), [6, 7, 8]);
        [6, 7, 8, 9, 10].into_iter().for_each(|index| deadlines.remove(index));
        assert!(deadlines.is_empty() && deadlines.first(0).is_none());
    }
}
