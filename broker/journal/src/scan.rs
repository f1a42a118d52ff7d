//! Recovery's single pass over the checkpoint and the segments after it. It verifies each frame, passes on those that
//! must be applied, and tells a torn tail from damage. It changes nothing on disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use understudy_record::{Frame, FrameKind, RecordError};

use crate::bypass::{Bypasses, Replayed};
use crate::checkpoint::{CHECKPOINT_NAME, Entry, Found};
use crate::error::{Failure, OpenError};
use crate::files::{Files, Missing};
use crate::locations::Location;
use crate::order::{self, SequenceCheck, Taken, Unread};
use crate::reader::Segment;
use crate::recovery::{Progress, TornTail, Visit};
use crate::segment::{
    Cursor, FORMAT, HeaderError, SEGMENT_HEADER_BYTES, ScanError, SegmentHeader, SegmentId, has_mark_after,
};
use crate::store::StoreMeta;
use crate::store_map::{KeptSegment, StoreMap};
use crate::tail::is_unused;
use crate::{OrderError, Storage, StorageFile};

/// The result of a scan. The log is valid up to `cut`.
pub(crate) struct Scanned {
    pub(crate) order: SequenceCheck,
    pub(crate) segments: Vec<Segment>,
    /// The last segment's file.
    pub(crate) tail: Arc<dyn StorageFile>,
    pub(crate) cut: Option<TornTail>,
    /// `cut` consists of preallocated zeros, so it is not reported.
    pub(crate) is_cut_unused: bool,
    pub(crate) older: StoreMap,
    /// The offset of the tail's last sync mark, or 0. Everything before it was synced successfully.
    pub(crate) synced_to: u64,
}

/// How the scan of a segment ended.
enum End {
    Whole,
    Bad { offset: u64, reason: String },
}

struct Scan<'a> {
    storage: &'a dyn Storage,
    meta: &'a StoreMeta,
    bypasses: &'a Bypasses,
    order: SequenceCheck,
    segments: Vec<Segment>,
    older: StoreMap,
    /// The offset of the last sync mark in the current segment.
    synced_to: u64,
}

/// Reads the checkpoint `found`, if there is one, and the log after it.
pub(crate) fn scan(
    storage: &dyn Storage,
    meta: &StoreMeta,
    files: &Files,
    found: Option<&Found>,
    progress: &Progress,
    bypasses: &Bypasses,
    visit: Visit<'_>,
) -> Result<Scanned, OpenError> {
    let order = match found {
        Some(found) => read_checkpoint(storage, found, visit)?,
        None => SequenceCheck::of_log(meta.generation),
    };
    let older: StoreMap = match found {
        Some(found) => StoreMap::new(
            found.manifest.kept.iter().copied().map(kept_segment).collect(),
            found.manifest.snapshot.clone(),
            found.table().map_err(|error| error.into_open_error(storage))?,
        ),
        None => StoreMap::default(),
    };
    let mut scan = Scan { storage, meta, bypasses, order, segments: Vec::new(), older, synced_to: 0 };
    let unread = scan.skip_covered(&files.log)?;
    let ids = files.log.get(unread..).unwrap_or_default();
    progress.segments.store(ids.len() as u64, Ordering::Relaxed);
    let (mut cut, mut is_cut_unused, mut tail) = (None, false, None);
    for &id in ids {
        let file = storage.open(&id.name()).map_err(Failure::of(storage, "open", &id.name()))?;
        let len = file.len().map_err(Failure::of(storage, "measure", &id.name()))?;
        scan.segments.push(Segment::new(id, scan.order.last().index.next()));
        if let End::Bad { offset, reason } = scan.segment(id, &file, len, visit)? {
            let is_last = ids.last() == Some(&id);
            let was_synced = || has_mark_after(&*file, meta.id, id, offset, len);
            if !is_last || was_synced().map_err(Failure::of(storage, "read", &id.name()))? {
                return Err(scan.damaged(id, offset, reason));
            }
            is_cut_unused =
                offset > 0 && is_unused(&*file, offset, len).map_err(Failure::of(storage, "read", &id.name()))?;
            cut = Some(TornTail { segment: id.name(), offset, bytes: len - offset, reason });
        }
        progress.segments_done.fetch_add(1, Ordering::Relaxed);
        tail = Some((id, file));
    }
    let (id, tail) = tail.ok_or_else(|| Missing::tail(SegmentId::log(meta.generation, 0)).into_open_error(storage))?;
    if let Some(reason) = scan.order.incompleteness() {
        let end = scan.segments.last().map_or(0, |segment| segment.len);
        return Err(scan.damaged(id, end, reason));
    }
    let Scan { order, segments, older, synced_to, .. } = scan;
    Ok(Scanned { order, segments, tail, cut, is_cut_unused, older, synced_to })
}

/// Passes the checkpoint's pieces to `visit`.
fn read_checkpoint(storage: &dyn Storage, found: &Found, visit: Visit<'_>) -> Result<SequenceCheck, OpenError> {
    let (place, segment) = (|| storage.place(), || CHECKPOINT_NAME.to_owned());
    let damaged = |offset, reason| OpenError::Damaged { place: place(), segment: segment(), offset, reason };
    let mut each = |offset, frame| {
        visit(frame).map_err(|source| OpenError::Refused { place: place(), segment: segment(), offset, source })
    };
    SequenceCheck::of_checkpoint(found, &mut each).map_err(|unread| match unread {
        Unread::Scan { error: ScanError::Io(error), .. } => Failure::of(storage, "read", CHECKPOINT_NAME)(error).into(),
        Unread::Scan { error: ScanError::Bad { offset, reason }, .. } => damaged(offset, reason),
        Unread::Order { offset, error: OrderError::BasePiece(RecordError::UnknownTag { .. }) } => {
            OpenError::UnknownKind { place: place(), segment: segment(), offset }
        }
        Unread::Order { offset, error } => damaged(offset, error.to_string()),
        Unread::NotWhole { offset, reason } => damaged(offset, reason.to_owned()),
        Unread::Refused(error) => error,
    })
}

fn kept_segment(entry: Entry) -> KeptSegment {
    let Entry { id, first, last, len } = entry;
    KeptSegment { id, first, last, len, weight: len, sparse_index: Vec::new() }
}

impl Scan<'_> {
    /// Skips the segments that the checkpoint covers, reading only their headers. Returns their number.
    fn skip_covered(&mut self, ids: &[SegmentId]) -> Result<usize, OpenError> {
        let Some(sync_point) = self.order.sync_point() else { return Ok(0) };
        let mut headers = Vec::new();
        for &id in ids {
            let name = id.name();
            let failed = |error| OpenError::Failed(Failure::of(self.storage, "read", &name)(error));
            let file = self.storage.open(&name).map_err(failed)?;
            let len = file.len().map_err(failed)?;
            match SegmentHeader::read(&*file, self.meta.id, id).map_err(failed)? {
                Ok(header) => headers.push((header.before, len)),
                // The full scan of this segment reports the error.
                Err(_) => break,
            }
        }
        let unread = order::covered_segments(headers.iter().map(|(before, _)| before.index), sync_point.index);
        for ((before, len), id) in headers.iter().zip(ids).take(unread) {
            self.segments.push(Segment::unread(*id, before.index.next(), *len));
        }
        if let Some((before, _)) = headers.get(unread) {
            // If the checkpoint does not cover `before`, `check_segment` reports the gap.
            _ = self.order.jump(*before);
        }
        Ok(unread)
    }

    /// Reads one segment up to its end or its first invalid item.
    fn segment(
        &mut self,
        id: SegmentId,
        file: &Arc<dyn StorageFile>,
        len: u64,
        visit: Visit<'_>,
    ) -> Result<End, OpenError> {
        let name = id.name();
        let failed = |error| OpenError::Failed(Failure::of(self.storage, "read", &name)(error));
        match SegmentHeader::read(&**file, self.meta.id, id).map_err(failed)? {
            Ok(header) => {
                self.order.check_segment(header.before).map_err(|reason| self.damaged(id, 0, reason))?;
            }
            Err(HeaderError::Another(reason)) => return Err(self.damaged(id, 0, reason)),
            Err(HeaderError::Newer { found }) => {
                return Err(OpenError::Newer { place: self.storage.place(), name, found, known: FORMAT });
            }
            Err(HeaderError::Bad(reason)) => return Ok(End::Bad { offset: 0, reason: reason.to_owned() }),
        }
        let mut cursor = Cursor::new(file.clone(), self.meta.id, id, SEGMENT_HEADER_BYTES, len);
        self.synced_to = 0;
        loop {
            let offset = cursor.offset();
            match self.bypasses.next(&mut cursor) {
                Ok(None) => return Ok(End::Whole),
                Ok(Some(Replayed::Mark)) => self.synced_to = offset,
                Ok(Some(Replayed::Covered(last))) => _ = self.order.jump(last),
                // The checksum is valid, so a newer build wrote this frame. It is neither torn nor damaged.
                Ok(Some(Replayed::Frame(frame))) if frame.since().is_none() => {
                    return Err(OpenError::UnknownKind { place: self.storage.place(), segment: name, offset });
                }
                Ok(Some(Replayed::Frame(frame))) => {
                    let next = self.order.last().index.next();
                    let taken = match self.order.take(&frame) {
                        Ok(taken) => taken,
                        Err(reason) => return Ok(End::Bad { offset, reason }),
                    };
                    if let Some(segment) = self.segments.last_mut() {
                        segment.note(next, offset);
                    }
                    if taken == Taken::New {
                        self.visit(id, offset, frame, visit)?;
                    }
                }
                Err(ScanError::Bad { offset, reason }) => return Ok(End::Bad { offset, reason }),
                Err(ScanError::Io(error)) => return Err(failed(error)),
            }
            if let Some(segment) = self.segments.last_mut() {
                segment.len = cursor.offset();
            }
        }
    }

    fn visit(&mut self, id: SegmentId, offset: u64, frame: Frame, visit: Visit<'_>) -> Result<(), OpenError> {
        if let (FrameKind::Base, Some(index)) = (frame.kind, frame.message_index()) {
            self.older.note_base_message(Location::of(index, id, offset, &frame));
        }
        let place = || self.storage.place();
        visit(frame).map_err(|source| OpenError::Refused { place: place(), segment: id.name(), offset, source })
    }

    fn damaged(&self, id: SegmentId, offset: u64, reason: String) -> OpenError {
        OpenError::Damaged { place: self.storage.place(), segment: id.name(), offset, reason }
    }
}
