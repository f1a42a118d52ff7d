//! Reads the blocks of the streams that cannot be packed from memory, as after a change of primary.
//!
//! The blocks of slow streams alternate in the log. A *round* therefore reads those of many streams together, in the order of the
//! log, and holds them until all are packed. Streams for which it has no room wait for the next round.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use hashbrown::HashMap;
use understudy_record::{Index, Message, QueueId};

use super::cache::OVERHEAD_BYTES;
use crate::bounds::{LOAD_BYTES, LOAD_MESSAGES, MAX_LOADING_BYTES};
use crate::effect::Load;

/// Names the loads of a round. No queue has this ID.
pub(crate) const GATHERED: QueueId = QueueId(Index(0));

/// The waiting streams that try to join each round. Every attempt visits all blocks of a run.
const CANDIDATES: usize = 64;

/// A block of a run, with its size and, if that is in memory, its content.
pub(super) type RunBlock = (Index, u32, Option<Arc<Message>>);

#[derive(Debug, Default)]
pub(super) struct Gathering {
    members: BTreeSet<QueueId>,
    waiting: BTreeSet<QueueId>,
    blocks: HashMap<Index, Arc<Message>>,
    /// Of all members' blocks, read or not.
    bytes: u64,
    /// Ascending once the reading has begun.
    to_read: VecDeque<(Index, QueueId, u32)>,
    has_begun: bool,
    in_flight: Vec<(Index, QueueId)>,
}

impl Gathering {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn get(&self, index: Index) -> Option<&Arc<Message>> {
        self.blocks.get(&index)
    }

    /// Whether the stream's blocks are being read, or will be in a later round.
    pub(super) fn delays(&self, id: QueueId) -> bool {
        self.waiting.contains(&id) || self.members.contains(&id) && !self.is_read()
    }

    pub(super) fn join(&mut self, id: QueueId, run: Vec<RunBlock>) {
        if !self.is_open() {
            self.waiting.insert(id);
            return;
        }
        self.members.insert(id);
        for (index, bytes, content) in run {
            self.bytes += u64::from(bytes) + OVERHEAD_BYTES as u64;
            match content {
                Some(content) => _ = self.blocks.insert(index, content),
                None => self.to_read.push_back((index, id, bytes)),
            }
        }
    }

    /// The next load, unless one is in flight. No stream joins the round after the first, so that waits while `more_may_join`.
    pub(super) fn next_load(&mut self, more_may_join: bool) -> Option<Load> {
        if self.to_read.is_empty() || !self.in_flight.is_empty() || more_may_join && self.is_open() {
            return None;
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            self.to_read.make_contiguous().sort_unstable();
        }
        let (mut indexes, mut bytes): (Vec<Index>, u64) = Default::default();
        while let Some((index, id, size)) = self.to_read.pop_front_if(|(index, _, size)| {
            indexes.last().is_none_or(|last| last == index)
                || indexes.len() < LOAD_MESSAGES && bytes + u64::from(*size) <= LOAD_BYTES
        }) {
            self.in_flight.push((index, id));
            if indexes.last() != Some(&index) {
                indexes.push(index);
                bytes += u64::from(size);
            }
        }
        Some(Load { queue: GATHERED, indexes })
    }

    /// Takes the answer to a load. Returns the blocks that it lacks, each with its stream.
    pub(super) fn receive(&mut self, messages: Vec<(Index, Message)>) -> Vec<(Index, QueueId)> {
        let mut requested: Vec<(Index, QueueId)> = std::mem::take(&mut self.in_flight);
        if !requested.is_empty() {
            self.blocks.extend(messages.into_iter().map(|(index, message)| (index, Arc::new(message))));
        }
        requested.retain(|(index, _)| !self.blocks.contains_key(index));
        requested
    }

    /// The streams that can be packed now. Each is returned once.
    pub(super) fn take_members(&mut self) -> BTreeSet<QueueId> {
        if self.is_read() { std::mem::take(&mut self.members) } else { BTreeSet::new() }
    }

    /// Call it when the streams that were returned have had their turn. Ends a round that is read, and returns the candidates for
    /// the next.
    pub(super) fn advance(&mut self) -> Vec<QueueId> {
        if self.is_read() {
            *self = Self { waiting: std::mem::take(&mut self.waiting), ..Self::default() };
        }
        let count: usize = if self.has_begun || !self.members.is_empty() { 0 } else { CANDIDATES };
        std::iter::from_fn(|| self.waiting.pop_first()).take(count).collect()
    }

    fn is_open(&self) -> bool {
        !self.has_begun && self.bytes < MAX_LOADING_BYTES
    }

    fn is_read(&self) -> bool {
        self.has_begun && self.to_read.is_empty() && self.in_flight.is_empty()
    }
}
