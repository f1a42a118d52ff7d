//! Gives moved messages and deduplication keys the deadlines that they had at the source.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Message, QueueId, Record};

use crate::effect::Outputs;
use crate::primary::Primary;
use crate::queue::Queue;
use crate::routing::dedup_keys::headers_of;
use crate::state::incoming::{Placement, release_time};

/// The expiry of a key that has left the source's cache.
const LONG_AGO_MS: u64 = 1;

impl Primary {
    /// `key_ms` is `None` if the source has announced no cached key for the message.
    pub(super) fn write_with_deadlines(
        &mut self,
        ids: &[QueueId],
        message: Message,
        message_ms: u64,
        key_ms: Option<u64>,
        out: &mut Outputs,
    ) -> Index {
        let queues = || ids.iter().filter_map(|id| self.state.queue(*id));
        let key_ms: Option<u64> = key_ms.or_else(|| queues().find_map(Queue::key_cache).map(|_| LONG_AGO_MS));
        let has_ttl: bool = queues().any(|queue| lifetime_ms(queue, &message).is_some());
        if (message_ms > 0 || has_ttl || key_ms.is_some()) && !is_broken(Variant::MoveWithoutDeadlines) {
            self.state.write(Record::Deadlines { message_ms, key_ms: key_ms.unwrap_or(0) }, out);
        }
        self.state.write_message(ids.to_vec(), message, false, out)
    }

    /// Logs the key that `message` carries, if it is a [stand-in](crate::routing::moved_keys). Returns whether it did.
    pub(super) fn write_carried_key(&mut self, id: QueueId, message: &Message, out: &mut Outputs) -> bool {
        let queue = self.state.queue(id);
        let Some((key, expires_ms)) = queue.and_then(|queue| queue.key_cache()?.carried_by(message)) else {
            return false;
        };
        if !is_broken(Variant::MoveWithoutKeys) {
            let is_replicated: bool = !self.state.is_unreplicated(id);
            self.state.write(Record::QueueKey { queue: id, key, expires_ms, is_replicated }, out);
        }
        true
    }

    pub(super) fn write_wall_ms(&mut self, wall_ms: u64, out: &mut Outputs) {
        if self.state.wall_ms() != wall_ms {
            self.state.write(Record::Time { wall_ms }, out);
        }
    }
}

/// The time from a publish to the deadline that the queue would give the message now.
fn lifetime_ms(queue: &Queue, message: &Message) -> Option<u64> {
    let from_one = match queue.is_internal() {
        true => release_time(&headers_of(&message.properties), 1),
        false => Placement::of(&message.properties).deadline(queue, 1),
    };
    from_one.map(|deadline| deadline.get() - 1)
}
