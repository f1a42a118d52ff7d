//! The *location table*, a section of the checkpoint file. It has the segment and offset of each live message that came
//! with the snapshot of a full resync. Those messages are ordered by queue, so index ranges cannot locate them.
//!
//! The table is sorted by index and divided into pages. Only each page's first index and offset stay in memory.
//! `docs/storage-format.md` has the layout.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use understudy_record::version::ClusterVersion;
use understudy_record::{Frame, Index};

use crate::StorageFile;
use crate::checkpoint::FindError;
use crate::segment::{SegmentId, SegmentKind};
use crate::storage::read_full;

/// The first cluster version in which a checkpoint may have a table.
pub(crate) const SINCE: ClusterVersion = ClusterVersion(5);

/// The most locations in a page. A lookup reads one page, which has about 2 KiB.
pub(crate) const PAGE_LOCATIONS: usize = 256;

/// A checksum (4) and the length of the rest (2).
const PAGE_HEADER_BYTES: usize = 6;

/// The place of a message's frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location {
    pub(crate) index: Index,
    pub(crate) id: SegmentId,
    pub(crate) offset: u64,
    pub(crate) len: u32,
}

impl Location {
    pub(crate) fn of(index: Index, id: SegmentId, offset: u64, frame: &Frame) -> Self {
        Self { index, id, offset, len: u32::try_from(frame.len()).expect("a frame is smaller than 1 GiB") }
    }

    pub(crate) fn end(&self) -> u64 {
        self.offset + u64::from(self.len)
    }
}

/// It keeps the file open, so it stays readable when a later checkpoint replaces the file.
pub(crate) struct LocationTable {
    file: Arc<dyn StorageFile>,
    generation: u32,
    /// The first index and the offset of each page.
    pages: Vec<(Index, u64)>,
    last: Index,
    end: u64,
}

impl fmt::Debug for LocationTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} pages up to message {}", self.pages.len(), self.last)
    }
}

impl LocationTable {
    /// Reads and verifies the table in `section` of a checkpoint file. `None` if the section is empty.
    pub(crate) fn open(
        file: Arc<dyn StorageFile>,
        generation: u32,
        section: Range<u64>,
    ) -> Result<Option<Arc<Self>>, FindError> {
        let mut table: Self = Self { file, generation, pages: Vec::new(), last: Index(0), end: section.end };
        let mut offset: u64 = section.start;
        while offset < section.end {
            let (page, next): (Vec<Location>, u64) = table.read_page(offset)?;
            let ends = page.first().zip(page.last()).filter(|(first, _)| first.index > table.last);
            let (first, last): (&Location, &Location) = ends.ok_or_else(|| invalid(offset))?;
            table.pages.push((first.index, offset));
            (table.last, offset) = (last.index, next);
        }
        Ok((!table.pages.is_empty()).then(|| Arc::new(table)))
    }

    /// The highest index in the table. The log and the ranges of kept segments begin after it.
    pub(crate) fn last(&self) -> Index {
        self.last
    }

    pub(crate) fn pages(&self) -> impl Iterator<Item = Result<Vec<Location>, FindError>> + '_ {
        self.pages.iter().map(|(_, offset)| Ok(self.read_page(*offset)?.0))
    }

    /// The first and the last index that each page can have.
    pub(crate) fn page_ranges(&self) -> impl Iterator<Item = (Index, Index)> + '_ {
        let firsts = self.pages.iter().map(|(first, _)| *first);
        firsts.clone().zip(firsts.skip(1).map(Index::previous).chain([self.last]))
    }

    /// Returns the location of each message that the table has, with the message's position in `indexes`.
    pub(crate) fn find(&self, indexes: &[Index]) -> Result<Vec<(usize, Location)>, FindError> {
        let mut found: Vec<(usize, Location)> = Vec::with_capacity(indexes.len());
        let (mut loaded, mut page): (Option<u64>, Vec<Location>) = (None, Vec::new());
        for (at, index) in indexes.iter().enumerate() {
            let begun: usize = self.pages.partition_point(|(first, _)| first <= index);
            let Some(&(_, offset)) = self.pages[..begun].last() else { continue };
            if loaded.replace(offset) != Some(offset) {
                page = self.read_page(offset)?.0;
            }
            found.extend(page.binary_search_by_key(index, |location| location.index).map(|row| (at, page[row])));
        }
        Ok(found)
    }

    /// Also returns the offset of the next page.
    fn read_page(&self, offset: u64) -> Result<(Vec<Location>, u64), FindError> {
        let mut header: [u8; PAGE_HEADER_BYTES] = [0; PAGE_HEADER_BYTES];
        read_full(&*self.file, &mut header, offset)?;
        let mut fields: &[u8] = &header;
        let (checksum, len): (u32, u16) = (fields.get_u32_le(), fields.get_u16_le());
        let mut rows: Vec<u8> = vec![0; len.into()];
        read_full(&*self.file, &mut rows, offset + PAGE_HEADER_BYTES as u64)?;
        let next: u64 = offset + PAGE_HEADER_BYTES as u64 + u64::from(len);
        if len == 0 || next > self.end || checksum != crc32c::crc32c(&rows) {
            return Err(invalid(offset));
        }
        Ok((decode(&rows, self.generation).ok_or_else(|| invalid(offset))?, next))
    }
}

fn invalid(offset: u64) -> FindError {
    FindError::Bad { offset, reason: "invalid page in its location table".to_owned() }
}

/// Encodes `locations`, whose indexes must ascend, as pages.
pub(crate) fn encode(locations: &[Location]) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    for page in locations.chunks(PAGE_LOCATIONS) {
        let rows: Vec<u8> = encode_rows(page);
        bytes.put_u32_le(crc32c::crc32c(&rows));
        bytes.put_u16_le(u16::try_from(rows.len()).expect("a location has at most 30 bytes"));
        bytes.put_slice(&rows);
    }
    bytes
}

pub(crate) fn encode_rows(page: &[Location]) -> Vec<u8> {
    let (mut rows, mut before): (Vec<u8>, u64) = (Vec::new(), 0);
    for &Location { index, id, offset, len } in page {
        let segment: u64 = u64::from(id.sequence) * 2 + u64::from(id.kind == SegmentKind::Kept);
        for number in [index.0 - before, segment, offset, len.into()] {
            put_number(&mut rows, number);
        }
        before = index.0;
    }
    rows
}

pub(crate) fn decode(mut rows: &[u8], generation: u32) -> Option<Vec<Location>> {
    let (mut page, mut index): (Vec<Location>, u64) = (Vec::with_capacity(PAGE_LOCATIONS), 0);
    while !rows.is_empty() {
        index = index.checked_add(take_number(&mut rows).filter(|step| *step > 0)?)?;
        let segment: u64 = take_number(&mut rows)?;
        let kind: SegmentKind = if segment & 1 == 0 { SegmentKind::Log } else { SegmentKind::Kept };
        let id: SegmentId = SegmentId { generation, kind, sequence: u32::try_from(segment / 2).ok()? };
        let offset: u64 = take_number(&mut rows).filter(|offset| i64::try_from(*offset).is_ok())?;
        page.push(Location { index: Index(index), id, offset, len: u32::try_from(take_number(&mut rows)?).ok()? });
    }
    Some(page)
}

/// Writes an unsigned LEB128 number.
fn put_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number: u64 = 0;
    for group in 0..10 {
        let byte: u8 = bytes.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_these_bytes_and_invalid_rows_are_refused() {
        let page = [
            Location { index: Index(300), id: SegmentId::log(1, 2), offset: 64, len: 128 },
            Location { index: Index(301), id: SegmentId::kept(1, 3), offset: 1 << 14, len: 50 },
        ];
        let rows = [0xac, 2, 4, 64, 0x80, 1, 1, 7, 0x80, 0x80, 1, 50];
        assert_eq!(encode(&page), [&crc32c::crc32c(&rows).to_le_bytes()[..], &[12, 0], &rows].concat());
        assert_eq!(decode(&rows, 1), Some(page.to_vec()));
        for invalid in [&rows[..11], &[0, 4, 64, 50], &[0xff; 40]] {
            assert_eq!(decode(invalid, 1), None, "{invalid:?}");
        }
    }
}
