//! Walks through one log segment, and tries the remedies for each damaged place, the safest first.

use std::sync::Arc;

use understudy_record::{BasePiece, Frame, FrameKind, Index, Position};

use super::supply::{Supply, was_stored};
use super::{LogEnd, Means, Mended, bits, write_durably};
use crate::bypass::{Bypass, Bypasses, Replayed};
use crate::order::SequenceCheck;
use crate::peers::Peers;
use crate::salvage::Salvage;
use crate::segment::{Cursor, MARK_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentId, encode_mark, has_mark_after};
use crate::store::StoreMeta;
use crate::unverified::Unverified;
use crate::{Storage, StorageFile, checkpoint};

const MAX_HOLE_BYTES: u64 = 16 << 20;

pub(super) struct Walk<'a> {
    meta: &'a StoreMeta,
    id: SegmentId,
    file: Arc<dyn StorageFile>,
    len: u64,
    is_tail: bool,
    checkpoint: Option<Position>,
    /// The lowest index that the log can be truncated to. `None` until a snapshot is known to be complete.
    floor: Option<Index>,
    may_be_in_snapshot: bool,
    /// The last record that was passed.
    last: Position,
}

impl<'a> Walk<'a> {
    pub(super) fn new(storage: &dyn Storage, meta: &'a StoreMeta, header: SegmentHeader) -> Option<Self> {
        let SegmentHeader { id, before: last, .. } = header;
        let file: Arc<dyn StorageFile> = storage.open(&id.name()).ok()?;
        let next: String = SegmentId { sequence: id.sequence.checked_add(1)?, ..id }.name();
        let names: Vec<String> = storage.list().ok()?;
        let (mut checkpoint, mut floor): (Option<Position>, _) = (None, (id.generation == 0).then_some(Index(0)));
        if names.iter().any(|name| name == checkpoint::CHECKPOINT_NAME) {
            let found: checkpoint::Found = checkpoint::find(storage, meta.id).ok()?;
            if found.manifest.generation == id.generation {
                let order: SequenceCheck = SequenceCheck::of_checkpoint::<()>(&found, &mut |_, _| Ok(())).ok()?;
                (checkpoint, floor) = (order.sync_point(), Some(order.state.floor()));
            }
        }
        let (len, is_tail): (u64, bool) = (file.len().ok()?, !names.contains(&next));
        Some(Self { meta, id, file, len, is_tail, checkpoint, floor, may_be_in_snapshot: id.generation > 0, last })
    }

    /// Stops at the first place without a remedy.
    pub(super) fn run(mut self, peers: &dyn Peers, means: Means, bypasses: &mut Bypasses) -> Mended {
        let (mut mended, mut cursor): (Mended, Cursor) = (Mended::default(), self.cursor_at(SEGMENT_HEADER_BYTES));
        let mut treated: Option<u64> = None;
        while let Some(offset) = self.next_damage(&mut cursor, bypasses) {
            if treated.replace(offset) == Some(offset) {
                return Mended::default(); // the disk returns other bytes at each read
            }
            let (mut supply, is_last_resort): (Supply<'_>, bool) =
                (Supply::new(peers, self.meta.log_id), means == Means::LastResort);
            if self.restore(offset, &mut supply) {
                mended.restored += 1;
            } else if let Some(covered) = self.covered(offset) {
                bypasses.add(self.id, offset, covered);
                mended.bypassed += 1;
            } else if is_last_resort && bits::correct_frame(&self.file, self.meta.id, self.id, offset) {
                mended.corrected += 1;
            } else if is_last_resort
                && !bypasses.has(self.id, offset)
                && let Some(index) = self.message_at(offset)
            {
                bypasses.add(self.id, offset, Bypass::Message(index));
                mended.bypassed += 1;
            } else {
                (mended.lacks_answer, mended.is_damaged_on_peer) = (supply.lacks_answer(), supply.has_met_damage());
                let end: LogEnd = LogEnd { store: self.meta.id, id: self.id, offset, record: self.last.index.next() };
                mended.end = (!self.may_be_in_snapshot && self.floor <= Some(self.last.index)).then_some(end);
                break;
            }
            cursor.seek(offset);
        }
        mended
    }

    /// `None` if damage hides it.
    pub(super) fn last_record(mut self, bypasses: &Bypasses) -> Option<Position> {
        self.next_damage(&mut self.cursor_at(SEGMENT_HEADER_BYTES), bypasses).is_none().then_some(self.last)
    }

    /// `None` at the end of the segment, or at a torn tail, which was never confirmed.
    fn next_damage(&mut self, cursor: &mut Cursor, bypasses: &Bypasses) -> Option<u64> {
        while let Ok(item) = bypasses.next(cursor) {
            match item? {
                Replayed::Mark => {}
                Replayed::Covered(last) => self.last = last,
                Replayed::Frame(frame) => {
                    self.last = self.last.max(frame.position);
                    if frame.kind == FrameKind::Base
                        && let Ok(BasePiece::End { floor }) = frame.decode_base()
                    {
                        (self.floor, self.may_be_in_snapshot) = (self.floor.max(Some(floor)), false);
                    }
                }
            }
        }
        self.may_be_in_snapshot &= self.floor.is_none_or(|floor| self.last.index <= floor);
        Some(cursor.offset()).filter(|offset| self.is_synced(*offset))
    }

    fn is_synced(&self, offset: u64) -> bool {
        !self.is_tail || has_mark_after(&*self.file, self.meta.id, self.id, offset, self.len).unwrap_or(false)
    }

    /// Writes a sync mark, a record or several records again in their place.
    fn restore(&self, offset: u64, supply: &mut Supply<'_>) -> bool {
        let mark: [u8; MARK_BYTES] = encode_mark(self.meta.id, self.id, offset);
        let bytes: Option<Vec<u8>> = was_stored(&*self.file, offset, &mark)
            .then(|| mark.to_vec())
            .or_else(|| supply.single(self.last.index.next(), &*self.file, offset))
            .or_else(|| self.fill_hole(offset, supply));
        if let (None, Some(head)) = (&bytes, supply.voted_head()) {
            _ = write_durably(&*self.file, head, offset); // the frame stays damaged either way
        }
        bytes.is_some_and(|it| write_durably(&*self.file, &it, offset).is_ok() && self.cursor_at(offset).next().is_ok())
    }

    /// The hole's sync marks all follow its records, since their places are unknown.
    fn fill_hole(&self, offset: u64, supply: &mut Supply<'_>) -> Option<Vec<u8>> {
        // Snapshot pieces may lie before the next record, and their messages would be overwritten.
        if self.may_be_in_snapshot {
            return None;
        }
        let (end, next): (u64, Position) = self.next_record(offset)?;
        let len: u64 = Some(end - offset).filter(|len| *len <= MAX_HOLE_BYTES)?;
        let mut bytes: Vec<u8> = supply.between(self.last.index, next, len)?;
        while (bytes.len() as u64) < len {
            bytes.extend(encode_mark(self.meta.id, self.id, offset + bytes.len() as u64));
        }
        (bytes.len() as u64 == len).then_some(bytes)
    }

    fn covered(&self, offset: u64) -> Option<Bypass> {
        let checkpoint: Position = self.checkpoint.filter(|it| self.last.index <= it.index)?;
        let (end, next): (u64, Position) = self.next_record(offset)?;
        let index: Index = Some(next.index.previous()).filter(|index| *index <= checkpoint.index)?;
        let last: Position = if index == checkpoint.index { checkpoint } else { Position::new(self.last.epoch, index) };
        Some(Bypass::Covered { last, end })
    }

    /// The index of the message or part, if the damaged frame still reads as the next record or a snapshot piece with one.
    fn message_at(&self, offset: u64) -> Option<Index> {
        let frame: Frame = Unverified::read(&*self.file, offset)?.outline()?;
        // A wrong length would hide the items after it.
        let end: u64 = offset + frame.len() as u64;
        let hides_record: bool = self.next_record(offset).is_some_and(|(start, _)| start < end);
        if hides_record || !self.is_synced(end - 1) {
            return None;
        }
        // An epoch never begins with a message.
        let expected: Position = Position::new(self.last.epoch, self.last.index.next());
        let fits: bool = match frame.kind {
            FrameKind::Record => frame.position == expected && frame.decode_record().is_ok(),
            FrameKind::Base => frame.position <= self.last && frame.decode_base().is_ok(),
        };
        frame.message_index().filter(|_| fits)
    }

    /// The offset and position of the first intact record after the damage.
    fn next_record(&self, offset: u64) -> Option<(u64, Position)> {
        let last: Index = self.last.index;
        let pick = |index: Index, offset: u64, frame: &Frame| (index > last).then_some((offset, frame.position));
        let mut salvage: Salvage = Salvage::new(self.file.clone(), self.meta.id, self.id, offset..self.len);
        salvage.collect(last.next(), pick).0.into_values().next()
    }

    fn cursor_at(&self, offset: u64) -> Cursor {
        Cursor::new(self.file.clone(), self.meta.id, self.id, offset, self.len)
    }
}
