//! Blocking reads of the log: records for lagging backups, evicted messages for queues, and backlogs for full resyncs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::oneshot;
use understudy_core::{BacklogChunk, BacklogItem, BacklogMessage};
use understudy_journal::{LogReader, ReadError};
use understudy_record::{BasePiece, Body, Frame, Index, Message, PartRef, Position, QueueId, RecordError};
use understudy_replication::LogReadError;

use crate::{BacklogReply, BacklogSender, Event};

/// A lagging backup gets the log in pieces of this size.
const READ_BYTES: usize = 1 << 20;

/// The pause before retrying a read that failed for lack of a system resource.
const PAUSE: Duration = Duration::from_millis(20);

/// The parts that one request has read.
type Parts = BTreeMap<Index, Body>;

/// Takes the message from a frame. One that is only passed on need not be copied.
type Take = fn(&Frame) -> Result<Option<Message>, RecordError>;

/// Part of a queue's backlog, to be sent to a backup.
#[derive(Debug)]
pub struct ChunkToSend {
    pub queue: QueueId,
    pub sync_point: Position,
    pub committed: Index,
    pub as_of: Index,
    pub chunk: BacklogChunk,
}

impl ChunkToSend {
    /// Reads and encodes the chunk, and sends the reply. Returns an event for the node if the log is damaged.
    #[must_use]
    pub fn answer(self, reader: &mut LogReader, reply: oneshot::Sender<Result<BacklogReply, String>>) -> Option<Event> {
        self.answer_with(reader, &mut Parts::new(), reply)
    }

    fn answer_with(self, reader: &mut LogReader, parts: &mut Parts, reply: BacklogSender) -> Option<Event> {
        let epoch = self.sync_point.epoch;
        let filled = self.fill(reader, parts);
        let event = match &filled {
            Err(LogReadError::Damaged(reason)) => Some(Event::BacklogDamaged(epoch, reason.clone())),
            _ => None,
        };
        _ = reply.send(filled.map_err(|error| error.to_string())); // the caller may have gone
        event
    }

    /// The same for several chunks. Their messages are read in one pass over the log, and the frames of one message share its body.
    #[must_use]
    pub fn answer_all(chunks: Vec<(Self, BacklogSender)>, reader: &mut LogReader) -> Option<Event> {
        let mut stored: Vec<Index> = chunks.iter().flat_map(|(chunk, _)| chunk.stored()).collect();
        stored.sort_unstable();
        stored.dedup();
        if chunks.iter().any(|(it, _)| !it.chunk.done) {
            reader.prefetch_before(&stored);
        }
        // After an error each chunk reads for itself, and the one that is affected reports it.
        let read = read_as(reader, &stored, Frame::message).unwrap_or_default().into_iter();
        let read: BTreeMap<_, _> = read.filter_map(|(index, message)| Some((index, Arc::new(message?)))).collect();
        let (mut event, mut parts): (Option<Event>, Parts) = Default::default();
        for (mut chunk, reply) in chunks {
            for item in &mut chunk.chunk.items {
                if let BacklogItem::Message(BacklogMessage { index, message: message @ None, .. }) = item {
                    *message = read.get(index).cloned();
                }
            }
            event = event.or(chunk.answer_with(reader, &mut parts, reply));
        }
        event
    }

    /// The messages that are not in memory, oldest first.
    fn stored(&self) -> impl Iterator<Item = Index> {
        self.chunk.items.iter().rev().filter_map(|item| match item {
            BacklogItem::Message(BacklogMessage { index, message: None, .. }) => Some(*index),
            BacklogItem::Message(_) | BacklogItem::Part(_) => None,
        })
    }

    /// # Errors
    /// If a message or part cannot be read from the log.
    fn fill(mut self, reader: &mut LogReader, parts: &mut Parts) -> Result<BacklogReply, LogReadError> {
        let stored: Vec<Index> = self.stored().collect();
        if !self.chunk.done {
            reader.prefetch_before(&stored);
        }
        // Newest first, as they are used.
        let mut read = read_as(reader, &stored, Frame::message)?.into_iter().rev();
        let gone = |index| {
            let what = format!("message {index} has left the log since it was counted: the catch-up restarts");
            LogReadError::Passing(what)
        };
        let mut arena = BytesMut::new();
        let mut frames = Vec::with_capacity(self.chunk.items.len());
        let (mut messages, mut bytes) = (0, 0);
        for item in std::mem::take(&mut self.chunk.items) {
            let piece = match item {
                BacklogItem::Part(PartRef { index, bytes: part_bytes }) => {
                    bytes += u64::from(part_bytes);
                    let body: Body = match parts.entry(index) {
                        Entry::Occupied(known) => known.get().clone(),
                        Entry::Vacant(new) => new.insert(read_part(reader, index)?.ok_or_else(|| gone(index))?).clone(),
                    };
                    BasePiece::Part { index, body }
                }
                BacklogItem::Message(BacklogMessage { index, delivery_count, expires_ms, message, .. }) => {
                    let message = match message {
                        Some(message) => (*message).clone(),
                        None => read.next().and_then(|(_, message)| message).ok_or_else(|| gone(index))?,
                    };
                    messages += 1;
                    bytes += message.body.len() as u64 + message.properties.len() as u64; // its parts came before it
                    BasePiece::Message { queue: self.queue, index, delivery_count, expires_ms, message }
                }
            };
            frames.push(Frame::base(self.sync_point, self.committed, &piece, &mut arena));
        }
        let Self { as_of, chunk: BacklogChunk { next, done, .. }, .. } = self;
        Ok(BacklogReply { as_of, frames, messages, bytes, next, done })
    }
}

/// Reads the first records from `from` on, for a lagging backup.
///
/// # Errors
/// If the first one cannot be read.
pub fn read_log(reader: &mut LogReader, from: Index) -> Result<Vec<Frame>, LogReadError> {
    reader.read_from(from, READ_BYTES).map_err(classify)
}

/// A failed read counts as damage, unless the system only lacked a resource.
fn classify(error: ReadError) -> LogReadError {
    let text = error.to_string();
    match error {
        ReadError::Failed(failure) if failure.is_passing() => LogReadError::Passing(text),
        ReadError::Failed(_) | ReadError::Damaged { .. } => LogReadError::Damaged(text),
        ReadError::Gone { .. } | ReadError::Changed | ReadError::Refused(_) => LogReadError::Passing(text),
    }
}

/// # Errors
/// If it cannot be read.
pub fn read_part(reader: &mut LogReader, index: Index) -> Result<Option<Body>, LogReadError> {
    let found = with_retry(|| reader.messages_if_there(&[index]))?;
    Ok(found.into_iter().flatten().find_map(|frame| frame.part().cloned()))
}

/// Retries transient errors, such as too many open files, which do not indicate a faulty disk.
fn with_retry<T>(mut read: impl FnMut() -> Result<T, ReadError>) -> Result<T, LogReadError> {
    loop {
        match read() {
            Err(ReadError::Failed(failure)) if failure.is_passing() => std::thread::sleep(PAUSE),
            found => return found.map_err(classify),
        }
    }
}

/// In the order of `indexes`, which ascend.
///
/// # Errors
/// If they cannot be read.
pub fn read_messages(reader: &mut LogReader, indexes: &[Index]) -> Result<Vec<(Index, Option<Message>)>, LogReadError> {
    read_as(reader, indexes, Frame::detached_message)
}

fn read_as(
    reader: &mut LogReader,
    indexes: &[Index],
    take: Take,
) -> Result<Vec<(Index, Option<Message>)>, LogReadError> {
    indexes.iter().copied().zip(with_retry(|| reader.messages_if_there(indexes))?).map(|it| decode(it, take)).collect()
}

/// Like [`read_messages`], but omits the damaged messages of which no good copy is at hand.
///
/// # Errors
/// If the log has changed, or an intact frame cannot be decoded.
pub fn read_available(
    reader: &mut LogReader,
    indexes: &[Index],
) -> Result<Vec<(Index, Option<Message>)>, LogReadError> {
    with_retry(|| reader.available_messages(indexes))?
        .into_iter()
        .map(|it| decode(it, Frame::detached_message))
        .collect()
}

fn decode((index, frame): (Index, Option<Frame>), take: Take) -> Result<(Index, Option<Message>), LogReadError> {
    let message = frame.as_ref().map(take).transpose();
    let broken = |error| LogReadError::Damaged(format!("message {index}: {error}"));
    message.map(|message| (index, message.flatten())).map_err(broken)
}
