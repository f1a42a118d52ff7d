//! A stream's consumer: its position and its filters.

use bytes::Bytes;
use hashbrown::HashSet;
use understudy_protocol::stream::{FILTER, FILTER_VALUE, MATCH_UNFILTERED, ReaderPosition, SINGLE_ACTIVE};
use understudy_protocol::{FieldTable, FieldValue, Properties};
use understudy_record::stream::{ChunkReader, StreamBlock};
use understudy_record::{Index, Message};
use understudy_selector::{Candidate, Filter};

use crate::queue::Queue;

/// Decoding or copying this many bytes counts as one step of a search.
const BYTES_PER_STEP: usize = 32;

/// The position of a reader that waits for a stored offset. No stream reaches it, and a session restores it like any other.
pub(crate) const WAITING: u64 = 1 << 61;

#[derive(Debug)]
pub(crate) struct Reader {
    position: ReaderPosition,
    /// It has asked to wait while another reader has its stored offset.
    can_wait: bool,
    /// The chunk of the last message, and the byte at which the next one begins.
    place: Option<(Index, usize)>,
    /// Empty if every filter value is wanted.
    values: HashSet<Bytes>,
    matches_unfiltered: bool,
    filter: Option<Filter>,
}

pub(crate) fn can_wait(arguments: &FieldTable) -> bool {
    arguments.get(SINGLE_ACTIVE).and_then(FieldValue::as_bool) == Some(true)
}

impl Reader {
    pub(crate) fn new(position: ReaderPosition, arguments: &FieldTable) -> Result<Self, String> {
        let values = match arguments.get(FILTER) {
            Some(FieldValue::Array(values)) => &values[..],
            value => value.map_or(&[][..], std::slice::from_ref),
        };
        let values: Option<_> = values.iter().map(|value| value.as_bytes().cloned()).collect();
        Ok(Self {
            position,
            can_wait: can_wait(arguments),
            place: None,
            values: values.ok_or_else(|| format!("'{FILTER}' must be a string or an array of strings"))?,
            matches_unfiltered: arguments.get(MATCH_UNFILTERED).and_then(FieldValue::as_bool) == Some(true),
            filter: Filter::of_arguments(arguments).map_err(|cause| cause.to_string())?,
        })
    }

    pub(crate) fn position(&self) -> ReaderPosition {
        self.position
    }

    /// `None` unless it can wait.
    pub(crate) fn is_active(&self) -> Option<bool> {
        self.can_wait.then_some(self.position.offset != WAITING)
    }

    /// Whether a message that was published up to this index is left to examine.
    pub(crate) fn has_work(&self, queue: &Queue, up_to: Index) -> bool {
        let Some(stream) = queue.stream() else { return false };
        stream.blocks_from(self.position.offset).next().is_some_and(|block| stream.is_readable(block, up_to))
    }

    /// Continues at another offset, because the messages before it are gone or its wait has ended.
    pub(crate) fn skip_to(&mut self, offset: u64) {
        (self.position.offset, self.place) = (offset, None);
    }

    /// Takes the next message, with its offset, from the block at the position. `None` if the block is malformed.
    pub(crate) fn take(&mut self, block: StreamBlock, stored: &Message, steps: &mut usize) -> Option<(u64, Message)> {
        let ReaderPosition { offset: wanted, time_ms, .. } = self.position;
        let (offset, message) = if block.is_chunk() {
            let body = stored.body.to_contiguous();
            let place = self.place.filter(|(index, _)| *index == block.index);
            let (from, byte) = place.map_or((block.offset, 0), |(_, byte)| (wanted, byte));
            let mut chunk = ChunkReader::new(body.get(byte..)?);
            let is_wanted = |offset, at| offset >= wanted && at >= time_ms.min(block.time_ms);
            let mut messages = (from..block.end()).zip(&mut chunk).inspect(|_| *steps += 1);
            let (offset, packed) = messages.find(|(offset, packed)| is_wanted(*offset, packed.time_ms()))?;
            let message = packed.decode().ok()?;
            self.place = Some((block.index, body.len() - chunk.unread_bytes()));
            (offset, message)
        } else {
            (block.offset, stored.clone())
        };
        self.position = ReaderPosition::new(offset + 1, 0);
        Some((offset, message))
    }

    pub(crate) fn wants(&self, message: &Message, wall_ms: u64, steps: &mut usize) -> bool {
        if self.values.is_empty() && self.filter.is_none() {
            return true;
        }
        *steps += (message.properties.len() + message.body.len()) / BYTES_PER_STEP;
        let has_value = self.values.is_empty() || {
            let headers = Properties::from_raw(message.properties.clone()).headers().unwrap_or_default();
            let value = headers.get(FILTER_VALUE).and_then(FieldValue::as_bytes).filter(|value| !value.is_empty());
            value.map_or(self.matches_unfiltered, |value| self.values.contains(value))
        };
        has_value
            && self.filter.as_ref().is_none_or(|filter| {
                let candidate = Candidate::new(&message.properties).at(wall_ms);
                let matches = filter.matches(&candidate);
                *steps += candidate.steps();
                matches
            })
    }
}
