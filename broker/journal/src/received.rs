//! The locations of a snapshot's messages, until the first checkpoint writes them as a [table](crate::locations).
//!
//! They come on top of the replicated state, which may fill its allowance. They are therefore kept in the table's encoding, and
//! once for each message however many queues hold it.

use std::collections::BTreeSet;

use understudy_record::Index;

use crate::locations::{Location, decode, encode_rows};
use crate::segment::SegmentId;

/// A lookup decodes one page.
const PAGE_LOCATIONS: usize = 128;

/// New locations are sorted in once there are this many, and this many for each page. A merge may rewrite every page, so the
/// second bound keeps the total work linear.
const MIN_UNSORTED: usize = 1 << 15;
const UNSORTED_PER_PAGE: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct Received {
    /// Each with its first index, ascending.
    pages: Vec<(Index, Box<[u8]>)>,
    unsorted: Vec<Location>,
    /// Those with any copy of a message. All are of one generation.
    segments: BTreeSet<SegmentId>,
}

impl Received {
    pub(crate) fn add(&mut self, location: Location) {
        self.segments.insert(location.id);
        // No record has the index 0, which a page cannot hold.
        self.unsorted.extend((location.index > Index(0)).then_some(location));
        if self.unsorted.len() >= MIN_UNSORTED.max(UNSORTED_PER_PAGE * self.pages.len()) {
            self.sort();
        }
    }

    pub(crate) fn is_sorted(&self) -> bool {
        self.unsorted.is_empty()
    }

    /// Call it before reading. A message's first copy serves all its queues.
    pub(crate) fn sort(&mut self) {
        let mut unsorted: Vec<Location> = std::mem::take(&mut self.unsorted);
        unsorted.sort_unstable();
        let (mut rest, mut old) = (&unsorted[..], std::mem::take(&mut self.pages).into_iter().peekable());
        while let Some((first, rows)) = old.next() {
            let count: usize = rest.iter().take_while(|it| old.peek().is_none_or(|(next, _)| it.index < *next)).count();
            match rest.split_off(..count).unwrap_or_default() {
                [] => self.pages.push((first, rows)),
                added => self.append([&self.read(&rows), added].concat()),
            }
        }
        self.append(rest.to_vec());
    }

    pub(crate) fn find(&self, index: Index) -> Option<Location> {
        let (_, rows) = self.pages[..self.pages.partition_point(|(first, _)| *first <= index)].last()?;
        self.read(rows).into_iter().find(|location| location.index == index)
    }

    /// The lowest and the highest index.
    pub(crate) fn range(&self) -> Option<(Index, Index)> {
        Some((self.pages.first()?.0, self.read(&self.pages.last()?.1).last()?.index))
    }

    /// In index order.
    pub(crate) fn pages(&self) -> impl Iterator<Item = Vec<Location>> {
        self.pages.iter().map(|(_, rows)| self.read(rows))
    }

    pub(crate) fn segments(&self) -> &BTreeSet<SegmentId> {
        &self.segments
    }

    /// Adds pages of equal size, so that a split leaves none nearly empty.
    fn append(&mut self, mut locations: Vec<Location>) {
        locations.sort();
        locations.dedup_by_key(|location| location.index);
        let count: usize = locations.len().max(1);
        let pages = locations.chunks(count.div_ceil(count.div_ceil(PAGE_LOCATIONS)));
        self.pages.extend(pages.map(|page| (page[0].index, encode_rows(page).into())));
    }

    fn read(&self, rows: &[u8]) -> Vec<Location> {
        decode(rows, self.segments.first().map_or(0, |id| id.generation)).expect("rows that were encoded in memory")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn interleaved_and_shared_queues_take_under_ten_bytes_for_each_message() {
        let (mut received, mut expected) = (Received::default(), BTreeMap::new());
        let queues = [2, 0, 1, 0].into_iter().flat_map(|queue| (1..=30_000).rev().map(move |at| 4 * at + queue));
        for (place, index) in (0..).zip(queues.map(Index)) {
            let location =
                Location { index, id: SegmentId::log(3, place / 50_000), offset: u64::from(place) * 90, len: 90 };
            received.add(location);
            expected.entry(index).or_insert(location);
        }
        received.sort();
        assert!(received.pages().flatten().eq(expected.values().copied()));
        for index in (0..120_100).step_by(37).map(Index) {
            assert_eq!(received.find(index), expected.get(&index).copied());
        }
        assert_eq!(received.range(), Some((Index(4), Index(120_002))));
        assert!(
            received.pages.iter().map(|page| size_of_val(page) + page.1.len()).sum::<usize>() < 10 * expected.len()
        );
    }
}
