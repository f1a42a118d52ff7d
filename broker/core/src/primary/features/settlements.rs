//! Gathers the acknowledgements and requeues of one step, so that each queue gets one record. Until that is written, a settled
//! message still counts as unacknowledged.

use std::collections::BTreeMap;

use understudy_record::{DeathReason as Reason, Deferral, Index, QueueId};

use crate::arguments::retry::MAX_DELAY_MS;
use crate::balance::Departure;
use crate::context::Context;
use crate::primary::connections::deliveries::Settlement;
use crate::primary::connections::requeue::RequeueReason;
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
    /// Requeued with a delay, or without counting as a failure.
    Deferred(Deferral),
    DeadLettered(Reason),
}

impl Fate {
    #[inline]
    pub(crate) fn of(queue: &Queue, index: Index, settlement: Settlement, cx: &Context) -> Self {
        match settlement {
            Settlement::Dequeue => Self::Dequeued(Departure::Acknowledged),
            Settlement::Reject => Self::death(queue, Reason::Rejected),
            Settlement::Requeue(reason) if reason.counts() || reason == RequeueReason::Declined => {
                Self::of_requeue(queue, index, reason, cx)
            }
            Settlement::Requeue(_) => Self::Requeued,
        }
    }

    /// Whether the message stays in its queue.
    pub(crate) fn is_requeue(self) -> bool {
        matches!(self, Self::Requeued | Self::Deferred(_))
    }

    fn death(queue: &Queue, reason: Reason) -> Self {
        match queue.rules.dead_letter {
            Some(_) => Self::DeadLettered(reason),
            None => Self::Dequeued(Departure::Dropped(reason)),
        }
    }

    fn of_requeue(queue: &Queue, index: Index, reason: RequeueReason, cx: &Context) -> Self {
        let Some(entry) = queue.entry(index) else { return Self::Requeued };
        let retry = queue.rules.retry.as_deref();
        // Every failure then leaves a deferral. Requeues without one precede the settings, and may be thousands from a loop.
        let defers_failures: bool = retry.is_some_and(|it| it.delays_failures());
        let earlier: u32 = queue.failures(index, if defers_failures { 0 } else { entry.delivery_count });
        let is_failure: bool = match reason {
            RequeueReason::Returned => !retry.is_some_and(|it| it.has_returns()),
            RequeueReason::TimedOut => false,
            reason => reason.counts(),
        };
        if is_failure && queue.rules.delivery_limit.is_some_and(|limit| earlier >= limit) {
            return Self::death(queue, Reason::DeliveryLimit);
        }
        let (failures, now_ms): (u32, u64) = (earlier.saturating_add(is_failure.into()), cx.time.wall_ms);
        let delay_ms: Option<u64> = match queue.requested_time(index) {
            Some(due_ms) => Some(due_ms.saturating_sub(now_ms).min(MAX_DELAY_MS)).filter(|ms| *ms > 0),
            None => retry.and_then(|it| it.delay_ms(is_failure, failures, (index, now_ms))),
        };
        // Once a message has a deferral, that has its number of failures.
        let logs_failures: bool = !is_failure || defers_failures || queue.deferral(index).is_some();
        match delay_ms {
            // The clock is rounded down, so one more millisecond keeps the retry from being early.
            Some(ms) => Self::Deferred(Deferral { message: index, due_ms: now_ms + ms + 1, failures }),
            None if reason.counts() && logs_failures => {
                Self::Deferred(Deferral { message: index, due_ms: 0, failures })
            }
            None => Self::Requeued,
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
        cx: &Context,
    ) {
        match state.queue(id).map(|queue| Fate::of(queue, index, settlement, cx)) {
            Some(Fate::DeadLettered(reason)) => dead_letters.add(id, index, reason),
            Some(Fate::Dequeued(departure)) => self.remove(id, index, departure),
            Some(Fate::Requeued) => self.requeue(id, index),
            Some(Fate::Deferred(deferral)) if settlement == Settlement::Requeue(RequeueReason::Declined) => {
                self.of(id).postponed.push(deferral)
            }
            Some(Fate::Deferred(deferral)) => self.defer(id, deferral),
            None => {}
        }
    }

    pub(crate) fn remove(&mut self, queue: QueueId, index: Index, departure: Departure) {
        self.of(queue).removed.push((index, departure));
    }

    pub(crate) fn requeue(&mut self, queue: QueueId, index: Index) {
        self.of(queue).requeued.push(index);
    }

    pub(crate) fn defer(&mut self, queue: QueueId, deferral: Deferral) {
        self.requeue(queue, deferral.message);
        self.of(queue).deferred.push(deferral);
    }

    fn of(&mut self, queue: QueueId) -> &mut Settling {
        self.0.entry(queue).or_insert_with(|| Settling::new(queue))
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
        self.0.values().map(|settled| settled.removed.len() + settled.requeued.len() + settled.postponed.len()).sum()
    }
}
