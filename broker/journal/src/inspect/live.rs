//! Counts the live messages that a checkpoint refers to, and assigns each to the segment that must hold it.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringTreemap;
use understudy_record::{FRAME_HEADER_BYTES, HeldMessage, Index, PartRef};

use super::Live;
use crate::checkpoint::FindError;
use crate::locations::LocationTable;
use crate::segment::SegmentId;

/// The indexes that a segment covers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) first: Index,
    pub(super) last: Index,
    /// The segment's position in the list of segments.
    pub(super) segment: usize,
}

/// Live messages, counted by segment.
#[derive(Debug)]
pub(super) struct Census {
    /// Takes a few bits per message if the indexes are dense.
    set: RoaringTreemap,
    /// Sorted by `first`. If several ranges begin at the same index, the last one covers it.
    ranges: Vec<Range>,
    by_segment: Vec<Live>,
    /// The last index in the location table, or 0.
    table_last: Index,
    /// The offsets of the live messages that the location table places in each segment.
    offsets: BTreeMap<SegmentId, RoaringTreemap>,
    /// The segments without a range. Any live record in them has been copied elsewhere.
    table_only: BTreeSet<SegmentId>,
    pub(super) messages: u64,
    pub(super) message_bytes: u64,
    pub(super) held: u64,
    /// Messages that are neither in a range nor in the location table.
    pub(super) unlocated: u64,
    /// The total size of each large message's parts, in bytes.
    in_parts: BTreeMap<Index, u64>,
}

impl Census {
    pub(super) fn new(mut ranges: Vec<Range>, segments: usize) -> Self {
        ranges.sort_by_key(|range| (range.first, range.segment));
        Self {
            set: RoaringTreemap::new(),
            ranges,
            by_segment: vec![Live::default(); segments],
            table_last: Index(0),
            offsets: BTreeMap::new(),
            table_only: BTreeSet::new(),
            messages: 0,
            message_bytes: 0,
            held: 0,
            unlocated: 0,
            in_parts: BTreeMap::new(),
        }
    }

    pub(super) fn count(&mut self, message: &HeldMessage) {
        self.held += 1;
        if !self.set.insert(message.index.0) {
            return;
        }
        self.messages += 1;
        self.message_bytes += u64::from(message.bytes);
        // The parts of a large message are counted in their own segments.
        let elsewhere = self.in_parts.get(&message.index).copied().unwrap_or(0);
        self.add_to_segment(message.index, u64::from(message.bytes).saturating_sub(elsewhere));
    }

    /// Counts the parts of `message`, or unclaimed parts if it is 0. Parts count only in the per-segment figures.
    pub(super) fn count_parts(&mut self, message: Index, parts: &[PartRef]) {
        self.in_parts.insert(message, parts.iter().map(|part| u64::from(part.bytes)).sum());
        for part in parts {
            if self.set.insert(part.index.0) {
                self.add_to_segment(part.index, part.bytes.into());
            }
        }
    }

    /// Adds a message or part to the segment that covers `index`.
    fn add_to_segment(&mut self, index: Index, bytes: u64) {
        let after = self.ranges.partition_point(|range| range.first <= index);
        let range = after.checked_sub(1).map(|at| self.ranges[at]).filter(|range| index <= range.last);
        match range.and_then(|range| self.by_segment.get_mut(range.segment)) {
            Some(live) => {
                live.messages += 1;
                live.bytes += bytes + FRAME_HEADER_BYTES as u64;
            }
            None => self.unlocated += 1,
        }
    }

    /// Assigns the table's messages to their segments, once all messages are counted. `segments` has each segment's
    /// position in the list of segments.
    pub(super) fn locate(
        &mut self,
        table: &LocationTable,
        segments: &BTreeMap<SegmentId, usize>,
    ) -> Result<(), FindError> {
        self.table_last = table.last();
        let ranged: BTreeSet<usize> = self.ranges.iter().map(|range| range.segment).collect();
        self.table_only = segments.iter().filter(|(_, at)| !ranged.contains(at)).map(|(id, _)| *id).collect();
        for page in table.pages() {
            for location in page?.into_iter().filter(|location| self.set.contains(location.index.0)) {
                let Some(live) = segments.get(&location.id).and_then(|at| self.by_segment.get_mut(*at)) else {
                    continue;
                };
                live.messages += 1;
                live.bytes += u64::from(location.len);
                self.unlocated = self.unlocated.saturating_sub(1);
                self.offsets.entry(location.id).or_default().insert(location.offset);
            }
        }
        Ok(())
    }

    /// Whether the location table points at this copy of message `index`. `None` if ranges locate it instead.
    pub(super) fn is_listed(&self, index: Index, id: SegmentId, offset: u64) -> Option<bool> {
        (index <= self.table_last || self.table_only.contains(&id))
            .then(|| self.offsets.get(&id).is_some_and(|offsets| offsets.contains(offset)))
    }

    pub(super) fn contains(&self, index: Index) -> bool {
        self.set.contains(index.0)
    }

    pub(super) fn of_segment(&self, segment: usize) -> Live {
        self.by_segment.get(segment).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_once_in_the_segment_that_answers_for_it() {
        let range = |first, last, segment| Range { first: Index(first), last: Index(last), segment };
        // Segments 1 and 2 begin with the same record, because segment 1 holds only snapshot pieces.
        let mut census = Census::new(vec![range(100, u64::MAX, 2), range(1, 60, 0), range(100, 99, 1)], 3);
        for index in [60, 1, 60, 99, 61, 100, 1_000_000] {
            census.count(&HeldMessage { index: Index(index), bytes: 10, ..HeldMessage::default() });
        }
        assert_eq!((census.held, census.messages, census.message_bytes, census.unlocated), (7, 6, 60, 2));
        let live = |messages| Live { messages, bytes: messages * (10 + FRAME_HEADER_BYTES as u64) };
        assert_eq!([0, 1, 2].map(|segment| census.of_segment(segment)), [live(2), live(0), live(2)]);
        assert!(census.contains(Index(1_000_000)) && !census.contains(Index(999_999)));
    }

    #[test]
    fn a_part_lives_where_it_stands_and_its_message_weighs_there_what_is_left() {
        let range = |first, last, segment| Range { first: Index(first), last: Index(last), segment };
        let mut census = Census::new(vec![range(1, 60, 0), range(61, 100, 1)], 2);
        let part = |index, bytes| PartRef { index: Index(index), bytes };
        census.count_parts(Index(0), &[part(50, 7)]);
        for _ in 0..2 {
            census.count_parts(Index(70), &[part(59, 100), part(61, 100)]);
            census.count(&HeldMessage { index: Index(70), bytes: 210, ..HeldMessage::default() });
        }
        assert_eq!((census.held, census.messages, census.message_bytes, census.unlocated), (2, 1, 210, 0));
        let header = FRAME_HEADER_BYTES as u64;
        assert_eq!(census.of_segment(0), Live { messages: 2, bytes: 107 + 2 * header });
        assert_eq!(census.of_segment(1), Live { messages: 2, bytes: 110 + 2 * header });
    }
}
