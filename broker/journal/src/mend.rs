//! Makes a store that recovery has refused fit to open. `docs/storage-format.md` lists the remedies under "Damage".

mod bits;
mod supply;
mod walk;

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use understudy_record::{Index, StoreId};

use self::walk::Walk;
use crate::bypass::Bypasses;
use crate::checkpoint::CHECKPOINT_NAME;
use crate::peers::{CopyRequest, Peers, bytes_of};
use crate::salvage::Salvage;
use crate::segment::{MARK_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentId, SegmentKind, encode_mark};
use crate::store::{STORE_NAME, StoreMeta};
use crate::{Failure, Storage, StorageFile};

/// A store that [`Journal::open`](crate::Journal::open) has found damaged.
pub struct DamagedStore {
    storage: Arc<dyn Storage>,
    /// `None` if the `store` file is damaged.
    meta: Option<StoreMeta>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Means {
    /// Takes copies from peers, and passes damage that the checkpoint covers.
    Verified,
    /// Also corrects single bits, and trusts the metadata of a damaged message. A full resync is safer, if one is possible.
    LastResort,
}

/// What an attempt has achieved, and what is known of the damage that stopped it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mended {
    /// Places that were written again.
    pub restored: usize,
    /// Flipped bits.
    pub corrected: usize,
    /// Places that stay damaged, but no longer stop recovery.
    pub bypassed: usize,
    /// A peer that may have a copy did not answer.
    pub lacks_answer: bool,
    pub is_damaged_on_peer: bool,
    /// Set if the log before the damage would be valid by itself.
    pub end: Option<LogEnd>,
}

impl Mended {
    /// Whether recovery would now get further.
    pub fn is_progress(&self) -> bool {
        self.restored + self.corrected + self.bypassed > 0
    }
}

/// Where the readable part of a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    store: StoreId,
    id: SegmentId,
    offset: u64,
    record: Index,
}

impl LogEnd {
    /// The first record that cannot be read.
    pub fn record(&self) -> Index {
        self.record
    }
}

impl DamagedStore {
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        Self { meta: StoreMeta::read(&*storage).ok(), storage }
    }

    /// Treats the [damaged file](crate::OpenError::damaged_file), up to the first place for which that is impossible.
    pub fn mend(&self, name: &str, peers: &dyn Peers, means: Means, bypasses: &mut Bypasses) -> Mended {
        let walk = || Walk::new(&*self.storage, self.meta.as_ref()?, self.header_of(name)?);
        match walk() {
            Some(walk) => walk.run(peers, means, bypasses),
            None => {
                Mended { corrected: (means == Means::LastResort && self.correct(name)).into(), ..Mended::default() }
            }
        }
    }

    /// Deletes the log from `end` on, confirmed or not. The store is then like a volume that was rolled back (rule 9).
    ///
    /// # Errors
    /// If a file cannot be changed. The damage is then still there.
    pub fn truncate(&self, end: LogEnd) -> Result<(), Failure> {
        let (storage, name): (&dyn Storage, String) = (&*self.storage, end.id.name());
        let names: Vec<String> = storage.list().map_err(Failure::of(storage, "list", "the files"))?;
        let mut later: Vec<SegmentId> =
            names.iter().filter_map(|it| self.segment_of(it)).filter(|id| *id > end.id).collect();
        later.sort_unstable();
        // Newest first, so that a crash leaves no gap.
        for name in later.into_iter().rev().map(SegmentId::name) {
            storage.remove(&name).and_then(|()| storage.sync_dir()).map_err(Failure::of(storage, "remove", &name))?;
        }
        // Without a mark, earlier damage would count as a torn tail.
        let mark: [u8; MARK_BYTES] = encode_mark(end.store, end.id, end.offset);
        let cut = storage.open(&name).and_then(|file| {
            write_durably(&*file, &mark, end.offset)?;
            file.truncate(end.offset + MARK_BYTES as u64).and_then(|()| file.sync_data())
        });
        cut.map_err(Failure::of(storage, "cut", &name))
    }

    /// Answers a peer's request for a record. `None` for any other request.
    pub fn copies(&self, request: &CopyRequest) -> Option<Bytes> {
        let (CopyRequest::Records { log, from: index } | CopyRequest::Unverified { log, index }) = *request else {
            return None;
        };
        let (names, meta): (Vec<String>, &StoreMeta) = (self.storage.list().ok()?, self.meta.as_ref()?);
        let headers = names.iter().filter_map(|name| self.header_of(name));
        let earlier = headers.filter(|header| meta.log_id == Some(log) && header.before.index < index);
        let Some(id) = earlier.map(|header| header.id).max() else { return Some(Bytes::new()) };
        let file: Arc<dyn StorageFile> = self.storage.open(&id.name()).ok()?;
        let salvage: Salvage = Salvage::new(file.clone(), meta.id, id, SEGMENT_HEADER_BYTES..file.len().ok()?);
        Some(match request {
            CopyRequest::Unverified { .. } => salvage.unverified(index).unwrap_or_default(),
            _ => bytes_of(&Vec::from_iter(salvage.find(&[index]).0.into_values())),
        })
    }

    /// Corrects a bit in what no peer has: the `store` file, the checkpoint or a segment's header.
    fn correct(&self, name: &str) -> bool {
        let Ok(file) = self.storage.open(name) else { return false };
        match (name, &self.meta) {
            (STORE_NAME, _) => bits::correct_store(&file),
            (CHECKPOINT_NAME, Some(meta)) => bits::correct_checkpoint(&file, meta.id),
            (_, Some(meta)) => self.segment_of(name).is_some_and(|id| bits::correct_header(&file, meta.id, id)),
            (_, None) => false,
        }
    }

    /// `None` unless this is a log segment of the current generation.
    fn segment_of(&self, name: &str) -> Option<SegmentId> {
        let generation: u32 = self.meta.as_ref()?.generation;
        SegmentId::from_name(name).filter(|id| id.kind == SegmentKind::Log && id.generation == generation)
    }

    fn header_of(&self, name: &str) -> Option<SegmentHeader> {
        let id: SegmentId = self.segment_of(name)?;
        SegmentHeader::read(&*self.storage.open(name).ok()?, self.meta.as_ref()?.id, id).ok()?.ok()
    }
}

fn write_durably(file: &dyn StorageFile, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_at(&mut [IoSlice::new(bytes)], offset).and_then(|()| file.sync_data())
}
