//! Carries the live messages of a full resync's snapshot from one checkpoint to the next. They stay in their segments
//! until those are mostly dead. Each checkpoint writes their [locations](crate::locations) again.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::sync::{Arc, MutexGuard};

use understudy_record::Index;

use super::copies::Copies;
use super::{Arranged, COPY_BYTES, CheckpointError, Draft, Pace, SYNC_BYTES};
use crate::checkpoint::{CHECKPOINT_DRAFT_NAME, Entry};
use crate::compaction::{Budget, Health, Source, choose_snapshot_segments};
use crate::error::Failure;
use crate::locations::{self, Location, LocationTable, PAGE_LOCATIONS};
use crate::reader::{LogReader, Shared, lock};
use crate::received::Received;
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentId, SegmentKind};
use crate::store_map::KeptSegment;

/// Locations per write, which then has about 64 KiB.
const BATCH_LOCATIONS: usize = 32 * PAGE_LOCATIONS;

/// The segment of the messages in a damaged page of the table. They are fetched from peers.
const NOWHERE: SegmentId = SegmentId { generation: u32::MAX, kind: SegmentKind::Kept, sequence: u32::MAX };

/// Their assumed size, which limits how many are fetched at once.
const UNKNOWN_LEN: u32 = 32 << 10;

/// The snapshot's messages before this checkpoint.
pub(super) struct Snapshot {
    /// The locations until the first checkpoint. `None` if the cluster version does not allow a table.
    received: Option<Arc<Received>>,
    /// The locations after the first checkpoint.
    table: Option<Arc<LocationTable>>,
    usage: BTreeMap<SegmentId, Usage>,
}

/// The live snapshot messages of one segment.
struct Usage {
    first: Index,
    last: Index,
    bytes: u64,
}

impl Snapshot {
    /// Whether the checkpoint must copy the whole snapshot into index order, so that older builds can read it.
    pub(super) fn must_move(&self) -> bool {
        self.received.is_none()
    }

    pub(super) fn live_bytes(&self, id: SegmentId) -> u64 {
        self.usage.get(&id).map_or(0, |usage| usage.bytes)
    }
}

impl Draft {
    pub(super) fn measure_snapshot(&self) -> Result<Snapshot, CheckpointError> {
        let snapshot: Snapshot = {
            let mut shared: MutexGuard<'_, Shared> = self.lock_current()?;
            let received: Option<Arc<Received>> =
                (shared.cluster_version >= locations::SINCE).then(|| shared.older.base().clone());
            Snapshot { received, table: shared.older.table.clone(), usage: BTreeMap::new() }
        };
        let mut usage: BTreeMap<SegmentId, Usage> = BTreeMap::new();
        self.visit_live(&snapshot, &mut |batch| {
            for &Location { index, id, len, .. } in &*batch {
                let used: &mut Usage = usage.entry(id).or_insert(Usage { first: index, last: index, bytes: 0 });
                (used.last, used.bytes) = (index, used.bytes + u64::from(len));
            }
            Ok(())
        })?;
        Ok(Snapshot { usage, ..snapshot })
    }

    /// Copies `budget` out of mostly dead segments, and appends the location table to the draft. `arranged`
    /// must have its kept segments already. A budget of `None` copies nothing.
    pub(super) fn arrange_snapshot(
        &self,
        snapshot: &Snapshot,
        log_start: u32,
        budget: Option<Budget>,
        arranged: &mut Arranged,
        pace: Pace<'_>,
    ) -> Result<(), CheckpointError> {
        let Some(first) = snapshot.usage.values().map(|usage| usage.first).min() else { return Ok(()) };
        let segments: Vec<(Entry, u64)> = self.snapshot_segments(snapshot, log_start, &arranged.kept)?;
        let sources: Vec<Source> = segments.iter().map(|(entry, live)| self.snapshot_source(entry, *live)).collect();
        let choose = |budget: Budget| choose_snapshot_segments(&sources, self.maker.options.segment_bytes, budget);
        let (moving, has_more): (BTreeSet<SegmentId>, bool) = budget.map(choose).unwrap_or_default();
        let mut copies: Copies<'_> = Copies::new(self, first, &mut arranged.created.ids);
        let (mut last, mut synced): (Index, u64) = (first, 0);
        self.visit_live(snapshot, &mut |batch| {
            // A segment has no usage if the table could not be read at first, and is then about to be deleted.
            let moves = |id: SegmentId| moving.contains(&id) || id == NOWHERE || !snapshot.usage.contains_key(&id);
            self.copy(batch.iter_mut().filter(|location| moves(location.id)), &mut copies, pace)?;
            last = batch.last().map_or(last, |location| location.index);
            let pages: Vec<u8> = locations::encode(batch);
            self.append(&[IoSlice::new(&pages)])?;
            arranged.table_bytes += pages.len() as u64;
            if arranged.table_bytes >= synced + SYNC_BYTES {
                self.file.sync_data().map_err(Failure::of(&*self.maker.storage, "sync", CHECKPOINT_DRAFT_NAME))?;
                synced = arranged.table_bytes;
            }
            if pace(pages.len() as u64) { Ok(()) } else { Err(CheckpointError::GivenUp) }
        })?;
        let (written, moved_bytes): (Vec<KeptSegment>, u64) = copies.finish(last)?;
        let staying = segments.iter().map(|(entry, _)| *entry).filter(|entry| !moving.contains(&entry.id));
        arranged.snapshot = staying.chain(written.iter().map(KeptSegment::entry)).collect();
        arranged.moved_bytes += moved_bytes;
        arranged.has_more_to_compact |= has_more;
        Ok(())
    }

    fn snapshot_source(&self, entry: &Entry, live_bytes: u64) -> Source {
        let health: Health = self.damaged.get(&entry.id).copied().unwrap_or(Health::Intact);
        let weight: u64 = entry.len.saturating_sub(SEGMENT_HEADER_BYTES);
        Source {
            weight,
            live_messages: 1,
            live_bytes,
            health,
            ..self.source(Some(entry.id), entry.first, entry.first, entry.len, false)
        }
    }

    /// The segments that only the snapshot's messages still need, each with the size of those messages.
    fn snapshot_segments(
        &self,
        snapshot: &Snapshot,
        log_start: u32,
        kept: &[KeptSegment],
    ) -> Result<Vec<(Entry, u64)>, CheckpointError> {
        let mut entries: BTreeMap<SegmentId, Entry> = {
            let shared: MutexGuard<'_, Shared> = self.lock_current()?;
            let aged = shared.segments.iter().filter(|it| it.id.sequence < log_start).map(|it| (it.id, it.len));
            let entry = |(id, len): (SegmentId, u64)| {
                snapshot.usage.get(&id).map(|usage| Entry { id, first: usage.first, last: usage.last, len })
            };
            let added = aged.chain(shared.older.kept.iter().map(|it| (it.id, it.len))).filter_map(entry);
            added.chain(shared.older.snapshot.iter().copied()).map(|entry| (entry.id, entry)).collect()
        };
        for segment in kept {
            entries.remove(&segment.id);
        }
        Ok(entries.into_values().filter_map(|entry| Some((entry, snapshot.usage.get(&entry.id)?.bytes))).collect())
    }

    /// Passes the locations of the live messages to `visit`, in index order and in batches.
    pub(super) fn visit_live(
        &self,
        snapshot: &Snapshot,
        visit: &mut dyn FnMut(&mut [Location]) -> Result<(), CheckpointError>,
    ) -> Result<(), CheckpointError> {
        let received = snapshot.received.iter().flat_map(|all| all.pages());
        let stored = snapshot.table.iter().flat_map(|table| table.pages().zip(table.page_ranges()));
        let stored = stored.map(|(page, (first, last))| match page.map_err(|it| self.reader().checkpoint_error(it)) {
            Err(error) if error.is_damage() => {
                let unknown = |index: Index| Location { index, id: NOWHERE, offset: 0, len: UNKNOWN_LEN };
                Ok(self.live.range(first, last).map(unknown).collect())
            }
            page => page,
        });
        let mut batch: Vec<Location> = Vec::new();
        for page in received.map(Ok).chain(stored) {
            for location in page? {
                if self.live.contains(location.index) {
                    batch.push(location);
                }
                if batch.len() == BATCH_LOCATIONS {
                    visit(&mut batch)?;
                    batch.clear();
                }
            }
        }
        if batch.is_empty() { Ok(()) } else { visit(&mut batch) }
    }

    /// Copies messages, and changes their locations to those of the copies.
    fn copy<'a>(
        &self,
        mut locations: impl Iterator<Item = &'a mut Location>,
        copies: &mut Copies<'_>,
        pace: Pace<'_>,
    ) -> Result<(), CheckpointError> {
        let mut reader: LogReader = self.reader();
        loop {
            let (mut group, mut bytes): (Vec<&mut Location>, u64) = (Vec::new(), 0);
            while bytes < COPY_BYTES
                && let Some(location) = locations.next()
            {
                bytes += u64::from(location.len);
                group.push(location);
            }
            if group.is_empty() {
                return Ok(());
            }
            let indexes: Vec<Index> = group.iter().map(|location| location.index).collect();
            for (location, copy) in group.into_iter().zip(copies.add(&indexes, &reader.messages(&indexes)?, pace)?) {
                *location = copy;
            }
        }
    }

    /// Locks the shared state, unless a full resync has replaced the log that this checkpoint describes.
    pub(super) fn lock_current(&self) -> Result<MutexGuard<'_, Shared>, CheckpointError> {
        let shared: MutexGuard<'_, Shared> = lock(&self.maker.shared);
        if shared.generation() == self.generation { Ok(shared) } else { Err(CheckpointError::GivenUp) }
    }
}
