//! Stores how far named consumers have acknowledged a stream. A stored offset never passes a delivery that is unsettled or
//! was requeued.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;
use understudy_record::stream::{StoredOffset, StreamChange, StreamRecord};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{QueueId, Record, ShortStr};

use crate::effect::Outputs;
use crate::primary::connections::origin::ConsumerId;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct StoredOffsets {
    /// The latest consumer of each name. After a cancel, its acknowledgements count until another one subscribes.
    owners: HashMap<QueueId, HashMap<ShortStr, ConsumerId>>,
    trackers: HashMap<ConsumerId, Tracker>,
    unwritten: BTreeMap<QueueId, BTreeMap<ShortStr, Option<StoredOffset>>>,
}

#[derive(Debug)]
struct Tracker {
    name: ShortStr,
    stored: StoredOffset,
    /// The next offset to examine.
    position: u64,
    unsettled: BTreeSet<u64>,
}

impl StoredOffsets {
    pub(crate) fn owner(&self, id: QueueId, name: &ShortStr) -> Option<ConsumerId> {
        self.owners.get(&id)?.get(name).copied()
    }

    pub(crate) fn has_unsettled(&self, consumer: ConsumerId) -> bool {
        self.trackers.get(&consumer).is_some_and(|tracker| !tracker.unsettled.is_empty())
    }

    /// The consumer continues at the offset `position`.
    pub(crate) fn track(
        &mut self,
        id: QueueId,
        name: ShortStr,
        consumer: ConsumerId,
        stored: StoredOffset,
        position: u64,
    ) {
        self.delete(id, name.clone());
        self.unwritten.entry(id).or_default().insert(name.clone(), Some(stored));
        self.owners.entry(id).or_default().insert(name.clone(), consumer);
        self.trackers.insert(consumer, Tracker { name, stored, position, unsettled: BTreeSet::new() });
    }

    pub(crate) fn delete(&mut self, id: QueueId, name: ShortStr) {
        self.owners
            .get_mut(&id)
            .and_then(|owners| owners.remove(&name))
            .into_iter()
            .for_each(|it| self.forget_consumer(it));
        self.unwritten.entry(id).or_default().insert(name, None);
    }

    /// Returns whether the consumer stores its offset.
    pub(crate) fn note_delivered(&mut self, consumer: ConsumerId, offset: u64) -> bool {
        self.trackers.get_mut(&consumer).map(|tracker| tracker.unsettled.insert(offset)).is_some()
    }

    /// The generation of the consumer's stored offset, or 0.
    pub(crate) fn generation(&self, consumer: ConsumerId) -> u32 {
        self.trackers.get(&consumer).map_or(0, |tracker| tracker.stored.generation)
    }

    /// The consumer has received or skipped everything up to this offset.
    pub(crate) fn note_examined(&mut self, id: QueueId, consumer: ConsumerId, offset: u64) {
        self.update(id, consumer, |tracker| tracker.position = offset + 1);
    }

    pub(crate) fn note_settled(&mut self, id: QueueId, consumer: ConsumerId, offset: u64, is_requeued: bool) {
        self.update(id, consumer, |Tracker { stored, unsettled, .. }| {
            unsettled.remove(&offset);
            if is_requeued {
                stored.limit = stored.limit.min(offset);
            }
        });
    }

    /// Whether the consumer still has its name, and no other one has acknowledged this offset under it.
    pub(crate) fn can_store(&self, consumer: ConsumerId, offset: u64) -> bool {
        self.trackers.get(&consumer).is_some_and(|tracker| tracker.stored.next <= offset)
    }

    #[inline]
    pub(crate) fn write(&mut self, state: &mut State, out: &mut Outputs) {
        while let Some((id, change)) = self.pop_change() {
            state.write(Record::Stream(StreamRecord::new(id, change)), out);
        }
    }

    /// Takes the unwritten offsets of one stream.
    #[inline]
    pub(crate) fn pop_change(&mut self) -> Option<(QueueId, StreamChange)> {
        self.unwritten.pop_first().map(|(id, offsets)| (id, StreamChange::Offsets(offsets.into_iter().collect())))
    }

    /// Its deliveries can no longer be settled.
    pub(crate) fn forget_consumer(&mut self, consumer: ConsumerId) {
        self.trackers.remove(&consumer);
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.owners.remove(&id).into_iter().flatten().for_each(|(_, consumer)| self.forget_consumer(consumer));
        self.unwritten.remove(&id);
    }

    fn update(&mut self, id: QueueId, consumer: ConsumerId, change: impl FnOnce(&mut Tracker)) {
        let Some(tracker) = self.trackers.get_mut(&consumer) else { return };
        let before = tracker.stored;
        change(tracker);
        let Tracker { name, stored, position, unsettled } = tracker;
        let oldest = unsettled.first().filter(|_| !is_broken(Variant::StoreDeliveredOffset));
        // A resumed session repeats acknowledgements that may be in the log.
        stored.next = stored.next.max(*oldest.unwrap_or(position)).min(stored.limit);
        if *stored != before {
            self.unwritten.entry(id).or_default().insert(name.clone(), Some(*stored));
        }
    }
}
