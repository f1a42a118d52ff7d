//! The blocks that readers share. They count as state, so reading a stream evicts a queue's messages only if memory is short.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use understudy_record::{Index, Message};

use crate::bounds::MAX_LOADING_BYTES;
use crate::context::Context;
use crate::queue::Queue;

/// More than can arrive at once, so that a block stays until its reader has had a turn.
const MAX_BYTES: u64 = 2 * MAX_LOADING_BYTES;

/// The memory of a message besides its content.
pub(super) const OVERHEAD_BYTES: usize = 256;

/// A cached large message keeps its parts in the log.
const LIFETIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct BlockCache {
    blocks: HashMap<Index, Arc<Message>>,
    /// Oldest first, each with its expiry time.
    order: VecDeque<(Index, Duration)>,
    bytes: u64,
}

impl BlockCache {
    /// The block, if it is in memory here or in its stream.
    pub(crate) fn get<'a>(&'a self, queue: &'a Queue, index: Index) -> Option<&'a Arc<Message>> {
        self.blocks.get(&index).or_else(|| queue.entry(index)?.message())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn insert(&mut self, index: Index, block: Arc<Message>, cx: &Context) {
        if !self.blocks.contains_key(&index) {
            self.bytes += weight(&block);
            self.blocks.insert(index, block);
            self.order.push_back((index, cx.time.steady + LIFETIME));
            self.trim(cx);
        }
    }

    pub(crate) fn trim(&mut self, cx: &Context) {
        while let Some((index, _)) = self.order.pop_front_if(|(_, at)| self.bytes > MAX_BYTES || *at <= cx.time.steady)
        {
            self.bytes -= self.blocks.remove(&index).map_or(0, |block| weight(&block));
        }
    }
}

fn weight(block: &Message) -> u64 {
    (OVERHEAD_BYTES + block.properties.len() + block.body.len()) as u64
}
