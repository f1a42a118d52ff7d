//! Repairs a store that recovery has refused, by writing a damaged record or sync mark again in its place.
//!
//! Recovery needs every record, so a checkpoint cannot replace these. A record has the same bytes on every replica. A peer's
//! copy is taken only if the stored checksum, or everything else, still equals that of the copy. For a larger hole, the
//! peer must have the next intact record, and therefore the same ones before it.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use understudy_record::{Frame, FrameKind, Index, Position};

use crate::checkpoint::CHECKPOINT_NAME;
use crate::peers::{CopyRequest, Peers};
use crate::salvage::Salvage;
use crate::segment::{
    Cursor, Item, MARK_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentId, SegmentKind, encode_mark,
};
use crate::storage::read_full;
use crate::store::StoreMeta;
use crate::{Storage, StorageFile};

const CHECKSUM_BYTES: usize = 4;
const MAX_HOLE_BYTES: u64 = 16 << 20;

/// A store that [`Journal::open`](crate::Journal::open) has found damaged.
pub struct DamagedStore {
    storage: Arc<dyn Storage>,
    meta: StoreMeta,
}

/// Asks peers for records.
struct Supply<'a> {
    peers: &'a dyn Peers,
    meta: &'a StoreMeta,
    have_answered: bool,
}

impl Supply<'_> {
    fn records(&mut self, peer: usize, from: Index) -> BTreeMap<Index, Frame> {
        let ask = |log| self.peers.ask(peer, &CopyRequest::Records { log, from });
        let answer: Option<Vec<Frame>> = self.meta.log_id.map_or(Some(Vec::new()), ask);
        self.have_answered &= answer.is_some();
        answer
            .into_iter()
            .flatten()
            .filter(|it| it.kind == FrameKind::Record)
            .map(|it| (it.position.index, it))
            .collect()
    }

    /// Asks each peer only when its copy is needed. The primary that wrote a record may have more in it than its backups.
    fn forms_of(&mut self, index: Index) -> impl Iterator<Item = Vec<u8>> {
        let records = (0..self.peers.count()).filter_map(move |peer| self.records(peer, index).remove(&index));
        let forms = records.flat_map(|frame| [Ok(frame.clone()), frame.for_followers()]).flatten();
        forms.map(|frame| frame.pieces().flatten().copied().collect())
    }

    /// The records between `last` and `next`. `None` if one is missing, or they have more than `limit` bytes.
    fn between(&mut self, last: Index, next: Position, limit: u64) -> Option<Vec<u8>> {
        let all = 0..self.peers.count();
        let peers: Vec<usize> =
            all.filter(|peer| self.records(*peer, next.index).values().any(|it| it.position == next)).collect();
        let (mut bytes, mut fetched): (Vec<u8>, BTreeMap<Index, Frame>) = Default::default();
        for index in (last.next().0..next.index.0).map(Index) {
            if !fetched.contains_key(&index) {
                fetched = peers.iter().map(|peer| self.records(*peer, index)).find(|it| it.contains_key(&index))?;
            }
            bytes.extend(fetched.remove(&index)?.for_followers().ok()?.pieces().flatten());
            limit.checked_sub(bytes.len() as u64)?;
        }
        Some(bytes)
    }
}

impl DamagedStore {
    /// `None` if the damage is in the `store` file.
    pub fn open(storage: Arc<dyn Storage>) -> Option<Self> {
        Some(Self { meta: StoreMeta::read(&*storage).ok()?, storage })
    }

    /// Repairs the segment with this name, up to the first item for which that is impossible. Returns the number of items that
    /// it has made durable, or `None` if it has achieved nothing and a peer did not answer.
    pub fn mend(&self, segment: &str, peers: &dyn Peers) -> Option<usize> {
        let mut supply: Supply<'_> = Supply { peers, meta: &self.meta, have_answered: true };
        let mended: usize = self.mend_items(segment, &mut supply);
        (mended > 0 || supply.have_answered).then_some(mended)
    }

    fn mend_items(&self, segment: &str, supply: &mut Supply<'_>) -> usize {
        let Some((header, file, len)) = self.log_segment(segment) else { return 0 };
        let at = |offset: u64| Cursor::new(file.clone(), header.store, header.id, offset, len);
        let (mut cursor, mut last, mut mended): (Cursor, Index, usize) =
            (at(SEGMENT_HEADER_BYTES), header.before.index, 0);
        loop {
            let offset: u64 = cursor.offset();
            match cursor.next() {
                Ok(None) => return mended,
                Ok(Some(Item::Mark)) => {}
                Ok(Some(Item::Frame(frame))) => last = last.max(frame.position.index),
                Err(_) => {
                    let mark: [u8; MARK_BYTES] = encode_mark(header.store, header.id, offset);
                    let single: Option<Vec<u8>> = std::iter::once(mark.to_vec())
                        .chain(supply.forms_of(last.next()))
                        .find(|it| was_stored(&*file, offset, it));
                    let hole = || self.fill_hole(file.clone(), header.id, offset..len, last, supply);
                    let Some(bytes) = single.or_else(hole) else { return mended };
                    let written = file.write_at(&mut [IoSlice::new(&bytes)], offset).and_then(|()| file.sync_data());
                    if written.is_err() || at(offset).next().is_err() {
                        return mended;
                    }
                    (cursor, mended) = (at(offset), mended + 1);
                }
            }
        }
    }

    /// Answers a peer that cannot open its store either. `None` for any other request.
    pub fn copies(&self, request: &CopyRequest) -> Option<Vec<Frame>> {
        let CopyRequest::Records { log, from } = *request else { return None };
        let names: Vec<String> = self.storage.list().ok()?;
        let segments = names.iter().filter_map(|name| self.log_segment(name));
        let earlier = segments.filter(|(header, ..)| self.meta.log_id == Some(log) && header.before.index < from);
        let found = earlier.max_by_key(|(header, ..)| header.id).map(|(header, file, len)| {
            Salvage::new(file, header.store, header.id, SEGMENT_HEADER_BYTES..len).find(&[from]).0
        });
        Some(found.unwrap_or_default().into_values().collect())
    }

    /// The bytes for the hole with which `rest` begins. Its sync marks all follow its records, since their places are unknown.
    fn fill_hole(
        &self,
        file: Arc<dyn StorageFile>,
        id: SegmentId,
        rest: Range<u64>,
        last: Index,
        supply: &mut Supply<'_>,
    ) -> Option<Vec<u8>> {
        // Until the first checkpoint, the hole may have held pieces of a snapshot.
        if id.generation > 0 && self.storage.open(CHECKPOINT_NAME).is_err() {
            return None;
        }
        let pick = |index: Index, offset: u64, frame: &Frame| (index > last).then_some((offset, frame.position));
        let (_, (end, next)) =
            Salvage::new(file, self.meta.id, id, rest.clone()).collect(last.next(), pick).0.pop_first()?;
        let len: u64 = Some(end - rest.start).filter(|len| *len <= MAX_HOLE_BYTES)?;
        let mut bytes: Vec<u8> = supply.between(last, next, len)?;
        while (bytes.len() as u64) < len {
            bytes.extend(encode_mark(self.meta.id, id, rest.start + bytes.len() as u64));
        }
        (bytes.len() as u64 == len).then_some(bytes)
    }

    fn log_segment(&self, name: &str) -> Option<(SegmentHeader, Arc<dyn StorageFile>, u64)> {
        let is_current = |id: &SegmentId| id.kind == SegmentKind::Log && id.generation == self.meta.generation;
        let id: SegmentId = SegmentId::from_name(name).filter(is_current)?;
        let file: Arc<dyn StorageFile> = self.storage.open(name).ok()?;
        Some((SegmentHeader::read(&*file, self.meta.id, id).ok()?.ok()?, file.clone(), file.len().ok()?))
    }
}

/// Whether the bytes at `offset` are a damaged form of `item`.
fn was_stored(file: &dyn StorageFile, offset: u64, item: &[u8]) -> bool {
    let mut stored: Vec<u8> = vec![0; item.len()];
    read_full(file, &mut stored, offset).is_ok_and(|len| len == item.len())
        && (stored[..CHECKSUM_BYTES] == item[..CHECKSUM_BYTES]) != (stored[CHECKSUM_BYTES..] == item[CHECKSUM_BYTES..])
}
