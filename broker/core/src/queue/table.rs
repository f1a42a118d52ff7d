//! All queues by ID, with the totals of their messages and memory.
//!
//! The next [`Queues::recount`] recounts each queue that was borrowed mutably, so idle queues cost nothing and code
//! that changes a queue need not maintain the totals. A mutable borrow also copies the queue for scans that have not
//! read it yet.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use understudy_record::{QueueId, VhostId};

use crate::queue::Queue;
use crate::queue::footprint::Footprint;
use crate::queue::image::{QueueImage, SnapshotScope};
use crate::queue::lane::Lane;
use crate::queue::scan::{ScanHandle, Scans};

#[derive(Debug, Default)]
pub(crate) struct Queues {
    /// Boxed, so that growing the table moves pointers only.
    by_id: HashMap<QueueId, Box<Slot>>,
    /// Queues borrowed mutably since they were last counted, including deleted ones.
    changed: Vec<QueueId>,
    /// The sum of the slots' counts.
    counted: Depth,
    /// The sums of the slots' footprints, for each virtual host that has a queue.
    footprints: HashMap<VhostId, Footprint>,
    /// The queues whose deduplication keys outlive their messages.
    with_cache: BTreeSet<QueueId>,
    /// The queues of delayed-message exchanges.
    internal: BTreeSet<QueueId>,
    scans: Scans,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Depth {
    /// Excludes delayed messages and streams.
    pub(crate) ready: usize,
    pub(crate) unacked: usize,
    pub(crate) retained: usize,
    /// The messages that the backups have.
    pub(crate) replicated: usize,
    /// See [`Lane::returned_bytes`].
    pub(crate) returned_bytes: u64,
}

#[derive(Debug)]
struct Slot {
    is_changed: bool,
    counted: Depth,
    footprint: Footprint,
    queue: Queue,
}

impl Depth {
    fn of(queue: &Queue) -> Self {
        let replicated = queue.replicated_len();
        let ready = if queue.is_internal() || queue.is_stream() { 0 } else { queue.ready() };
        let returned_bytes: u64 = queue.lanes().map(Lane::returned_bytes).sum();
        Self { ready, unacked: queue.unacked(), retained: queue.retained.len(), replicated, returned_bytes }
    }

    fn replacing(self, old: Self, new: Self) -> Self {
        Self {
            ready: self.ready - old.ready + new.ready,
            unacked: self.unacked - old.unacked + new.unacked,
            retained: self.retained - old.retained + new.retained,
            replicated: self.replicated - old.replicated + new.replicated,
            returned_bytes: self.returned_bytes - old.returned_bytes + new.returned_bytes,
        }
    }
}

impl Slot {
    fn change(&mut self, changed: &mut Vec<QueueId>, scans: &mut Scans) -> &mut Queue {
        if !scans.is_empty() {
            scans.preserve(&self.queue);
        }
        if !std::mem::replace(&mut self.is_changed, true) {
            changed.push(self.queue.id);
        }
        &mut self.queue
    }
}

impl Queues {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn contains_key(&self, id: &QueueId) -> bool {
        self.by_id.contains_key(id)
    }

    pub(crate) fn get(&self, id: &QueueId) -> Option<&Queue> {
        self.by_id.get(id).map(|slot| &slot.queue)
    }

    pub(crate) fn get_mut(&mut self, id: &QueueId) -> Option<&mut Queue> {
        self.by_id.get_mut(id).map(|slot| slot.change(&mut self.changed, &mut self.scans))
    }

    /// In no particular order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Queue> {
        self.by_id.values().map(|slot| &slot.queue)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Queue> {
        self.by_id.values_mut().map(|slot| slot.change(&mut self.changed, &mut self.scans))
    }

    pub(crate) fn oldest_first(&self) -> impl Iterator<Item = &Queue> {
        let mut queues: Vec<_> = self.by_id.iter().map(|(id, slot)| (*id, &slot.queue)).collect();
        queues.sort_unstable_by_key(|(id, _)| *id);
        queues.into_iter().map(|(_, queue)| queue)
    }

    /// Oldest first, so that records do not depend on a hash table's order.
    pub(crate) fn ids(&self) -> Vec<QueueId> {
        let mut ids: Vec<_> = self.by_id.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Oldest first.
    pub(crate) fn internal_ids(&self) -> impl Iterator<Item = QueueId> {
        self.internal.iter().copied()
    }

    /// The queues whose oldest cached key has expired at `now_ms`, oldest first.
    pub(crate) fn with_expired_keys(&self, now_ms: u64) -> impl Iterator<Item = QueueId> {
        let keys = |id: &QueueId| self.get(id)?.keys.as_deref();
        self.with_cache.iter().copied().filter(move |id| keys(id).is_some_and(|it| it.first_expired(now_ms).is_some()))
    }

    pub(crate) fn begin_scan(&mut self, scope: SnapshotScope) -> ScanHandle {
        self.scans.begin(self.ids(), scope)
    }

    /// Returns up to `count` more queues, as they were when the scan began, and whether they were the last.
    pub(crate) fn scan(&mut self, handle: &ScanHandle, count: usize) -> (Vec<QueueImage>, bool) {
        self.scans.read(handle, count, |id| self.by_id.get(&id).map(|slot| &slot.queue))
    }

    /// The queue's ID must be new.
    pub(crate) fn insert(&mut self, queue: Queue) {
        let counted = Depth::of(&queue);
        self.counted = self.counted.replacing(Depth::default(), counted);
        let footprint = Footprint::of(&queue);
        self.footprints.entry(queue.vhost).or_default().replace(Footprint::default(), footprint);
        if queue.keys.as_ref().is_some_and(|keys| keys.outlive_messages()) {
            self.with_cache.insert(queue.id);
        }
        self.internal.extend(queue.is_internal().then_some(queue.id));
        self.by_id.insert(queue.id, Box::new(Slot { is_changed: false, counted, footprint, queue }));
    }

    pub(crate) fn remove(&mut self, id: &QueueId) -> Option<Queue> {
        let slot = self.by_id.remove(id)?;
        self.with_cache.remove(id);
        self.internal.remove(id);
        self.scans.preserve(&slot.queue);
        self.counted = self.counted.replacing(slot.counted, Depth::default());
        let total = self.footprints.entry(slot.queue.vhost).or_default();
        total.replace(slot.footprint, Footprint::default());
        if total.fixed == 0 {
            self.footprints.remove(&slot.queue.vhost);
        }
        if self.changed.len() > 2 * self.by_id.len() {
            self.recount();
        }
        Some(slot.queue)
    }

    /// The totals over all queues. Visits only those changed since the last [`Self::recount`].
    pub(crate) fn depth(&self) -> Depth {
        let changed = self.changed.iter().filter_map(|id| self.by_id.get(id));
        changed.fold(self.counted, |total, slot| total.replacing(slot.counted, Depth::of(&slot.queue)))
    }

    /// As of the last [`Self::recount`].
    pub(crate) fn footprint(&self, vhost: VhostId) -> Footprint {
        self.footprints.get(&vhost).copied().unwrap_or_default()
    }

    pub(crate) fn recount(&mut self) {
        self.recount_with(|_| {});
    }

    /// Passes the virtual host of each changed queue to `note`.
    pub(crate) fn recount_with(&mut self, mut note: impl FnMut(VhostId)) {
        for id in self.changed.drain(..) {
            let Some(slot) = self.by_id.get_mut(&id) else { continue };
            // The weight of a queue covers the spare capacity of its lowest lane only.
            slot.queue.upper_lanes.iter_mut().for_each(Lane::shrink_if_empty);
            let depth = Depth::of(&slot.queue);
            self.counted = self.counted.replacing(std::mem::replace(&mut slot.counted, depth), depth);
            let old = std::mem::replace(&mut slot.footprint, Footprint::of(&slot.queue));
            self.footprints.entry(slot.queue.vhost).or_default().replace(old, slot.footprint);
            slot.is_changed = false;
            note(slot.queue.vhost);
        }
    }

    pub(crate) fn assert_consistent(&self) {
        let sum = self.values().fold(Depth::default(), |sum, queue| sum.replacing(Depth::default(), Depth::of(queue)));
        assert_eq!(self.depth(), sum, "messages in all queues");
        let mut footprints: HashMap<VhostId, Footprint> = HashMap::new();
        for slot in self.by_id.values() {
            let footprint = if slot.is_changed { slot.footprint } else { Footprint::of(&slot.queue) };
            footprints.entry(slot.queue.vhost).or_default().replace(Footprint::default(), footprint);
        }
        assert_eq!(self.footprints, footprints, "memory of all queues");
        self.values().for_each(Queue::assert_consistent);
    }
}
