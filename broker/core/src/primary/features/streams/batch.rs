//! Collects the publishes to streams that arrive together, so that they enter the log as chunks and are written only once.

use std::collections::BTreeMap;

use understudy_record::stream::{StreamBlock, pack_chunk};
use understudy_record::{Index, Message, QueueId, SessionId, Stamp};

use super::packing::{CHUNK_MESSAGES, NewBlock, is_worth_packing};
use crate::primary::connections::origin::Origin;
use crate::queue::entry::message_bytes;
use crate::routing::batch::RoutedMessage;
use crate::state::State;

/// The size of the chunks of all streams together at which a batch is written.
const MAX_BYTES: u64 = 4 << 20;

#[derive(Debug, Default)]
pub(crate) struct PublishBatch {
    publishes: Vec<BatchedPublish>,
    shares: BTreeMap<QueueId, Share>,
    /// One stamp covers the batch, so it has the publishes of at most one session.
    session: Option<SessionId>,
    bytes: u64,
    copies: usize,
}

#[derive(Debug)]
pub(crate) struct BatchedPublish {
    pub(crate) origin: Origin,
    pub(crate) routed: RoutedMessage,
    pub(crate) stamp: Option<Stamp>,
}

/// The messages for one stream.
#[derive(Debug, Default)]
struct Share {
    positions: Vec<usize>,
    bytes: u64,
}

/// Whether the message is small and goes only to streams.
pub(crate) fn can_batch(message: &Message, targets: &[QueueId], state: &State) -> bool {
    let fits = |id| chunk_bytes(id, state).is_some_and(|size| is_worth_packing(message_bytes(message), size));
    message.parts.is_none() && !targets.is_empty() && targets.iter().copied().all(fits)
}

fn chunk_bytes(id: QueueId, state: &State) -> Option<u64> {
    Some(state.queue(id)?.rules.stream.as_ref()?.chunk_bytes)
}

impl PublishBatch {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.publishes.is_empty()
    }

    /// What its chunks will add to the log.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn has_other_session(&self, stamp: &Stamp) -> bool {
        self.session.is_some_and(|session| session != stamp.session)
    }

    /// Returns whether the batch is full.
    pub(crate) fn add(&mut self, publish: BatchedPublish, state: &State) -> bool {
        let (bytes, mut has_whole_chunk) = (u64::from(message_bytes(&publish.routed.message)), false);
        for id in &publish.routed.targets {
            let share = self.shares.entry(*id).or_default();
            share.positions.push(self.publishes.len());
            share.bytes += bytes;
            (self.bytes, self.copies) = (self.bytes + bytes, self.copies + 1);
            has_whole_chunk |= Some(share.bytes) >= chunk_bytes(*id, state);
        }
        self.session = self.session.or(publish.stamp.as_ref().map(|stamp| stamp.session));
        self.publishes.push(publish);
        has_whole_chunk || self.bytes >= MAX_BYTES || self.copies >= CHUNK_MESSAGES
    }

    /// One block for each stream, or `None` if the streams get fewer than two messages on average.
    pub(crate) fn blocks(&self, state: &State, wall_ms: u64) -> Option<Vec<NewBlock>> {
        let block_of = |(queue, share): (&QueueId, &Share)| {
            let mut block: StreamBlock = state.queue(*queue)?.stream()?.next_block(Index(0), wall_ms);
            let messages =
                Vec::from_iter(share.positions.iter().map(|at| (block, &self.publishes[*at].routed.message)));
            block.count = messages.len().try_into().ok()?;
            let message = if block.is_chunk() { pack_chunk(&messages) } else { messages[0].1.clone() };
            Some(NewBlock { queue: *queue, block, message })
        };
        (self.copies >= 2 * self.shares.len()).then(|| self.shares.iter().map(block_of).collect())?
    }

    pub(crate) fn into_publishes(self) -> Vec<BatchedPublish> {
        self.publishes
    }
}
