//! How far a selector or a browser has examined a queue's ready messages. None of this is replicated.

use std::collections::{BTreeSet, VecDeque};

use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use crate::queue::Queue;
use crate::queue::lane::Lane;

/// Requeues that a queue or a position remembers. A position that misses one starts again at the head.
const MAX_RETURNS: usize = 4096;

/// Messages that one call of [`Queue::pass_over`] visits.
const PASSED_PER_SLICE: usize = 1024;

/// A queue's latest requeues.
#[derive(Debug, Default)]
pub(super) struct Returns {
    total: usize,
    latest: VecDeque<Index>,
}

#[derive(Debug, Default)]
pub(crate) struct Position {
    /// By priority: the last message examined.
    examined: Vec<Index>,
    /// Messages behind that point which have become ready since, with their priorities.
    returned: BTreeSet<(u8, Index)>,
    seen_returns: usize,
    /// Higher priorities are not examined any more.
    ceiling: Option<u8>,
}

impl Position {
    /// The messages to examine up to an index, with their priorities, in the order of delivery.
    pub(crate) fn upcoming(&self, queue: &Queue, up_to: Index) -> impl Iterator<Item = (u8, Index)> {
        let lanes = queue.lanes_by_priority().filter(|(priority, _)| self.ceiling.is_none_or(|it| *priority <= it));
        lanes.flat_map(move |(priority, lane)| {
            let returned =
                self.returned.range((priority, Index(0))..=(priority, Index(u64::MAX))).map(|(_, index)| *index);
            let indexes = returned.chain(lane.ready_after(self.examined(priority).0));
            indexes.take_while(move |index| *index <= up_to).map(move |index| (priority, index))
        })
    }

    pub(crate) fn advance(&mut self, priority: u8, index: Index) {
        if !self.returned.remove(&(priority, index)) {
            self.examined.resize(self.examined.len().max(usize::from(priority) + 1), Index(0));
            self.examined[usize::from(priority)] = index;
        }
    }

    /// Also gives up the higher priorities, so that this message alone describes the position.
    pub(crate) fn advance_for_good(&mut self, priority: u8, index: Index) {
        self.advance(priority, index);
        self.ceiling = Some(priority);
    }

    pub(crate) fn has_missed_returns(&self, queue: &Queue) -> bool {
        queue.returns.as_ref().is_some_and(|returns| returns.total != self.seen_returns)
    }

    /// Adds the messages that were requeued since the last call, and returns how many it has visited. Another consumer may
    /// take them before they are examined.
    pub(crate) fn follow_returns(&mut self, queue: &Queue) -> usize {
        let Some(Returns { total, latest }) = queue.returns.as_deref() else { return 0 };
        let missed = total - std::mem::replace(&mut self.seen_returns, *total);
        if missed + self.returned.len() > MAX_RETURNS {
            *self = Self { seen_returns: *total, ..Self::default() };
            return 0;
        }
        for &index in latest.iter().rev().take(missed).filter(|_| !is_broken(Variant::SelectorIgnoresRequeues)) {
            let priority = queue.priority_of(index);
            self.returned.extend((index <= self.examined(priority)).then_some((priority, index)));
        }
        missed
    }

    fn examined(&self, priority: u8) -> Index {
        self.examined.get(usize::from(priority)).copied().unwrap_or_default()
    }
}

impl Queue {
    /// [`Position::follow_returns`] needs this.
    pub(crate) fn remember_returns(&mut self) {
        self.returns.get_or_insert_default();
    }

    pub(super) fn note_returned(&mut self, index: Index) {
        self.note_key_returned(index);
        if let Some(Returns { total, latest }) = self.returns.as_deref_mut() {
            latest.drain(..usize::from(latest.len() == MAX_RETURNS));
            latest.push_back(index);
            *total += 1;
        }
    }

    /// Whether the ready message can be handed out without [`Self::pass_over`].
    pub(crate) fn is_within_reach(&self, index: Index) -> bool {
        let lane = self.lane_of(index);
        lane.entries.next_after(lane.cursor).is_none_or(|(next, _)| index.0 <= next)
    }

    /// Moves the cursor towards a ready message, so that it can be handed out of order. It stays ready, like those before it.
    /// Returns the number of messages passed, and whether the cursor has reached it.
    pub(crate) fn pass_over(&mut self, index: Index) -> (usize, bool) {
        let lane = self.lane_of_mut(index);
        if lane.cursor < index.0 {
            lane.forget_ahead();
        }
        (lane.pass_over(index, PASSED_PER_SLICE), lane.cursor >= index.0)
    }
}

impl Lane {
    fn ready_after(&self, after: u64) -> impl Iterator<Item = Index> {
        let above = self.entries.iter_after(after.max(self.cursor)).map(|(key, _)| key);
        self.returned.range(after.saturating_add(1)..).copied().chain(above).map(Index)
    }
}
