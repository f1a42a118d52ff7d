//! The messages that two loads have failed to bring. Their readers wait, and the queue asks again at intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::{Index, QueueId};

const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Unreadable {
    /// `false` after the first failure.
    by_queue: BTreeMap<QueueId, BTreeMap<Index, bool>>,
    retry_at: Duration,
}

impl Unreadable {
    pub(crate) fn add(&mut self, id: QueueId, index: Index, now: Duration) {
        if self.by_queue.is_empty() {
            self.retry_at = now + RETRY;
        }
        self.by_queue.entry(id).or_default().entry(index).and_modify(|is_repeated| *is_repeated = true).or_default();
    }

    pub(crate) fn has(&self, id: QueueId, index: Index) -> bool {
        self.by_queue.get(&id).is_some_and(|indexes| indexes.get(&index) == Some(&true))
    }

    pub(crate) fn has_any(&self, id: QueueId) -> bool {
        self.by_queue.contains_key(&id)
    }

    /// A queue that may ask for its messages again.
    #[inline]
    pub(crate) fn pop_due(&mut self, now: Duration) -> Option<QueueId> {
        self.by_queue.first_entry().filter(|_| now >= self.retry_at).map(|first| first.remove_entry().0)
    }
}
