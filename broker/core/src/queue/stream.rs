//! The replicated state of a stream: its directory and its consumers' offsets.
//!
//! The queue's lane holds the blocks in the order of the log, and the directory lists them in the order of their offsets. A
//! snapshot has the directory as of its position, so records apply to it even while the blocks are still arriving.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use understudy_protocol::stream::{ReaderPosition, StreamStart};
use understudy_record::stream::{StoredOffset, StreamBlock, StreamChange};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, ShortStr};

use crate::memory::{OFFSET_BYTES, TREE_ENTRY_BYTES};
use crate::queue::Queue;

/// Blocks or stored offsets in one record: at most 277 KiB.
const ENTRIES_PER_RECORD: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// Their times never decrease.
    blocks: VecDeque<StreamBlock>,
    next_offset: u64,
    offsets: BTreeMap<ShortStr, StoredOffset>,
    /// Not replicated: the offset up to which this primary has packed committed messages.
    packed_end: u64,
}

impl Stream {
    pub(crate) fn first_offset(&self) -> u64 {
        self.blocks.front().map_or(self.next_offset, |block| block.offset)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.blocks.len() as u64 * TREE_ENTRY_BYTES + self.offsets.len() as u64 * OFFSET_BYTES
    }

    pub(crate) fn next_offset(&self) -> u64 {
        self.next_offset
    }

    /// The blocks that have this offset or later ones.
    pub(crate) fn blocks_from(&self, offset: u64) -> impl DoubleEndedIterator<Item = StreamBlock> + Clone {
        self.blocks.range(self.blocks.partition_point(|block| block.end() <= offset)..).copied()
    }

    pub(crate) fn offsets(&self) -> &BTreeMap<ShortStr, StoredOffset> {
        &self.offsets
    }

    pub(crate) fn resolve(&self, start: StreamStart, wall_ms: u64) -> ReaderPosition {
        let at = |offset: u64| ReaderPosition::new(offset.max(self.first_offset()), 0);
        let since = |time_ms| match self.blocks.get(self.blocks.partition_point(|block| block.time_ms < time_ms)) {
            Some(block) => ReaderPosition::new(block.offset, time_ms),
            None => at(self.next_offset),
        };
        match start {
            StreamStart::First => at(0),
            StreamStart::Last => at(self.next_offset.saturating_sub(1)),
            StreamStart::Offset(offset) => at(offset),
            StreamStart::Time(time_ms) => since(time_ms),
            StreamStart::Ago(interval_ms) => since(wall_ms.saturating_sub(interval_ms)),
            StreamStart::Next => at(self.next_offset),
        }
    }

    pub(crate) fn bounds(&self) -> StreamChange {
        StreamChange::Bounds { first: self.first_offset(), next: self.next_offset }
    }

    /// The changes that add the blocks with these indexes. Visits every block.
    pub(crate) fn block_changes(&self, indexes: RangeInclusive<Index>) -> Vec<StreamChange> {
        let mut blocks = self.blocks.iter().copied().filter(|block| indexes.contains(&block.index));
        let lists = std::iter::repeat_with(|| Vec::from_iter(blocks.by_ref().take(ENTRIES_PER_RECORD)));
        lists.take_while(|list| !list.is_empty()).map(StreamChange::Blocks).collect()
    }

    pub(crate) fn offset_changes(&self) -> Vec<StreamChange> {
        self.offsets_as(|stored| stored)
    }

    /// The same for the target of a move, which may not know generations. The stream gets another ID there, so it needs none.
    pub(crate) fn moved_offsets(&self) -> Vec<StreamChange> {
        self.offsets_as(|stored| stored.in_generation(0))
    }

    fn offsets_as(&self, convert: impl Fn(StoredOffset) -> StoredOffset) -> Vec<StreamChange> {
        let all: Vec<_> = self.offsets.iter().map(|(name, stored)| (name.clone(), Some(convert(*stored)))).collect();
        all.chunks(ENTRIES_PER_RECORD).map(|offsets| StreamChange::Offsets(offsets.to_vec())).collect()
    }

    /// Whether the block's messages were published up to this index, or were committed before it was packed.
    pub(crate) fn is_readable(&self, block: StreamBlock, up_to: Index) -> bool {
        block.index <= up_to
            || block.is_chunk() && (block.end() <= self.packed_end || is_broken(Variant::ReadUncommittedChunk))
    }

    pub(crate) fn note_packed(&mut self, end: u64) {
        self.packed_end = end;
    }

    /// The block of a message that is published now.
    pub(crate) fn next_block(&self, index: Index, wall_ms: u64) -> StreamBlock {
        let time_ms = self.blocks.back().map_or(wall_ms, |last| last.time_ms.max(wall_ms));
        StreamBlock::new(index, self.next_offset, 1, time_ms)
    }

    /// Gives a published message the next offset.
    pub(crate) fn append(&mut self, index: Index, wall_ms: u64) {
        self.blocks.push_back(self.next_block(index, wall_ms));
        self.next_offset = self.next_offset.saturating_add(1);
    }

    /// Retention dequeues blocks from the front. Any other block is replaced by its chunk.
    pub(super) fn note_dequeued(&mut self, index: Index) {
        self.blocks.pop_front_if(|first| first.index == index);
    }

    /// Returns the indexes of the first and the last block that it replaces.
    fn place(&mut self, block: StreamBlock) -> Option<(Index, Index)> {
        let from = self.blocks.partition_point(|it| it.end() <= block.offset);
        let to = self.blocks.partition_point(|it| it.offset < block.end()).max(from);
        let replaced = (from < to).then(|| (self.blocks[from].index, self.blocks[to - 1].index));
        self.blocks.drain(from..to);
        self.blocks.insert(from, block);
        self.next_offset = self.next_offset.max(block.end());
        replaced
    }
}

impl Queue {
    #[inline]
    pub(crate) fn is_stream(&self) -> bool {
        self.stream.is_some()
    }

    pub(crate) fn stream(&self) -> Option<&Stream> {
        self.stream.as_deref()
    }

    pub(crate) fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.stream.as_deref_mut()
    }

    /// The count that clients are told: a queue's ready messages, or all messages of a stream.
    pub(crate) fn available(&self) -> usize {
        let length = |it: &Stream| it.next_offset.saturating_sub(it.first_offset()).try_into().unwrap_or(usize::MAX);
        self.stream().map_or_else(|| self.ready(), length)
    }

    pub(crate) fn change_stream(&mut self, change: &StreamChange) {
        let Some(stream) = &mut self.stream else { return };
        match change {
            StreamChange::Blocks(blocks) => {
                for (first, last) in blocks.iter().filter_map(|block| stream.place(*block)) {
                    self.lane.entries.merge_rings(first.0, last.0);
                }
            }
            StreamChange::Bounds { first, next } => {
                stream.blocks.drain(..stream.blocks.partition_point(|block| block.end() <= *first));
                stream.next_offset = stream.next_offset.max(*next);
            }
            StreamChange::Offsets(offsets) => {
                for (name, stored) in offsets {
                    match stored {
                        Some(stored) => stream.offsets.insert(name.detached(), *stored),
                        None => stream.offsets.remove(name),
                    };
                }
            }
        }
    }

    /// Whether a stream's offsets have no gap, and its directory lists exactly its stored messages. Visits every block.
    pub(crate) fn has_whole_directory(&self) -> bool {
        self.stream().is_none_or(|stream| {
            let follow = |next, it: &StreamBlock| (it.offset == next && self.contains(it.index)).then(|| it.end());
            stream.blocks.len() == self.len()
                && stream.blocks.iter().try_fold(stream.first_offset(), follow) == Some(stream.next_offset)
        })
    }

    /// Returns the bytes that the block took in memory, if it was there.
    pub(crate) fn evict_block(&mut self, index: Index) -> Option<u32> {
        let entry = self.lane.entries.get_mut(index.0)?;
        let bytes = entry.evict_message().then(|| entry.memory_bytes())?;
        self.lane.resident -= 1;
        self.lane.forget_ahead();
        Some(bytes)
    }
}
