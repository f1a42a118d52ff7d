//! Locates the messages that are not records of the log: those in kept segments, and those in the snapshot of a full
//! resync. Queues refer to a message only by its index, so moving a message changes no queue.

use std::sync::Arc;

use understudy_record::Index;

use crate::checkpoint::Entry;
use crate::locations::{Location, LocationTable};
use crate::reader::Segment;
use crate::received::Received;
use crate::segment::SegmentId;

/// A segment that holds the messages of a range before the log's start: a compacted segment or a former log segment.
#[derive(Clone, Debug)]
pub(crate) struct KeptSegment {
    pub(crate) id: SegmentId,
    /// Every live message in `first..=last` is in this segment, and no other message is looked up in it.
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) len: u64,
    /// The estimated size of its messages when compaction wrote it. Otherwise, and after a restart, `len`.
    pub(crate) weight: u64,
    /// The sparse index, as in [`Segment`]. Empty until a lookup needs it.
    pub(crate) sparse_index: Vec<(Index, u64)>,
}

impl KeptSegment {
    /// Turns a log segment into a kept segment for the records `first..=last`.
    pub(crate) fn of_log(segment: &Segment, first: Index, last: Index) -> Self {
        let Segment { id, len, ref sparse_index, .. } = *segment;
        Self { id, first, last, len, weight: len, sparse_index: sparse_index.clone() }
    }

    pub(crate) fn entry(&self) -> Entry {
        Entry { id: self.id, first: self.first, last: self.last, len: self.len }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StoreMap {
    /// The ranges ascend and do not overlap.
    pub(crate) kept: Vec<KeptSegment>,
    /// The segments that `table` refers to, except those in `kept` or in the log.
    pub(crate) snapshot: Vec<Entry>,
    pub(crate) table: Option<Arc<LocationTable>>,
    /// The location of each message in the log's snapshot, until the first checkpoint.
    base: Arc<Received>,
}

impl StoreMap {
    pub(crate) fn new(kept: Vec<KeptSegment>, snapshot: Vec<Entry>, table: Option<Arc<LocationTable>>) -> Self {
        Self { kept, snapshot, table, ..Self::default() }
    }

    /// All segments outside the log.
    pub(crate) fn ids(&self) -> impl Iterator<Item = SegmentId> + Clone + '_ {
        self.kept.iter().map(|kept| kept.id).chain(self.snapshot.iter().map(|entry| entry.id))
    }

    /// Whether the ranges ascend without overlap, and the table ends before them and before the log.
    pub(crate) fn is_ordered(&self, first_record: Index) -> bool {
        let first: Index = self.kept.first().map_or(first_record, |kept| kept.first);
        self.table.as_ref().is_none_or(|table| table.last() < first)
            && self.kept.is_sorted_by(|one, next| one.last < next.first)
            && self.kept.iter().all(|kept| kept.first <= kept.last)
    }

    pub(crate) fn kept_with(&self, index: Index) -> Option<&KeptSegment> {
        let after = self.kept.partition_point(|kept| kept.first <= index);
        after.checked_sub(1).map(|at| &self.kept[at]).filter(|kept| index <= kept.last)
    }

    /// Records the location of a snapshot piece that holds a message.
    pub(crate) fn note_base_message(&mut self, location: Location) {
        Arc::make_mut(&mut self.base).add(location);
    }

    pub(crate) fn base_message(&mut self, index: Index) -> Option<(SegmentId, u64)> {
        self.base().find(index).map(|found| (found.id, found.offset))
    }

    /// The snapshot's messages, sorted by index.
    pub(crate) fn base(&mut self) -> &Arc<Received> {
        if !self.base.is_sorted() {
            Arc::make_mut(&mut self.base).sort();
        }
        &self.base
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(sequence: u32, first: u64, last: u64) -> KeptSegment {
        let id = SegmentId::kept(1, sequence);
        KeptSegment { id, first: Index(first), last: Index(last), len: 0, weight: 0, sparse_index: Vec::new() }
    }

    #[test]
    fn a_message_is_in_the_one_segment_whose_range_has_it() {
        let map = StoreMap::new(vec![kept(4, 1, 10), kept(2, 11, 11), kept(3, 20, 30)], Vec::new(), None);
        let found = |map: &StoreMap, index| map.kept_with(Index(index)).map(|kept| kept.id.sequence);
        let cases =
            [(0, None), (1, Some(4)), (10, Some(4)), (11, Some(2)), (12, None), (19, None), (20, Some(3)), (31, None)];
        for (index, expected) in cases {
            assert_eq!(found(&map, index), expected, "message {index}");
        }
    }

    #[test]
    fn messages_of_a_base_are_found_whatever_order_they_came_in() {
        let mut map = StoreMap::default();
        let id = SegmentId::log(2, 0);
        for (index, offset) in [(9, 100), (7, 200), (8, 300), (7, 400)] {
            map.note_base_message(Location { index: Index(index), id, offset, len: 100 });
        }
        assert_eq!(map.base_message(Index(7)), Some((id, 200)));
        assert_eq!(map.base_message(Index(8)), Some((id, 300)));
        assert_eq!(map.base_message(Index(6)), None);
        map.note_base_message(Location { index: Index(6), id, offset: 500, len: 100 });
        assert_eq!(map.base_message(Index(6)), Some((id, 500)));
    }
}
