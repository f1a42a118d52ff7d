//! Reads the intact frames that lie between the damaged parts of a segment.
//!
//! A damaged frame is passed by its length, if a valid item follows there. The checksum reveals a single wrong bit in that
//! length. Otherwise its header is destroyed, and the next item must be searched for.
//! A message's body can contain valid frames, so those after a search count only if they lead to a sync mark or the end
//! of the range, without another search and with ascending indexes.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use understudy_record::{FRAME_HEADER_BYTES, Frame, FrameKind, Index, StoreId, peek_header};

use crate::StorageFile;
use crate::peers::{bytes_of, frames_in};
use crate::segment::{Cursor, Item, MARK_BYTES, MARK_KIND, ScanError, SegmentId, SegmentKind, encode_mark};
use crate::storage::read_full;
use crate::unverified::{MAX_FRAME_BYTES, Unverified};

/// Bounds the checksums that the searches of one range compute.
const MAX_CANDIDATES: usize = 256;
const SEARCH_BYTES: usize = 64 << 10;

/// The bits of a header that hold its kind, its reserved part and its two lengths.
const LAYOUT_BITS: Range<usize> = 32..128;

pub(crate) struct Salvage {
    file: Arc<dyn StorageFile>,
    store: StoreId,
    id: SegmentId,
    range: Range<u64>,
    candidates: usize,
    /// The offsets of the last [`MAX_CANDIDATES`] damaged items.
    damaged: VecDeque<u64>,
}

impl Salvage {
    /// Both ends of `range` must be boundaries of items.
    pub(crate) fn new(file: Arc<dyn StorageFile>, store: StoreId, id: SegmentId, range: Range<u64>) -> Self {
        Self { file, store, id, range, candidates: 0, damaged: VecDeque::new() }
    }

    /// Returns the frames that it finds of the ascending indexes `wanted`, and the first error that it met.
    pub(crate) fn find(mut self, wanted: &[Index]) -> (BTreeMap<Index, Frame>, Option<ScanError>) {
        let up_to: Index = wanted.last().copied().unwrap_or_default();
        self.collect(up_to, |index, _, frame| wanted.binary_search(&index).is_ok().then(|| frame.detached()))
    }

    /// The frame of `index`, or else a damaged one that still names it.
    pub(crate) fn unverified(mut self, index: Index) -> Option<Bytes> {
        let pick = |other: Index, _, frame: &Frame| (other == index).then(|| bytes_of(std::slice::from_ref(frame)));
        self.collect(index, pick).0.into_values().next().or_else(|| {
            let mut frames = self.damaged.iter().filter_map(|offset| Unverified::read(&*self.file, *offset));
            Some(frames.find(|it| it.outline().and_then(|frame| self.index_of(&frame)) == Some(index))?.bytes())
        })
    }

    /// Like [`Self::find`], for whatever `pick` makes of an index, an offset and a frame.
    pub(crate) fn collect<T>(
        &mut self,
        up_to: Index,
        mut pick: impl FnMut(Index, u64, &Frame) -> Option<T>,
    ) -> (BTreeMap<Index, T>, Option<ScanError>) {
        let (mut found, mut first_error): (BTreeMap<Index, T>, Option<ScanError>) = (BTreeMap::new(), None);
        // The frames since a search, and the last index before it.
        let mut unproven: Option<(BTreeMap<Index, T>, Index)> = None;
        let (mut cursor, mut last): (Cursor, Index) = (self.cursor_at(self.range.start), Index(0));
        while unproven.is_some() || last < up_to {
            let offset: u64 = cursor.offset();
            match cursor.next() {
                Ok(Some(Item::Frame(frame))) => {
                    let Some(index) = self.index_of(&frame) else { continue };
                    let (frames, floor) = unproven.as_mut().map_or((&mut found, last), |(it, floor)| (it, *floor));
                    if index <= last {
                        frames.retain(|index, _| *index <= floor);
                    }
                    if index > floor {
                        frames.extend(pick(index, offset, &frame).map(|picked| (index, picked)));
                    }
                    last = index;
                }
                Ok(mark) => {
                    found.extend(unproven.take().into_iter().flat_map(|(frames, _)| frames));
                    if mark.is_none() {
                        break;
                    }
                }
                Err(error) => {
                    first_error.get_or_insert(error);
                    let next: Option<u64> = self.after_item(offset).or_else(|| {
                        last = unproven.take().map_or(last, |(_, floor)| floor);
                        unproven = Some((BTreeMap::new(), last));
                        self.search(offset + 1).ok()?
                    });
                    let Some(next) = next else { break };
                    cursor = self.cursor_at(next);
                }
            }
        }
        (found, first_error)
    }

    /// Passes all intact frames to `each`, in any order of indexes. Those after a search must lead to a sync mark or the end.
    pub(crate) fn visit(mut self, each: &mut dyn FnMut(&Frame)) {
        let mut cursor: Cursor = self.cursor_at(self.range.start);
        // Where the last search ended.
        let mut unproven: Option<u64> = None;
        loop {
            let offset: u64 = cursor.offset();
            match cursor.next() {
                Ok(Some(Item::Frame(frame))) if unproven.is_none() => each(&frame),
                Ok(Some(Item::Frame(_))) => {}
                Ok(_) if let Some(start) = unproven.take() => cursor.seek(start),
                Ok(Some(Item::Mark)) => {}
                Ok(None) => return,
                Err(_) => {
                    let next: Option<u64> = self.after_item(offset).or_else(|| {
                        unproven = self.search(offset + 1).ok()?;
                        unproven
                    });
                    let Some(next) = next else { return };
                    cursor.seek(next);
                }
            }
        }
    }

    /// `None` for a snapshot piece in a log segment, where those are not in order.
    fn index_of(&self, frame: &Frame) -> Option<Index> {
        match frame.kind {
            FrameKind::Record => Some(frame.position.index),
            FrameKind::Base => frame.message_index().filter(|_| self.id.kind == SegmentKind::Kept),
        }
    }

    fn note_damaged(&mut self, offset: u64) {
        self.damaged.truncate(MAX_CANDIDATES - 1);
        self.damaged.push_front(offset);
    }

    fn cursor_at(&self, offset: u64) -> Cursor {
        Cursor::new(self.file.clone(), self.store, self.id, offset, self.range.end)
    }

    /// The next valid item after the damaged one at `offset`, if the headers between lead to it.
    fn after_item(&mut self, mut offset: u64) -> Option<u64> {
        loop {
            self.note_damaged(offset);
            let mut header: [u8; FRAME_HEADER_BYTES] = [0; FRAME_HEADER_BYTES];
            read_full(&*self.file, &mut header, offset).ok()?;
            let mark = encode_mark(self.store, self.id, offset);
            let wrong_bits: u32 = header.iter().zip(mark).map(|(byte, expected)| (byte ^ expected).count_ones()).sum();
            offset += match header[4] == MARK_KIND || wrong_bits == 1 {
                true => MARK_BYTES as u64,
                false => self.corrected_len(header, offset).or(peek_header(&header).ok())? as u64,
            };
            if self.cursor_at(offset).next().is_ok() {
                return (offset <= self.range.end).then_some(offset);
            }
        }
    }

    /// The length of the frame at `offset`, if changing one bit of its kind or lengths makes it valid.
    fn corrected_len(&self, header: [u8; FRAME_HEADER_BYTES], offset: u64) -> Option<usize> {
        LAYOUT_BITS.into_iter().find_map(|bit| {
            let mut header: [u8; FRAME_HEADER_BYTES] = header;
            header[bit / 8] ^= 1 << (bit % 8);
            let fits = |len: &usize| *len <= MAX_FRAME_BYTES && offset + *len as u64 <= self.range.end;
            let mut bytes: Vec<u8> = vec![0; peek_header(&header).ok().filter(fits)?];
            read_full(&*self.file, &mut bytes, offset).ok()?;
            bytes[..FRAME_HEADER_BYTES].copy_from_slice(&header);
            frames_in(bytes.into())?.first().map(Frame::len)
        })
    }

    fn search(&mut self, mut start: u64) -> io::Result<Option<u64>> {
        let mut window: Vec<u8> = vec![0; SEARCH_BYTES];
        while start < self.range.end {
            let filled: usize = read_full(&*self.file, &mut window, start)?;
            for (bytes, offset) in window[..filled].array_windows::<FRAME_HEADER_BYTES>().zip(start..self.range.end) {
                let is_mark: bool = bytes[4] == MARK_KIND && *bytes == encode_mark(self.store, self.id, offset);
                let is_candidate: bool = self.candidates < MAX_CANDIDATES
                    && peek_header(bytes).is_ok_and(|len| len > bytes.len() && offset + len as u64 <= self.range.end);
                self.candidates += usize::from(is_candidate);
                if is_mark || is_candidate && self.cursor_at(offset).next().is_ok() {
                    return Ok(Some(offset));
                }
                if is_candidate {
                    self.note_damaged(offset);
                }
            }
            let Some(passed) = filled.checked_sub(FRAME_HEADER_BYTES) else { break };
            start += passed as u64 + 1;
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use understudy_record::{Epoch, Position, Record};

    use super::*;
    use crate::Storage;
    use crate::sim::SimStorage;

    #[test]
    fn frames_between_two_items_with_a_flipped_bit_are_found() {
        let (store, id) = (StoreId(1), SegmentId::log(0, 0));
        let frame = |index| {
            let position = Position::new(Epoch(1), Index(index));
            bytes_of(&[Frame::record(position, Index(0), &Record::Time { wall_ms: 1 }, &mut BytesMut::new())])
        };
        let len = frame(1).len();
        let mut bytes = [frame(1), frame(2), frame(3), frame(4)].concat();
        bytes.extend(encode_mark(store, id, bytes.len() as u64));
        bytes.extend(frame(5));
        for (bit, second) in (0..8 * FRAME_HEADER_BYTES).flat_map(|bit| [(bit, 2 * len), (bit, 4 * len)]) {
            let storage = SimStorage::new();
            storage.overwrite("log", &bytes);
            storage.flip("log", bit);
            storage.flip("log", 8 * second + bit);
            let salvage = Salvage::new(storage.open("log").unwrap(), store, id, 0..bytes.len() as u64);
            let (found, _) = salvage.find(&[Index(2), Index(4), Index(5)]);
            assert_eq!(found.len(), 3, "bit {bit} of the items at 0 and {second}");
        }
    }
}
