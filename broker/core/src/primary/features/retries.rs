//! Schedules the retries of retained dead letters (see [`crate::queue::retained`]) on the primary. A retry adds a batch
//! to [`DeadLetters`] again, and writes no record unless a letter is forwarded or dropped.
//!
//! Once a second a queue tries its oldest letter. While letters are forwarded, larger batches follow at once. If the
//! oldest stays, one batch of the others is tried too, in rotation, because they may have other targets or be smaller.
//!
//! The letters that wait for one full queue are also retried as a group, oldest first, so that they do not depend on the
//! rotation when other targets stay full. The groups are not replicated: a new primary's first rotation rebuilds them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_record::{Index, QueueId};

use crate::bounds::{DEAD_LETTER_RETRY_INTERVAL, LOAD_BYTES, MAX_DEAD_LETTERS_PER_STEP};
use crate::primary::features::dead_letters::DeadLetters;
use crate::primary::features::router::Obstacle;
use crate::queue::Queue;
use crate::state::State;

/// How soon the outcome of a batch is checked. Its messages have to be read from the log first.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The next batch has this many letters for each one that the last batch forwarded.
const BATCH_GROWTH: usize = 8;

/// Batches that are checked in one step. After a change of primary, all are due at the same moment.
const MAX_BATCHES_PER_STEP: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// One entry for each queue in `queues`, and one with the target for each of its groups.
    due: BTreeSet<(Duration, QueueId, Option<QueueId>)>,
    queues: BTreeMap<QueueId, Retry>,
}

#[derive(Debug, Default)]
struct Retry {
    /// The letters being tried, oldest first. Empty during the pause between rounds.
    batch: Vec<Index>,
    /// The batch comes from the rotation and not from the oldest letters.
    rotating: bool,
    /// The index at which the rotation continues.
    rotate_from: Index,
    /// How many letters of the batch were in a group when it began.
    grouped: usize,
    /// The full queue that each letter last waited for.
    targets: BTreeMap<Index, QueueId>,
    groups: BTreeMap<QueueId, Group>,
}

/// The letters that wait for one full queue.
#[derive(Debug, Default)]
struct Group {
    letters: BTreeSet<Index>,
    /// As [`Retry::batch`].
    batch: Vec<Index>,
}

impl Retries {
    /// For a new primary, on which all retries are due at once.
    pub(crate) fn new(state: &State) -> Self {
        let mut retries = Self::default();
        let retaining = state.queues().values().filter(|queue| !queue.retained.is_empty());
        retaining.for_each(|queue| retries.schedule(queue.id, [], Duration::ZERO));
        retries
    }

    /// Notes why letters stay in their queue. Retries that are already scheduled keep their time.
    pub(crate) fn schedule(&mut self, id: QueueId, blocked: impl IntoIterator<Item = (Index, Obstacle)>, at: Duration) {
        let retry = self.queues.entry(id).or_insert_with(|| {
            self.due.insert((at, id, None));
            Retry::default()
        });
        for (index, obstacle) in blocked {
            retry.ungroup(index);
            let Obstacle::TargetFull(target) = obstacle else { continue };
            retry.targets.insert(index, target);
            let group = retry.groups.entry(target).or_insert_with(|| {
                self.due.insert((at, id, Some(target)));
                Group::default()
            });
            group.letters.insert(index);
        }
    }

    /// The number of letters that wait for this full queue. Visits every queue that retains any.
    pub(crate) fn waiting_for(&self, target: QueueId) -> usize {
        self.queues.values().filter_map(|retry| retry.groups.get(&target)).map(|group| group.letters.len()).sum()
    }

    /// These letters have been forwarded or dropped.
    pub(crate) fn forget(&mut self, id: QueueId, gone: impl IntoIterator<Item = Index>) {
        if let Some(retry) = self.queues.get_mut(&id) {
            gone.into_iter().for_each(|index| retry.ungroup(index));
        }
    }

    /// Starts the batches that are due. Returns whether more are due.
    pub(crate) fn start_due(&mut self, state: &State, dead_letters: &mut DeadLetters, now: Duration) -> bool {
        let mut letters = 0;
        for _ in 0..MAX_BATCHES_PER_STEP {
            let Some((_, id, target)) = self.due.first().copied().filter(|(due, ..)| *due <= now) else { return false };
            self.due.pop_first();
            letters += self.start_batch(id, target, state, dead_letters, now);
            if letters >= MAX_DEAD_LETTERS_PER_STEP {
                break;
            }
        }
        true
    }

    /// Returns the size of the batch.
    fn start_batch(
        &mut self,
        id: QueueId,
        target: Option<QueueId>,
        state: &State,
        dead_letters: &mut DeadLetters,
        now: Duration,
    ) -> usize {
        let Some(retry) = self.queues.get_mut(&id) else { return 0 };
        let queue = state.queue(id).filter(|queue| !queue.retained.is_empty());
        // The source of the move still forwards these letters.
        if queue.is_some_and(|queue| state.vhost(queue.vhost).is_staged()) {
            self.due.insert((now + DEAD_LETTER_RETRY_INTERVAL, id, target));
            return 0;
        }
        let is_running = |batch: &[Index]| batch.last().is_some_and(|last| dead_letters.is_pending(id, *last));
        let group = target.and_then(|target| retry.groups.get_mut(&target)).filter(|it| !it.letters.is_empty());
        let (queue, batch) = match (queue, target, group) {
            (Some(queue), Some(_), Some(group)) => (queue, (!is_running(&group.batch)).then(|| group.advance())),
            (Some(queue), None, _) => (queue, (!is_running(&retry.batch)).then(|| retry.advance(queue))),
            (_, Some(target), _) => {
                retry.groups.remove(&target);
                return 0;
            }
            // The groups have entries in `due`, so they are removed first.
            (None, None, _) => {
                if retry.groups.is_empty() {
                    self.queues.remove(&id);
                } else {
                    self.due.insert((now + DEAD_LETTER_RETRY_INTERVAL, id, None));
                }
                return 0;
            }
        };
        let pause = if batch.is_some_and(<[_]>::is_empty) { DEAD_LETTER_RETRY_INTERVAL } else { CHECK_INTERVAL };
        self.due.insert((now + pause, id, target));
        let letters = batch.into_iter().flatten().filter_map(|index| Some((*index, queue.retained.reason(*index)?)));
        letters.map(|(index, reason)| dead_letters.add(id, index, reason)).count()
    }

    pub(crate) fn assert_consistent(&self, state: &State) {
        let entries: usize = self.queues.values().map(|retry| 1 + retry.groups.len()).sum();
        assert_eq!(self.due.len(), entries, "scheduled retries");
        for queue in state.queues().values().filter(|queue| !queue.retained.is_empty()) {
            let retry = self.queues.get(&queue.id);
            assert!(retry.is_some(), "no retry is scheduled for queue {}", queue.id);
            for index in retry.into_iter().flat_map(|retry| retry.groups.values()).flat_map(|group| &group.letters) {
                assert!(queue.retained.reason(*index).is_some(), "letter {index} of queue {} is gone", queue.id);
            }
        }
    }
}

impl Retry {
    fn ungroup(&mut self, index: Index) {
        if let Some(group) = self.targets.remove(&index).and_then(|target| self.groups.get_mut(&target)) {
            group.letters.remove(&index);
        }
    }

    /// Chooses the next batch by the outcome of the last one. An empty batch begins a pause.
    fn advance(&mut self, queue: &Queue) -> &[Index] {
        let forwarded = self.batch.iter().filter(|index| !queue.contains(**index)).count();
        let oldest = |count: usize| queue.retained.range(..).take(count).map(|(index, _)| index).collect();
        if self.batch.is_empty() {
            (self.batch, self.rotating) = (oldest(1), false);
        } else if !self.rotating && forwarded > 0 {
            self.batch = oldest(next_batch_size(forwarded));
        } else if forwarded > 0 || !self.rotating || self.count_grouped() > self.grouped {
            self.rotate(queue);
        } else {
            self.batch = Vec::new();
        }
        self.grouped = self.count_grouped();
        &self.batch
    }

    fn count_grouped(&self) -> usize {
        self.batch.iter().filter(|index| self.targets.contains_key(index)).count()
    }

    /// Takes about [`LOAD_BYTES`], so that a blocked queue reads little from disk.
    fn rotate(&mut self, queue: &Queue) {
        if queue.retained.range(self.rotate_from..).next().is_none() {
            self.rotate_from = Index(0);
        }
        (self.batch, self.rotating) = (Vec::new(), true);
        let mut bytes = 0;
        for (index, entry) in queue.retained.range(self.rotate_from..).take(MAX_DEAD_LETTERS_PER_STEP) {
            self.batch.push(index);
            self.rotate_from = index.next();
            bytes += u64::from(entry.memory_bytes());
            if bytes >= LOAD_BYTES {
                break;
            }
        }
    }
}

impl Group {
    /// As [`Retry::advance`], without a rotation.
    fn advance(&mut self) -> &[Index] {
        let left = self.batch.iter().filter(|index| !self.letters.contains(index)).count();
        let count = if self.batch.is_empty() { 1 } else { next_batch_size(left) };
        self.batch = self.letters.iter().take(count).copied().collect();
        &self.batch
    }
}

fn next_batch_size(forwarded: usize) -> usize {
    (forwarded * BATCH_GROWTH).min(MAX_DEAD_LETTERS_PER_STEP)
}
