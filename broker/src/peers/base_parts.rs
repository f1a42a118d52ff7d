//! Sends a snapshot's topology in parts, so that the primary never holds a second copy of it and no message limit applies.

use bytes::Bytes;
use prost::Message as _;
use understudy_proto as wire;
use understudy_proto::primary_message::Message;
use understudy_record::{Frame, Packet};
use understudy_replication::{PrimaryMessage, Records};

use super::convert::{self, ConvertError};

/// The frame that reaches this size ends a part.
const PART_BYTES: usize = 1 << 20;

/// The messages that carry `message`. Each is encoded, and its frames are freed, when it is taken.
pub(super) fn split(
    mut message: PrimaryMessage,
    reads_parts: bool,
) -> impl Iterator<Item = wire::PrimaryMessage> + Send + Sync {
    let frames: Vec<Frame> = match &mut message {
        PrimaryMessage::Base(base) if reads_parts => std::mem::take(&mut base.frames),
        _ => Vec::new(),
    };
    let mut frames = frames.into_iter();
    let parts = std::iter::from_fn(move || {
        let (mut part, mut bytes): (Vec<Frame>, usize) = Default::default();
        while bytes < PART_BYTES
            && let Some(frame) = frames.next()
        {
            bytes += frame.len();
            part.push(frame);
        }
        let message = Message::BasePart(wire::BasePart { pieces: convert::frames_to_wire(&part) });
        (!part.is_empty()).then_some(wire::PrimaryMessage { message: Some(message) })
    });
    parts.chain(std::iter::once(message).map(convert::primary_message_to_wire))
}

/// The parts that one connection has received since its last topology.
#[derive(Default)]
pub(super) struct BaseParts {
    pieces: Vec<Bytes>,
}

impl BaseParts {
    /// Returns `None` for a part.
    pub(super) fn read(&mut self, mut from: wire::PrimaryMessage) -> Result<Option<PrimaryMessage>, ConvertError> {
        match &mut from.message {
            Some(Message::BasePart(part)) => {
                self.pieces.append(&mut part.pieces);
                return Ok(None);
            }
            Some(Message::Base(base)) => _ = base.pieces.splice(..0, std::mem::take(&mut self.pieces)),
            _ => {}
        }
        convert::primary_message(from).map(Some)
    }

    pub(super) fn read_packet(&mut self, packet: Packet) -> Result<Option<PrimaryMessage>, ConvertError> {
        match packet {
            Packet::Records { epoch, committed, frames } => {
                Ok(Some(PrimaryMessage::Records(Records { epoch, committed, frames })))
            }
            Packet::Control(message) => self.read(wire::PrimaryMessage::decode(message)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use understudy_record::{BasePiece, Epoch, Index, Position, QueueId, Record};
    use understudy_replication::{Base, SyncId};

    use super::*;

    #[test]
    fn a_large_topology_travels_in_small_messages_unless_the_backup_reads_no_parts() {
        let sync_point = Position::new(Epoch(2), Index(900));
        let annotate = |message: u64| {
            let headers = Bytes::from(vec![message as u8; 12_000]);
            let piece =
                BasePiece::Record(Record::Annotations { queue: QueueId(Index(1)), message: Index(message), headers });
            Frame::base(sync_point, Index(900), &piece, &mut BytesMut::new())
        };
        let frames: Vec<Frame> = (2..500).map(annotate).collect();
        for (reads_parts, count, limit) in [(true, 7, PART_BYTES + 20_000), (false, 1, usize::MAX)] {
            let base = Base { epoch: Epoch(2), sync_id: SyncId(1), sync_point, frames: frames.clone(), queues: vec![] };
            let sent: Vec<_> = split(PrimaryMessage::Base(base), reads_parts).collect();
            assert_eq!(sent.len(), count);
            assert!(sent.iter().all(|message| message.encoded_len() <= limit));

            let mut parts = BaseParts::default();
            let read = sent.iter().filter_map(|message| parts.read_packet(convert::control_packet(message)).unwrap());
            assert!(matches!(&read.collect::<Vec<_>>()[..], [PrimaryMessage::Base(base)] if base.frames == frames));
            assert!(parts.pieces.is_empty());
        }
    }
}
