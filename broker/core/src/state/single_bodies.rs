//! Shrinks a snapshot on its way to a disk. A message arrives once for each of its queues. Only the first copy is kept, and the
//! others become references to it, in the pieces that checkpoints use.
//!
//! A piece costs as much as many references, so each queue's are collected for a while. That is safe because a backlog may
//! arrive at any time among the records, as long as its order is kept and it precedes the end of its queue.

use std::collections::BTreeMap;

use bytes::BytesMut;
use hashbrown::HashMap;
use roaring::RoaringTreemap;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BasePiece, Frame, FrameKind, HeldKey, HeldMessage, Index, KeyedBy, Message, QueueId};

use crate::queue::entry::message_bytes;
use crate::routing::dedup_keys::{KeyRules, Keys, headers_of};
use crate::state::incoming::Placement;

/// The most references in one piece.
const PIECE_REFERENCES: usize = 1024;

/// The most references that are collected for all queues, which take about 8 MiB.
const WAITING_REFERENCES: usize = 128 << 10;

/// Pass it every frame of a snapshot in order, with any records between. It takes a few bytes per message until the last.
#[derive(Debug, Default)]
pub struct SingleBodies {
    stored: RoaringTreemap,
    /// Empty tables, which derive the keys of the queues that deduplicate.
    keys: HashMap<QueueId, Keys>,
    /// From cluster version 4.
    has_property_sizes: bool,
    waiting: BTreeMap<QueueId, References>,
    waiting_count: usize,
}

/// Consecutive repeated messages of one queue.
#[derive(Debug, Default)]
struct References {
    parts: Vec<BasePiece>,
    keys: Vec<HeldKey>,
    messages: Vec<HeldMessage>,
    sizes: Vec<(Index, u32)>,
}

impl SingleBodies {
    /// Returns frames that yield the same state once the snapshot has ended.
    pub fn reduce(&mut self, frames: Vec<Frame>) -> Vec<Frame> {
        if frames.iter().all(|frame| frame.kind == FrameKind::Record) {
            return frames;
        }
        let (mut kept, mut arena, mut due): (Vec<Frame>, BytesMut, Vec<BasePiece>) = Default::default();
        for frame in frames {
            let is_replaced: bool = frame.kind == FrameKind::Base && self.take(&frame, &mut due);
            kept.extend(due.drain(..).map(|piece| Frame::base(frame.position, frame.committed, &piece, &mut arena)));
            kept.extend((!is_replaced).then_some(frame));
        }
        kept
    }

    /// Returns whether the frame is replaced, and adds the pieces that must precede it to `due`. A malformed frame stays, and
    /// is reported when it is applied.
    fn take(&mut self, frame: &Frame, due: &mut Vec<BasePiece>) -> bool {
        let is_first: Option<bool> = frame.message_index().map(|index| self.stored.insert(index.0));
        if is_first == Some(true) && self.waiting.is_empty() {
            return false;
        }
        let Ok(piece) = frame.decode_base() else { return false };
        match (is_first == Some(false), piece.in_vhost().1) {
            (true, BasePiece::Message { queue, index, delivery_count, expires_ms, message }) => {
                let held = HeldMessage { index, delivery_count, expires_ms, ..HeldMessage::default() };
                self.add(queue, held, &message, due);
            }
            (_, BasePiece::Message { queue, .. } | BasePiece::QueueDone { queue }) => self.release(queue, due),
            // A repeated part needs no reference of its own.
            (_, BasePiece::Part { .. }) => {}
            (_, piece) => self.note(piece, due),
        }
        is_first == Some(false)
    }

    fn note(&mut self, piece: BasePiece, due: &mut Vec<BasePiece>) {
        self.release_all(due);
        if let BasePiece::Start { .. } = piece {
            due.clear(); // they belong to an abandoned snapshot
        }
        match piece {
            BasePiece::Start { .. } | BasePiece::End { .. } if !is_broken(Variant::ReferToEarlierSnapshot) => {
                *self = Self::default();
            }
            BasePiece::MarksBegin { .. } => self.has_property_sizes = true,
            BasePiece::Queue { id, spec } if spec.deduplicates => {
                self.keys.insert(id, Keys::new(KeyRules::of(&spec.arguments)));
            }
            _ => {}
        }
    }

    fn add(&mut self, queue: QueueId, held: HeldMessage, message: &Message, due: &mut Vec<BasePiece>) {
        if self.waiting_count >= WAITING_REFERENCES {
            self.release_all(due);
        } else if self.waiting.get(&queue).is_some_and(|run| !run.has_room_for(held.index)) {
            self.release(queue, due);
        }
        let Placement { priority, property_bytes, .. } = Placement::of(&message.properties);
        let key = self.keys.get(&queue).and_then(|keys| keys.key_of(&headers_of(&message.properties)));
        let run: &mut References = self.waiting.entry(queue).or_default();
        run.parts
            .extend(message.parts.iter().map(|parts| BasePiece::Parts { message: held.index, parts: parts.to_vec() }));
        run.keys.extend(key.map(|key| HeldKey { place: held.index.0, key, expires_ms: 0 }));
        run.sizes.extend(self.has_property_sizes.then_some((held.index, property_bytes)));
        run.messages.push(HeldMessage { bytes: message_bytes(message), priority, ..held });
        self.waiting_count += 1;
        // A list of parts can be long, and costs a piece of its own anyway.
        if message.parts.is_some() {
            self.release(queue, due);
        }
    }

    fn release(&mut self, queue: QueueId, due: &mut Vec<BasePiece>) {
        if let Some(run) = self.waiting.remove(&queue) {
            self.waiting_count -= run.messages.len();
            due.extend(run.into_pieces(queue));
        }
    }

    fn release_all(&mut self, due: &mut Vec<BasePiece>) {
        self.waiting_count = 0;
        due.extend(std::mem::take(&mut self.waiting).into_iter().flat_map(|(queue, run)| run.into_pieces(queue)));
    }
}

impl References {
    /// A piece lists its messages newest first.
    fn has_room_for(&self, index: Index) -> bool {
        self.messages.len() < PIECE_REFERENCES && self.messages.last().is_none_or(|last| last.index > index)
    }

    fn into_pieces(self, queue: QueueId) -> Vec<BasePiece> {
        let Self { parts: mut pieces, keys, messages, sizes } = self;
        pieces.extend((!keys.is_empty()).then_some(BasePiece::Keys { of: KeyedBy::Queue(queue), keys }));
        pieces.push(BasePiece::Held { queue, messages });
        pieces.extend((!sizes.is_empty()).then_some(BasePiece::PropertySizes { queue, sizes }));
        pieces
    }
}
