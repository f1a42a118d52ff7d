//! Corrects one flipped bit by the checksum that covers it. CRC-32C never mistakes two flipped bits for one. It mistakes
//! larger damage with a chance of one in 2^32 for each bit that is tried, so message bodies are left out.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use understudy_record::StoreId;

use crate::StorageFile;
use crate::checkpoint::{self, FindError};
use crate::segment::{Cursor, SegmentId};
use crate::storage::read_full;
use crate::store;
use crate::unverified::{CHECKSUM_BYTES, MAX_FRAME_BYTES, Unverified};

/// CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// A frame's checksum, kind and lengths. If one of these is wrong, the checksum cannot point to it.
const FRAMING_BYTES: u64 = 16;

/// The part of a frame's header and metadata in which a bit is corrected.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// The most bytes whose bits are tried one by one. It covers a page of the location table, or a list of 500 segments.
const MAX_TRIED_BYTES: u64 = 16 << 10;

type File = Arc<dyn StorageFile>;

/// Like the functions below, returns whether a correction is durable.
pub(super) fn correct_store(file: &File) -> bool {
    correct(file, bits_of(0..file.len().unwrap_or(0)), |file| store::is_valid(&*file))
}

pub(super) fn correct_frame(file: &File, store: StoreId, id: SegmentId, offset: u64) -> bool {
    let located: Option<u64> = Unverified::read(&**file, offset).and_then(|frame| locate(&frame));
    let bits = located.map(|bit| 8 * offset + bit).into_iter().chain(bits_of(offset..offset + FRAMING_BYTES));
    let end: u64 = file.len().unwrap_or(0).min(offset + MAX_FRAME_BYTES as u64);
    correct(file, bits, |file| Cursor::new(file, store, id, offset, end).next().is_ok())
}

/// Corrects the first damaged part.
pub(super) fn correct_checkpoint(file: &File, store: StoreId) -> bool {
    let len: u64 = file.len().unwrap_or(0);
    let Ok(found) = checkpoint::read(file.clone(), store) else {
        let bits = bits_of(0..checkpoint::HEADER_BYTES).chain(bits_of(len.saturating_sub(MAX_TRIED_BYTES)..len).rev());
        return correct(file, bits, |file| checkpoint::read(file, store).is_ok());
    };
    if let Err(FindError::Bad { offset, .. }) = found.table() {
        return correct(file, bits_of(offset..len), |file| found.has_page(file, offset));
    }
    let mut frames: checkpoint::Frames = found.frames();
    while let Ok(frame) = frames.next() {
        if frame.is_none() {
            return false;
        }
    }
    correct_frame(file, store, SegmentId::log(found.manifest.generation, 0), frames.offset())
}

fn bits_of(bytes: Range<u64>) -> Range<u64> {
    8 * bytes.start..8 * bytes.end.min(bytes.start + MAX_TRIED_BYTES)
}

/// The bit that explains the frame's checksum. Flipping the last bit changes a checksum by the polynomial, and each earlier
/// bit by one more step of the shift register.
fn locate(frame: &Unverified) -> Option<u64> {
    let bytes: Bytes = frame.bytes();
    let change: u32 = (&bytes[..]).get_u32_le() ^ crc32c::crc32c(&bytes[CHECKSUM_BYTES..]);
    let changes = std::iter::successors(Some(POLYNOMIAL), |it| Some((it >> 1) ^ (POLYNOMIAL * (it & 1))));
    let (bit, _): (usize, u32) = (8 * CHECKSUM_BYTES..8 * bytes.len()).rev().zip(changes).find(|it| it.1 == change)?;
    (bit / 8 < frame.head_len().min(MAX_HEAD_BYTES)).then_some(bit as u64)
}

fn correct(file: &File, mut bits: impl Iterator<Item = u64>, is_valid: impl Fn(File) -> bool) -> bool {
    let flipped = |bit: u64| Arc::new(Flipped { file: file.clone(), bit });
    let store = |bit: u64| {
        let mut byte: [u8; 1] = [0];
        read_full(&*flipped(bit), &mut byte, bit / 8)?;
        super::write_durably(&**file, &byte, bit / 8)
    };
    // If the file is valid as it is, so is any with a flipped bit elsewhere.
    !is_valid(file.clone())
        && bits.find(|bit| is_valid(flipped(*bit))).is_some_and(|bit| store(bit).is_ok())
        && is_valid(file.clone())
}

/// A read-only view of a file with one bit changed.
struct Flipped {
    file: File,
    bit: u64,
}

impl StorageFile for Flipped {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let count: usize = self.file.read_at(into, offset)?;
        if let Some(at) = (self.bit / 8).checked_sub(offset).filter(|at| *at < count as u64) {
            into[at as usize] ^= 1 << (self.bit % 8);
        }
        Ok(count)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn append(&self, _: &mut [IoSlice<'_>]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn truncate(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
