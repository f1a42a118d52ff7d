//! The format of a segment file: a header, then frames, with a *sync mark* after each synced batch.
//!
//! ```text
//! header, 64 bytes (little-endian)            mark, 40 bytes
//!      0   8  magic "undrstdy"                     0   4  crc32c of the 36 bytes that follow
//!      8   4  crc32c of the 52 bytes that follow   4   1  0x4d (a frame has 1 or 2 here)
//!     12   4  format                               5   3  zero
//!     16  16  store id                             8  16  store id
//!     32   4  generation                          24   8  its own offset
//!     36   4  sequence number, from 0             32   4  generation
//!     40   8  index of the next record            36   4  sequence number
//!     48   8  epoch of the record before
//!     56   4  kind: 0 log, 1 compacted
//!     60   4  zero
//! ```
//!
//! A *log* segment holds every record of its range, and any snapshot pieces of a full resync. A *compacted* segment
//! (`kept-*.seg`) holds copies of live messages in index order. It has no marks, because it is complete and synced
//! before a checkpoint refers to it.
//!
//! A mark states that everything before it in the segment was synced. It is written after a sync, and becomes durable
//! with the next one. Invalid data that a mark follows was once durable, and is therefore damage rather than a torn
//! tail. A mark contains its own location, so a message body cannot be mistaken for one.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use understudy_record::{Epoch, FRAME_HEADER_BYTES, Frame, Index, Position, Rope, StoreId, peek_header};

use crate::StorageFile;
use crate::storage::read_full;

pub(crate) const FORMAT: u32 = 1;
pub(crate) const SEGMENT_HEADER_BYTES: u64 = 64;
pub(crate) const MARK_BYTES: usize = 40;

const MAGIC: &[u8; 8] = b"undrstdy";
pub(crate) const MARK_KIND: u8 = 0x4d;

/// The largest read. Large enough to be efficient, and small enough that one retained record pins little memory.
const READ_BYTES: usize = 256 << 10;

/// The size of a cursor's first read. Each further read doubles, up to [`READ_BYTES`]. It starts small because a lookup
/// often needs only one message: a queue's messages lie far apart when many queues are active.
const FIRST_READ_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SegmentKind {
    Log,
    Kept,
}

/// Identifies a segment. Each full resync starts a new generation, within which each kind is numbered separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentId {
    pub(crate) generation: u32,
    pub(crate) kind: SegmentKind,
    pub(crate) sequence: u32,
}

impl SegmentId {
    pub(crate) fn log(generation: u32, sequence: u32) -> Self {
        Self { generation, kind: SegmentKind::Log, sequence }
    }

    pub(crate) fn kept(generation: u32, sequence: u32) -> Self {
        Self { generation, kind: SegmentKind::Kept, sequence }
    }

    pub(crate) fn name(self) -> String {
        let kind = match self.kind {
            SegmentKind::Log => "log",
            SegmentKind::Kept => "kept",
        };
        format!("{kind}-{:08x}-{:08x}.seg", self.generation, self.sequence)
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let (kind, rest) = match name.strip_prefix("log-") {
            Some(rest) => (SegmentKind::Log, rest),
            None => (SegmentKind::Kept, name.strip_prefix("kept-")?),
        };
        let (generation, sequence) = rest.strip_suffix(".seg")?.split_once('-')?;
        let hex = |digits: &str| (digits.len() == 8).then(|| u32::from_str_radix(digits, 16).ok()).flatten();
        let id = Self { generation: hex(generation)?, kind, sequence: hex(sequence)? };
        (id.name() == name).then_some(id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) store: StoreId,
    pub(crate) id: SegmentId,
    /// The last record before this segment.
    pub(crate) before: Position,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// The header is invalid. A power loss while the segment was being created can cause this.
    Bad(&'static str),
    Newer {
        found: u32,
    },
    /// The header is valid but belongs to another store or segment. The text says which.
    Another(String),
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES as usize] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
        let mut fields = &mut bytes[12..];
        fields.put_u32_le(FORMAT);
        fields.put_u128_le(self.store.0);
        fields.put_u32_le(self.id.generation);
        fields.put_u32_le(self.id.sequence);
        fields.put_u64_le(self.before.index.next().0);
        fields.put_u64_le(self.before.epoch.0);
        fields.put_u32_le(match self.id.kind {
            SegmentKind::Log => 0,
            SegmentKind::Kept => 1,
        });
        bytes[..8].copy_from_slice(MAGIC);
        let crc = crc32c::crc32c(&bytes[12..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES as usize]) -> Result<Self, HeaderError> {
        if &bytes[..8] != MAGIC {
            return Err(HeaderError::Bad("it does not start with a segment header"));
        }
        let mut fields = &bytes[8..];
        if fields.get_u32_le() != crc32c::crc32c(&bytes[12..]) {
            return Err(HeaderError::Bad("header checksum mismatch"));
        }
        let found = fields.get_u32_le();
        if found != FORMAT {
            return Err(HeaderError::Newer { found });
        }
        let store = StoreId(fields.get_u128_le());
        let (generation, sequence) = (fields.get_u32_le(), fields.get_u32_le());
        let next = Index(fields.get_u64_le());
        let before = Position::new(Epoch(fields.get_u64_le()), next.previous());
        let kind = match fields.get_u32_le() {
            0 => SegmentKind::Log,
            1 => SegmentKind::Kept,
            _ => return Err(HeaderError::Bad("unknown segment kind")),
        };
        Ok(Self { store, id: SegmentId { generation, kind, sequence }, before })
    }

    /// Reads a header, and checks that it belongs to segment `id` of `store`.
    pub(crate) fn read(file: &dyn StorageFile, store: StoreId, id: SegmentId) -> io::Result<Result<Self, HeaderError>> {
        let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
        if (read_full(file, &mut bytes, 0)? as u64) < SEGMENT_HEADER_BYTES {
            return Ok(Err(HeaderError::Bad("its header is truncated")));
        }
        Ok(Self::decode(&bytes).and_then(|header| header.belonging_to(store, id)))
    }

    fn belonging_to(self, store: StoreId, id: SegmentId) -> Result<Self, HeaderError> {
        if self.store != store {
            let reason = format!("it belongs to store {}, but this directory belongs to store {store}", self.store);
            return Err(HeaderError::Another(reason));
        }
        if self.id != id {
            return Err(HeaderError::Another(format!("its header identifies it as {}", self.id.name())));
        }
        Ok(self)
    }
}

/// Encodes the sync mark to be written at `offset`.
pub(crate) fn encode_mark(store: StoreId, id: SegmentId, offset: u64) -> [u8; MARK_BYTES] {
    let mut bytes = [0; MARK_BYTES];
    let mut fields = &mut bytes[4..];
    fields.put_u8(MARK_KIND);
    fields.put_bytes(0, 3);
    fields.put_u128_le(store.0);
    fields.put_u64_le(offset);
    fields.put_u32_le(id.generation);
    fields.put_u32_le(id.sequence);
    let crc = crc32c::crc32c(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

pub(crate) enum Item {
    Frame(Frame),
    Mark,
}

#[derive(Debug)]
pub(crate) enum ScanError {
    Io(io::Error),
    /// The data at `offset` is neither a frame nor a sync mark.
    Bad {
        offset: u64,
        reason: String,
    },
}

impl From<ScanError> for io::Error {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Io(error) => error,
            ScanError::Bad { offset, reason } => Self::other(format!("damaged at byte {offset}: {reason}")),
        }
    }
}

/// Reads a segment item by item.
pub(crate) struct Cursor {
    file: Arc<dyn StorageFile>,
    store: StoreId,
    id: SegmentId,
    /// Bytes that have been read from the file but not yet parsed.
    ahead: Rope,
    offset: u64,
    end: u64,
    read_bytes: usize,
}

impl Cursor {
    /// Reads from `offset`, where an item must begin, up to `end`.
    pub(crate) fn new(file: Arc<dyn StorageFile>, store: StoreId, id: SegmentId, offset: u64, end: u64) -> Self {
        Self { file, store, id, ahead: Rope::default(), offset, end, read_bytes: FIRST_READ_BYTES }
    }

    /// Where the next item begins.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Sizes the first read to cover `bytes`, up to [`READ_BYTES`], so that one read fetches the wanted frame.
    pub(crate) fn reading_first(self, bytes: u64) -> Self {
        Self { read_bytes: Self::first_read_bytes(bytes), ..self }
    }

    /// The size of the first read after [`Self::reading_first`].
    pub(crate) fn first_read_bytes(bytes: u64) -> usize {
        usize::try_from(bytes).unwrap_or(usize::MAX).clamp(FIRST_READ_BYTES, READ_BYTES)
    }

    pub(crate) fn id(&self) -> SegmentId {
        self.id
    }

    pub(crate) fn file(&self) -> &dyn StorageFile {
        &*self.file
    }

    /// Continues with the item at `offset`, also after an error.
    pub(crate) fn seek(&mut self, offset: u64) {
        (self.offset, self.ahead) = (offset, Rope::default());
    }

    pub(crate) fn into_file(self) -> Arc<dyn StorageFile> {
        self.file
    }

    pub(crate) fn next(&mut self) -> Result<Option<Item>, ScanError> {
        if self.offset >= self.end {
            return Ok(None);
        }
        let mut fixed = [0; FRAME_HEADER_BYTES];
        if !self.fetch(FRAME_HEADER_BYTES)? {
            return Err(self.bad(format!("only {} bytes are left", self.end - self.offset)));
        }
        assert!(self.ahead.peek(&mut fixed), "fetched {FRAME_HEADER_BYTES} bytes, {} are there", self.ahead.len());
        if fixed[4] == MARK_KIND {
            const { assert!(MARK_BYTES == FRAME_HEADER_BYTES) };
            if fixed != encode_mark(self.store, self.id, self.offset) {
                return Err(self.bad("invalid sync mark".to_owned()));
            }
            self.ahead.take(MARK_BYTES);
            self.offset += MARK_BYTES as u64;
            return Ok(Some(Item::Mark));
        }
        let len = peek_header(&fixed).map_err(|error| self.bad(error.to_string()))?;
        if !self.fetch(len)? {
            let left = self.end - self.offset;
            return Err(self.bad(format!("a frame needs {len} bytes, but only {left} are left")));
        }
        match Frame::take(&mut self.ahead) {
            Ok(Some(frame)) => {
                self.offset += len as u64;
                Ok(Some(Item::Frame(frame)))
            }
            Ok(None) => Err(self.bad("incomplete frame".to_owned())),
            Err(error) => Err(self.bad(error.to_string())),
        }
    }

    /// Reads until `len` bytes are buffered. Returns `false` if the segment has fewer left.
    fn fetch(&mut self, len: usize) -> Result<bool, ScanError> {
        if self.offset + len as u64 > self.end {
            return Ok(false);
        }
        while self.ahead.len() < len {
            let from = self.offset + self.ahead.len() as u64;
            let left = usize::try_from(self.end - from).unwrap_or(usize::MAX);
            let mut chunk = BytesMut::zeroed(left.min(self.read_bytes));
            self.read_bytes = (self.read_bytes * 2).min(READ_BYTES);
            match self.file.read_at(&mut chunk, from).map_err(ScanError::Io)? {
                0 => return Err(ScanError::Io(io::ErrorKind::UnexpectedEof.into())),
                count => chunk.truncate(count),
            }
            self.ahead.push(chunk.freeze());
        }
        Ok(true)
    }

    fn bad(&self, reason: String) -> ScanError {
        ScanError::Bad { offset: self.offset, reason }
    }
}

/// Whether a sync mark follows `from`, which proves that the data there was durable. Frame boundaries are unknown after
/// invalid data, so this tries every offset.
pub(crate) fn has_mark_after(
    file: &dyn StorageFile,
    store: StoreId,
    id: SegmentId,
    from: u64,
    end: u64,
) -> io::Result<bool> {
    let mut window = vec![0; READ_BYTES];
    let mut start = from;
    while start + MARK_BYTES as u64 <= end {
        let filled = read_full(file, &mut window, start)?;
        for (at, bytes) in window[..filled].windows(MARK_BYTES).enumerate() {
            let offset = start + at as u64;
            if bytes[4] == MARK_KIND && offset > from && bytes == encode_mark(store, id, offset) {
                return Ok(true);
            }
        }
        match filled {
            short if short < MARK_BYTES => break,
            filled => start += (filled - MARK_BYTES + 1) as u64,
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: SegmentId = SegmentId { generation: 2, kind: SegmentKind::Log, sequence: 0xb };

    fn hex(bytes: &[u8]) -> String {
        let row = |row: &[u8]| row.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
        bytes.chunks(8).map(row).collect()
    }

    #[test]
    fn names_are_read_as_they_are_written_and_nothing_else_is() {
        assert_eq!(ID.name(), "log-00000002-0000000b.seg");
        assert_eq!(SegmentId::from_name(&ID.name()), Some(ID));
        let kept = SegmentId::kept(2, 0xb);
        assert_eq!(kept.name(), "kept-00000002-0000000b.seg");
        assert_eq!(SegmentId::from_name(&kept.name()), Some(kept));
        for name in
            ["log-2-b.seg", "log-00000002-0000000B.seg", "log-00000002-+000000b.seg", "store", "log-00000002.seg"]
        {
            assert_eq!(SegmentId::from_name(name), None, "{name}");
        }
    }

    #[test]
    fn header_and_mark_are_these_bytes() {
        let before = Position::new(Epoch(3), Index(41));
        let header = SegmentHeader { store: StoreId(0xfeed), id: ID, before };
        let bytes = header.encode();
        expect_test::expect![[r#"
            756e647273746479
            7e09e08101000000
            edfe000000000000
            0000000000000000
            020000000b000000
            2a00000000000000
            0300000000000000
            0000000000000000
        "#]]
        .assert_eq(&hex(&bytes));
        assert_eq!(SegmentHeader::decode(&bytes), Ok(header));
        expect_test::expect![[r#"
            628b8dfb4d000000
            edfe000000000000
            0000000000000000
            0010000000000000
            020000000b000000
        "#]]
        .assert_eq(&hex(&encode_mark(StoreId(0xfeed), ID, 4096)));
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_noticed() {
        let bytes = SegmentHeader { store: StoreId(7), id: ID, before: Position::default() }.encode();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(SegmentHeader::decode(&flipped), Err(HeaderError::Bad(_))), "bit {bit}");
        }
    }

    #[test]
    fn a_newer_format_is_named_as_such() {
        let mut bytes = SegmentHeader { store: StoreId(7), id: ID, before: Position::default() }.encode();
        bytes[12] = 2;
        let crc = crc32c::crc32c(&bytes[12..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(SegmentHeader::decode(&bytes), Err(HeaderError::Newer { found: 2 }));
    }
}
