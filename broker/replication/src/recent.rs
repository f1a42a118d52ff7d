//! The newest records, kept in memory for backups that keep pace. A backup that is further behind reads the journal.

use std::collections::VecDeque;

use understudy_record::{Frame, Index};

/// The size above which durable, committed records are dropped. It covers a backup's short pause; after a longer one,
/// the page cache still has the journal. A large message passes through without being held as a whole.
const MAX_DURABLE_BYTES: usize = 8 << 20;

/// The same for records that every stream has been sent. Memory that is freed early is still in the CPU's cache when it
/// is reused.
const MAX_SENT_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Recent {
    frames: VecDeque<Frame>,
    bytes: usize,
    /// The index of the first frame held, or of the next record if there is none.
    first: Index,
}

impl Recent {
    pub(crate) fn starting_at(next: Index) -> Self {
        Self { first: next, ..Self::default() }
    }

    /// The index of the next record to be appended.
    pub(crate) fn next(&self) -> Index {
        Index(self.first.0 + self.frames.len() as u64)
    }

    pub(crate) fn push(&mut self, frame: &Frame) {
        assert_eq!(frame.position.index, self.next(), "records enter in order");
        self.bytes += frame.len();
        self.frames.push_back(frame.clone());
    }

    /// Drops the oldest records above the size limit, but none after `settled`, the last locally durable and committed
    /// one. Later records cannot be read from the journal yet, or their sizes are needed when they are committed.
    /// `unsent` is the first record that a connected backup or any observer may still need.
    pub(crate) fn trim(&mut self, settled: Index, unsent: Index) {
        while self.first <= settled && self.bytes > if self.first < unsent { MAX_SENT_BYTES } else { MAX_DURABLE_BYTES }
        {
            let Some(frame) = self.frames.pop_front() else { break };
            self.bytes -= frame.len();
            self.first = self.first.next();
        }
    }

    pub(crate) fn holds(&self, index: Index) -> bool {
        index >= self.first
    }

    /// The frames in `from..end`: about `max_bytes`, and at least one if any exists. Requires [`Self::holds`].
    pub(crate) fn from(&self, from: Index, end: Index, max_bytes: usize) -> Vec<Frame> {
        let skip = usize::try_from(from.0.saturating_sub(self.first.0)).unwrap_or(usize::MAX);
        let mut room = max_bytes;
        let fits = |frame: &&Frame| {
            let fits = room > 0 && frame.position.index < end;
            room = room.saturating_sub(frame.len());
            fits
        };
        let frames = self.frames.range(skip.min(self.frames.len())..);
        let count = frames.clone().take_while(fits).count(); // so that the result is allocated once
        frames.take(count).cloned().collect()
    }

    /// The size of the held records after `from`, up to and including `to`.
    pub(crate) fn bytes_between(&self, from: Index, to: Index) -> usize {
        let place = |index: Index| usize::try_from(index.next().0.saturating_sub(self.first.0)).unwrap_or(usize::MAX);
        let end = place(to).min(self.frames.len());
        self.frames.range(place(from).min(end)..end).map(Frame::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use understudy_record::{Epoch, Position, Record};

    use super::*;

    #[test]
    fn records_stay_while_they_are_unsettled_and_for_a_while_if_they_are_unsent() {
        // 200 frames of just over 64 KiB, of which 3 fit the smaller limit and 127 the larger.
        let record = Record::Part { body: Bytes::from(vec![0; 64 << 10]).into() };
        let mut full = Recent::starting_at(Index(1));
        for index in (1..=200).map(Index) {
            full.push(&Frame::record(Position::new(Epoch(1), index), Index(0), &record, &mut BytesMut::new()));
        }
        for (settled, unsent, first) in [(200, 201, 198), (200, 150, 150), (200, 1, 74), (20, 201, 21), (20, 1, 21)] {
            let mut recent = full.clone();
            recent.trim(Index(settled), Index(unsent));
            assert_eq!(recent.first, Index(first), "settled {settled}, unsent {unsent}");
        }
    }
}
