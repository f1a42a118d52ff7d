//! Removes the oldest blocks of streams. A block goes when all its messages are older than the age limit, or when the later
//! blocks reach the size limit without it.

use hashbrown::HashMap;
use understudy_record::stream::StreamBlock;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId};

use crate::balance::Departure;
use crate::bounds::MAX_EXPIRED_PER_STEP;
use crate::collections::timers::Timers;
use crate::context::Context;
use crate::effect::Outputs;
use crate::queue::Queue;
use crate::state::State;

/// The time between two checks of a stream, unless more is due than one step removes.
const INTERVAL_MS: u64 = 100;

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// In Unix milliseconds.
    checks: Timers<QueueId, u64>,
    overtaken: HashMap<QueueId, u64>,
}

impl Retention {
    /// The stream has grown, or its limits may have changed.
    pub(crate) fn watch(&mut self, queue: &Queue, cx: &Context) {
        let has_limit = queue.rules.stream.as_ref().is_some_and(|it| it.max_age_ms.or(it.max_bytes).is_some());
        let at = cx.time.wall_ms + INTERVAL_MS;
        if has_limit && self.checks.get(queue.id).is_none_or(|scheduled| at < scheduled) {
            self.checks.set(queue.id, Some(at));
        }
    }

    /// Does one step's share. Returns whether more is due.
    pub(crate) fn remove_due(&mut self, state: &mut State, cx: &Context, out: &mut Outputs) -> bool {
        let mut work = MAX_EXPIRED_PER_STEP;
        while work > 0
            && let Some(id) = self.checks.pop_due(cx.time.wall_ms)
        {
            let mut due = Vec::new();
            self.checks.set(id, state.queue(id).and_then(|queue| collect_due(queue, work, cx, &mut due)));
            work -= due.len().max(1);
            if !due.is_empty() {
                state.write_dequeue(id, due, Departure::Retention, out);
            }
        }
        self.checks.is_due(cx.time.wall_ms)
    }

    pub(crate) fn note_overtaken(&mut self, id: QueueId) {
        *self.overtaken.entry(id).or_default() += 1;
    }

    pub(crate) fn overtaken(&self, id: QueueId) -> u64 {
        self.overtaken.get(&id).copied().unwrap_or(0)
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.checks.set(id, None);
        self.overtaken.remove(&id);
    }
}

/// Collects up to `limit` blocks, and returns the time of the next check.
fn collect_due(queue: &Queue, limit: usize, cx: &Context, due: &mut Vec<Index>) -> Option<u64> {
    let (rules, now, mut bytes) = (queue.rules.stream.as_ref()?, cx.time.wall_ms, queue.bytes());
    for StreamBlock { index, time_ms, .. } in queue.stream()?.blocks_from(0) {
        let rest = bytes.saturating_sub(queue.entry(index).map_or(0, |entry| entry.bytes().into()));
        let counted = if is_broken(Variant::RetainTooLittle) { bytes } else { rest };
        let expires = rules.max_age_ms.map(|age| time_ms.saturating_add(age));
        if expires.is_none_or(|at| now <= at) && rules.max_bytes.is_none_or(|limit| counted < limit.max(1)) {
            return expires.map(|at| at.saturating_add(1).max(now + INTERVAL_MS));
        } else if index > cx.committed || queue.is_held() || cx.in_switchover {
            return Some(now + INTERVAL_MS);
        } else if due.len() == limit {
            return Some(now);
        }
        due.push(index);
        bytes = rest;
    }
    None
}
