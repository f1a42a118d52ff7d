//! Decides which damaged segments a checkpoint can replace. Compaction then copies their live messages, some of them from
//! peers. A segment stays while one of its live messages has no good copy.

use std::collections::BTreeMap;

use roaring::RoaringTreemap;
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use super::snapshot::Snapshot;
use super::{CheckpointError, Draft, Pace};
use crate::compaction::{Health, Source};
use crate::peers::MAX_WANTED_MESSAGES;
use crate::reader::{LogReader, lock};
use crate::segment::SegmentId;

impl Draft {
    /// The health of the damaged segments before `log_start`. Also sets it in `sources`.
    pub(super) fn examine_damage(
        &self,
        sources: &mut [Source],
        snapshot: &Snapshot,
        log_start: u32,
        pace: Pace<'_>,
    ) -> Result<BTreeMap<SegmentId, Health>, CheckpointError> {
        let (mut damaged, unreadable): (BTreeMap<SegmentId, bool>, RoaringTreemap) = {
            let shared = self.lock_current()?;
            (shared.damage.segments(), shared.damage.unreadable().clone())
        };
        if damaged.is_empty() {
            return Ok(BTreeMap::new());
        }
        let superseded: Vec<SegmentId> = self.superseded(log_start);
        damaged.retain(|id, _| superseded.contains(id));
        let mut to_try: BTreeMap<SegmentId, RoaringTreemap> = BTreeMap::new();
        let mut add = |id: SegmentId, index: Index| {
            if damaged.get(&id).is_some_and(|is_examined| !is_examined || unreadable.contains(index.0)) {
                to_try.entry(id).or_default().insert(index.0);
            }
        };
        for source in &*sources {
            let Some(id) = source.id.filter(|id| damaged.contains_key(id)) else { continue };
            self.live.range(source.first, source.last).for_each(|index| add(id, index));
        }
        self.visit_live(snapshot, &mut |batch| {
            batch.iter().for_each(|location| add(location.id, location.index));
            Ok(())
        })?;
        let mut health: BTreeMap<SegmentId, Health> = BTreeMap::new();
        for id in damaged.into_keys() {
            let is_whole: bool = self.can_read(&to_try.remove(&id).unwrap_or_default(), pace)?;
            lock(&self.maker.shared).damage.note_examined(id);
            health.insert(id, if is_whole { Health::Repairable } else { Health::Incomplete });
        }
        for source in sources {
            source.health = source.id.and_then(|id| health.get(&id).copied()).unwrap_or(Health::Intact);
            if source.health == Health::Incomplete && is_broken(Variant::DropUnrepairedSegment) {
                source.live_messages = 0;
            }
        }
        Ok(health)
    }

    /// The unreadable messages that no queue holds any more.
    pub(super) fn unneeded(&self, sync_point: Index) -> RoaringTreemap {
        let unreadable: RoaringTreemap = lock(&self.maker.shared).damage.unreadable().clone();
        unreadable.into_iter().filter(|index| *index <= sync_point.0 && !self.live.contains(Index(*index))).collect()
    }

    /// Tries all of them, so that every unreadable one is reported.
    fn can_read(&self, indexes: &RoaringTreemap, pace: Pace<'_>) -> Result<bool, CheckpointError> {
        let (mut reader, mut is_whole): (LogReader, bool) = (self.reader(), true);
        let mut rest = indexes.iter().map(Index).peekable();
        while rest.peek().is_some() {
            let batch: Vec<Index> = rest.by_ref().take(MAX_WANTED_MESSAGES).collect();
            is_whole &= reader.confirm_unreadable(&batch)?.0.is_empty();
            if !pace(0) {
                return Err(CheckpointError::GivenUp);
            }
        }
        Ok(is_whole)
    }
}
