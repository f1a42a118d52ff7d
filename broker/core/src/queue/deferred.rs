//! The deferrals of a queue's requeued messages: when each may be delivered again, and how often it has failed.
//!
//! Deferrals are replicated, and may precede their messages during a resync. Only the primary lets a message *wait*: it is then
//! handed out to nobody, and keeps its position.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use hashbrown::HashSet;
use understudy_record::{Deferral, Index, Record};

use crate::queue::Queue;

/// An entry in a half-full B-tree, and one in a heap.
const DEFERRAL_BYTES: u64 = 64;

/// 76 KiB at most.
pub(crate) const DEFERRALS_PER_RECORD: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Deferred {
    by_message: BTreeMap<Index, Packed>,
    /// The waiting messages by due time. It may also have entries that are outdated.
    schedule: BinaryHeap<Reverse<(u64, Index)>>,
    waiting: usize,
    /// Without the properties whose size is recorded.
    waiting_bytes: u64,
    /// The due times that consumers have chosen for deliveries which they are about to requeue.
    requested: BTreeMap<Index, u64>,
}

/// The due time (43 bits, until the year 2248), the failures (20 bits) and whether the message waits.
#[derive(Clone, Copy, Debug)]
struct Packed(u64);

impl Packed {
    const MAX_DUE_MS: u64 = (1 << 43) - 1;
    const MAX_FAILURES: u32 = (1 << 20) - 1;

    fn new(due_ms: u64, failures: u32) -> Self {
        Self(due_ms.min(Self::MAX_DUE_MS) << 21 | u64::from(failures.min(Self::MAX_FAILURES)) << 1)
    }

    fn due_ms(self) -> u64 {
        self.0 >> 21
    }

    fn failures(self) -> u32 {
        (self.0 >> 1) as u32 & Self::MAX_FAILURES
    }

    fn is_waiting(self) -> bool {
        self.0 & 1 == 1
    }

    fn of(self, message: Index) -> Deferral {
        Deferral { message, due_ms: self.due_ms(), failures: self.failures() }
    }
}

impl Deferred {
    fn is_scheduled(by_message: &BTreeMap<Index, Packed>, (due_ms, index): (u64, Index)) -> bool {
        by_message.get(&index).is_some_and(|it| it.is_waiting() && it.due_ms() == due_ms)
    }

    /// Keeps the first entry of the schedule valid, and its memory in proportion to the waiting messages.
    fn tidy(&mut self) {
        if self.schedule.capacity() > 4 * self.waiting + 64 {
            self.schedule.retain(|entry| Self::is_scheduled(&self.by_message, entry.0));
            self.schedule.shrink_to_fit();
        }
        while self.schedule.peek().is_some_and(|first| !Self::is_scheduled(&self.by_message, first.0)) {
            self.schedule.pop();
        }
    }
}

impl Queue {
    pub(crate) fn deferral(&self, index: Index) -> Option<Deferral> {
        Some(self.deferred.as_ref()?.by_message.get(&index)?.of(index))
    }

    /// Oldest first.
    pub(crate) fn deferrals_after(&self, after: Index) -> impl Iterator<Item = Deferral> {
        let all = self.deferred.iter().flat_map(move |all| all.by_message.range(after.next()..));
        all.map(|(index, it)| it.of(*index))
    }

    /// The requeues that count against a delivery limit, for a message with this delivery count.
    pub(crate) fn failures(&self, index: Index, requeues: u32) -> u32 {
        self.deferral(index).map_or(requeues, |it| it.failures)
    }

    pub(crate) fn deferral_bytes(&self) -> u64 {
        self.deferred.as_ref().map_or(0, |all| (all.by_message.len() + all.requested.len()) as u64 * DEFERRAL_BYTES)
    }

    pub(crate) fn waiting_deferral_bytes(&self) -> u64 {
        self.waiting_retries() as u64 * DEFERRAL_BYTES
    }

    /// For a snapshot or a move.
    pub(crate) fn defer_records(&self, deferrals: impl Iterator<Item = Deferral>) -> Vec<Record> {
        Vec::from_iter(deferrals).chunks(DEFERRALS_PER_RECORD).map(|it| self.defer_record(it, false)).collect()
    }

    pub(crate) fn defer_record(&self, messages: &[Deferral], is_staged: bool) -> Record {
        Record::Defer { queue: self.id, messages: messages.to_vec(), is_staged, is_replicated: self.is_replicated() }
    }

    /// A waiting message becomes ready.
    pub(crate) fn set_deferral(&mut self, Deferral { message, due_ms, failures }: Deferral) {
        self.end_wait(message);
        self.deferred.get_or_insert_default().by_message.insert(message, Packed::new(due_ms, failures));
    }

    /// A requeue is a failure without a delay, unless a new deferral follows.
    #[inline]
    pub(super) fn count_failure(&mut self, index: Index) {
        if let Some(Deferral { failures, .. }) = self.deferral(index) {
            self.set_deferral(Deferral { message: index, due_ms: 0, failures: failures + 1 });
        }
    }

    /// Call it before the message leaves its lane.
    #[inline]
    pub(crate) fn forget_deferral(&mut self, index: Index) {
        if self.deferred.is_some() {
            self.set_waiting(index, false);
            self.deferred.iter_mut().for_each(|all| _ = all.by_message.remove(&index));
            self.forget_requested_time(index);
        }
    }

    pub(super) fn purge_deferrals(&mut self, up_to: Index, except: &HashSet<Index>) {
        let purged = self.deferrals_after(Index(0)).map(|it| it.message).take_while(|index| *index <= up_to);
        Vec::from_iter(purged.filter(|it| !except.contains(it))).into_iter().for_each(|it| self.forget_deferral(it));
    }

    // ---- on the primary

    pub(crate) fn waiting_retries(&self) -> usize {
        self.deferred.as_ref().map_or(0, |all| all.waiting)
    }

    pub(super) fn waiting_retry_bytes(&self) -> u64 {
        self.deferred.as_ref().map_or(0, |all| all.waiting_bytes)
    }

    pub(crate) fn is_waiting(&self, index: Index) -> bool {
        self.deferred.as_ref().and_then(|all| all.by_message.get(&index)).is_some_and(|it| it.is_waiting())
    }

    /// The deferrals of the waiting messages, oldest first.
    pub(crate) fn waits_after(&self, after: Index) -> impl Iterator<Item = Deferral> {
        let all = self
            .deferred
            .iter()
            .filter(|all| all.waiting > 0)
            .flat_map(move |all| all.by_message.range(after.next()..));
        all.filter(|(_, it)| it.is_waiting()).map(|(index, it)| it.of(*index))
    }

    /// The waiting message that is due first, and its time.
    pub(crate) fn next_retry(&self) -> Option<(u64, Index)> {
        self.deferred.as_ref()?.schedule.peek().map(|first| first.0)
    }

    /// Withholds a ready message that has a deferral. Returns the number of messages that the cursor has passed.
    pub(crate) fn begin_wait(&mut self, index: Index) -> usize {
        if !self.is_ready(index) || !self.contains(index) || self.deferral(index).is_none() {
            return 0;
        }
        let passed: usize = self.claim(index);
        self.set_waiting(index, true);
        passed
    }

    /// Makes the message ready if it waits.
    pub(crate) fn end_wait(&mut self, index: Index) {
        if self.set_waiting(index, false) {
            self.take_back(index);
        }
    }

    pub(crate) fn requested_time(&self, index: Index) -> Option<u64> {
        self.deferred.as_ref()?.requested.get(&index).copied()
    }

    /// It applies to the requeue of the current delivery.
    pub(crate) fn request_time(&mut self, index: Index, due_ms: u64) {
        self.deferred.get_or_insert_default().requested.insert(index, due_ms);
    }

    #[inline]
    pub(super) fn forget_requested_time(&mut self, index: Index) {
        self.deferred.take_if(|all| {
            all.requested.remove(&index);
            all.requested.is_empty() && all.by_message.is_empty()
        });
    }

    /// Returns whether that is a change.
    fn set_waiting(&mut self, index: Index, waits: bool) -> bool {
        if self.is_waiting(index) == waits {
            return false;
        }
        let bytes: u64 = self.entry(index).map_or(0, |entry| entry.bytes() - self.property_size(index)).into();
        let Some(all) = self.deferred.as_deref_mut() else { return false };
        let Some(packed) = all.by_message.get_mut(&index) else { return false };
        packed.0 ^= 1;
        if waits {
            all.schedule.push(Reverse((packed.due_ms(), index)));
            (all.waiting, all.waiting_bytes) = (all.waiting + 1, all.waiting_bytes + bytes);
        } else {
            (all.waiting, all.waiting_bytes) = (all.waiting - 1, all.waiting_bytes - bytes);
            all.tidy();
        }
        true
    }

    pub(super) fn assert_deferrals_consistent(&self) {
        let waits: Vec<Deferral> = self.waits_after(Index(0)).collect();
        assert!(waits.iter().all(|it| self.contains(it.message) && !self.is_ready(it.message)), "waiting messages");
        let size = |index: Index| u64::from(self.entry(index).map_or(0, |it| it.bytes()) - self.property_size(index));
        let counted: (usize, u64) = (waits.len(), waits.iter().map(|it| size(it.message)).sum());
        assert_eq!((self.waiting_retries(), self.waiting_retry_bytes()), counted, "waiting in queue {}", self.id);
        assert_eq!(self.next_retry(), waits.iter().map(|it| (it.due_ms, it.message)).min(), "the next retry");
    }
}
