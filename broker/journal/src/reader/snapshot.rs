//! Reads the messages that the checkpoint's location table lists.

use std::ops::Range;
use std::sync::Arc;

use understudy_record::{Frame, Index};

use super::{LogReader, ReadError, detach_if_small};
use crate::StorageFile;
use crate::locations::{Location, LocationTable};
use crate::segment::{Cursor, Item, ScanError, SegmentId};

/// A message's position in the request, and its location.
type Wanted = (usize, Location);

impl LogReader {
    /// Reads in file order, because a snapshot has each queue's messages from newest to oldest.
    pub(super) fn snapshot_messages(
        &self,
        table: &LocationTable,
        version: u64,
        indexes: &[Index],
    ) -> Result<Vec<Option<Frame>>, ReadError> {
        let mut wanted: Vec<Wanted> = table.find(indexes).map_err(|error| self.checkpoint_error(error))?;
        wanted.sort_unstable_by_key(|(_, location)| (location.id, location.offset));
        let mut frames: Vec<Option<Frame>> = vec![None; indexes.len()];
        for in_segment in wanted.chunk_by(|(_, one), (_, next)| one.id == next.id) {
            let id: SegmentId = in_segment[0].1.id;
            let runs = || in_segment.chunk_by(|(_, one), (_, next)| one.end() == next.offset);
            let ranges: Vec<Range<u64>> = runs().map(|run| run[0].1.offset..run[run.len() - 1].1.end()).collect();
            if in_segment.len() > 1 {
                self.storage.prefetch(&id.name(), &ranges);
            }
            let file: Arc<dyn StorageFile> = self.open(id, version)?;
            for (run, Range { start, end }) in runs().zip(ranges) {
                let mut cursor: Cursor =
                    Cursor::new(file.clone(), self.store, id, start, end).reading_first(end - start);
                for (at, location) in run {
                    frames[*at] =
                        Some(take(&mut cursor, location).map_err(|error| self.scan_error(error, version, id))?);
                }
            }
        }
        Ok(frames)
    }
}

fn take(cursor: &mut Cursor, location: &Location) -> Result<Frame, ScanError> {
    match cursor.next()? {
        Some(Item::Frame(frame)) if frame.message_index() == Some(location.index) => Ok(detach_if_small(frame)),
        _ => Err(ScanError::Bad { offset: location.offset, reason: format!("expected message {}", location.index) }),
    }
}
