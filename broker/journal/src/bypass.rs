//! The damaged places in the log that a replay may pass. They stay damaged on the disk, so readers of their messages wait
//! for a good copy as they do for older ones.

use std::collections::BTreeMap;

use understudy_record::variant::ExtraVariant;
use understudy_record::{Frame, FrameKind, Position, Record};

use crate::segment::{Cursor, Item, ScanError, SegmentId};
use crate::unverified::Unverified;

/// Filled by [`DamagedStore::mend`](crate::DamagedStore::mend) for [`Journal::open_mended`](crate::Journal::open_mended).
#[derive(Clone, Debug, Default)]
pub struct Bypasses(BTreeMap<(SegmentId, u64), Bypass>);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Bypass {
    /// The checkpoint includes the records up to `last`, which end at this offset.
    Covered { last: Position, end: u64 },
    /// A message enters its queues by its unverified metadata.
    Message,
}

pub(crate) enum Replayed {
    Frame(Frame),
    Mark,
    /// Damaged records up to this one, which need not be applied.
    Covered(Position),
}

impl Bypasses {
    pub(crate) fn add(&mut self, id: SegmentId, offset: u64, bypass: Bypass) {
        self.0.insert((id, offset), bypass);
    }

    pub(crate) fn places(&self) -> impl Iterator<Item = (SegmentId, u64)> {
        self.0.keys().copied()
    }

    /// The log was truncated at this place.
    pub(crate) fn cut(&mut self, id: SegmentId, offset: u64) {
        self.0.retain(|place, _| *place < (id, offset));
    }

    /// Like [`Cursor::next`], but continues after these places.
    pub(crate) fn next(&self, cursor: &mut Cursor) -> Result<Option<Replayed>, ScanError> {
        let error: ScanError = match cursor.next() {
            Ok(Some(Item::Frame(frame))) => return Ok(Some(Replayed::Frame(frame))),
            Ok(mark) => return Ok(mark.map(|_| Replayed::Mark)),
            Err(error) => error,
        };
        let offset: u64 = cursor.offset();
        let (item, end): (Replayed, u64) = match self.0.get(&(cursor.id(), offset)) {
            None => return Err(error),
            Some(Bypass::Covered { last, end }) => (Replayed::Covered(*last), *end),
            Some(Bypass::Message) => {
                let mut frame: Frame =
                    Unverified::read(cursor.file(), offset).and_then(|it| it.outline()).ok_or(error)?;
                let end: u64 = offset + frame.len() as u64;
                if ExtraVariant::SkipDamagedMessage.is_enabled() && frame.kind == FrameKind::Record {
                    frame = Frame::record(frame.position, frame.committed, &Record::Withheld, &mut Default::default());
                }
                (Replayed::Frame(frame), end)
            }
        };
        cursor.seek(end);
        Ok(Some(item))
    }
}
