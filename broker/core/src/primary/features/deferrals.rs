//! When the primary has to look at each queue's deferred messages.

use std::collections::BTreeMap;

use understudy_record::{Index, QueueId};

use crate::collections::timers::Timers;
use crate::queue::Queue;

#[derive(Debug, Default)]
pub(crate) struct Deferrals {
    /// In Unix milliseconds. Never later than the queue's next retry.
    timers: Timers<QueueId, u64>,
    /// The queues that are held until their inherited deferrals are in effect, each with the last message examined.
    inherited: BTreeMap<QueueId, Index>,
}

impl Deferrals {
    /// Call it when messages have begun or ceased to wait.
    pub(crate) fn watch(&mut self, queue: &Queue) {
        self.timers.set(queue.id, queue.next_retry().map(|(due_ms, _)| due_ms));
    }

    pub(crate) fn pop_due(&mut self, wall_ms: u64) -> Option<QueueId> {
        self.timers.pop_due(wall_ms)
    }

    pub(crate) fn have_work(&self, wall_ms: u64) -> bool {
        self.timers.is_due(wall_ms) || self.hold_any()
    }

    pub(crate) fn hold_any(&self) -> bool {
        !self.inherited.is_empty()
    }

    pub(crate) fn hold(&self, id: QueueId) -> bool {
        self.inherited.contains_key(&id)
    }

    pub(crate) fn inherit_after(&mut self, id: QueueId, examined: Index) {
        self.inherited.insert(id, examined);
    }

    pub(crate) fn pop_inherited(&mut self) -> Option<(QueueId, Index)> {
        self.inherited.pop_first()
    }

    pub(crate) fn queue_ids(&self) -> impl Iterator<Item = &QueueId> {
        self.timers.keys().chain(self.inherited.keys())
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.timers.set(id, None);
        self.inherited.remove(&id);
    }

    pub(crate) fn assert_watches(&self, queue: &Queue) {
        let is_in_time = |(due_ms, _): (u64, Index)| self.timers.get(queue.id).is_some_and(|at| at <= due_ms);
        assert!(
            queue.next_retry().is_none_or(is_in_time),
            "no check is scheduled for the retries of queue {}",
            queue.id
        );
    }
}
