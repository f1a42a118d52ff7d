//! What a queue reads back from the log, ahead of its consumers: batches in delivery order (what came back first, then what
//! is above the cursor), asked for while enough is still in memory to hand out meanwhile.
//!
//! How far a queue has looked is remembered, so each message is passed over once: see [`Window`]. Who reads is not known
//! here; see `load` for when a queue asks.

use understudy_record::{Index, QueueId};

use crate::bounds::{LOAD_BYTES, LOAD_MESSAGES};
use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::queue::lane::Lane;
use crate::queue::residency::{ReadAheadDepth, Window};

/// Messages to be read back in one go.
#[derive(Debug)]
pub(crate) struct LoadBatch {
    pub(crate) indexes: Vec<Index>,
    pub(crate) bytes: u64,
    most: usize,
}

impl LoadBatch {
    /// `false`: it is full. A message heavier than a batch is one by itself.
    pub(crate) fn add(&mut self, index: Index, bytes: u32) -> bool {
        let bytes = u64::from(bytes);
        let fits = self.bytes + bytes <= LOAD_BYTES && self.indexes.len() < self.most;
        if fits || self.indexes.is_empty() {
            self.bytes += bytes;
            self.indexes.push(index);
            return true;
        }
        false
    }
}

struct Scanner<'a> {
    up_to: u64,
    batch: Option<&'a mut LoadBatch>,
    passed: usize,
    /// Messages passed since the first stored one was found.
    passed_since_stored: Option<usize>,
}

impl Scanner<'_> {
    fn passes(&mut self, key: u64, entry: &Entry, enough: bool) -> bool {
        let ends = self.passed_since_stored.map_or(enough, |passed| passed >= LOAD_MESSAGES);
        if key > self.up_to || ends {
            return false;
        }
        if !entry.is_resident() {
            let taken = self.batch.as_mut().is_some_and(|batch| batch.add(Index(key), entry.memory_bytes()));
            if !taken {
                return false;
            }
            self.passed_since_stored.get_or_insert(0);
        }
        self.passed += 1;
        self.passed_since_stored.iter_mut().for_each(|passed| *passed += 1);
        true
    }
}

impl Queue {
    /// An empty batch, as large as the queue's reach allows.
    pub(crate) fn new_batch(&self) -> LoadBatch {
        LoadBatch { indexes: Vec::new(), bytes: 0, most: self.reach.batch_messages() }
    }

    /// Called for each batch that is requested.
    pub(crate) fn extend_reach(&mut self) {
        self.reach.grow();
    }

    /// Nothing more need be read back now: everything is in memory, or enough of what comes next.
    pub(crate) fn has_enough_ahead(&self, has_ready_consumer: bool) -> bool {
        let next = self.lanes().find(|lane| lane.resident < lane.entries.len());
        next.is_none_or(|lane| lane.sees_enough_ahead(self.reach) || !has_ready_consumer && self.waits_for_room())
    }

    /// What is read beyond the next message would leave again before anybody has room for it, and be asked for once more.
    fn waits_for_room(&self) -> bool {
        let next_is_there = || self.peek().is_some_and(|(_, entry)| entry.is_resident());
        self.reach.is_short() && next_is_there()
    }

    /// Looks on, over what is in memory, until there is enough ahead or `up_to` is reached. Stored messages go into `batch`
    /// until it is full; without one they end the look. Returns how many messages were passed.
    pub(crate) fn look_ahead(&mut self, up_to: Index, mut batch: Option<&mut LoadBatch>) -> usize {
        let (reach, mut passed) = (self.reach, 0);
        for lane in self.lanes_mut() {
            passed += lane.look_ahead(reach, up_to, batch.as_deref_mut());
            if !lane.sees_all() {
                break; // those below come later
            }
        }
        passed
    }

    /// To be looked at anew: what was ahead has left memory, or did not come.
    pub(crate) fn forget_ahead(&mut self) {
        self.lanes_mut().for_each(Lane::forget_ahead);
    }

    /// It is stored, and somebody will ask for it.
    pub(crate) fn is_wanted(&self, index: Index) -> bool {
        self.is_ready(index) && self.entry(index).is_some_and(|entry| !entry.is_resident())
    }

    pub(crate) fn assert_ahead_consistent(&self, loading: bool) {
        self.lanes().for_each(|lane| lane.assert_ahead_consistent(loading, self.id));
    }
}

impl Lane {
    /// Nothing need be looked at to know what comes next.
    pub(crate) fn sees_enough_ahead(&self, reach: ReadAheadDepth) -> bool {
        let seen = self.sees_returned();
        self.returned_ahead.is_enough_with(seen.then_some(&self.ahead), reach)
    }

    fn sees_returned(&self) -> bool {
        self.returned.last().is_none_or(|last| self.returned_ahead.covers(*last))
    }

    fn sees_all(&self) -> bool {
        self.sees_returned() && self.entries.last_key().is_none_or(|last| last <= self.ahead.to.max(self.cursor))
    }

    /// See [`Queue::look_ahead`].
    pub(crate) fn look_ahead(&mut self, reach: ReadAheadDepth, up_to: Index, batch: Option<&mut LoadBatch>) -> usize {
        let mut look = Scanner { up_to: up_to.0, batch, passed: 0, passed_since_stored: None };
        for key in self.returned.range(self.returned_ahead.to + 1..) {
            let Some(entry) = self.entries.get(*key) else { break };
            if !look.passes(*key, entry, self.returned_ahead.is_enough_with(None, reach)) {
                return look.passed;
            }
            self.returned_ahead.grow(*key, entry.memory_bytes());
        }
        for (key, entry) in self.entries.iter_after(self.ahead.to.max(self.cursor)) {
            if !look.passes(key, entry, self.returned_ahead.is_enough_with(Some(&self.ahead), reach)) {
                return look.passed;
            }
            self.ahead.grow(key, entry.memory_bytes());
        }
        look.passed
    }

    pub(crate) fn forget_ahead(&mut self) {
        (self.returned_ahead, self.ahead) = (Window::default(), Window::default());
    }

    fn assert_ahead_consistent(&self, loading: bool, queue: QueueId) {
        let returned = self.returned.iter().filter(|key| self.returned_ahead.covers(**key));
        let returned = returned.filter_map(|key| self.entries.get(*key));
        let above = self.entries.iter_after(self.cursor).filter(|(key, _)| self.ahead.covers(*key));
        for (window, entries) in [
            (&self.returned_ahead, returned.collect::<Vec<_>>()),
            (&self.ahead, above.map(|(_, entry)| entry).collect::<Vec<_>>()),
        ] {
            let bytes: u64 = entries.iter().map(|entry| u64::from(entry.memory_bytes())).sum();
            assert_eq!((window.bytes, window.messages), (bytes, entries.len()), "ahead in queue {queue}");
            let stored = entries.iter().any(|entry| !entry.is_resident());
            assert!(loading || !stored, "queue {queue} takes a stored message for one in memory");
        }
    }
}
