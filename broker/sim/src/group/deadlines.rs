//! Checks that a move keeps the deadlines of messages and the deduplication cache of their queue.

use std::collections::BTreeMap;

use understudy_core::Core;
use understudy_record::{BasePiece, Index, KeyedBy, MessageKey, QueueId, VhostRole};

use super::client::{COPIES, TIMED};
use super::{VHOST, name};

/// What the source had at the end of each attempt's copy, by generation and queue.
#[derive(Default)]
pub(super) struct Deadlines(BTreeMap<(u64, &'static str), Contents>);

const QUEUES: [&str; 3] = [TIMED, COPIES[0], COPIES[1]];

/// One queue, oldest first.
struct Contents {
    deadlines: Vec<u64>,
    keys: Vec<(MessageKey, u64)>,
}

impl Deadlines {
    pub(super) fn note_source(&mut self, generation: u64, source: &Core) {
        self.0.extend(QUEUES.into_iter().filter_map(|queue| Some(((generation, queue), Contents::of(source, queue)?))));
    }

    /// Checks the target's copy, if it is complete and not served yet.
    pub(super) fn check_target(&self, target: &Core) -> Result<(), String> {
        QUEUES.into_iter().try_for_each(|queue| self.check_queue(target, queue))
    }

    fn check_queue(&self, target: &Core, queue: &'static str) -> Result<(), String> {
        let placement = target.placement(&name(VHOST)).filter(|it| matches!(it.role, VhostRole::Received { .. }));
        let Some(source) = placement.and_then(|it| self.0.get(&(it.generation, queue))) else { return Ok(()) };
        let copy: Contents = Contents::of(target, queue).ok_or(format!("a move has lost the queue {queue}"))?;
        // The source continues to expire messages after its last batch, so the copy may have more.
        if let Some(deadline) = source.deadlines.iter().find(|deadline| !copy.deadlines.contains(deadline)) {
            return Err(format!("a move has changed the deadline {deadline}; the copy has {:?}", copy.deadlines));
        }
        if copy.keys != source.keys {
            return Err(format!("a move has changed the deduplication keys {:?} to {:?}", source.keys, copy.keys));
        }
        Ok(())
    }
}

impl Contents {
    fn of(core: &Core, queue: &'static str) -> Option<Self> {
        let (queue, last): (QueueId, Index) = (core.find_queue(&name(VHOST), &name(queue))?, core.last_index());
        let messages = core.held_chunk(queue, last.next(), last, usize::MAX).messages;
        let keys = core.snapshot_topology().into_iter().flat_map(|piece| match piece.in_vhost().1 {
            BasePiece::Keys { of, keys } if of == KeyedBy::Queue(queue) => keys,
            _ => Vec::new(),
        });
        Some(Self {
            deadlines: messages.iter().rev().map(|message| message.expires_ms).collect(),
            keys: keys.map(|held| (held.key, held.expires_ms)).collect(),
        })
    }
}
