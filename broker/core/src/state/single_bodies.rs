//! Shrinks a snapshot on its way to a disk. A message arrives once for each of its queues. Only the first copy is kept, and the
//! others become references to it, in the pieces that checkpoints use.

use bytes::BytesMut;
use hashbrown::HashMap;
use roaring::RoaringTreemap;
use understudy_record::variant::ExtraVariant;
use understudy_record::{BasePiece, Frame, FrameKind, HeldKey, HeldMessage, Index, KeyedBy, Message, QueueId};

use crate::queue::entry::message_bytes;
use crate::routing::dedup_keys::{KeyRules, Keys, headers_of};
use crate::state::incoming::Placement;

/// Pass it every frame of a snapshot in order, with any records between. It takes a few bytes per message until the last.
#[derive(Debug, Default)]
pub struct SingleBodies {
    stored: RoaringTreemap,
    /// Empty tables, which derive the keys of the queues that deduplicate.
    keys: HashMap<QueueId, Keys>,
    /// From cluster version 4.
    has_property_sizes: bool,
}

/// Consecutive repeated messages of one queue.
struct References {
    queue: QueueId,
    parts: Vec<BasePiece>,
    keys: Vec<HeldKey>,
    messages: Vec<HeldMessage>,
    sizes: Vec<(Index, u32)>,
}

impl SingleBodies {
    /// Returns frames that yield the same state.
    pub fn reduce(&mut self, frames: Vec<Frame>) -> Vec<Frame> {
        if frames.iter().all(|frame| frame.kind == FrameKind::Record) {
            return frames;
        }
        let (mut kept, mut arena): (Vec<Frame>, BytesMut) = Default::default();
        let marked: Vec<(bool, Frame)> = frames.into_iter().map(|frame| (self.is_repeated(&frame), frame)).collect();
        for run in marked.chunk_by(|(one, _), (next, _)| one == next) {
            let (frames, (is_repeated, first)) = (run.iter().map(|(_, frame)| frame), &run[0]);
            match is_repeated.then(|| self.refer_to(frames.clone())).flatten() {
                Some(pieces) => {
                    kept.extend(pieces.iter().map(|it| Frame::base(first.position, first.committed, it, &mut arena)))
                }
                None => kept.extend(frames.cloned()),
            }
        }
        kept
    }

    fn is_repeated(&mut self, frame: &Frame) -> bool {
        match (frame.kind, frame.message_index()) {
            (FrameKind::Record, _) => {}
            (FrameKind::Base, Some(index)) => return !self.stored.insert(index.0),
            (FrameKind::Base, None) => match frame.decode_base().map(|piece| piece.in_vhost().1) {
                Ok(BasePiece::Start { .. } | BasePiece::End { .. })
                    if !ExtraVariant::ReferToEarlierSnapshot.is_enabled() =>
                {
                    *self = Self::default();
                }
                Ok(BasePiece::MarksBegin { .. }) => self.has_property_sizes = true,
                Ok(BasePiece::Queue { id, spec }) if spec.deduplicates => {
                    self.keys.insert(id, Keys::new(KeyRules::of(&spec.arguments)));
                }
                _ => {}
            },
        }
        false
    }

    /// A repeated part needs no reference of its own. `None` if a frame is malformed, which whoever applies it reports.
    fn refer_to<'a>(&self, frames: impl Iterator<Item = &'a Frame>) -> Option<Vec<BasePiece>> {
        let mut runs: Vec<References> = Vec::new();
        for frame in frames {
            if let BasePiece::Message { queue, index, delivery_count, expires_ms, message } =
                frame.decode_base().ok()?
            {
                if runs.last().is_none_or(|run| run.queue != queue) {
                    runs.push(References {
                        queue,
                        parts: Vec::new(),
                        keys: Vec::new(),
                        messages: Vec::new(),
                        sizes: Vec::new(),
                    });
                }
                self.add(
                    runs.last_mut()?,
                    HeldMessage { index, delivery_count, expires_ms, ..HeldMessage::default() },
                    &message,
                );
            }
        }
        Some(runs.into_iter().flat_map(References::into_pieces).collect())
    }

    fn add(&self, run: &mut References, held: HeldMessage, message: &Message) {
        let Placement { priority, property_bytes, .. } = Placement::of(&message.properties);
        let key = self.keys.get(&run.queue).and_then(|keys| keys.key_of(&headers_of(&message.properties)));
        run.parts
            .extend(message.parts.iter().map(|parts| BasePiece::Parts { message: held.index, parts: parts.to_vec() }));
        run.keys.extend(key.map(|key| HeldKey { place: held.index.0, key, expires_ms: 0 }));
        run.sizes.extend(self.has_property_sizes.then_some((held.index, property_bytes)));
        run.messages.push(HeldMessage { bytes: message_bytes(message), priority, ..held });
    }
}

impl References {
    fn into_pieces(self) -> Vec<BasePiece> {
        let Self { queue, parts: mut pieces, keys, messages, sizes } = self;
        pieces.extend((!keys.is_empty()).then_some(BasePiece::Keys { of: KeyedBy::Queue(queue), keys }));
        pieces.push(BasePiece::Held { queue, messages });
        pieces.extend((!sizes.is_empty()).then_some(BasePiece::PropertySizes { queue, sizes }));
        pieces
    }
}
