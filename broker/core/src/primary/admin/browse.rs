//! Lists a queue's messages without changing anything. Content that is not in memory is left for the caller to read from the log.

use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::envelope::ENVELOPE_HEADER;
use understudy_protocol::stream::{ReaderPosition, StreamStart};
use understudy_protocol::{FieldValue, Properties};
use understudy_record::stream::{ChunkReader, StreamBlock};
use understudy_record::{Index, Message, PartRef, QueueId, ShortStr};

use crate::bounds::MAX_BROWSED_MESSAGES;
use crate::primary::Primary;
use crate::primary::connections::origin::hide_private_properties;
use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::queue::stream::Stream;

/// The result of [`Core::browse`](crate::Core::browse).
#[derive(Clone, Debug)]
pub struct BrowsePage {
    /// Oldest first, regardless of priority.
    pub messages: Vec<BrowsedMessage>,
    /// Where the next page begins: pass it as `after`. `None`: this is the last page.
    pub next: Option<Index>,
}

#[derive(Clone, Debug)]
pub struct BrowsedMessage {
    pub index: Index,
    pub state: MessageState,
    /// As a consumer is told.
    pub delivery_count: u32,
    pub redelivered: bool,
    /// The size of the whole body and the properties.
    pub bytes: u32,
    /// `None` if it is only in the log: see [`Self::fill`].
    pub message: Option<Arc<Message>>,
    /// Holding this list keeps a large message's parts in the log.
    parts: Option<Arc<[PartRef]>>,
    /// As stored, with the private ones.
    properties: Option<Bytes>,
    retry_at_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    Ready,
    Unacknowledged,
    /// Retained until a target accepts it, or about to be dead-lettered.
    DeadLetter,
}

/// A stored message of a stream: one published message, or a chunk of several.
#[derive(Clone, Debug)]
pub struct BrowsedBlock {
    pub stored: BrowsedMessage,
    block: StreamBlock,
    start: ReaderPosition,
}

#[derive(Clone, Debug)]
pub struct StreamMessage {
    pub offset: u64,
    /// When it arrived, in Unix milliseconds.
    pub time_ms: u64,
    pub message: Arc<Message>,
    /// See [`BrowsedMessage::envelope`].
    pub envelope: Option<Bytes>,
}

impl BrowsedBlock {
    /// Decodes up to `count` messages from the requested start on. Do not call it on the core thread. `None` if
    /// [`Self::stored`] is not filled, or is a malformed chunk.
    pub fn unpack(self, count: usize) -> Option<Vec<StreamMessage>> {
        let envelope: Option<Bytes> = if self.block.is_chunk() { None } else { self.stored.envelope() };
        let (message, StreamBlock { offset, time_ms, .. }) = (self.stored.message?, self.block);
        if !self.block.is_chunk() {
            return Some(Vec::from_iter((count > 0).then_some(StreamMessage { offset, time_ms, message, envelope })));
        }
        let body: Bytes = message.body.to_contiguous();
        if ChunkReader::new(&body).count() != self.block.count as usize {
            return None;
        }
        (offset..self.block.end())
            .zip(ChunkReader::new(&body))
            .skip_while(|(offset, packed)| *offset < self.start.offset || packed.time_ms() < self.start.time_ms)
            .take(count)
            .map(|(offset, packed)| {
                let message: Arc<Message> = Arc::new(packed.decode().ok()?);
                let envelope: Option<Bytes> = envelope_in(&message.properties);
                Some(StreamMessage { offset, time_ms: packed.time_ms(), message: for_client(message), envelope })
            })
            .collect()
    }
}

impl BrowsedMessage {
    /// The due time, if it waits for a retry. Its state is then [`MessageState::Unacknowledged`].
    pub fn retry_at_ms(&self) -> Option<u64> {
        self.retry_at_ms
    }

    /// The encoded sections that an AMQP 1.0 publisher sent besides the body. [`Self::message`] omits them.
    pub fn envelope(&self) -> Option<Bytes> {
        envelope_in(self.properties.as_ref()?)
    }

    /// Sets [`Self::message`] to the message that was read from the log at [`Self::index`], without its `BCC` keys.
    pub fn fill(&mut self, message: Message) {
        self.properties = Some(message.properties.clone());
        self.message = Some(for_client(Arc::new(Message { parts: self.parts.clone(), ..message })));
    }
}

impl Primary {
    pub(crate) fn browse(&self, vhost: &ShortStr, name: &ShortStr, after: Index, count: usize) -> Option<BrowsePage> {
        Some(self.browse_queue(self.state.queue_named(self.state.vhosts().named(vhost)?.id, name)?, after, count))
    }

    pub(crate) fn browse_queue(&self, queue: &Queue, after: Index, count: usize) -> BrowsePage {
        if queue.is_stream() {
            return BrowsePage { messages: Vec::new(), next: None };
        }
        let entries = queue.entries_from(after.min(self.cx.committed).next());
        let mut entries = entries.take_while(|(index, _)| *index <= self.cx.committed);
        let page = entries.by_ref().take(count.min(MAX_BROWSED_MESSAGES));
        let messages: Vec<_> = page.map(|(index, entry)| self.browse_message(queue, index, entry)).collect();
        let next = entries.next().map(|_| messages.last().map_or(after, |last| last.index));
        BrowsePage { messages, next }
    }

    pub(crate) fn browse_stream(
        &self,
        id: QueueId,
        start: StreamStart,
        wall_ms: u64,
        count: usize,
    ) -> Option<Vec<BrowsedBlock>> {
        let queue: &Queue = self.state.queue(id)?;
        let stream: &Stream = queue.stream()?;
        let start: ReaderPosition = stream.resolve(start, wall_ms);
        // A time may select only the last message of the first block.
        let latest_start: u64 = stream.blocks_from(start.offset).next().map_or(0, |first| first.end() - 1);
        let end: u64 = latest_start.saturating_add(count.min(MAX_BROWSED_MESSAGES) as u64);
        let browse = |block: StreamBlock| {
            let stored: BrowsedMessage = self.browse_message(queue, block.index, queue.entry(block.index)?);
            Some(BrowsedBlock { stored, block, start })
        };
        stream.blocks_from(start.offset).take_while(|block| block.offset < end).map(browse).collect()
    }

    pub(super) fn message_state(&self, queue: &Queue, index: Index) -> MessageState {
        if queue.retained.entry(index).is_some() || self.dead_letters.is_pending(queue.id, index) {
            MessageState::DeadLetter
        } else if queue.is_ready(index) {
            MessageState::Ready
        } else {
            MessageState::Unacknowledged
        }
    }

    fn browse_message(&self, queue: &Queue, index: Index, entry: &Entry) -> BrowsedMessage {
        let (redelivered, delivery_count) = self.marks.redelivery(&self.state, queue, index, entry.delivery_count);
        BrowsedMessage {
            index,
            state: self.message_state(queue, index),
            delivery_count,
            redelivered,
            bytes: entry.bytes(),
            message: entry.message().cloned().map(for_client),
            parts: self.state.parts().of(index).cloned(),
            properties: entry.message().map(|message| message.properties.clone()),
            retry_at_ms: queue.deferral(index).filter(|_| queue.is_waiting(index)).map(|it| it.due_ms),
        }
    }
}

fn envelope_in(properties: &Bytes) -> Option<Bytes> {
    match Properties::from_raw(properties.clone()).decode().headers?.remove(ENVELOPE_HEADER)? {
        FieldValue::Binary(bytes) | FieldValue::Text(bytes) => Some(bytes),
        _ => None,
    }
}

fn for_client(mut message: Arc<Message>) -> Arc<Message> {
    hide_private_properties(&mut message);
    message
}
