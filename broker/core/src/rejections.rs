//! Tracks, for each channel, the messages it rejected that are not dead-lettered yet.
//!
//! Such a rejection has no record until `dead_letter` writes the dead letter, which takes several steps for a message that is
//! large or not in memory. `close-ok` and `tx.commit-ok` wait for that record.

use std::collections::{BTreeMap, VecDeque};

use understudy_record::{Index, QueueId};

use crate::client::Origin;
use crate::command::ChannelId;
use crate::core::Core;
use crate::effect::Outputs;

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
