//! Applies the records that add to a message or a queue's keys: deadlines, displacements, annotations and deferrals.

use bytes::Bytes;
use understudy_record::{BasePiece, Deferral, HeldKey, Index, QueueId, Record, StoreId};

use crate::bounds::{KEY_BYTES, KEYS_PER_HORIZON, MAX_DISPLACED};
use crate::memory::TREE_ENTRY_BYTES;
use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::incoming::Deadlines;

impl State {
    pub(super) fn add_displaced(&mut self, messages: &[(QueueId, Index)]) {
        for message in messages {
            self.displaced.drain(..usize::from(self.displaced.len() == MAX_DISPLACED));
            self.displaced.push_back(*message);
        }
    }

    pub(super) fn annotate(
        &mut self,
        index: Index,
        queue: QueueId,
        message: Index,
        headers: &Bytes,
    ) -> Result<(), ApplyError> {
        self.known_queue_mut(index, queue)?.set_annotations(message, headers, true);
        self.grown_bytes += headers.len() as u64;
        Ok(())
    }

    pub(super) fn defer(
        &mut self,
        index: Index,
        id: QueueId,
        messages: &[Deferral],
        is_staged: bool,
    ) -> Result<(), ApplyError> {
        let queue = self.known_queue_mut(index, id)?;
        match is_staged {
            true => self.staged_deferrals.extend(messages.iter().map(|deferral| (id, *deferral))),
            false => messages.iter().for_each(|deferral| {
                queue.set_deferral(*deferral);
                queue.note_deferral_changed(deferral.message);
            }),
        }
        self.grown_bytes += messages.len() as u64 * TREE_ENTRY_BYTES;
        Ok(())
    }

    #[inline]
    pub(super) fn apply_staged_deferrals(&mut self) {
        for (id, deferral) in std::mem::take(&mut self.staged_deferrals) {
            self.queues.get_mut(&id).into_iter().for_each(|queue| queue.set_deferral(deferral));
        }
    }

    /// The deadlines that the previous record has set for the message at `index`.
    pub(super) fn deadlines_of(&self, index: Index) -> Option<Deadlines> {
        self.given_deadlines.filter(|(message, _)| *message == index).map(|(_, deadlines)| deadlines)
    }

    /// The latest messages that were logged as displaced, oldest first. Most have left their queues since.
    pub(crate) fn displaced(&self) -> Vec<(QueueId, Index)> {
        self.displaced.iter().copied().collect()
    }

    pub(super) fn displaced_piece(&self) -> Option<BasePiece> {
        (!self.displaced.is_empty()).then(|| BasePiece::Record(Record::Displaced { messages: self.displaced() }))
    }

    pub(crate) fn seal_claimant(&self) -> Option<StoreId> {
        self.seal_claimant
    }

    pub(super) fn seal_claimant_piece(&self) -> Option<BasePiece> {
        self.seal_claimant.map(|store| BasePiece::Record(Record::SealClaimant { standby: Some(store) }))
    }

    pub(super) fn add_queue_key(&mut self, index: Index, queue: QueueId, held: HeldKey) -> Result<(), ApplyError> {
        let keys = self.queues.get_mut(&queue).and_then(|queue| queue.keys.as_deref_mut());
        let cache = keys.filter(|keys| keys.outlive_messages()).ok_or(ApplyError::UnknownQueue { index, queue })?;
        let before: usize = cache.len();
        cache.add(held, self.wall_ms);
        self.remembered = self.remembered + cache.len() - before;
        self.grown_bytes += KEY_BYTES;
        Ok(())
    }

    pub(super) fn drop_expired_keys(&mut self, horizon_ms: u64) {
        // Backups lack the keys of unreplicated queues, so those must not use up the budget of the others.
        let [mut replicated, mut unreplicated] = [KEYS_PER_HORIZON; 2];
        for id in Vec::from_iter(self.queues.with_expired_keys(horizon_ms)) {
            let budget: &mut usize = if self.is_unreplicated(id) { &mut unreplicated } else { &mut replicated };
            if *budget > 0
                && let Some(keys) = self.queues.get_mut(&id).and_then(|queue| queue.keys.as_deref_mut())
            {
                let dropped: usize = keys.drop_expired(*budget, horizon_ms);
                *budget -= dropped;
                self.remembered -= dropped;
                self.work.add(dropped);
            }
        }
    }
}
