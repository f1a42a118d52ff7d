//! Evicts messages when memory is over budget, starting with those that will be needed last. Unacknowledged messages go
//! first, then each queue's tail, from the end toward the head. Heads are evicted only when all queues are down to
//! their heads, and those of queues without consumers go first.
//!
//! Queues take turns, and only those with resident messages are visited. The caller gives the budget and the index up
//! to which the log has the messages; later ones cannot be evicted. `primary::features::loads` reads evicted messages
//! back.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use understudy_record::{Index, QueueId};

use crate::bounds::{EVICTIONS_PER_TURN, MAX_EVICTIONS_PER_STEP};
use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::queue::lane::Lane;
use crate::queue::residency::{Level, Listed, ReadAheadDepth};
use crate::queue::table::Queues;
use crate::queue::tally::Tally;

const LEVELS: [Level; 3] = [Level::Body, Level::Head, Level::ConsumedHead];

/// Queues with resident messages. A queue that no longer has any may stay listed until its next turn.
#[derive(Debug, Default)]
pub(crate) struct Evictable {
    levels: [BTreeSet<QueueId>; 3],
    unwritten: BTreeSet<(Index, QueueId)>,
    /// The queue that had the last turn.
    last: Option<QueueId>,
}

impl Evictable {
    fn insert(&mut self, queue: &mut Queue, listed: Listed) {
        self.remove(queue);
        match listed {
            Listed::No => {}
            Listed::At(level) => _ = self.levels[level as usize].insert(queue.id),
            Listed::Unwritten(index) => _ = self.unwritten.insert((index, queue.id)),
        }
        queue.listed = listed;
    }

    pub(crate) fn remove(&mut self, queue: &mut Queue) {
        match std::mem::replace(&mut queue.listed, Listed::No) {
            Listed::No => {}
            Listed::At(level) => _ = self.levels[level as usize].remove(&queue.id),
            Listed::Unwritten(index) => _ = self.unwritten.remove(&(index, queue.id)),
        }
    }

    /// Called when a queue gains resident messages, or its resident messages become less urgent.
    pub(crate) fn note(&mut self, queue: &mut Queue) {
        match queue.listed {
            Listed::At(Level::Body) | Listed::Unwritten(_) => {}
            _ if queue.resident() == 0 => {}
            _ => self.insert(queue, Listed::At(Level::Body)),
        }
    }

    pub(crate) fn assert_consistent<'a>(&self, queues: impl Iterator<Item = &'a Queue>) {
        let mut listed = 0;
        for queue in queues {
            let found = match queue.listed {
                Listed::No => continue,
                Listed::At(level) => self.levels[level as usize].contains(&queue.id),
                Listed::Unwritten(index) => self.unwritten.contains(&(index, queue.id)),
            };
            assert!(found, "queue {} is {:?}, and is not there", queue.id, queue.listed);
            listed += 1;
        }
        let total = self.levels.iter().map(BTreeSet::len).sum::<usize>() + self.unwritten.len();
        assert_eq!(listed, total, "queues with something in memory");
    }

    fn next_in_turn(&self, level: Level) -> Option<QueueId> {
        let queues = &self.levels[level as usize];
        let after = self.last.and_then(|last| queues.range((Excluded(last), Unbounded)).next());
        after.or_else(|| queues.first()).copied()
    }
}

/// One queue's turn.
struct Sweep<'a> {
    tally: &'a mut Tally,
    /// Messages above this index are not in the log yet.
    stored: u64,
    budget: u64,
    /// The number of messages that may still be visited.
    work: usize,
}

impl Sweep<'_> {
    /// Whether the turn has work left and memory is still over budget.
    fn continues(&self) -> bool {
        self.work > 0 && self.tally.resident_bytes() > self.budget
    }

    /// Returns `true` if the message was resident.
    fn evict_message(&mut self, key: u64, entry: &mut Entry) -> bool {
        let freed = entry.evict_message();
        if freed {
            self.tally.evict_message(Index(key), entry.memory_bytes());
        }
        freed
    }
}

impl Evictable {
    /// Does one step's share of eviction. Returns whether more could be evicted at once.
    pub(crate) fn evict(
        &mut self,
        queues: &mut Queues,
        tally: &mut Tally,
        stored: Index,
        budget: u64,
        has_consumers: impl Fn(QueueId) -> bool,
    ) -> bool {
        if tally.resident_bytes() <= budget {
            return false;
        }
        while let Some((_, queue)) = self.unwritten.first().filter(|(index, _)| *index <= stored).copied() {
            let Some(queue) = queues.get_mut(&queue) else { break };
            self.insert(queue, Listed::At(Level::Body));
        }
        let mut work = MAX_EVICTIONS_PER_STEP;
        for level in LEVELS {
            while work > 0 && tally.resident_bytes() > budget {
                let Some(id) = self.next_in_turn(level) else { break };
                self.last = Some(id);
                let Some(queue) = queues.get_mut(&id) else { break };
                let share = EVICTIONS_PER_TURN.min(work);
                let mut sweep = Sweep { tally, stored: stored.0, budget, work: share };
                let next = queue.evict(level, has_consumers(id), &mut sweep);
                // Visiting a queue with nothing to evict also counts as work.
                work -= (share - sweep.work).max(1);
                if let Some(listed) = next {
                    self.insert(queue, listed);
                }
            }
        }
        work == 0 && tally.resident_bytes() > budget
    }
}

impl Queue {
    /// Returns the queue's new listing once this level is exhausted, or `None` if there may be more to evict.
    fn evict(&mut self, level: Level, consumed: bool, sweep: &mut Sweep<'_>) -> Option<Listed> {
        let reach = self.reach;
        // Evict the lowest priority first, because it is delivered last.
        let done = match level {
            Level::Body => self.lanes_mut().rev().all(|lane| lane.evict_body(reach, sweep)),
            Level::Head if consumed => true,
            Level::Head | Level::ConsumedHead => {
                let next = self.peek().filter(|_| consumed).map(|(index, _)| index.0);
                let before = self.resident();
                let done = self.lanes_mut().rev().all(|lane| lane.evict_head(next, sweep));
                if self.resident() < before {
                    self.reach.fall_back();
                }
                done
            }
        };
        if !done {
            return None;
        }
        Some(match level {
            _ if self.resident() == 0 => Listed::No,
            Level::Body => Listed::At(Level::Head),
            Level::Head if consumed => Listed::At(Level::ConsumedHead),
            Level::Head | Level::ConsumedHead => {
                let unwritten = self.lanes_mut().filter_map(|lane| lane.first_resident_above(sweep.stored)).min();
                unwritten.map_or(Listed::No, Listed::Unwritten)
            }
        })
    }
}

impl Lane {
    /// Evicts everything but the head. Returns `false` if there may be more to evict.
    fn evict_body(&mut self, reach: ReadAheadDepth, sweep: &mut Sweep<'_>) -> bool {
        let passed = if self.sees_enough_ahead(reach) { 0 } else { self.look_ahead(reach, Index(u64::MAX), None) };
        sweep.work = sweep.work.saturating_sub(passed);
        self.evict_handed_out(sweep)
            && self.evict_down(u64::MAX, self.ahead.to.max(self.cursor), None, sweep)
            && self.evict_down(self.cursor, self.returned_ahead.to, None, sweep)
    }

    /// Evicts everything but `next`. Returns `false` if there may be more to evict.
    fn evict_head(&mut self, next: Option<u64>, sweep: &mut Sweep<'_>) -> bool {
        self.forget_ahead();
        self.evict_down(u64::MAX, 0, next, sweep)
    }

    /// Evicts unacknowledged messages. Returns `false` if there may be more of them.
    fn evict_handed_out(&mut self, sweep: &mut Sweep<'_>) -> bool {
        let limit = self.cursor.min(sweep.stored);
        while let Some((start, end)) = self.runs.up_from(self.handed_out_from) {
            let (from, to) = (start.max(self.handed_out_from), end.min(limit));
            if from > to {
                break;
            }
            // The ranges between requeued messages, which end up with no resident message.
            let (mut freed, mut stretch) = (Vec::new(), (from, from));
            let mut end = to + 1;
            for (key, entry) in self.entries.range_mut(from, to) {
                if !sweep.continues() {
                    end = key;
                    break;
                }
                sweep.work -= 1;
                if !self.returned.is_empty() && self.returned.contains(&key) {
                    freed.push((stretch.0, key));
                    stretch.0 = key + 1;
                } else if sweep.evict_message(key, entry) {
                    self.resident -= 1;
                }
            }
            stretch.1 = end;
            freed.push(stretch);
            freed.into_iter().filter(|(from, end)| from < end).for_each(|(from, end)| self.runs.remove(from, end - 1));
            self.handed_out_from = end;
            if end <= to {
                return false;
            }
        }
        true
    }

    /// Evicts the messages from `from` down to just above `floor`, except `spared`. Returns `false` if there may be
    /// more.
    fn evict_down(&mut self, from: u64, floor: u64, spared: Option<u64>, sweep: &mut Sweep<'_>) -> bool {
        let mut from = from.min(sweep.stored);
        while let Some((start, end)) = self.runs.down_from(from).filter(|_| from > floor) {
            let (lowest, to) = (start.max(floor + 1), end.min(from));
            if lowest > to {
                break;
            }
            let mut down_to = lowest;
            for (key, entry) in self.entries.range_mut(lowest, to).rev() {
                if !sweep.continues() {
                    down_to = key + 1;
                    break;
                }
                sweep.work -= 1;
                if Some(key) != spared && sweep.evict_message(key, entry) {
                    self.resident -= 1;
                }
            }
            self.runs.remove(down_to, to);
            if let Some(spared) = spared.filter(|spared| (down_to..=to).contains(spared)) {
                self.runs.add(spared, spared);
            }
            if down_to > lowest {
                return false;
            }
            from = lowest - 1;
        }
        true
    }

    fn first_resident_above(&mut self, stored: u64) -> Option<Index> {
        let mut from = stored.saturating_add(1);
        while let Some((start, end)) = self.runs.up_from(from) {
            let mut run = self.entries.range_mut(start.max(from), end);
            if let Some((key, _)) = run.find(|(_, entry)| entry.is_resident()) {
                return Some(Index(key));
            }
            from = end.checked_add(1)?;
        }
        None
    }

    pub(crate) fn assert_memory_consistent(&self) {
        let resident = || self.entries.iter().filter(|(_, entry)| entry.is_resident());
        assert_eq!(self.resident, resident().count(), "messages in memory");
        for (key, _) in resident() {
            let found = self.runs.down_from(key).is_some_and(|(_, end)| key <= end);
            assert!(found, "message {key} is in memory where none should be");
            let handed_out = !self.is_ready(Index(key));
            assert!(!handed_out || key >= self.handed_out_from, "message {key} was overlooked");
        }
    }
}
