//! Finds messages in a store that does not open, without relying on its checkpoint. It may have their only good copies.

use std::collections::BTreeMap;
use std::sync::Arc;

use roaring::RoaringTreemap;
use understudy_record::{BasePiece, Frame, FrameKind, Index, Position};

use crate::salvage::Salvage;
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentId};
use crate::store::StoreMeta;
use crate::{Storage, StorageFile, checkpoint};

/// Which segment has which messages, in at most two bytes for each.
#[derive(Default)]
pub(super) struct Contents {
    segments: BTreeMap<SegmentId, RoaringTreemap>,
    /// The first position of each epoch, up to the snapshot.
    epochs: Vec<Position>,
}

impl Contents {
    /// Reads the whole store.
    pub(super) fn read(storage: &dyn Storage, meta: &StoreMeta) -> Self {
        let mut contents: Self = Self::default();
        let found = checkpoint::find(storage, meta.id).ok().filter(|it| it.manifest.generation == meta.generation);
        found.and_then(|found| found.frames().next().ok()?).iter().for_each(|frame| contents.note_epochs(frame));
        let ids = storage.list().into_iter().flatten().filter_map(|name| SegmentId::from_name(&name));
        for id in ids.filter(|id| id.generation == meta.generation) {
            visit(storage, meta, id, &mut |frame| match frame.message_index() {
                Some(index) => _ = contents.segments.entry(id).or_default().insert(index.0),
                None => contents.note_epochs(frame),
            });
        }
        contents
    }

    pub(super) fn find(&self, storage: &dyn Storage, meta: &StoreMeta, wanted: &[Position]) -> Vec<Frame> {
        // A body can contain valid frames, so a message that is found in two versions is left out.
        let mut found: BTreeMap<Index, Option<Frame>> = BTreeMap::new();
        for (id, _) in self.segments.iter().filter(|(_, indexes)| wanted.iter().any(|it| indexes.contains(it.index.0)))
        {
            visit(storage, meta, *id, &mut |frame| {
                if let Some(position) = self.published_at(frame).filter(|it| wanted.contains(it)) {
                    let known: &mut Option<Frame> =
                        found.entry(position.index).or_insert_with(|| Some(frame.detached()));
                    known.take_if(|known| known.body() != frame.body() || known.message() != frame.message());
                }
            });
        }
        found.into_values().flatten().collect()
    }

    /// Rule 16. Without the epochs, a snapshot's messages count only for its own epoch, whose log is the same everywhere.
    fn published_at(&self, frame: &Frame) -> Option<Position> {
        let index: Index = frame.message_index()?;
        let start = self.epochs.iter().rfind(|start| start.index <= index).filter(|_| frame.kind == FrameKind::Base);
        Some(Position::new(start.unwrap_or(&frame.position).epoch, index))
    }

    fn note_epochs(&mut self, frame: &Frame) {
        if self.epochs.is_empty()
            && frame.kind == FrameKind::Base
            && let Ok(BasePiece::Start { epochs, .. }) = frame.decode_base()
        {
            self.epochs = epochs;
        }
    }
}

fn visit(storage: &dyn Storage, meta: &StoreMeta, id: SegmentId, each: &mut dyn FnMut(&Frame)) {
    let opened: std::io::Result<(u64, Arc<dyn StorageFile>)> =
        storage.open(&id.name()).and_then(|file| Ok((file.len()?, file)));
    if let Ok((len, file)) = opened {
        Salvage::new(file, meta.id, id, SEGMENT_HEADER_BYTES..len).visit(each);
    }
}
