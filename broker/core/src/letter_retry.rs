//! Schedules the retries of retained dead letters (see `retained`) on the primary. A retry hands a batch to `dead_letter`
//! again, and writes no record unless a letter is forwarded or dropped.
//!
//! Once a second a queue tries its oldest letter. While letters are forwarded, larger batches follow at once. If the oldest
//! stays, one batch of the others is tried too, in rotation, because they may have other targets or be smaller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_record::{Index, QueueId, Record};

use crate::core::Core;
use crate::dead_letter::Reason;
use crate::effect::Outputs;
use crate::letter_routing::Obstacle;
use crate::queue::Queue;
use crate::{DEAD_LETTER_RETRY_INTERVAL, LOAD_BYTES, MAX_DEAD_LETTERS_PER_STEP};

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
    /// Where the rotation continues.
    rotate_from: Index,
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

impl Core {
    /// Keeps dead letters that cannot be forwarded now. They are no longer pending in `dead_letter`.
    pub(crate) fn retain_letters(&mut self, id: QueueId, blocked: Vec<(Index, Reason, Obstacle)>, out: &mut Outputs) {
        let (Some(queue), Some((.., obstacle))) = (self.state.queues.get(&id), blocked.last().copied()) else { return };
        let new = blocked.into_iter().filter(|(index, ..)| queue.retained.reason(*index).is_none());
        let messages: Vec<_> = new.map(|(index, reason, _)| (index, reason)).collect();
        if !messages.is_empty() {
            self.write(Record::Retain { queue: id, messages }, out);
        }
        if !self.retries.queues.contains_key(&id) {
            self.retries.due.insert((self.time.steady + DEAD_LETTER_RETRY_INTERVAL, id));
        }
        self.retries.queues.entry(id).or_default();
        let Some(queue) = self.state.queues.get_mut(&id) else { return };
        if !std::mem::replace(&mut queue.session.has_retained_letters, true) {
            let warning = match obstacle {
                Obstacle::NoRoute => {
                    "dead letters have no route and stay in this queue; create the dead-letter exchange and bind a queue to it"
                }
                Obstacle::TargetFull => "dead letters stay in this queue until their target queue has room",
            };
            self.warn_of_queue(id, warning);
        }
    }

    /// For a new primary.
    pub(crate) fn schedule_all_retries(&mut self) {
        for queue in self.state.queues.values().filter(|queue| !queue.retained.is_empty()) {
            self.retries.due.insert((Duration::ZERO, queue.id));
            self.retries.queues.insert(queue.id, Retry::default());
        }
    }

    /// Starts the batches that are due. `true` if more are due.
    pub(crate) fn retry_letters(&mut self) -> bool {
        let (now, mut letters) = (self.time.steady, 0);
        for _ in 0..MAX_QUEUES_PER_STEP {
            let Some((_, id)) = self.retries.due.first().copied().filter(|(due, _)| *due <= now) else { return false };
            self.retries.due.pop_first();
            letters += self.retry_queue(id);
            if letters >= MAX_DEAD_LETTERS_PER_STEP {
                break;
            }
        }
        true
    }

    /// Returns the size of the batch that it started.
    fn retry_queue(&mut self, id: QueueId) -> usize {
        let queue = self.state.queues.get(&id).filter(|queue| !queue.retained.is_empty());
        let (Some(queue), Some(retry)) = (queue, self.retries.queues.get_mut(&id)) else {
            self.retries.queues.remove(&id);
            return 0;
        };
        let mut letters = Vec::new();
        if retry.batch.last().is_none_or(|last| !queue.is_condemned(*last)) {
            retry.advance(queue);
            letters.extend(retry.batch.iter().filter_map(|index| Some((*index, queue.retained.reason(*index)?))));
        }
        let pause = if retry.batch.is_empty() { DEAD_LETTER_RETRY_INTERVAL } else { CHECK_INTERVAL };
        self.retries.due.insert((self.time.steady + pause, id));
        letters.iter().for_each(|(index, reason)| self.condemn(id, *index, *reason));
        letters.len()
    }

    pub(crate) fn assert_retries_consistent(&self) {
        assert_eq!(self.retries.due.len(), self.retries.queues.len(), "queues with a scheduled retry");
        for queue in self.state.queues.values().filter(|queue| !queue.retained.is_empty()) {
            assert!(self.retries.queues.contains_key(&queue.id), "no retry is scheduled for queue {}", queue.id);
        }
    }
}
