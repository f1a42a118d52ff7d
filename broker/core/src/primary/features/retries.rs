//! Schedules the retries of retained dead letters (see [`crate::queue::retained`]) on the primary. A retry adds a batch
//! to [`DeadLetters`] again, and writes no record unless a letter is forwarded or dropped.
//!
//! Once a second a queue tries its oldest letter. While letters are forwarded, larger batches follow at once. If the
//! oldest stays, one batch of the others is tried too, in rotation, because they may have other targets or be smaller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_record::{Index, QueueId};

use crate::bounds::{DEAD_LETTER_RETRY_INTERVAL, LOAD_BYTES, MAX_DEAD_LETTERS_PER_STEP};
use crate::primary::features::dead_letters::DeadLetters;
use crate::queue::Queue;
use crate::state::State;

/// How soon the outcome of a batch is checked. Its messages have to be read from the log first.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The next batch has this many letters for each one that the last batch forwarded.
const BATCH_GROWTH: usize = 8;

/// Queues that are checked in one step. After a change of primary, all are due at the same moment.
const MAX_QUEUES_PER_STEP: usize = 256;

/// Each queue with retained letters is in both collections once.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    due: BTreeSet<(Duration, QueueId)>,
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
}

impl Retries {
    /// For a new primary, on which all retries are due at once.
    pub(crate) fn new(state: &State) -> Self {
        let mut retries = Self::default();
        let retaining = state.queues().values().filter(|queue| !queue.retained.is_empty());
        retaining.for_each(|queue| retries.schedule(queue.id, Duration::ZERO));
        retries
    }

    /// Does nothing if the queue has a retry scheduled.
    pub(crate) fn schedule(&mut self, id: QueueId, at: Duration) {
        if !self.queues.contains_key(&id) {
            self.due.insert((at, id));
        }
        self.queues.entry(id).or_default();
    }

    /// Starts the batches that are due. Returns whether more are due.
    pub(crate) fn start_due(&mut self, state: &State, dead_letters: &mut DeadLetters, now: Duration) -> bool {
        let mut letters = 0;
        for _ in 0..MAX_QUEUES_PER_STEP {
            let Some((_, id)) = self.due.first().copied().filter(|(due, _)| *due <= now) else { return false };
            self.due.pop_first();
            letters += self.start_batch(id, state, dead_letters, now);
            if letters >= MAX_DEAD_LETTERS_PER_STEP {
                break;
            }
        }
        true
    }

    /// Returns the size of the batch.
    fn start_batch(&mut self, id: QueueId, state: &State, dead_letters: &mut DeadLetters, now: Duration) -> usize {
        let queue = state.queue(id).filter(|queue| !queue.retained.is_empty());
        let (Some(queue), Some(retry)) = (queue, self.queues.get_mut(&id)) else {
            self.queues.remove(&id);
            return 0;
        };
        let mut letters = Vec::new();
        if retry.batch.last().is_none_or(|last| !dead_letters.is_pending(id, *last)) {
            retry.advance(queue);
            letters.extend(retry.batch.iter().filter_map(|index| Some((*index, queue.retained.reason(*index)?))));
        }
        let pause = if retry.batch.is_empty() { DEAD_LETTER_RETRY_INTERVAL } else { CHECK_INTERVAL };
        self.due.insert((now + pause, id));
        letters.iter().for_each(|(index, reason)| dead_letters.add(id, *index, *reason));
        letters.len()
    }

    pub(crate) fn assert_consistent(&self, state: &State) {
        assert_eq!(self.due.len(), self.queues.len(), "queues with a scheduled retry");
        for queue in state.queues().values().filter(|queue| !queue.retained.is_empty()) {
            assert!(self.queues.contains_key(&queue.id), "no retry is scheduled for queue {}", queue.id);
        }
    }
}

impl Retry {
    /// Chooses the next batch by the outcome of the last one. An empty batch begins a pause.
    fn advance(&mut self, queue: &Queue) {
        let forwarded = self.batch.iter().filter(|index| !queue.contains(**index)).count();
        let oldest = |count: usize| queue.retained.range(..).take(count).map(|(index, _)| index).collect();
        if self.batch.is_empty() {
            (self.batch, self.rotating) = (oldest(1), false);
        } else if !self.rotating && forwarded > 0 {
            self.batch = oldest((forwarded * BATCH_GROWTH).min(MAX_DEAD_LETTERS_PER_STEP));
        } else if forwarded > 0 || !self.rotating {
            self.rotate(queue);
        } else {
            self.batch = Vec::new();
        }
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
