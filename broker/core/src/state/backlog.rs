//! Reads the messages of a snapshot: for a replica that resyncs, or by reference for a checkpoint.

use std::num::NonZeroU64;
use std::sync::Arc;

use understudy_record::{BacklogCursor, HeldKey, HeldMessage, Index, Message, PartRef, QueueId};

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
        let mut room = max_bytes as u64;
        chunk.done = chunk.add_parts(Index(0), parts, &mut room, usize::MAX);
        chunk
    }

    pub fn messages(&self) -> impl Iterator<Item = &BacklogMessage> {
        self.items.iter().filter_map(|item| match item {
            BacklogItem::Message(message) => Some(message),
            BacklogItem::Part(_) => None,
        })
    }

    /// Adds the message's unread parts while there is room. Returns `false` if some remain.
    fn add_parts(&mut self, message: Index, parts: &[PartRef], room: &mut u64, max_items: usize) -> bool {
        let read = self.next.begun.filter(|(begun, _)| *begun == message).map_or(0, |(_, read)| read);
        for (at, part) in parts.iter().enumerate().skip(read) {
            if *room == 0 || self.items.len() >= max_items {
                self.next.begun = Some((message, at));
                return false;
            }
            *room = room.saturating_sub(part.bytes.into());
            self.items.push(BacklogItem::Part(*part));
        }
        self.next.begun = Some((message, parts.len()));
        true
    }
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
    pub(crate) fn backlog_chunk(
        &self,
        id: QueueId,
        from: BacklogCursor,
        sync_point: Index,
        max_bytes: usize,
        max_items: usize,
    ) -> BacklogChunk {
        let mut chunk = BacklogChunk { items: Vec::new(), next: from, done: true, held: Vec::new() };
        let Some(queue) = self.queues.get(&id).filter(|queue| queue.is_replicated()) else { return chunk };
        let mut entries = queue.entries_down_from(from.before.min(sync_point.next())).peekable();
        let mut room = max_bytes as u64;
        // Omitted messages count towards the limit, which also bounds the work. A chunk may therefore be empty.
        let mut omitted = 0;
        while chunk.items.len() + omitted < max_items && room > 0 {
            let Some((index, entry)) = entries.peek().copied() else { break };
            if entry.is_unreplicated() {
                entries.next();
                omitted += 1;
                chunk.next = index.into();
                continue;
            }
            if let Some(parts) = self.parts.of(index).filter(|_| entry.is_large()) {
                chunk.held.push(parts.clone());
                let whole = chunk.add_parts(index, parts, &mut room, max_items);
                if !whole || room == 0 || chunk.items.len() >= max_items {
                    break;
                }
            }
            entries.next();
            room = room.saturating_sub(entry.memory_bytes().into());
            let delivery_count = queue.delivery_count_at(sync_point, index, entry);
            let (message, bytes) = (entry.message().cloned(), entry.bytes());
            let expires_ms = queue.expires(index).map_or(0, NonZeroU64::get);
            let message = BacklogMessage { index, delivery_count, expires_ms, message, bytes };
            chunk.items.push(BacklogItem::Message(message));
            chunk.next = index.into();
        }
        chunk.done = entries.peek().is_none();
        chunk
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
