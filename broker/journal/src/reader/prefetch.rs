//! Tells the disk what readers will need, where the kernel's own read-ahead would not find out.

use std::ops::Range;

use understudy_record::Index;

use super::{LogReader, ReadError, lock};
use crate::segment::{Cursor, SegmentId};

/// A reader that moves backwards has this many blocks requested, starting with its current one.
const BACKWARD_BLOCKS: usize = 4;
const BACKWARD_BLOCK_BYTES: u64 = 4 << 20;

/// Linux ignores what one request asks for beyond the device's read-ahead size, which is at least this by default.
const REQUEST_BYTES: u64 = 128 << 10;

impl LogReader {
    /// For a reader that is about to read `indexes`, which ascend, and then the messages before them. Does nothing if those
    /// lie too far apart for large reads to pay.
    pub fn prefetch_before(&self, indexes: &[Index]) {
        let (Some(&oldest), Some(&newest)) = (indexes.first(), indexes.last()) else { return };
        // A snapshot's messages are stored newest first.
        if lock(&self.shared).older.table.as_ref().is_some_and(|table| oldest <= table.last()) {
            return;
        }
        let (Ok(Some(oldest)), Ok(Some(newest))) = (self.locate(oldest), self.locate(newest)) else { return };
        let span: u64 = if newest.id == oldest.id { newest.offset } else { oldest.end }.saturating_sub(oldest.offset);
        if oldest.exact || span > BACKWARD_BLOCK_BYTES {
            return;
        }
        let earlier: Option<(SegmentId, u64)> =
            lock(&self.shared).lengths().take_while(|(id, _)| *id != oldest.id).last();
        let blocks = |(id, from, len): (SegmentId, u64, u64)| {
            let starts = (0..=from / BACKWARD_BLOCK_BYTES).rev().map(|block| block * BACKWARD_BLOCK_BYTES);
            starts.map(move |start| (id, start..len.min(start + BACKWARD_BLOCK_BYTES)))
        };
        let segments =
            [(oldest.id, oldest.offset, oldest.end)].into_iter().chain(earlier.map(|(id, len)| (id, len, len)));
        for (id, range) in segments.flat_map(blocks).take(BACKWARD_BLOCKS) {
            let starts = range.clone().step_by(REQUEST_BYTES as usize);
            let mut requests: Vec<Range<u64>> = starts.map(|at| at..range.end.min(at + REQUEST_BYTES)).collect();
            // The storage tests the last range to see whether the block is cached, and its start is read last.
            requests.rotate_left(usize::from(!range.is_empty()));
            self.storage.prefetch(&id.name(), &requests);
        }
    }

    /// Lets the disk read scattered messages in parallel. One queue's messages lie between those of other queues, and
    /// reading them in turn would wait for the disk once per message.
    pub(super) fn prefetch(&self, indexes: &[Index]) -> Result<(), ReadError> {
        let mut segments: Vec<(SegmentId, Vec<Range<u64>>)> = Vec::new();
        for &index in indexes {
            let Some(located) = self.locate(index)? else { continue };
            let length = Cursor::first_read_bytes(located.reach()) as u64;
            let range = located.offset..located.end.min(located.offset.saturating_add(length));
            match segments.last_mut().filter(|(id, _)| *id == located.id) {
                None => segments.push((located.id, vec![range])),
                Some((_, ranges)) => {
                    match ranges.last_mut().filter(|last| (last.start..=last.end).contains(&range.start)) {
                        Some(last) => last.end = last.end.max(range.end),
                        None => ranges.push(range),
                    }
                }
            }
        }
        // The kernel's read-ahead covers a single run.
        if segments.iter().map(|(_, ranges)| ranges.len()).sum::<usize>() > 1 {
            segments.iter().for_each(|(id, ranges)| self.storage.prefetch(&id.name(), ranges));
        }
        Ok(())
    }
}
