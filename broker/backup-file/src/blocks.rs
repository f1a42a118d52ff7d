//! The container: a header, then blocks. Each block ends with a checksum of everything up to there, so a block that is missing,
//! repeated or moved is detected like a changed byte.

use std::io::{ErrorKind, Read};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use understudy_record::Frame;

use crate::Error;

const MAGIC: &[u8; 8] = b"undrbkup";
const FORMAT: u32 = 1;
pub(crate) const HEADER_BYTES: u64 = 12;

/// Frames are split between blocks, so that a damaged length cannot make a reader allocate more.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 1 << 20;

const FRAMES: u8 = 1;
const TRAILER: u8 = 2;

/// The last block, as JSON. Readers ignore unknown fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trailer {
    pub cluster: String,
    pub cluster_version: u32,
    /// The position of the last record.
    pub epoch: u64,
    pub index: u64,
    /// Milliseconds since 1970. The file has everything that was confirmed before the first of these times.
    pub started_ms: u64,
    pub finished_ms: u64,
}

pub(crate) fn header(format: u32) -> Bytes {
    [&MAGIC[..], &format.to_le_bytes()].concat().into()
}

/// Encodes a file. Every method returns the file's next bytes.
pub struct Writer {
    checksum: u32,
}

impl Writer {
    pub fn begin() -> (Self, Bytes) {
        Self::begin_format(FORMAT)
    }

    pub(crate) fn begin_format(format: u32) -> (Self, Bytes) {
        let header = header(format);
        (Self { checksum: crc32c::crc32c(&header) }, header)
    }

    /// Takes frames in the order in which a journal would. Returns blocks of about 1 MiB at most.
    pub fn frames(&mut self, frames: &[Frame]) -> Vec<Bytes> {
        let mut pieces = frames.iter().flat_map(Frame::pieces);
        let (mut left, mut piece): (usize, &[u8]) = (frames.iter().map(Frame::len).sum(), &[]);
        let mut blocks: Vec<Bytes> = Vec::new();
        while left > 0 {
            let length: usize = left.min(MAX_PAYLOAD_BYTES);
            let mut block: BytesMut = begin_block(FRAMES, length);
            let end: usize = block.len() + length;
            while block.len() < end {
                if piece.is_empty() {
                    piece = pieces.next().expect("a frame's length is that of its pieces");
                }
                let (taken, rest) = piece.split_at(piece.len().min(end - block.len()));
                block.extend_from_slice(taken);
                piece = rest;
            }
            blocks.push(self.end_block(block));
            left -= length;
        }
        blocks
    }

    pub fn finish(mut self, trailer: &Trailer) -> Bytes {
        self.block(TRAILER, &serde_json::to_vec(trailer).expect("strings and numbers are always JSON"))
    }

    pub(crate) fn block(&mut self, kind: u8, payload: &[u8]) -> Bytes {
        let mut block: BytesMut = begin_block(kind, payload.len());
        block.extend_from_slice(payload);
        self.end_block(block)
    }

    fn end_block(&mut self, mut block: BytesMut) -> Bytes {
        self.checksum = crc32c::crc32c_append(self.checksum, &block);
        block.put_u32_le(self.checksum);
        block.freeze()
    }
}

fn begin_block(kind: u8, length: usize) -> BytesMut {
    let mut block = BytesMut::with_capacity(length + 9);
    block.put_u8(kind);
    block.put_u32_le(u32::try_from(length).expect("a payload is at most 1 MiB"));
    block
}

pub(crate) enum Block {
    Frames(Bytes),
    Trailer(Trailer),
}

pub(crate) struct Reader<R> {
    input: R,
    checksum: u32,
    position: u64,
    block_start: u64,
}

impl<R: Read> Reader<R> {
    pub(crate) fn open(input: R) -> Result<Self, Error> {
        Self::open_format(input, FORMAT)
    }

    pub(crate) fn open_format(input: R, expected: u32) -> Result<Self, Error> {
        let mut reader = Self { input, checksum: 0, position: 0, block_start: 0 };
        match reader.take(MAGIC.len()) {
            Ok(magic) if magic == MAGIC => {}
            Ok(_) | Err(Error::Truncated { .. }) => return Err(Error::NotABackup),
            Err(error) => return Err(error),
        }
        let format = reader.take_u32()?;
        if format != expected {
            return Err(Error::Newer(format!("file format {format}")));
        }
        reader.checksum = crc32c::crc32c(&header(format));
        Ok(reader)
    }

    /// The number of bytes read.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// An error about the last block that was read.
    pub(crate) fn damaged(&self, reason: impl ToString) -> Error {
        Error::Damaged { offset: self.block_start, reason: reason.to_string() }
    }

    pub(crate) fn next(&mut self) -> Result<Block, Error> {
        match self.next_block()? {
            (FRAMES, payload) => Ok(Block::Frames(payload)),
            (TRAILER, payload) => {
                let trailer = serde_json::from_slice(&payload).map_err(|error| self.damaged(error))?;
                self.expect_end().map(|()| Block::Trailer(trailer))
            }
            (kind, _) => Err(Error::Newer(format!("a block of kind [{kind}]"))),
        }
    }

    /// The kind and the payload of the next block.
    pub(crate) fn next_block(&mut self) -> Result<(u8, Bytes), Error> {
        self.block_start = self.position;
        let (kind, length) = (self.take(1)?, self.take_u32()?);
        if length as usize > MAX_PAYLOAD_BYTES {
            return Err(self.damaged(format!("its length is {length}")));
        }
        let payload = self.take(length as usize)?;
        let parts = [&kind[..], &length.to_le_bytes(), &payload];
        self.checksum = parts.into_iter().fold(self.checksum, crc32c::crc32c_append);
        if self.take_u32()? != self.checksum {
            return Err(self.damaged("checksum mismatch"));
        }
        Ok((kind[0], payload.into()))
    }

    pub(crate) fn expect_end(&mut self) -> Result<(), Error> {
        self.block_start = self.position;
        match self.take(1) {
            Err(Error::Truncated { .. }) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(self.damaged("data follows the last block")),
        }
    }

    fn take_u32(&mut self) -> Result<u32, Error> {
        Ok(self.take(4)?.iter().rev().fold(0, |number, byte| number << 8 | u32::from(*byte)))
    }

    fn take(&mut self, count: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::with_capacity(count);
        let read = self.input.by_ref().take(count as u64).read_to_end(&mut bytes);
        self.position += bytes.len() as u64;
        match read {
            Ok(read) if read == count => Ok(bytes),
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(Error::Read(error)),
            _ => Err(Error::Truncated { bytes: self.position }),
        }
    }
}
