//! Reads the messages of a snapshot: for a replica that resyncs, or by reference for a checkpoint.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::num::NonZeroU64;
use std::sync::Arc;

use understudy_record::{BacklogCursor, HeldKey, HeldMessage, Index, Message, PartRef, QueueId};

use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::state::State;

/// Part of a queue's backlog.
#[derive(Debug)]
pub struct BacklogChunk {
    /// Newest message first, each after its parts.
    pub items: Vec<BacklogItem>,
    pub next: BacklogCursor,
    /// No older messages remain.
    pub done: bool,
    /// The part lists behind `items`. The parts stay in the log while these are held.
    pub held: Vec<Arc<[PartRef]>>,
}

impl BacklogChunk {
    /// A chunk of `parts` that starts at `from` and has up to about `max_bytes`.
    pub fn of_parts(parts: &Arc<[PartRef]>, from: BacklogCursor, max_bytes: usize) -> Self {
        let mut chunk = Self { items: Vec::new(), next: from, done: false, held: vec![parts.clone()] };
        let mut bytes: usize = 0;
        while bytes < max_bytes
            && let Some(part) = chunk.add_part(Index(0), parts)
        {
            bytes += part.bytes as usize;
        }
        chunk.done = parts_read(chunk.next, Index(0)) >= parts.len();
        chunk
    }

    pub fn messages(&self) -> impl Iterator<Item = &BacklogMessage> {
        self.items.iter().filter_map(|item| match item {
            BacklogItem::Message(message) => Some(message),
            BacklogItem::Part(_) => None,
        })
    }

    /// Adds the message's first unread part, if it has one.
    fn add_part(&mut self, message: Index, parts: &[PartRef]) -> Option<PartRef> {
        let read: usize = parts_read(self.next, message);
        let part: PartRef = *parts.get(read)?;
        self.next.begun = Some((message, read + 1));
        self.items.push(BacklogItem::Part(part));
        Some(part)
    }
}

fn parts_read(cursor: BacklogCursor, message: Index) -> usize {
    cursor.begun.filter(|(begun, _)| *begun == message).map_or(0, |(_, read)| read)
}

/// Where the chunks of one request end. The item that reaches a limit is the last.
#[derive(Clone, Copy, Debug)]
pub struct RunLimits {
    /// Messages and parts, once for each queue. Omitted messages count too, so that this bounds the work.
    pub items: usize,
    /// Each message or part counts once. Its other queues still get it after this limit.
    pub bytes: usize,
    /// Each counts once for each queue.
    pub copied_bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BacklogItem {
    /// A part of the next message. Read it from the log by its index.
    Part(PartRef),
    Message(BacklogMessage),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogMessage {
    pub index: Index,
    /// How often the message was requeued, as of the snapshot position.
    pub delivery_count: u32,
    /// The expiry time, in milliseconds since 1970. 0 means never.
    pub expires_ms: u64,
    /// `None` if the message is not in memory. Read it from the log by its index.
    pub message: Option<Arc<Message>>,
    /// The size of the body and properties.
    pub bytes: u32,
}

/// Part of a queue's backlog by reference, for a [`Held`](understudy_record::BasePiece::Held) piece.
#[derive(Debug)]
pub struct HeldChunk {
    /// The parts of each large message, for one [`Parts`](understudy_record::BasePiece::Parts) piece each before the
    /// messages.
    pub parts: Vec<(Index, Arc<[PartRef]>)>,
    /// The messages' deduplication keys, for a [`Keys`](understudy_record::BasePiece::Keys) piece before the messages.
    pub keys: Vec<HeldKey>,
    /// Newest first.
    pub messages: Vec<HeldMessage>,
    /// No older messages remain.
    pub done: bool,
}

impl State {
    /// One chunk for each cursor. Together they have the newest items that remain, so they cover one stretch of the log.
    pub(crate) fn backlog_run(
        &self,
        cursors: &[(QueueId, BacklogCursor)],
        sync_point: Index,
        limits: RunLimits,
    ) -> Vec<BacklogChunk> {
        let (mut chunks, mut sources): (Vec<BacklogChunk>, Vec<_>) = Default::default();
        // Each queue's next message and how many of its parts were read, so that queues pass a shared message in step.
        let mut heads: BinaryHeap<(Index, Reverse<usize>, Reverse<usize>)> = BinaryHeap::new();
        for (at, &(id, from)) in cursors.iter().enumerate() {
            let queue: Option<&Queue> = self.queues.get(&id).filter(|queue| queue.is_replicated());
            let before: Index = from.before.min(sync_point.next());
            let mut source = queue.map(|queue| (queue, queue.entries_down_from(before).peekable()));
            let head: Option<Index> = source.as_mut().and_then(|(_, entries)| Some(entries.peek()?.0));
            heads.extend(head.map(|index| (index, Reverse(parts_read(from, index)), Reverse(at))));
            chunks.push(BacklogChunk { items: Vec::new(), next: from, done: head.is_none(), held: Vec::new() });
            sources.push(source);
        }
        let (mut items, mut bytes, mut copied_bytes, mut last): (usize, usize, usize, Option<(Index, usize)>) =
            Default::default();
        while let Some(mut head) = heads.peek_mut() {
            let (index, Reverse(read), Reverse(at)) = *head;
            let is_repeated: bool = last.replace((index, read)) == Some((index, read));
            if items >= limits.items || copied_bytes >= limits.copied_bytes || bytes >= limits.bytes && !is_repeated {
                break;
            }
            let (Some((queue, entries)), chunk) = (&mut sources[at], &mut chunks[at]) else { break };
            let Some(&(_, entry)) = entries.peek() else { break };
            let size: usize = self.add_item(chunk, queue, (index, entry), sync_point) as usize;
            (items, copied_bytes) = (items + 1, copied_bytes + size);
            bytes += if is_repeated { 0 } else { size };
            entries.next_if(|_| chunk.next.before == index);
            match entries.peek() {
                Some(&(next, _)) => *head = (next, Reverse(parts_read(chunk.next, next)), Reverse(at)),
                None => (_, chunk.done) = (PeekMut::pop(head), true),
            }
        }
        chunks
    }

    /// Adds the message's next part, or else the message, and returns its size. An unreplicated message is only passed.
    fn add_item(
        &self,
        chunk: &mut BacklogChunk,
        queue: &Queue,
        (index, entry): (Index, &Entry),
        sync_point: Index,
    ) -> u32 {
        if entry.is_unreplicated() {
            chunk.next = index.into();
            return 0;
        }
        if let Some(parts) = entry.is_large().then(|| self.parts.of(index)).flatten() {
            if !chunk.held.last().is_some_and(|held| Arc::ptr_eq(held, parts)) {
                chunk.held.push(parts.clone());
            }
            if let Some(part) = chunk.add_part(index, parts) {
                return part.bytes;
            }
        }
        let delivery_count: u32 = queue.delivery_count_at(sync_point, index, entry);
        let (message, bytes) = (entry.message().cloned(), entry.bytes());
        let expires_ms: u64 = queue.expires(index).map_or(0, NonZeroU64::get);
        chunk.items.push(BacklogItem::Message(BacklogMessage { index, delivery_count, expires_ms, message, bytes }));
        chunk.next = index.into();
        entry.memory_bytes()
    }

    pub(crate) fn held_chunk(&self, id: QueueId, before: Index, sync_point: Index, max_messages: usize) -> HeldChunk {
        let (mut parts, mut keys, mut messages) = (Vec::new(), Vec::new(), Vec::new());
        let Some(queue) = self.queues.get(&id) else { return HeldChunk { parts, keys, messages, done: true } };
        let known = queue.keys.as_deref().filter(|known| !known.outlive_messages());
        let mut entries = queue.entries_down_from(before.min(sync_point.next()));
        messages.reserve(max_messages.min(queue.len()));
        messages.extend(entries.by_ref().take(max_messages).map(|(index, entry)| {
            if entry.is_large() {
                parts.extend(self.parts.of(index).map(|parts| (index, parts.clone())));
            }
            if let Some(key) = known.and_then(|known| known.of(index)) {
                keys.push(HeldKey { place: index.0, key, expires_ms: 0 });
            }
            let delivery_count = queue.delivery_count_at(sync_point, index, entry);
            let (priority, expires_ms) = (queue.priority_of(index), queue.expires(index).map_or(0, NonZeroU64::get));
            HeldMessage { index, delivery_count, bytes: entry.bytes(), priority, expires_ms }
        }));
        HeldChunk { done: entries.next().is_none(), parts, keys, messages }
    }

    /// Starts a snapshot at the last index, which it returns.
    pub(crate) fn begin_snapshot(&mut self) -> Index {
        debug_assert!(!self.is_amid_transaction(), "a snapshot between a transaction's records loses them");
        *self.open_snapshots.entry(self.last_index).or_default() += 1;
        self.last_index
    }

    pub(crate) fn end_snapshot(&mut self, sync_point: Index) {
        let Some(users) = self.open_snapshots.get_mut(&sync_point) else { return };
        *users -= 1;
        if *users == 0 {
            self.open_snapshots.remove(&sync_point);
            let returned = self.queues.values().filter(|queue| queue.has_returns_since_sync());
            for id in returned.map(|queue| queue.id).collect::<Vec<_>>() {
                self.queues.get_mut(&id).into_iter().for_each(|queue| queue.forget_sync(sync_point));
            }
        }
    }
}
