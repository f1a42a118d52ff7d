//! The framing of the live replication stream. Frames travel unchanged, so the sender encodes nothing per record.
//!
//! ```text
//! offset  bytes  field (little-endian)
//!      0      1  kind: 1 records, 2 control message
//!      1      3  zero
//!      4      4  payload length
//!      8         payload
//! ```
//!
//! The payload of records is the primary's epoch (8 bytes), its commit index (8 bytes) and whole frames. That of a
//! control message is opaque here. Each frame has its own checksum, and TLS protects the rest.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Epoch, Frame, FrameError, Index, MAX_BODY_BYTES, Rope};

/// The limit on a payload: one frame with the largest body, plus a batch of other frames.
pub const MAX_PACKET_BYTES: usize = MAX_BODY_BYTES + (32 << 20);

const HEADER_BYTES: usize = 8;
/// The epoch and the commit index.
const RECORDS_PREFIX_BYTES: usize = 16;

/// The first frame's size gives an estimate of their number, which is trusted only this far.
const MAX_RESERVED_FRAMES: usize = 4096;

const RECORDS: u32 = 1;
const CONTROL: u32 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// Without frames, it is a heartbeat.
    Records {
        epoch: Epoch,
        committed: Index,
        frames: Vec<Frame>,
    },
    Control(Bytes),
}

/// The stream cannot be used after any of these.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PacketError {
    #[error("unknown packet kind {0}")]
    Kind(u32),
    #[error("a packet has {0} bytes; the limit is {MAX_PACKET_BYTES}")]
    TooLarge(usize),
    #[error("a packet of records is truncated")]
    Truncated,
    #[error("a frame on the stream is damaged: {0}")]
    Frame(#[from] FrameError),
}

impl Packet {
    /// Appends the packet's bytes to `out`. Frames are not copied.
    ///
    /// # Errors
    /// If the payload exceeds [`MAX_PACKET_BYTES`]. Nothing is appended then.
    pub fn encode(self, out: &mut VecDeque<Bytes>) -> Result<(), PacketError> {
        match self {
            Self::Records { epoch, committed, frames } => {
                let mut head = header(RECORDS, RECORDS_PREFIX_BYTES + frames.iter().map(Frame::len).sum::<usize>())?;
                head.put_u64_le(epoch.0);
                head.put_u64_le(committed.0);
                out.push_back(head.into());
                frames.into_iter().for_each(|frame| frame.move_pieces_to(out));
            }
            Self::Control(message) => out.extend([header(CONTROL, message.len())?.into(), message]),
        }
        Ok(())
    }

    /// Takes the first packet from `received` and verifies its frames, or returns `None` if it is incomplete. Frames share
    /// the buffer's memory.
    pub fn take(received: &mut BytesMut) -> Result<Option<Self>, PacketError> {
        let Some((kind, len)) = peek(received) else { return Ok(None) };
        if !matches!(kind, RECORDS | CONTROL) {
            return Err(PacketError::Kind(kind));
        }
        if len > MAX_PACKET_BYTES {
            return Err(PacketError::TooLarge(len));
        }
        if received.len() < HEADER_BYTES + len {
            return Ok(None);
        }
        received.advance(HEADER_BYTES);
        let payload = received.split_to(len).freeze();
        if kind == CONTROL { Ok(Some(Self::Control(payload))) } else { records(payload).map(Some) }
    }

    /// The bytes that the first packet in `received` lacks, or 0 if its header is incomplete.
    pub fn missing_bytes(received: &[u8]) -> usize {
        peek(received).map_or(0, |(_, len)| (HEADER_BYTES + len.min(MAX_PACKET_BYTES)).saturating_sub(received.len()))
    }
}

fn header(kind: u32, len: usize) -> Result<Vec<u8>, PacketError> {
    let len = u32::try_from(len).ok().filter(|_| len <= MAX_PACKET_BYTES).ok_or(PacketError::TooLarge(len))?;
    let mut header = Vec::with_capacity(HEADER_BYTES + if kind == RECORDS { RECORDS_PREFIX_BYTES } else { 0 });
    header.put_u32_le(kind);
    header.put_u32_le(len);
    Ok(header)
}

/// The kind and the payload length.
fn peek(received: &[u8]) -> Option<(u32, usize)> {
    let mut header = received.get(..HEADER_BYTES)?;
    Some((header.get_u32_le(), header.get_u32_le() as usize))
}

fn records(mut payload: Bytes) -> Result<Packet, PacketError> {
    if payload.len() < RECORDS_PREFIX_BYTES {
        return Err(PacketError::Truncated);
    }
    let (epoch, committed) = (Epoch(payload.get_u64_le()), Index(payload.get_u64_le()));
    let (mut rest, mut frames) = (Rope::default(), Vec::new());
    rest.push(payload);
    while let Some(frame) = Frame::take(&mut rest)? {
        if frames.is_empty() {
            frames.reserve((1 + rest.len() / frame.len()).min(MAX_RESERVED_FRAMES));
        }
        frames.push(frame);
    }
    if rest.is_empty() { Ok(Packet::Records { epoch, committed, frames }) } else { Err(PacketError::Truncated) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Record};

    fn frame(index: u64) -> Frame {
        let record = Record::Discard { parts: vec![Index(3)] };
        Frame::record(Position::new(Epoch(2), Index(index)), Index(5), &record, &mut BytesMut::new())
    }

    fn records(frames: Vec<Frame>) -> Packet {
        Packet::Records { epoch: Epoch(2), committed: Index(6), frames }
    }

    fn encoded(packets: &[Packet]) -> Vec<u8> {
        let mut pieces = VecDeque::new();
        packets.iter().for_each(|packet| packet.clone().encode(&mut pieces).unwrap());
        Vec::from(pieces).concat()
    }

    #[test]
    fn the_bytes_are_fixed() {
        assert_eq!(encoded(&[Packet::Control("hi".into())]), b"\x02\0\0\0\x02\0\0\0hi");
        let heartbeat = b"\x01\0\0\0\x10\0\0\0\x02\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0";
        assert_eq!(encoded(&[records(vec![])]), heartbeat);
        let stored = Vec::from_iter(frame(7).pieces().cloned()).concat();
        assert_eq!(encoded(&[records(vec![frame(7)])])[heartbeat.len()..], stored);
    }

    #[test]
    fn packets_are_read_back_however_the_stream_is_split() {
        let packets = [records(vec![frame(7), frame(8)]), Packet::Control(Bytes::new()), records(vec![])];
        let bytes = encoded(&packets);
        for step in 1..=bytes.len() {
            let (mut received, mut taken) = (BytesMut::new(), Vec::new());
            for piece in bytes.chunks(step) {
                received.extend_from_slice(piece);
                taken.extend(std::iter::from_fn(|| Packet::take(&mut received).unwrap()));
            }
            assert_eq!((&taken[..], received.len()), (&packets[..], 0), "{step} bytes at a time");
        }
        let first = encoded(&packets[..1]).len();
        assert_eq!([7, 8, first].map(|len| Packet::missing_bytes(&bytes[..len])), [0, first - 8, 0]);
    }

    #[test]
    fn invalid_packets_are_refused() {
        let error = |bytes: &[u8]| Packet::take(&mut bytes.into()).unwrap_err();
        assert_eq!(error(b"\x03\0\0\0\0\0\0\0"), PacketError::Kind(3));
        assert_eq!(error(b"\x02\x01\0\0\0\0\0\0"), PacketError::Kind(258));
        assert_eq!(error(b"\x02\0\0\0\xff\xff\xff\xff"), PacketError::TooLarge(u32::MAX as usize));
        assert_eq!(error(b"\x01\0\0\0\x01\0\0\0\0"), PacketError::Truncated);
        let mut bytes = encoded(&[records(vec![frame(7)])]);
        *bytes.last_mut().unwrap() ^= 1;
        assert!(matches!(error(&bytes), PacketError::Frame(FrameError::Checksum { .. })));
        bytes[4] -= 1;
        assert_eq!(error(&bytes), PacketError::Truncated);
    }
}
