//! The damaged places in the log that a replay may pass. They stay damaged on the disk, so readers of their messages wait
//! for a good copy as they do for older ones.

use std::collections::BTreeMap;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Frame, FrameKind, Index, Position, Record};

use crate::ReadError;
use crate::damage::{Damage, StoredFile};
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
    Message(Index),
    /// That metadata has proved wrong.
    Distrusted,
}

pub(crate) enum Replayed {
    Frame(Frame),
    Mark,
    /// Damaged records up to this one, which need not be applied.
    Covered(Position),
}

impl Bypasses {
    /// The state went wrong at the record `at`. Withdraws the last unverified message up to there, if there is one.
    pub fn distrust(&mut self, at: Index) -> bool {
        let last = self.0.values_mut().rfind(|it| matches!(it, Bypass::Message(index) if *index <= at));
        last.map(|bypass| *bypass = Bypass::Distrusted).is_some()
    }

    pub(crate) fn has(&self, id: SegmentId, offset: u64) -> bool {
        self.0.contains_key(&(id, offset))
    }

    pub(crate) fn add(&mut self, id: SegmentId, offset: u64, bypass: Bypass) {
        self.0.insert((id, offset), bypass);
    }

    /// What the store knows of its damage when it opens.
    pub(crate) fn damage(&self) -> Damage {
        let mut damage: Damage = Damage::default();
        for (&(id, offset), bypass) in self.0.iter().filter(|(_, it)| !matches!(it, Bypass::Distrusted)) {
            let error = ReadError::Damaged { segment: id.name(), offset, reason: "no good copy at startup".into() };
            damage.note(StoredFile::Segment(id), &error);
            if let Bypass::Message(index) = bypass {
                damage.set_unreadable(*index, true);
            }
        }
        damage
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
            None | Some(Bypass::Distrusted) => return Err(error),
            Some(Bypass::Covered { last, end }) => (Replayed::Covered(*last), *end),
            Some(Bypass::Message(_)) => {
                let mut frame: Frame =
                    Unverified::read(cursor.file(), offset).and_then(|it| it.outline()).ok_or(error)?;
                let end: u64 = offset + frame.len() as u64;
                if is_broken(Variant::SkipDamagedMessage) && frame.kind == FrameKind::Record {
                    frame = Frame::record(frame.position, frame.committed, &Record::Withheld, &mut Default::default());
                }
                (Replayed::Frame(frame), end)
            }
        };
        cursor.seek(end);
        Ok(Some(item))
    }
}
