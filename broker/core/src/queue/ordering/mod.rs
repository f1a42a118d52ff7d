//! Ordering keys. A stored entry has no headers, so the primary scans each lane in order, and keeps the examined messages in an
//! `index`. None of this is replicated. `primary::flows::ordering` runs the scan.

mod index;
mod owners;

use hashbrown::HashMap;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Message};

use self::index::KeyIndex;
use self::owners::Owners;
use crate::arguments::ordering::Mode;
use crate::inspection::KeyFigures;
use crate::queue::Queue;

/// The scan stops when this many ready messages, or bytes of them, cannot be delivered.
const MAX_SCANNED_MESSAGES: usize = 1 << 16;
const MAX_SCANNED_BYTES: u64 = 256 << 20;

/// A lack of memory stops no queue while fewer messages than this wait for their key, their retry or their dead letter.
pub(crate) const MIN_OUTSTANDING_MESSAGES: usize = 64;

/// The most that examining one message adds.
pub(crate) const EXAMINED_BYTES: u64 = index::MEMBER_BYTES + index::KEY_BYTES;

/// A consumer, by its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Taker(pub(crate) u64);

impl Taker {
    pub(crate) const ANY: Self = Self(0);
    const NOBODY: Self = Self(u64::MAX);
}

/// A message's place in the order of delivery: by priority, and then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank(u64);

impl Rank {
    const INDEX_BITS: u32 = 56;

    fn new(priority: u8, index: Index) -> Self {
        Self(u64::from(!priority) << Self::INDEX_BITS | index.0)
    }

    fn priority(self) -> u8 {
        !(self.0 >> Self::INDEX_BITS) as u8
    }

    fn index(self) -> Index {
        Index(self.0 & ((1 << Self::INDEX_BITS) - 1))
    }
}

#[derive(Debug)]
pub(super) struct Ordering {
    index: KeyIndex,
    /// By priority: the last message examined.
    examined: Vec<Index>,
    /// The holders of deliveries that sessions have claimed before the scan has reached them.
    claimed: HashMap<Index, Taker>,
    /// The state of the consumers from which the owners were chosen.
    owners_version: Option<u64>,
    /// The current record has removed a message whose key is unknown.
    has_lost_unknown: bool,
    /// The scan stops at this size of [`Queue::outstanding_bytes`].
    max_bytes: u64,
}

/// What an ordered queue has for a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Deliver(Index),
    /// The key of this message must be read first.
    Examine(Index),
}

impl Queue {
    #[inline]
    pub(crate) fn is_ordered(&self) -> bool {
        self.rules.ordering.is_some()
    }

    /// Starts the index of an ordered queue, unless it has one. The keys of earlier removals are unknown, so nothing is
    /// delivered before `last_index` is committed.
    pub(crate) fn begin_ordering(&mut self, last_index: Index) {
        let Some(rules) = self.rules.ordering.as_deref().filter(|_| self.ordering.is_none()) else { return };
        let (index, (examined, claimed)) = (KeyIndex::new(rules.mode), Default::default());
        self.ordering = Some(Box::new(Ordering {
            index,
            examined,
            claimed,
            owners_version: None,
            has_lost_unknown: false,
            max_bytes: u64::MAX,
        }));
        self.deliver_after(last_index);
    }

    pub(crate) fn limit_key_scan(&mut self, max_bytes: u64) {
        self.ordering.iter_mut().for_each(|it| it.max_bytes = max_bytes);
    }

    /// Whether the scan has stopped at the limit of [`Self::limit_key_scan`].
    pub(crate) fn key_scan_lacks_memory(&self) -> bool {
        self.ordering.as_ref().is_some_and(|it| {
            it.index.ready().0 + self.waiting_retries() + self.rejected.len() >= MIN_OUTSTANDING_MESSAGES
                && self.outstanding_bytes() >= it.max_bytes
        })
    }

    /// The settings have changed.
    pub(crate) fn end_ordering(&mut self) {
        self.ordering = None;
    }

    pub(super) fn ordering_bytes(&self) -> u64 {
        self.ordering.as_ref().map_or(0, |it| it.index.memory_bytes() + it.claimed.allocation_size() as u64)
    }

    /// It may name an uncommitted message.
    pub(crate) fn next_by_key(&self, taker: Taker) -> Option<Next> {
        let Some(ordering) = self.ordering.as_deref() else {
            return self.peek().map(|(index, _)| Next::Examine(index));
        };
        let mut unexamined: Option<Rank> = None;
        for (priority, lane) in self.lanes_by_priority() {
            let Some((key, _)) = lane.entries.next_after(ordering.examined(priority).0) else { continue };
            // It may be handed out, and occupy any key.
            if key <= lane.cursor
                && !(is_broken(Variant::DeliverBeforeScan) && ordering.index.next_for(taker).is_some())
            {
                return Some(Next::Examine(Index(key)));
            }
            unexamined.get_or_insert(Rank::new(priority, Index(key)));
        }
        let deliverable: Option<Rank> = ordering.index.next_for(taker);
        let is_first = |rank: &Rank| deliverable.is_none_or(|other| *rank < other);
        match unexamined.filter(|rank| is_first(rank) && !ordering.is_full() && !self.key_scan_lacks_memory()) {
            Some(rank) => Some(Next::Examine(rank.index())),
            None => deliverable.map(|rank| Next::Deliver(rank.index())),
        }
    }

    /// The messages that are likely to be needed after this one, which is first.
    pub(crate) fn upcoming_by_key(&self, next: Next, taker: Taker) -> impl Iterator<Item = Index> {
        let (Next::Deliver(first) | Next::Examine(first)) = next;
        let is_scan: bool = next == Next::Examine(first);
        let in_lane = is_scan.then(|| self.lane_of(first).entries.iter_after(first.0).map(|(key, _)| Index(key)));
        let index = self.ordering.as_deref().filter(|_| !is_scan).map(|it| &it.index);
        let heads = index.into_iter().flat_map(move |it| it.heads_of(taker).chain(it.heads_of(Taker::ANY)));
        std::iter::once(first).chain(in_lane.into_iter().flatten()).chain(heads.map(Rank::index))
    }

    /// Adds the message that [`Next::Examine`] has named.
    pub(crate) fn examine(&mut self, index: Index, message: &Message) {
        let Some((rules, entry)) = self.rules.ordering.as_deref().zip(self.entry(index)) else { return };
        let (key, bytes, is_ready) = (rules.key_of(message), entry.memory_bytes(), self.is_ready(index));
        let is_overtaken: bool = is_broken(Variant::OvertakeDeferred) && self.is_waiting(index);
        let rank: Rank = Rank::new(self.priority_of(index), index);
        let Some(ordering) = self.ordering.as_deref_mut() else { return };
        let priority: usize = rank.priority().into();
        ordering.examined.resize(ordering.examined.len().max(priority + 1), Index(0));
        ordering.examined[priority] = index;
        ordering.index.add(rank, bytes, key.as_deref().filter(|_| !is_overtaken));
        if !is_ready {
            ordering.index.take(index, ordering.claimed.remove(&index));
        }
    }

    /// The message is, or is about to be, with this consumer. `None` blocks its key for all.
    pub(crate) fn note_holder(&mut self, index: Index, taker: Option<Taker>) {
        let Some(ordering) = self.ordering.as_deref_mut() else { return };
        if !ordering.index.take(index, taker) {
            ordering.claimed.remove(&index);
            ordering.claimed.extend(taker.map(|taker| (index, taker)));
        }
    }

    /// The record whose commit frees the next key.
    pub(crate) fn awaited_by_keys(&self) -> Option<Index> {
        self.ordering.as_ref()?.index.awaited()
    }

    /// Returns the work that it has done.
    pub(crate) fn free_keys(&mut self, committed: Index) -> usize {
        self.ordering.as_mut().map_or(0, |it| it.index.free_up_to(committed))
    }

    /// Whether a commit may let a message be delivered that waits for its key.
    pub(crate) fn has_successors(&self) -> bool {
        self.ordering.as_ref().is_some_and(|it| it.index.heads_of(Taker::NOBODY).next().is_some())
    }

    /// Chooses the owners again if the consumers have changed. Returns the work that it has done.
    pub(crate) fn follow_consumers(&mut self, version: u64, candidates: impl FnOnce() -> Vec<(Taker, u64)>) -> usize {
        let has_owners: bool = self.rules.has_key_owners();
        let Some(ordering) = self.ordering.as_deref_mut().filter(|_| has_owners) else { return 0 };
        match ordering.owners_version.replace(version) == Some(version) {
            true => 0,
            false => ordering.index.set_owners(Owners::new(candidates())),
        }
    }

    /// Visits all blocked keys, and lists at most `count` of them, those with the most messages first.
    pub(crate) fn key_figures(&self, count: usize) -> Option<KeyFigures> {
        let is_serial: bool = self.rules.ordering.as_ref()?.mode == Mode::Serial;
        let mut blocked: Vec<_> = self.ordering.iter().flat_map(|it| it.index.blocked_keys()).collect();
        let blocked_keys: u64 = blocked.len() as u64;
        blocked.sort_by_key(|key| std::cmp::Reverse(key.messages));
        blocked.truncate(count);
        Some(KeyFigures { is_serial, blocked_keys, blocked, is_scan_full: self.is_key_scan_full() })
    }

    fn is_key_scan_full(&self) -> bool {
        let has_stopped = |it: &Ordering| it.is_full() || self.key_scan_lacks_memory();
        self.ordering.as_deref().is_some_and(|it| has_stopped(it) && self.ready() > it.index.ready().0)
    }

    // ---- changes to the lanes

    #[inline]
    pub(super) fn note_key_taken(&mut self, index: Index) {
        if let Some(ordering) = self.ordering.as_deref_mut().filter(|it| it.index.is_ready(index)) {
            ordering.index.take(index, None);
        }
    }

    #[inline]
    pub(super) fn note_key_returned(&mut self, index: Index) {
        if let Some(ordering) = self.ordering.as_deref_mut() {
            ordering.claimed.remove(&index);
            ordering.index.make_ready(index);
        }
    }

    /// Call it before the message leaves its lane. One with a deadline would expire again if its removal were lost. Waiting for
    /// that commit would starve the consumers of a queue in which messages expire all the time.
    #[inline]
    pub(super) fn note_key_removed(&mut self, index: Index) {
        if self.ordering.as_deref_mut().is_some_and(|it| !it.index.remove(index)) {
            let may_return: bool = self.lane_of(index).entries.contains(index.0) && self.expires(index).is_none();
            self.ordering.iter_mut().for_each(|it| it.note_unknown_removed(index, may_return));
        }
    }

    /// Call it after each record that has removed messages. Returns whether its commit frees a key.
    #[inline]
    pub(crate) fn stamp_removals(&mut self, record: Index) -> bool {
        let Some(ordering) = self.ordering.as_deref_mut() else { return false };
        let (frees_key, has_lost_unknown) =
            (ordering.index.stamp(record), std::mem::take(&mut ordering.has_lost_unknown));
        if has_lost_unknown {
            self.deliver_after(record);
        }
        frees_key
    }

    pub(super) fn assert_ordering_consistent(&self) {
        let Some(ordering) = self.ordering.as_deref() else { return };
        let examined = self.lanes_by_priority().flat_map(|(priority, lane)| {
            let indexes = lane.entries.iter().map(|(key, _)| Index(key));
            indexes
                .take_while(move |index| *index <= ordering.examined(priority))
                .map(|index| (index, lane.is_ready(index)))
        });
        ordering.index.assert_consistent(examined);
        assert!(
            ordering.claimed.keys().all(|index| self.contains(*index) && !self.is_ready(*index)),
            "claimed messages"
        );
    }
}

impl Ordering {
    fn examined(&self, priority: u8) -> Index {
        self.examined.get(usize::from(priority)).copied().unwrap_or_default()
    }

    fn is_full(&self) -> bool {
        let (messages, bytes): (usize, u64) = self.index.ready();
        messages >= MAX_SCANNED_MESSAGES
            || bytes >= MAX_SCANNED_BYTES
            || messages > 0 && is_broken(Variant::StopAtBlockedKey)
    }

    pub(super) fn note_purged(&mut self, index: Index) {
        if !self.index.remove(index) {
            self.note_unknown_removed(index, true);
        }
    }

    fn note_unknown_removed(&mut self, index: Index, may_return: bool) {
        self.has_lost_unknown |= self.claimed.remove(&index).is_some() || may_return;
    }
}
