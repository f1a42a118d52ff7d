//! Applies transactions. Each message is staged by a record of its own, and enters its queues only with the
//! transaction's single decision record. If the log ends before the decision, the transaction has no effect.
//!
//! The primary writes a transaction's records consecutively. The commit advances record by record, so a backup may have
//! applied only some of them, and its state must not be read then: see [`crate::Core::is_amid_transaction`]. The client
//! side of transactions is in `primary::methods::transaction`.

use std::sync::Arc;

use bytes::Bytes;
use understudy_record::{Index, Message, QueueId, Settled};

use crate::queue::entry::message_bytes;
use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::incoming::{Arriving, Placement, Residency, Staged};
use crate::state::parts::release;

impl State {
    pub(crate) fn stage(
        &mut self,
        index: Index,
        targets: &[QueueId],
        here: &[QueueId],
        message: &Message,
        keep: Residency,
    ) -> Result<(), ApplyError> {
        self.check_publish(index, targets, here, message)?;
        if let Some(parts) = &message.parts {
            self.parts.set_aside(parts);
        }
        let (targets, parts, bytes) = ([targets, here].concat(), message.parts.clone(), message_bytes(message));
        let placement = Placement::of(&message.properties);
        let needs_headers = self.counts.deduplicating > 0 || self.counts.internal > 0;
        let properties = if needs_headers { message.properties.clone() } else { Bytes::new() };
        let message = (keep == Residency::Resident).then(|| Arc::new(message.clone()));
        self.staged.push(Staged { index, targets, bytes, parts, placement, properties, message });
        Ok(())
    }

    /// Applies the decision record: the whole transaction takes effect.
    pub(crate) fn decide(&mut self, index: Index, staged: u32, settled: &[Settled]) -> Result<(), ApplyError> {
        if self.staged.len() != staged as usize {
            return Err(ApplyError::Staged { index, expected: staged, found: self.staged.len() });
        }
        if let Some(unknown) = settled.iter().find(|settled| !self.queues.contains_key(&settled.queue)) {
            return Err(ApplyError::UnknownQueue { index, queue: unknown.queue });
        }
        for Settled { queue, dequeued, requeued } in settled {
            let Some(queue) = self.queues.get_mut(queue) else { continue };
            let remembered = queue.remembered();
            for message in dequeued {
                if let Some(entry) = queue.remove(*message) {
                    release(&mut self.tally, &mut self.parts, *message, &entry);
                }
            }
            self.freeing.extend(queue.stamp_removals(index).then_some((queue.id, index)));
            self.remembered -= remembered - queue.remembered();
            requeued.iter().for_each(|message| queue.give_back(*message, &self.open_snapshots));
        }
        for Staged { index, targets, bytes, parts, placement, properties, message } in std::mem::take(&mut self.staged)
        {
            let arriving =
                Arriving { bytes, parts: parts.as_ref(), placement, properties: &properties, resident: message };
            self.take_in(index, &targets, &[], arriving);
        }
        self.apply_staged_deferrals();
        self.commit_stream_changes();
        self.branches.apply_staged_decision();
        Ok(())
    }
}
