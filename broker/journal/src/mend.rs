//! Makes a store that recovery has refused fit to open. `docs/storage-format.md` lists the remedies under "Damage".

mod bits;
mod search;
mod supply;
mod walk;

use std::io::{self, IoSlice};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use understudy_record::{Index, LogId, Position, StoreId};

use self::search::Contents;
use self::walk::Walk;
use crate::bypass::Bypasses;
use crate::checkpoint::{self, CHECKPOINT_NAME};
use crate::order::SequenceCheck;
use crate::peers::{CopyRequest, MAX_WANTED_MESSAGES, Peers, bytes_of};
use crate::salvage::Salvage;
use crate::segment::{
    HeaderError, MARK_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentId, SegmentKind, encode_mark,
};
use crate::store::{STORE_NAME, StoreMeta};
use crate::{Failure, Storage, StorageFile};

/// A store that [`Journal::open`](crate::Journal::open) has found damaged.
pub struct DamagedStore {
    storage: Arc<dyn Storage>,
    /// `None` if the `store` file is damaged.
    meta: Option<StoreMeta>,
    contents: OnceLock<Contents>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Means {
    /// Takes copies from peers, and passes damage that the checkpoint covers.
    Verified,
    /// Also corrects single bits, and trusts the metadata of a damaged message. A full resync is safer, if one is possible.
    LastResort,
}

/// What an attempt has achieved, and what is known of the damage that stopped it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mended {
    /// Places that were written again.
    pub restored: usize,
    /// Flipped bits and segment headers.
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
        Self { meta: StoreMeta::read(&*storage).ok(), storage, contents: OnceLock::new() }
    }

    /// Treats the [damaged file](crate::OpenError::damaged_file), up to the first place for which that is impossible.
    pub fn mend(&self, name: &str, peers: &dyn Peers, means: Means, bypasses: &mut Bypasses) -> Mended {
        let walk = || Walk::new(&*self.storage, self.meta.as_ref()?, self.header_of(name)?);
        match walk() {
            Some(walk) => walk.run(peers, means, bypasses),
            None => Mended {
                corrected: (means == Means::LastResort && self.correct(name, bypasses)).into(),
                ..Mended::default()
            },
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

    /// Answers a peer. `None` if the store cannot be read now. The first request for messages reads all of it.
    pub fn copies(&self, request: &CopyRequest) -> Option<Bytes> {
        let meta: &StoreMeta = self.meta.as_ref()?;
        let (storage, names): (&dyn Storage, Vec<String>) = (&*self.storage, self.storage.list().ok()?);
        let (log, index): (LogId, Index) = match *request {
            CopyRequest::Records { log, from: index } | CopyRequest::Unverified { log, index } => (log, index),
            CopyRequest::Messages { log, .. } if meta.log_id != Some(log) => return Some(Bytes::new()),
            CopyRequest::Messages { ref positions, .. } => {
                let contents: &Contents = self.contents.get_or_init(|| Contents::read(storage, meta));
                return Some(bytes_of(&contents.find(
                    storage,
                    meta,
                    &positions[..positions.len().min(MAX_WANTED_MESSAGES)],
                )));
            }
        };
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

    /// Corrects what no peer has: the `store` file, the checkpoint or a segment's header.
    fn correct(&self, name: &str, bypasses: &Bypasses) -> bool {
        let Ok(file) = self.storage.open(name) else { return false };
        match (name, &self.meta) {
            (STORE_NAME, _) => bits::correct_store(&file),
            (CHECKPOINT_NAME, Some(meta)) => bits::correct_checkpoint(&file, meta.id),
            (_, Some(meta)) => {
                let is_bad =
                    |id: &SegmentId| matches!(SegmentHeader::read(&*file, meta.id, *id), Ok(Err(HeaderError::Bad(_))));
                let id: Option<SegmentId> = self.segment_of(name).filter(is_bad);
                let header =
                    id.and_then(|id| Some(SegmentHeader { store: meta.id, id, before: self.before(id, bypasses)? }));
                header.is_some_and(|it| write_durably(&*file, &it.encode(), 0).is_ok())
                    && self.header_of(name).is_some()
            }
            (_, None) => false,
        }
    }

    /// The last record before a segment, as its header must name it.
    fn before(&self, id: SegmentId, bypasses: &Bypasses) -> Option<Position> {
        let Some(sequence) = id.sequence.checked_sub(1) else { return Some(Position::default()) };
        let (storage, meta): (&dyn Storage, &StoreMeta) = (&*self.storage, self.meta.as_ref()?);
        match checkpoint::find(storage, meta.id) {
            Ok(found) if SegmentId::log(found.manifest.generation, found.manifest.log_start) == id => {
                let index: Index = found.manifest.first_record.previous();
                let order: SequenceCheck = SequenceCheck::of_checkpoint::<()>(&found, &mut |_, _| Ok(())).ok()?;
                Some(Position::new(order.state.epoch_at(index)?, index))
            }
            _ => Walk::new(storage, meta, self.header_of(&SegmentId { sequence, ..id }.name())?)?.last_record(bypasses),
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
