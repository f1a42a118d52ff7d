//! Rejected messages that are not dead-lettered yet. `dead_letter` takes several steps for a message that is large or not in
//! memory, and `close-ok` and `tx.commit-ok` wait until it has written the dead letter.
//!
//! Outside a transaction the rejection has no record of its own, so a failover before the dead letter requeues the message. A
//! transaction must not be undone in part: its decision logs such rejections, every replica keeps them with the queue, and a new
//! primary writes the missing dead letters.

use std::collections::{BTreeMap, VecDeque};

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BasePiece, Index, QueueId, Rejection};

use crate::client::Origin;
use crate::command::ChannelId;
use crate::core::Core;
use crate::dead_letter::Reason;
use crate::effect::Outputs;
use crate::queue::Queue;
use crate::state::{ApplyError, State};

/// The cluster version from which transactions log their rejections.
const LOGGED_SINCE: u32 = 4;

/// Rejections in one snapshot piece: 68 KiB, far below a frame's bound.
const REJECTIONS_PER_PIECE: usize = 4096;

/// At most one entry for each message that is pending dead-letter.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    /// Rejected by the command that is being carried out.
    unassigned: Vec<(QueueId, Index)>,
    /// Oldest first; no list is empty. A list outlives its channel.
    pending: BTreeMap<Origin, VecDeque<(QueueId, Index)>>,
}

impl Rejections {
    pub(crate) fn note(&mut self, queue: QueueId, message: Index) {
        self.unassigned.push((queue, message));
    }

    /// The rejections noted since the last call were made by this channel.
    pub(crate) fn assign(&mut self, origin: Origin) {
        if !self.unassigned.is_empty() {
            self.pending.entry(origin).or_default().extend(std::mem::take(&mut self.unassigned));
        }
    }

    /// Channel 0 stands for all channels of the connection.
    pub(crate) fn are_pending(&self, origin: Origin) -> bool {
        match origin.channel {
            ChannelId(0) => self.pending.range(Origin::all_of(origin.connection)).next().is_some(),
            _ => self.pending.contains_key(&origin),
        }
    }
}

impl Core {
    /// For a checkpoint, before the topology's end: the logged rejections of queues that are not replicated.
    pub fn unreplicated_rejections(&self) -> Vec<BasePiece> {
        let queues = self.state.queues.oldest_first().filter(|queue| !queue.is_replicated());
        queues.flat_map(Queue::rejection_pieces).collect()
    }

    /// Starts dead-lettering a message for a transaction. Returns what its decision has to log.
    pub(crate) fn reject_in_transaction(
        &mut self,
        queue: QueueId,
        message: Index,
        reason: Reason,
    ) -> Option<Rejection> {
        self.condemn(queue, message, reason);
        // A snapshot cannot restore a message that is both rejected and retained.
        let is_in_lane = |queue: &Queue| queue.contains(message) && queue.retained.entry(message).is_none();
        let is_logged = self.cluster_version >= LOGGED_SINCE && self.state.queues.get(&queue).is_some_and(is_in_lane);
        is_logged.then_some(Rejection { queue, message, at_delivery_limit: reason == Reason::DeliveryLimit })
    }

    /// A new primary withholds the logged rejections from consumers and dead-letters them. Nothing is handed out yet.
    pub(crate) fn resume_rejections(&mut self, out: &mut Outputs) {
        if is_broken(Variant::ForgetRejections) {
            return;
        }
        let rejections = self.state.rejections();
        for Rejection { queue: id, message, at_delivery_limit } in rejections.iter().copied() {
            let Some(queue) = self.state.queues.get_mut(&id) else { continue };
            let Some(lane) = queue.lanes_mut().find(|lane| lane.entries.contains(message.0)) else { continue };
            lane.hand_out_early(message);
            self.condemn(id, message, if at_delivery_limit { Reason::DeliveryLimit } else { Reason::Rejected });
        }
        // The look-ahead covers only messages above the cursor, which has now passed ready ones.
        for of_queue in rejections.chunk_by(|one, next| one.queue == next.queue) {
            self.raise_marks_to_cursor(of_queue[0].queue, out);
        }
    }

    /// Forgets the rejections that have been written, and resumes the answers that waited for them.
    pub(crate) fn finish_rejections(&mut self, out: &mut Outputs) {
        // Messages that died outside a client's command: no answer waits for them.
        self.rejections.unassigned.clear();
        let queues = &self.state.queues;
        let is_written = |(queue, message): &mut (QueueId, Index)| {
            queues.get(&*queue).is_none_or(|queue| !queue.is_condemned(*message))
        };
        let mut finished = Vec::new();
        self.rejections.pending.retain(|origin, messages| {
            while messages.pop_front_if(is_written).is_some() {}
            if messages.is_empty() {
                finished.push(*origin);
            }
            !messages.is_empty()
        });
        if !finished.is_empty() {
            finished.into_iter().for_each(|origin| self.release_replies(origin, out));
            self.resume_closes();
        }
    }
}

impl State {
    /// Applies the rejections of the snapshot at `index`. On an error nothing has changed.
    pub(crate) fn restore_rejections(&mut self, index: Index, rejections: &[Rejection]) -> Result<(), ApplyError> {
        self.check_rejections(index, rejections)?;
        rejections.iter().for_each(|rejection| self.keep_rejection(*rejection));
        Ok(())
    }

    pub(crate) fn check_rejections(&self, index: Index, rejections: &[Rejection]) -> Result<(), ApplyError> {
        match rejections.iter().find(|rejection| !self.queues.contains_key(&rejection.queue)) {
            Some(unknown) => Err(ApplyError::UnknownQueue { index, queue: unknown.queue }),
            None => Ok(()),
        }
    }

    /// Applies the rejections of a transaction. During a resync the message may arrive later. A backup never gets the message of
    /// an unreplicated queue, nor the record that removes it.
    pub(crate) fn add_rejections(&mut self, rejections: &[Rejection]) {
        for rejection in rejections {
            let queue = self.queues.get(&rejection.queue);
            if queue.is_some_and(|queue| queue.is_replicated() || queue.contains(rejection.message)) {
                self.keep_rejection(*rejection);
            }
        }
    }

    fn keep_rejection(&mut self, rejection: Rejection) {
        if let Some(queue) = self.queues.get_mut(&rejection.queue) {
            queue.rejected.insert(rejection.message, rejection);
        }
    }

    /// Ordered by queue, then by message.
    fn rejections(&self) -> Vec<Rejection> {
        let mut rejections: Vec<_> = self.queues.values().flat_map(|queue| queue.rejected.values().copied()).collect();
        rejections.sort_unstable_by_key(|rejection| (rejection.queue, rejection.message));
        rejections
    }
}

impl Queue {
    /// For a snapshot.
    pub(crate) fn rejection_pieces(&self) -> Vec<BasePiece> {
        let all: Vec<Rejection> = self.rejected.values().copied().collect();
        let piece = |rejections: &[Rejection]| BasePiece::Rejections { rejections: rejections.to_vec() };
        all.chunks(REJECTIONS_PER_PIECE).map(piece).collect()
    }
}
