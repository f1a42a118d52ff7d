//! The records of streams, and the chunks into which their messages are packed.
//!
//! A stream is a queue whose stored messages are *blocks*. A block is either one published message or a *chunk*, whose body
//! holds several consecutive ones. Only the stream's directory tells the two apart, so a client cannot imitate a chunk.

use bytes::{Bytes, BytesMut};

use crate::wire::{Reader, Writer};
use crate::{Index, Message, QueueId, RecordError, ShortStr};

/// A change to one stream, as a record or a snapshot piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamRecord {
    pub queue: QueueId,
    /// It takes effect with the next [`Transaction`](crate::Record::Transaction). The start of an epoch drops it.
    pub is_staged: bool,
    pub change: StreamChange,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamChange {
    /// Adds blocks to the directory. Each replaces those that have any of its offsets.
    Blocks(Vec<StreamBlock>),
    /// Removes the blocks below the offset `first` from the directory, and sets the offset of the next message.
    Bounds { first: u64, next: u64 },
    /// Sets or deletes consumers' offsets.
    Offsets(Vec<(ShortStr, Option<StoredOffset>)>),
}

/// An entry of a stream's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamBlock {
    /// The stored message.
    pub index: Index,
    /// The offset of its first message.
    pub offset: u64,
    pub count: u32,
    /// When its last message arrived, in Unix milliseconds.
    pub time_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredOffset {
    /// Where the next subscription starts.
    pub next: u64,
    /// The first offset that the current subscription has requeued, or `u64::MAX`. `next` does not pass it.
    pub limit: u64,
    /// Tells this offset from a deleted one of the same name. It is 0 if the offset was created below cluster version 6, or in
    /// another set.
    pub generation: u32,
}

impl StoredOffset {
    pub fn at(next: u64) -> Self {
        Self { next, limit: u64::MAX, generation: 0 }
    }

    #[must_use]
    pub fn in_generation(self, generation: u32) -> Self {
        Self { generation, ..self }
    }
}

impl StreamBlock {
    pub fn new(index: Index, offset: u64, count: u32, time_ms: u64) -> Self {
        Self { index, offset, count, time_ms }
    }

    /// The offset after its last message.
    #[inline]
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.count.into())
    }

    pub fn is_chunk(&self) -> bool {
        self.count > 1
    }
}

impl StreamRecord {
    pub fn new(queue: QueueId, change: StreamChange) -> Self {
        Self { queue, is_staged: false, change }
    }

    pub fn staged(queue: QueueId, change: StreamChange) -> Self {
        Self { queue, is_staged: true, change }
    }

    pub(crate) fn write(&self, w: &mut Writer<'_>) {
        w.u64(self.queue.0.0).bool(self.is_staged);
        match &self.change {
            StreamChange::Blocks(blocks) => {
                w.u8(1).list(blocks, |w, it| _ = w.u64(it.index.0).u64(it.offset).u32(it.count).u64(it.time_ms))
            }
            StreamChange::Bounds { first, next } => w.u8(2).u64(*first).u64(*next),
            StreamChange::Offsets(offsets) => {
                let has_generations: bool = offsets.iter().any(|(_, it)| it.is_some_and(|it| it.generation != 0));
                w.u8(if has_generations { 4 } else { 3 }).list(offsets, |w, (name, stored)| {
                    w.short(name.as_bytes()).bool(stored.is_some());
                    stored.iter().for_each(|it| _ = w.u64(it.next).u64(it.limit));
                    stored.iter().filter(|_| has_generations).for_each(|it| _ = w.u32(it.generation));
                })
            }
        };
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Self, RecordError> {
        let (queue, is_staged) = (r.queue()?, r.bool()?);
        let change = match r.u8()? {
            1 => StreamChange::Blocks((0..r.count(28)?).map(|_| read_block(r)).collect::<Result<_, _>>()?),
            2 => StreamChange::Bounds { first: r.u64()?, next: r.u64()? },
            kind @ (3 | 4) => {
                StreamChange::Offsets((0..r.count(2)?).map(|_| read_offset(r, kind == 4)).collect::<Result<_, _>>()?)
            }
            other => return Err(RecordError::Malformed { what: "kind of stream record", value: other.into() }),
        };
        Ok(Self { queue, is_staged, change })
    }
}

fn read_block(r: &mut Reader) -> Result<StreamBlock, RecordError> {
    match StreamBlock::new(r.index()?, r.u64()?, r.u32()?, r.u64()?) {
        block if block.end() > block.offset => Ok(block),
        _ => Err(RecordError::Malformed { what: "length of a block", value: 0 }),
    }
}

fn read_offset(r: &mut Reader, has_generation: bool) -> Result<(ShortStr, Option<StoredOffset>), RecordError> {
    let name: ShortStr = r.short()?;
    if !r.bool()? {
        return Ok((name, None));
    }
    let (next, limit): (u64, u64) = (r.u64()?, r.u64()?);
    Ok((name, Some(StoredOffset { next, limit, generation: if has_generation { r.u32()? } else { 0 } })))
}

/// The chunk that joins these blocks, each with its stored message. None of them may have parts.
pub fn pack_chunk(blocks: &[(StreamBlock, &Message)]) -> Message {
    let content = |it: &Message| {
        6 + it.exchange.as_bytes().len() + it.routing_key.as_bytes().len() + it.properties.len() + it.body.len()
    };
    let mut body = BytesMut::with_capacity(blocks.iter().map(|(_, it)| 12 + content(it)).sum());
    for (block, message) in blocks {
        if !block.is_chunk() {
            let w = &mut Writer(&mut body);
            w.u64(block.time_ms).u32(content(message).try_into().expect("a frame is far below 4 GiB"));
            w.short(message.exchange.as_bytes()).short(message.routing_key.as_bytes()).bytes(&message.properties);
        }
        message.body.pieces().for_each(|piece| body.extend_from_slice(piece));
    }
    let (exchange, routing_key, properties) = (ShortStr::EMPTY, ShortStr::EMPTY, Bytes::from_static(&[0, 0]));
    Message { exchange, routing_key, properties, persistent: true, parts: None, body: body.freeze().into() }
}

/// Iterates over a chunk's body. It ends early if that is malformed.
#[derive(Clone, Debug)]
pub struct ChunkReader<'a>(&'a [u8]);

/// A message in a chunk, not yet decoded.
#[derive(Clone, Copy, Debug)]
pub struct PackedMessage<'a> {
    time_ms: u64,
    content: &'a [u8],
}

impl<'a> ChunkReader<'a> {
    pub fn new(body: &'a [u8]) -> Self {
        Self(body)
    }

    pub fn unread_bytes(&self) -> usize {
        self.0.len()
    }
}

impl<'a> Iterator for ChunkReader<'a> {
    type Item = PackedMessage<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (time_ms, rest) = self.0.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (content, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        self.0 = rest;
        Some(PackedMessage { time_ms: u64::from_le_bytes(*time_ms), content })
    }
}

impl PackedMessage<'_> {
    /// In Unix milliseconds.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// Copies the message, so that it does not keep the chunk in memory.
    pub fn decode(&self) -> Result<Message, RecordError> {
        let mut r = Reader(Bytes::copy_from_slice(self.content));
        let (exchange, routing_key, properties) = (r.short()?, r.short()?, r.bytes()?);
        Ok(Message { exchange, routing_key, properties, persistent: true, parts: None, body: r.0.into() })
    }
}
