//! Lets an in-sync backup, the *donor*, read and send a snapshot's messages in place of the primary.
//!
//! The primary still selects every chunk, and gives the receiver a plan: the chunk without its content. The donor only looks up the
//! plan's indexes in its log. It keeps no state for the snapshot, and answers with all of a chunk or with an error.

use understudy_core::BacklogItem;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Index};
use understudy_replication::{Backup, Primary};

use crate::ChunkToSend;

/// The most chunks and items in one request. A primary plans fewer.
const MAX_PLANNED: usize = 4096;

/// The most bytes that one request may plan. A primary plans a few MiB.
const MAX_PLANNED_BYTES: u64 = 32 << 20;

#[derive(Debug)]
pub struct ChunkPlans {
    /// The backups that have written every planned message. There may be none.
    pub donors: Vec<Identity>,
    /// For the first requests, in order.
    pub chunks: Vec<ChunkToSend>,
}

impl ChunkPlans {
    /// On the primary. A backup's log equals the primary's up to the index that it has acknowledged in this epoch.
    pub(crate) fn new(mut chunks: Vec<ChunkToSend>, replication: &Primary) -> Self {
        for planned in &mut chunks {
            planned.chunk.held.clear();
            for item in &mut planned.chunk.items {
                if let BacklogItem::Message(message) = item {
                    message.message = None;
                }
            }
        }
        let newest = chunks.iter().flat_map(|planned| &planned.chunk.items).map(index_of).max().unwrap_or_default();
        // A later primary could replace an uncommitted record while the donor reads it.
        let is_committed = newest <= replication.committed();
        let donors = replication.followers().filter(|backup| {
            is_committed && backup.in_sync && !backup.catching_up && backup.durable >= newest
                || is_broken(Variant::LaggingDonor)
        });
        Self { donors: donors.map(|backup| backup.identity).collect(), chunks }
    }
}

/// On the donor: checks that its log is still the one that the primary knew, and that the plans are well formed.
///
/// # Errors
/// If the plans must not be read, with the reason.
pub(crate) fn check_plans<'a>(plans: impl Iterator<Item = &'a mut ChunkToSend>, backup: &Backup) -> Result<(), String> {
    if !backup.is_clean() {
        return Err("this backup has no complete log".into());
    }
    let (mut count, mut bytes) = (0, 0);
    for ChunkToSend { sync_point, chunk, .. } in plans {
        if is_broken(Variant::LaggingDonor) {
            chunk.items.retain(|item| index_of(item) <= backup.durable());
        }
        count += 1 + chunk.items.len();
        bytes += chunk.items.iter().map(bytes_of).sum::<u64>();
        if count > MAX_PLANNED || bytes > MAX_PLANNED_BYTES {
            return Err(format!("the request has more than {MAX_PLANNED} items or {MAX_PLANNED_BYTES} bytes"));
        }
        // Only a later primary can have truncated or replaced the log.
        if sync_point.epoch != backup.known_epoch() {
            return Err(format!(
                "the plan is of epoch {}, but this backup is at {}",
                sync_point.epoch,
                backup.known_epoch()
            ));
        }
        if let Some(index) = chunk.items.iter().map(index_of).find(|at| !(Index(1)..=backup.durable()).contains(at)) {
            return Err(format!("this backup has not written record {index}"));
        }
        if !chunk.messages().is_sorted_by(|newer, older| newer.index > older.index) {
            return Err("the plan's messages are not ordered newest first".into());
        }
    }
    Ok(())
}

fn index_of(item: &BacklogItem) -> Index {
    match item {
        BacklogItem::Part(part) => part.index,
        BacklogItem::Message(message) => message.index,
    }
}

fn bytes_of(item: &BacklogItem) -> u64 {
    match item {
        BacklogItem::Part(part) => part.bytes.into(),
        BacklogItem::Message(message) => message.bytes.into(),
    }
}
