//! Writes copies of live messages to compacted segments.

use std::io::IoSlice;
use std::sync::Arc;

use understudy_record::{Frame, Index, Position};

use super::{CheckpointError, Checkpointer, Draft, Pace, SLICES_PER_WRITE, SYNC_BYTES};
use crate::StorageFile;
use crate::error::Failure;
use crate::locations::Location;
use crate::reader::{Segment, lock};
use crate::recovery::create_segment;
use crate::segment::SegmentId;
use crate::store_map::KeptSegment;

/// Compaction gathers about this many bytes for one write.
const WRITE_BYTES: u64 = 64 << 10;

/// Writes a series of compacted segments.
pub(super) struct Copies<'a> {
    maker: &'a Checkpointer,
    generation: u32,
    /// The free space that it must leave.
    reserved: u64,
    /// Every segment that was started, for cleanup after a failure.
    created: &'a mut Vec<SegmentId>,
    /// The first index of the next segment's range.
    next: Index,
    done: Vec<KeptSegment>,
    open: Option<(Arc<dyn StorageFile>, Segment, Index)>,
    unsynced: u64,
    bytes: u64,
}

impl<'a> Copies<'a> {
    pub(super) fn new(draft: &'a Draft, next: Index, created: &'a mut Vec<SegmentId>) -> Self {
        let (maker, generation, reserved) = (&draft.maker, draft.generation, draft.space.reserved());
        Self { maker, generation, reserved, created, next, done: Vec::new(), open: None, unsynced: 0, bytes: 0 }
    }

    /// Returns the locations of the copies.
    pub(super) fn add(
        &mut self,
        indexes: &[Index],
        frames: &[Frame],
        pace: Pace<'_>,
    ) -> Result<Vec<Location>, CheckpointError> {
        let mut locations: Vec<Location> = Vec::with_capacity(frames.len());
        let storage = &*self.maker.storage;
        let mut copies = indexes.iter().zip(frames).peekable();
        while copies.peek().is_some() {
            if self.open.as_ref().is_some_and(|(_, segment, _)| segment.len >= self.maker.options.segment_bytes) {
                self.close(None)?;
            }
            let (file, segment, last) = match &mut self.open {
                Some(open) => open,
                None => {
                    let id = SegmentId::kept(self.generation, lock(&self.maker.shared).take_kept_sequence());
                    let before = Position { index: self.next.previous(), ..Position::default() };
                    self.created.push(id); // first, so that a partly created file is deleted too
                    let file = create_segment(storage, self.maker.store, id, before)?;
                    self.open.insert((file, Segment::new(id, self.next), self.next))
                }
            };
            let (mut slices, start) = (Vec::new(), segment.len);
            let end = self.maker.options.segment_bytes.min(start + WRITE_BYTES);
            for (index, frame) in copies.by_ref() {
                slices.extend(frame.pieces().map(|piece| IoSlice::new(piece)));
                locations.push(Location::of(*index, segment.id, segment.len, frame));
                segment.note(*index, segment.len);
                segment.len += frame.len() as u64;
                *last = *index;
                if segment.len >= end {
                    break;
                }
            }
            let (name, bytes) = (segment.id.name(), segment.len - start);
            if self.maker.space().free() < self.reserved + bytes {
                return Err(Failure::of(storage, "write", &name)(std::io::ErrorKind::StorageFull.into()).into());
            }
            for slices in slices.chunks_mut(SLICES_PER_WRITE) {
                file.append(slices).map_err(Failure::of(storage, "write", &name))?;
            }
            self.bytes += bytes;
            self.unsynced += bytes;
            if self.unsynced >= SYNC_BYTES {
                file.sync_data().map_err(Failure::of(storage, "sync", &name))?;
                self.unsynced = 0;
            }
            if !pace(bytes) {
                return Err(CheckpointError::GivenUp);
            }
        }
        Ok(locations)
    }

    /// Syncs and closes the open segment. Its range ends at `range_end`, or by default at its last message.
    fn close(&mut self, range_end: Option<Index>) -> Result<(), CheckpointError> {
        let Some((file, segment, last)) = self.open.take() else { return Ok(()) };
        let storage = &*self.maker.storage;
        file.sync_data().map_err(Failure::of(storage, "sync", &segment.id.name()))?;
        self.unsynced = 0;
        let last = range_end.unwrap_or(last);
        let Segment { id, len, sparse_index, .. } = segment;
        self.done.push(KeptSegment { id, first: self.next, last, len, weight: len, sparse_index });
        self.next = last.next();
        Ok(())
    }

    pub(super) fn finish(mut self, last: Index) -> Result<(Vec<KeptSegment>, u64), CheckpointError> {
        self.close(Some(last))?;
        Ok((self.done, self.bytes))
    }
}
