//! Gathers the acknowledgements and requeues of one step, so that each queue gets one record. Until that is written, a settled
//! message still counts as unacknowledged.

use std::collections::BTreeMap;

use understudy_record::{DeathReason as Reason, Index, QueueId};

use crate::balance::Departure;
use crate::primary::connections::deliveries::Settlement;
use crate::primary::features::dead_letters::DeadLetters;
use crate::primary::records::Settling;
use crate::queue::Queue;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct Settlements(BTreeMap<QueueId, Settling>);

/// What becomes of a settled message under its queue's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Dequeued(Departure),
    Requeued,
    DeadLettered(Reason),
}

impl Fate {
    pub(crate) fn of(queue: &Queue, index: Index, settlement: Settlement) -> Self {
        let dies = |reason| match queue.rules.dead_letter {
            Some(_) => Self::DeadLettered(reason),
            None => Self::Dequeued(Departure::Dropped(reason)),
        };
        let is_reached = |limit| queue.entry(index).is_some_and(|entry| entry.delivery_count >= limit);
        match settlement {
            Settlement::Dequeue => Self::Dequeued(Departure::Acknowledged),
            Settlement::Reject => dies(Reason::Rejected),
            Settlement::Requeue(reason) if reason.counts() && queue.rules.delivery_limit.is_some_and(is_reached) => {
                dies(Reason::DeliveryLimit)
            }
            Settlement::Requeue(_) => Self::Requeued,
        }
    }
}

impl Settlements {
    /// Ignores a message whose queue has been deleted.
    pub(crate) fn note(
        &mut self,
        id: QueueId,
        index: Index,
        settlement: Settlement,
        state: &State,
        dead_letters: &mut DeadLetters,
    ) {
        match state.queue(id).map(|queue| Fate::of(queue, index, settlement)) {
            Some(Fate::DeadLettered(reason)) => dead_letters.add(id, index, reason),
            Some(Fate::Dequeued(departure)) => self.remove(id, index, departure),
            Some(Fate::Requeued) => self.requeue(id, index),
            None => {}
        }
    }

    pub(crate) fn remove(&mut self, queue: QueueId, index: Index, departure: Departure) {
        self.of(queue).removed.push((index, departure));
    }

    pub(crate) fn requeue(&mut self, queue: QueueId, index: Index) {
        self.of(queue).requeued.push(index);
    }

    fn of(&mut self, queue: QueueId) -> &mut Settling {
        self.0.entry(queue).or_insert_with(|| Settling { queue, removed: Vec::new(), requeued: Vec::new() })
    }

    pub(crate) fn dequeues(&self, queue: QueueId, index: Index) -> bool {
        self.0.get(&queue).is_some_and(|settled| settled.removed.iter().any(|(removed, _)| *removed == index))
    }

    pub(crate) fn take(&mut self, queue: QueueId) -> Option<Settling> {
        self.0.remove(&queue)
    }

    /// Takes the settlements of the oldest queue.
    pub(crate) fn pop_first(&mut self) -> Option<Settling> {
        self.0.pop_first().map(|(_, settled)| settled)
    }

    pub(crate) fn messages(&self) -> usize {
        self.0.values().map(|settled| settled.removed.len() + settled.requeued.len()).sum()
    }
}
