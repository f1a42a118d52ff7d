//! The readers that wait for a stored offset which another reader uses. `primary::flows::takeover` lets them take it over.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use understudy_record::{Index, QueueId, ShortStr};

use crate::context::Context;
use crate::primary::connections::origin::ConsumerId;

/// Many events can free an offset, so the lines are polled.
const CHECK_EVERY: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Successors {
    /// Oldest first, and never empty.
    lines: BTreeMap<(QueueId, ShortStr), VecDeque<ConsumerId>>,
    next_check: Duration,
    /// Each starts at its offset when the record is committed. In the order of those records.
    starting: VecDeque<(Index, ConsumerId, u64)>,
}

impl Successors {
    pub(crate) fn wait_for(&self, id: QueueId, name: &ShortStr) -> bool {
        self.lines.contains_key(&(id, name.clone()))
    }

    pub(crate) fn join(&mut self, id: QueueId, name: ShortStr, consumer: ConsumerId) {
        self.lines.entry((id, name)).or_default().push_back(consumer);
    }

    /// Empty unless a check is due. Forgets the readers that have left.
    pub(crate) fn due_lines(&mut self, exists: impl Fn(ConsumerId) -> bool, cx: &Context) -> Vec<(QueueId, ShortStr)> {
        if self.lines.is_empty() || cx.time.steady < self.next_check {
            return Vec::new();
        }
        self.next_check = cx.time.steady + CHECK_EVERY;
        self.lines.retain(|_, line| {
            line.retain(|consumer| exists(*consumer));
            !line.is_empty()
        });
        self.lines.keys().cloned().collect()
    }

    pub(crate) fn pop_first(&mut self, id: QueueId, name: &ShortStr) -> Option<ConsumerId> {
        let key: (QueueId, ShortStr) = (id, name.clone());
        let line: &mut VecDeque<ConsumerId> = self.lines.get_mut(&key)?;
        let first: Option<ConsumerId> = line.pop_front();
        if line.is_empty() {
            self.lines.remove(&key);
        }
        first
    }

    pub(crate) fn start_after(&mut self, record: Index, consumer: ConsumerId, offset: u64) {
        self.starting.push_back((record, consumer, offset));
    }

    pub(crate) fn pop_started(&mut self, committed: Index) -> Option<(ConsumerId, u64)> {
        self.starting.pop_front_if(|(record, ..)| *record <= committed).map(|(_, consumer, offset)| (consumer, offset))
    }
}
