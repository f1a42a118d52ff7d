//! The format of the `checkpoint` file. It holds the state at one log position, so that recovery can start there, and a
//! *manifest* of the kept segments: those before the log's start that still hold live messages.
//!
//! ```text
//! header, 64 bytes (little-endian)             kept segment in the manifest, 29 bytes
//!      0   8  magic "undrchkp"                      0   1  kind: 0 log, 1 compacted
//!      8   4  crc32c of the 52 bytes that follow    1   4  sequence number
//!     12   4  format                                5   8  first message index of its range
//!     16  16  store id                             13   8  last message index of its range
//!     32   4  generation                           21   8  length
//!     36  28  zero
//! frames: snapshot pieces from `Start` to `End`, messages by reference (`Held`)
//! location table, optional: see `locations`
//! manifest: sequence number of the log's first segment (4), its first record (8), entry count (4), entries
//!     and with a location table: its offset (8), entry count (4), entries of the snapshot segments
//! footer, 24 bytes: offset of the manifest (8), crc32c of manifest and offset (4), zero (4), magic "undrchkp"
//! ```
//!
//! A new checkpoint is written as `checkpoint.new` and then renamed, so `checkpoint` is always complete if it exists.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use understudy_record::{Frame, Index, StoreId};

use crate::error::{Failure, OpenError};
use crate::locations::LocationTable;
use crate::reader::ReadError;
use crate::recovery::Visit;
use crate::segment::{Cursor, FORMAT, Item, ScanError, SegmentId, SegmentKind};
use crate::storage::read_full;
use crate::{Storage, StorageFile};

pub(crate) const CHECKPOINT_NAME: &str = "checkpoint";
pub(crate) const CHECKPOINT_DRAFT_NAME: &str = "checkpoint.new";

const MAGIC: &[u8; 8] = b"undrchkp";
pub(crate) const HEADER_BYTES: u64 = 64;
const FOOTER_BYTES: u64 = 24;
const ENTRY_BYTES: usize = 29;
const SHORT: &str = "its segment list is truncated";

/// A manifest entry: one kept segment and its range of message indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) id: SegmentId,
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) len: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) generation: u32,
    pub(crate) log_start: u32,
    /// The first record of the log, which starts with segment `log_start`.
    pub(crate) first_record: Index,
    pub(crate) kept: Vec<Entry>,
    /// The offset of the location table, if there is one.
    pub(crate) table_at: Option<u64>,
    /// The segments that only the location table needs. Their ranges may overlap.
    pub(crate) snapshot: Vec<Entry>,
}

/// An open checkpoint file. Its header and manifest are verified, but its frames have not been read.
pub(crate) struct Found {
    pub(crate) manifest: Manifest,
    file: Arc<dyn StorageFile>,
    store: StoreId,
    /// The offset of the manifest.
    end: u64,
}

#[derive(Debug)]
pub(crate) enum FindError {
    Io(io::Error),
    Newer { found: u32 },
    Bad { offset: u64, reason: String },
}

impl From<io::Error> for FindError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

pub(crate) fn header(store: StoreId, generation: u32) -> [u8; HEADER_BYTES as usize] {
    let mut bytes = [0; HEADER_BYTES as usize];
    let mut fields = &mut bytes[12..];
    fields.put_u32_le(FORMAT);
    fields.put_u128_le(store.0);
    fields.put_u32_le(generation);
    bytes[..8].copy_from_slice(MAGIC);
    let crc = crc32c::crc32c(&bytes[12..]);
    bytes[8..12].copy_from_slice(&crc.to_le_bytes());
    bytes
}

impl Manifest {
    /// Encodes the manifest and the footer, to be written at `offset`.
    pub(crate) fn encode(&self, offset: u64) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u32_le(self.log_start);
        bytes.put_u64_le(self.first_record.0);
        put_entries(&mut bytes, &self.kept);
        if let Some(table_at) = self.table_at {
            bytes.put_u64_le(table_at);
            put_entries(&mut bytes, &self.snapshot);
        }
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), &offset.to_le_bytes());
        bytes.put_u64_le(offset);
        bytes.put_u32_le(crc);
        bytes.put_u32_le(0);
        bytes.put_slice(MAGIC);
        bytes.freeze()
    }

    fn decode(generation: u32, mut bytes: &[u8]) -> Result<Self, &'static str> {
        if bytes.len() < 16 {
            return Err(SHORT);
        }
        let (log_start, first_record) = (bytes.get_u32_le(), Index(bytes.get_u64_le()));
        let kept: Vec<Entry> = take_entries(&mut bytes, generation, log_start)?;
        if !kept.is_sorted_by(|one, next| one.last < next.first) || kept.iter().any(|kept| kept.first > kept.last) {
            return Err("its segment ranges are out of order");
        }
        let (table_at, snapshot): (Option<u64>, Vec<Entry>) = match bytes.try_get_u64_le() {
            Ok(table_at) => (Some(table_at), take_entries(&mut bytes, generation, log_start)?),
            Err(_) => (None, Vec::new()),
        };
        bytes.is_empty().then_some(Self { generation, log_start, first_record, kept, table_at, snapshot }).ok_or(SHORT)
    }
}

fn put_entries(bytes: &mut BytesMut, entries: &[Entry]) {
    bytes.put_u32_le(u32::try_from(entries.len()).expect("as many files as a directory holds"));
    for entry in entries {
        bytes.put_u8(u8::from(entry.id.kind == SegmentKind::Kept));
        bytes.put_u32_le(entry.id.sequence);
        bytes.put_u64_le(entry.first.0);
        bytes.put_u64_le(entry.last.0);
        bytes.put_u64_le(entry.len);
    }
}

fn take_entries(bytes: &mut &[u8], generation: u32, log_start: u32) -> Result<Vec<Entry>, &'static str> {
    let count: usize = bytes.try_get_u32_le().or(Err(SHORT))? as usize;
    if bytes.len() < count.saturating_mul(ENTRY_BYTES) {
        return Err(SHORT);
    }
    let mut entries: Vec<Entry> = Vec::with_capacity(count);
    for _ in 0..count {
        let id = match bytes.get_u8() {
            0 => SegmentId::log(generation, bytes.get_u32_le()),
            1 => SegmentId::kept(generation, bytes.get_u32_le()),
            _ => return Err("it lists a segment of an unknown kind"),
        };
        if id.kind == SegmentKind::Log && id.sequence >= log_start {
            return Err("it lists a segment that is still part of the log");
        }
        let (first, last) = (Index(bytes.get_u64_le()), Index(bytes.get_u64_le()));
        entries.push(Entry { id, first, last, len: bytes.get_u64_le() });
    }
    Ok(entries)
}

/// Opens the checkpoint and verifies its header, footer and manifest.
pub(crate) fn find(storage: &dyn Storage, store: StoreId) -> Result<Found, FindError> {
    read(storage.open(CHECKPOINT_NAME)?, store)
}

pub(crate) fn read(file: Arc<dyn StorageFile>, store: StoreId) -> Result<Found, FindError> {
    let bad = |offset, reason: &str| FindError::Bad { offset, reason: reason.to_owned() };
    let len = file.len()?;
    if len < HEADER_BYTES + FOOTER_BYTES {
        return Err(bad(0, "the file is too short for a checkpoint"));
    }
    let mut bytes = [0; HEADER_BYTES as usize];
    read_full(&*file, &mut bytes, 0)?;
    if &bytes[..8] != MAGIC {
        return Err(bad(0, "it does not start with a checkpoint header"));
    }
    let mut fields = &bytes[8..];
    if fields.get_u32_le() != crc32c::crc32c(&bytes[12..]) {
        return Err(bad(0, "header checksum mismatch"));
    }
    match fields.get_u32_le() {
        FORMAT => {}
        found => return Err(FindError::Newer { found }),
    }
    if fields.get_u128_le() != store.0 {
        return Err(bad(16, "it belongs to another store"));
    }
    let generation = fields.get_u32_le();
    let footer_at = len - FOOTER_BYTES;
    let mut footer = [0; FOOTER_BYTES as usize];
    read_full(&*file, &mut footer, footer_at)?;
    let mut fields = &footer[..];
    let (end, crc, zero) = (fields.get_u64_le(), fields.get_u32_le(), fields.get_u32_le());
    if &footer[16..] != MAGIC || zero != 0 || !(HEADER_BYTES..=footer_at).contains(&end) {
        return Err(bad(footer_at, "it does not end with a checkpoint footer"));
    }
    let manifest_len = usize::try_from(footer_at - end).unwrap_or(usize::MAX);
    let mut manifest = vec![0; manifest_len];
    read_full(&*file, &mut manifest, end)?;
    if crc != crc32c::crc32c_append(crc32c::crc32c(&manifest), &end.to_le_bytes()) {
        return Err(bad(end, "segment list checksum mismatch"));
    }
    let manifest = Manifest::decode(generation, &manifest).map_err(|reason| bad(end, reason))?;
    if manifest.table_at.is_some_and(|offset| !(HEADER_BYTES..end).contains(&offset)) {
        return Err(bad(end, "the offset of its location table is invalid"));
    }
    Ok(Found { manifest, file, store, end })
}

impl Found {
    pub(crate) fn frames(&self) -> Frames {
        self.frames_from(HEADER_BYTES)
    }

    fn frames_from(&self, offset: u64) -> Frames {
        let id = SegmentId::log(self.manifest.generation, 0); // only used to check sync marks
        Frames(Cursor::new(self.file.clone(), self.store, id, offset, self.frames_end()))
    }

    /// Reads and verifies the location table, if there is one.
    pub(crate) fn table(&self) -> Result<Option<Arc<LocationTable>>, FindError> {
        LocationTable::open(self.file.clone(), self.manifest.generation, self.frames_end()..self.end)
    }

    /// Whether `file`, a version of this checkpoint, has a valid page of the location table at `at`.
    pub(crate) fn has_page(&self, file: Arc<dyn StorageFile>, at: u64) -> bool {
        let table = LocationTable::open(file, self.manifest.generation, at..self.end);
        table.err().is_none_or(|error| matches!(error, FindError::Bad { offset, .. } if offset > at))
    }

    fn frames_end(&self) -> u64 {
        self.manifest.table_at.unwrap_or(self.end)
    }
}

pub(crate) struct Frames(Cursor);

impl Frames {
    pub(crate) fn offset(&self) -> u64 {
        self.0.offset()
    }

    pub(crate) fn next(&mut self) -> Result<Option<Frame>, ScanError> {
        let offset = self.0.offset();
        match self.0.next()? {
            None => Ok(None),
            Some(Item::Frame(frame)) => Ok(Some(frame)),
            Some(Item::Mark) => {
                Err(ScanError::Bad { offset, reason: "unexpected sync mark in a checkpoint".to_owned() })
            }
        }
    }
}

/// Passes each frame of the current checkpoint to `visit`.
pub(crate) fn replay(storage: &dyn Storage, store: StoreId, visit: Visit<'_>) -> Result<(), ReadError> {
    let damaged = |offset, reason| ReadError::Damaged { segment: CHECKPOINT_NAME.to_owned(), offset, reason };
    let found = find(storage, store).map_err(|error| error.into_read_error(storage))?;
    let mut frames = found.frames();
    loop {
        match frames.next() {
            Ok(None) => return Ok(()),
            Ok(Some(frame)) => visit(frame).map_err(ReadError::Refused)?,
            Err(ScanError::Bad { offset, reason }) => return Err(damaged(offset, reason)),
            Err(ScanError::Io(error)) => return Err(Failure::of(storage, "read", CHECKPOINT_NAME)(error).into()),
        }
    }
}

/// Verifies about `bytes` of the current checkpoint from `offset`, and advances that. Returns whether it has reached the end.
pub(crate) fn verify(storage: &dyn Storage, store: StoreId, offset: &mut u64, bytes: u64) -> Result<bool, FindError> {
    if *offset == 0 {
        storage.open(CHECKPOINT_NAME)?.uncache();
    }
    let (found, until): (Found, u64) = (find(storage, store)?, offset.saturating_add(bytes));
    let mut frames: Frames = found.frames_from(HEADER_BYTES.max(*offset));
    while *offset < until {
        match frames.next() {
            Ok(Some(_)) => *offset = frames.offset(),
            Ok(None) => return found.table().map(|_| true),
            Err(ScanError::Bad { offset, reason }) => return Err(FindError::Bad { offset, reason }),
            Err(ScanError::Io(error)) => return Err(error.into()),
        }
    }
    Ok(false)
}

impl FindError {
    pub(crate) fn into_read_error(self, storage: &dyn Storage) -> ReadError {
        let damaged = |offset, reason| ReadError::Damaged { segment: CHECKPOINT_NAME.to_owned(), offset, reason };
        match self {
            Self::Io(error) => Failure::of(storage, "read", CHECKPOINT_NAME)(error).into(),
            Self::Newer { found } => damaged(12, format!("it has unsupported format {found}")),
            Self::Bad { offset, reason } => damaged(offset, reason),
        }
    }

    pub(crate) fn into_open_error(self, storage: &dyn Storage) -> OpenError {
        match self {
            Self::Io(error) => Failure::of(storage, "read", CHECKPOINT_NAME)(error).into(),
            Self::Newer { found } => {
                OpenError::Newer { place: storage.place(), name: CHECKPOINT_NAME.to_owned(), found, known: FORMAT }
            }
            Self::Bad { offset, reason } => {
                OpenError::Damaged { place: storage.place(), segment: CHECKPOINT_NAME.to_owned(), offset, reason }
            }
        }
    }
}

/// Creates `checkpoint.new` and writes its header. Returns the file and its length.
pub(crate) fn create_draft(
    storage: &dyn Storage,
    store: StoreId,
    generation: u32,
) -> Result<(Arc<dyn StorageFile>, u64), Failure> {
    let file = storage.create(CHECKPOINT_DRAFT_NAME).map_err(Failure::of(storage, "create", CHECKPOINT_DRAFT_NAME))?;
    let header = header(store, generation);
    file.append(&mut [IoSlice::new(&header)]).map_err(Failure::of(storage, "write", CHECKPOINT_DRAFT_NAME))?;
    Ok((file, HEADER_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_read_as_it_is_written_and_refused_when_it_cannot_be() {
        let entry = |id, first, last| Entry { id, first: Index(first), last: Index(last), len: 4096 };
        let kept = vec![entry(SegmentId::kept(3, 7), 1, 90), entry(SegmentId::log(3, 2), 91, 100)];
        let manifest = Manifest {
            generation: 3,
            log_start: 5,
            first_record: Index(101),
            kept,
            table_at: None,
            snapshot: Vec::new(),
        };
        let bytes = manifest.encode(1000);
        let list = &bytes[..bytes.len() - FOOTER_BYTES as usize];
        assert_eq!(Manifest::decode(3, list), Ok(manifest.clone()));
        for len in 0..list.len() {
            assert!(Manifest::decode(3, &list[..len]).is_err(), "cut to {len} bytes");
        }
        let swapped = Manifest { kept: manifest.kept.iter().rev().copied().collect(), ..manifest };
        let bytes = swapped.encode(1000);
        assert!(Manifest::decode(3, &bytes[..bytes.len() - FOOTER_BYTES as usize]).is_err());
    }
}
