//! Reads a frame whose checksum may be wrong. No body that is read here may reach a client or another store as it is.

use bytes::{Buf, Bytes};
use understudy_record::{FRAME_HEADER_BYTES, Frame, peek_header};

use crate::StorageFile;
use crate::peers::frames_in;
use crate::storage::read_full;

pub(crate) const CHECKSUM_BYTES: usize = 4;
const META_LENGTH_AT: usize = 8;
const COMMIT_INDEX_AT: usize = 32;

/// A message's frame has a body of at most 1 MiB. A longer frame is taken for a damaged length.
pub(crate) const MAX_FRAME_BYTES: usize = 2 << 20;

/// The bytes of a frame with a well-formed header.
pub(crate) struct Unverified(Bytes);

impl Unverified {
    pub(crate) fn read(file: &dyn StorageFile, offset: u64) -> Option<Self> {
        let mut header: [u8; FRAME_HEADER_BYTES] = [0; FRAME_HEADER_BYTES];
        read_full(file, &mut header, offset).ok()?;
        let mut bytes: Vec<u8> = vec![0; peek_header(&header).ok().filter(|len| *len <= MAX_FRAME_BYTES)?];
        let is_whole: bool = read_full(file, &mut bytes, offset).ok()? == bytes.len() && bytes.starts_with(&header);
        is_whole.then(|| Self(bytes.into()))
    }

    pub(crate) fn bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// The length of the header and the metadata.
    pub(crate) fn head_len(&self) -> usize {
        FRAME_HEADER_BYTES + (&self.0[META_LENGTH_AT..]).get_u32_le() as usize
    }

    /// A valid frame with the same position and metadata. Its body is zeros, and it commits nothing.
    pub(crate) fn outline(&self) -> Option<Frame> {
        let mut bytes: Vec<u8> = self.0[..self.head_len()].to_vec();
        bytes[COMMIT_INDEX_AT..FRAME_HEADER_BYTES].fill(0);
        bytes.resize(self.0.len(), 0);
        let checksum: u32 = crc32c::crc32c(&bytes[CHECKSUM_BYTES..]);
        bytes[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        frames_in(bytes.into())?.pop()
    }
}
