//! Gives moved messages and deduplication keys the deadlines that they had at the source.

use understudy_record::variant::ExtraVariant;
use understudy_record::{ExtendedRecord, Index, Message, QueueId, Record};

use crate::bounds::EXTENDED_RECORDS_SINCE;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::queue::Queue;
use crate::routing::dedup_keys::{Keys, headers_of};
use crate::state::incoming::{Deadlines, Placement, release_time};

/// The expiry of a key that has left the source's cache.
const LONG_AGO_MS: u64 = 1;

impl Primary {
    /// Whether one record of a move may name several queues.
    pub(crate) fn shares_moved_bodies(&self) -> bool {
        self.cx.cluster_version >= EXTENDED_RECORDS_SINCE
    }

    /// `key_ms` is `None` if the source has announced no cached key for the message.
    pub(super) fn write_with_deadlines(
        &mut self,
        ids: &[QueueId],
        message: Message,
        message_ms: u64,
        key_ms: Option<u64>,
        announces_keys: bool,
        out: &mut Outputs,
    ) -> Index {
        if let (&[id], ..EXTENDED_RECORDS_SINCE) = (ids, self.cx.cluster_version) {
            return self.write_at_derived_time(id, message, Deadlines { message_ms, key_ms: key_ms.unwrap_or(0) }, out);
        }
        let queues = || ids.iter().filter_map(|id| self.state.queue(*id));
        let unannounced = |cache: &Keys| match announces_keys {
            true => LONG_AGO_MS,
            // A source of 0.1.1 may still have the key. Counting from the time 0 keeps it only if it has no TTL.
            false => cache.expiry(&headers_of(&message.properties), 0),
        };
        let key_ms: Option<u64> = key_ms.or_else(|| queues().find_map(Queue::key_cache).map(unannounced));
        let has_ttl: bool = queues().any(|queue| lifetime_ms(queue, &message).is_some());
        if (message_ms > 0 || has_ttl || key_ms.is_some()) && !ExtraVariant::MoveWithoutDeadlines.is_enabled() {
            self.state.write(ExtendedRecord::Deadlines { message_ms, key_ms: key_ms.unwrap_or(0) }.into(), out);
        }
        self.state.write_message(ids.to_vec(), message, false, out)
    }

    /// Logs the key that `message` carries, if it is a [stand-in](crate::routing::moved_keys). Returns whether it did.
    pub(super) fn write_carried_key(&mut self, id: QueueId, message: &Message, out: &mut Outputs) -> bool {
        let queue = self.state.queue(id).filter(|_| self.cx.cluster_version >= EXTENDED_RECORDS_SINCE);
        let Some((key, expires_ms)) = queue.and_then(|queue| queue.key_cache()?.carried_by(message)) else {
            return false;
        };
        if !ExtraVariant::MoveWithoutKeys.is_enabled() {
            let is_replicated: bool = !self.state.is_unreplicated(id);
            self.state.write(ExtendedRecord::QueueKey { queue: id, key, expires_ms, is_replicated }.into(), out);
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
pub(super) fn lifetime_ms(queue: &Queue, message: &Message) -> Option<u64> {
    let from_one = match queue.is_internal() {
        true => release_time(&headers_of(&message.properties), 1),
        false => Placement::of(&message.properties).deadline(queue, 1),
    };
    from_one.map(|deadline| deadline.get() - 1)
}
