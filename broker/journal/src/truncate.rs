//! Removes the end of the log.

use understudy_record::{FrameKind, Index};

use crate::Journal;
use crate::bypass::Replayed;
use crate::error::{Failure, JournalError};
use crate::reader::lock;
use crate::segment::{Cursor, SegmentId};
use crate::tail::Tail;

impl Journal {
    /// Removes all records after `index`, such as a tail that the new primary does not have. Durable on return.
    pub fn truncate_after(&mut self, index: Index) -> Result<(), JournalError> {
        self.usable()?;
        if self.base_in_progress() {
            return Err(JournalError::BaseInProgress);
        }
        if index >= self.last().index {
            return Ok(());
        }
        if index < self.floor() {
            return Err(JournalError::BelowFloor { index, floor: self.floor() });
        }
        let cut = self.cut_after(index);
        self.or_fail(cut)
    }

    /// Truncates the log. Segments are removed newest first, so that a crash cannot leave a gap.
    fn cut_after(&mut self, index: Index) -> Result<(), Failure> {
        let storage = &*self.storage;
        let (kept, offset) = self.end_of(index)?;
        self.log.state.cut_after(index);
        self.log.durable = self.log.durable.min(self.log.state.head.last);
        let removed: Vec<SegmentId> = {
            let mut shared = lock(&self.shared);
            shared.version += 1;
            shared.follow(&self.log.state);
            let removed = shared.segments.iter().map(|segment| segment.id).filter(|id| *id > kept).collect();
            shared.segments.retain(|segment| segment.id <= kept);
            shared.segments.last_mut().expect("the kept segment is one of them").cut(offset);
            shared.bypasses.cut(kept, offset);
            shared.forget_removed();
            removed
        };
        for id in removed.iter().rev() {
            storage.remove(&id.name()).map_err(Failure::of(storage, "remove", &id.name()))?;
            storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory"))?;
        }
        if !removed.is_empty() {
            let file = storage.open(&kept.name()).map_err(Failure::of(storage, "open", &kept.name()))?;
            self.log.tail = Tail::new(kept, file, offset);
        }
        self.log.tail.truncate(offset).map_err(Failure::of(storage, "cut", &kept.name()))?;
        self.log.require_sync();
        self.log.make_durable(storage)?;
        self.log.durable = self.log.state.head.last;
        self.mark()
    }

    /// Finds the segment and offset at which the record after `index` begins.
    fn end_of(&self, index: Index) -> Result<(SegmentId, u64), Failure> {
        let next = index.next();
        let (id, scan_start, len, bypasses) = {
            let shared = lock(&self.shared);
            let segment = shared.segment_of(next).expect("checked against the log's first and last record");
            (segment.id, segment.scan_start(next), segment.len, shared.bypasses.clone())
        };
        let name = id.name();
        let failed = |error| Failure::of(&*self.storage, "read", &name)(error);
        let file = self.storage.open(&name).map_err(failed)?;
        let mut cursor = Cursor::new(file, self.meta.id, id, scan_start, len);
        loop {
            let offset = cursor.offset();
            match bypasses.next(&mut cursor) {
                Ok(Some(Replayed::Frame(frame))) if frame.kind == FrameKind::Record && frame.position.index == next => {
                    return Ok((id, offset));
                }
                Ok(Some(_)) => {}
                Ok(None) => {
                    return Err(failed(std::io::Error::other(format!("record {next} is missing from the segment"))));
                }
                Err(error) => return Err(failed(error.into())),
            }
        }
    }
}
