//! Copies resident messages out of the read buffers in which they arrived.
//!
//! A message keeps its whole buffer alive, but the cache is charged only for the message. Most messages are consumed at once, so
//! only those are copied that are still resident after a whole *generation* of later input.
//!
//! A message's record also keeps the buffer, until every backup has it. The limits on records cover that only if the rest of the
//! buffer is in records too. After input that is not, as many bytes of later messages are therefore copied at once.

use std::sync::Arc;
use std::time::Duration;

use understudy_record::{Index, Message, QueueId};

use crate::queue::table::Queues;

/// More than a busy publisher and consumer have in flight. Copying this much takes a few milliseconds.
const GENERATION_BYTES: usize = 4 << 20;

/// A publish counts for this much beyond its content, which bounds the messages of one generation.
const PUBLISH_BYTES: usize = 256;

/// Other commands fill read buffers too, so a generation also ends after this time.
const GENERATION_TIME: Duration = Duration::from_secs(1);

/// The messages that may still share a read buffer. Each is in one queue only.
#[derive(Debug, Default)]
pub(crate) struct Attached {
    current: Vec<(QueueId, Index)>,
    previous: Vec<(QueueId, Index)>,
    input_bytes: usize,
    /// The bytes of messages that are still to be copied at once.
    unlogged_bytes: usize,
    ends_at: Duration,
}

impl Attached {
    pub(crate) fn add(&mut self, queue: QueueId, index: Index) {
        self.current.push((queue, index));
    }

    /// Call it for every publish, even if it reaches no queue.
    pub(crate) fn note_input(&mut self, bytes: usize) {
        self.input_bytes += PUBLISH_BYTES + bytes;
    }

    /// Call it before logging a publish.
    #[inline]
    pub(crate) fn detach_if_sparse(&mut self, message: &mut Message) {
        if self.unlogged_bytes > 0 {
            self.unlogged_bytes = self.unlogged_bytes.saturating_sub(message.properties.len() + message.body.len());
            *message = message.detached();
        }
    }

    /// Call it for a publish that no record will refer to.
    pub(crate) fn note_unlogged(&mut self, message: &Message) {
        self.unlogged_bytes = GENERATION_BYTES.min(self.unlogged_bytes + message.properties.len() + message.body.len());
    }

    /// Copies the previous generation if the current one is complete.
    pub(crate) fn detach_due(&mut self, queues: &mut Queues, now: Duration) {
        let bytes: usize = self.input_bytes.max(self.current.len() * PUBLISH_BYTES);
        if bytes < GENERATION_BYTES && now < self.ends_at {
            return;
        }
        (self.input_bytes, self.ends_at) = (0, now + GENERATION_TIME);
        let due = std::mem::replace(&mut self.previous, std::mem::take(&mut self.current));
        for run in due.chunk_by(|one, next| one.0 == next.0) {
            let Some(queue) = queues.get_mut(&run[0].0) else { continue };
            let Some(oldest) = queue.lanes().filter_map(|lane| lane.entries.first_key()).min() else { continue };
            for (_, index) in &run[run.partition_point(|(_, index)| index.0 < oldest)..] {
                if let Some(entry) = queue.lane_of_mut(*index).entries.get_mut(index.0)
                    && let Some(copy) = entry.message().map(|message| message.detached())
                {
                    entry.load(Arc::new(copy));
                }
            }
        }
    }
}
