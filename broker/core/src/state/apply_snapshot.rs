//! Applies the pieces of a snapshot, which lets a replica start from the middle of the log. The pieces are interleaved
//! with the live records that follow the snapshot position. The sender reads them with [`super::topology`] and
//! [`super::backlog`]; transport is up to the caller.
//!
//! The backlog is read in its current state, so it omits messages settled since the snapshot position. A piece may
//! therefore reflect records that the receiver has not applied yet, and a record may arrive before the message it
//! refers to. Both are harmless: settling a missing message is not an error, and the queue remembers early changes
//! until the message arrives (see [`crate::queue`]).
//!
//! Unclaimed parts of large messages belong to the topology, as of the snapshot position. Claimed parts precede their
//! message.

use understudy_record::{BasePiece, HeldMessage, Index, MessageKey, QueueId, Record, SessionChange};

use crate::queue::Queue;
use crate::queue::entry::message_bytes;
use crate::queue::snapshot::Arrival;
use crate::routing::dedup_keys::headers_of;
use crate::state::error::ApplyError;
use crate::state::incoming::Placement;
use crate::state::vhost::detached_queue;
use crate::state::{SnapshotState, State};

impl State {
    pub(crate) fn apply_base(&mut self, piece: BasePiece) -> Result<(), ApplyError> {
        let (vhost, piece) = piece.in_vhost();
        match (self.snapshot, piece) {
            (_, BasePiece::Start { sync_point, .. }) => {
                let sync_point = sync_point.index;
                *self = Self::default();
                self.snapshot = SnapshotState::Topology { sync_point };
                (self.last_index, self.topology_index) = (sync_point, sync_point);
                Ok(())
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Vhost { id, spec }) => {
                if self.vhosts.named(&spec.name).is_some() || self.vhosts.get(id).is_some() {
                    return Err(ApplyError::Exists { index: sync_point, name: spec.name });
                }
                self.vhosts.add(id, &spec);
                Ok(())
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Admin(change)) => self.administer(sync_point, &change),
            (SnapshotState::Topology { sync_point }, BasePiece::Exchange(spec)) => {
                self.add_exchange(sync_point, vhost, &spec)
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Queue { id, spec }) => {
                self.check_new_queue(sync_point, vhost, &spec)?;
                if self.queues.contains_key(&id) {
                    return Err(ApplyError::Exists { index: sync_point, name: spec.name });
                }
                if id.0 > sync_point {
                    return Err(ApplyError::Base { what: "a queue declared after the snapshot position" });
                }
                self.add_queue(Queue::awaiting_backlog(vhost, id, detached_queue(&spec), sync_point));
                Ok(())
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Binding(binding)) => {
                self.bind(sync_point, vhost, &binding)
            }
            (SnapshotState::Topology { .. }, BasePiece::Parts { message: Index(0), parts }) => {
                parts.into_iter().for_each(|part| self.parts.add(part.index, part.bytes));
                Ok(())
            }
            (SnapshotState::Topology { .. }, BasePiece::Writer { store }) => {
                self.writers = [None, Some(store)];
                Ok(())
            }
            (SnapshotState::Topology { .. }, BasePiece::Time { wall_ms }) => {
                self.wall_ms = wall_ms;
                Ok(())
            }
            (SnapshotState::Topology { .. }, BasePiece::Record(Record::Displaced { messages })) => {
                self.add_displaced(&messages);
                Ok(())
            }
            (SnapshotState::Topology { .. }, BasePiece::Record(Record::SealClaimant { standby })) => {
                self.seal_claimant = standby;
                Ok(())
            }
            (
                SnapshotState::Topology { sync_point },
                BasePiece::Record(Record::Annotations { queue, message, headers }),
            ) => self.annotate(sync_point, queue, message, &headers),
            (
                SnapshotState::Topology { sync_point },
                BasePiece::Record(Record::Defer { queue, messages, is_staged, .. }),
            ) => self.defer(sync_point, queue, &messages, is_staged),
            (SnapshotState::Topology { sync_point }, BasePiece::Stream(record)) => {
                self.change_stream(sync_point, &record)
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Branch(record)) => {
                self.change_branches(sync_point, &record)
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Marks { marks }) => self.set_marks(sync_point, &marks),
            (SnapshotState::Topology { sync_point }, BasePiece::Rejections { rejections }) => {
                self.restore_rejections(sync_point, &rejections)
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Session(image)) => {
                self.restore_session(sync_point, *image)
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Tracked { queues }) => {
                let mut changes =
                    queues.into_iter().map(|(queue, above)| SessionChange::Track { queue, above: Some(above) });
                changes.try_for_each(|change| self.change_session(sync_point, &change))
            }
            (SnapshotState::Topology { .. }, BasePiece::MarksBegin { unmarked_up_to }) => {
                self.begin_version_4(unmarked_up_to);
                Ok(())
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Retained { queue, messages }) => {
                self.retain(sync_point, queue, &messages)
            }
            (SnapshotState::Backlog { .. }, BasePiece::PropertySizes { queue, sizes }) => {
                self.set_property_sizes(queue, sizes);
                Ok(())
            }
            (SnapshotState::Backlog { .. }, BasePiece::Unreplicated { queue, messages }) => {
                if let Some(queue) = self.queues.get_mut(&queue) {
                    messages.into_iter().for_each(|index| queue.mark_unreplicated(index));
                }
                Ok(())
            }
            (SnapshotState::Topology { sync_point }, BasePiece::Consumed { queue }) => {
                self.known_queue_mut(sync_point, queue)?.had_consumer = true;
                Ok(())
            }
            (SnapshotState::Topology { .. }, BasePiece::Keys { of, keys }) => self.take_keys(vhost, of, &keys),
            (SnapshotState::Backlog { .. }, BasePiece::Keys { keys, .. }) => {
                self.expected_keys = keys.into_iter().map(|held| (Index(held.place), held.key)).collect();
                Ok(())
            }
            (SnapshotState::Topology { sync_point }, BasePiece::TopologyEnd) => {
                self.snapshot = SnapshotState::Backlog { sync_point };
                Ok(())
            }
            (
                SnapshotState::Backlog { .. },
                BasePiece::Message { queue, index, delivery_count, expires_ms, message },
            ) => {
                let bytes = message_bytes(&message);
                let Placement { priority, property_bytes, .. } = Placement::of(&message.properties);
                if let Some(parts) = &message.parts {
                    self.parts.expect(index, parts);
                }
                let keys = self.queues.get(&queue).and_then(|queue| queue.keys.as_deref());
                let key = keys.and_then(|keys| keys.key_of(&headers_of(&message.properties)));
                self.arrive(queue, HeldMessage { index, delivery_count, bytes, priority, expires_ms }, key)?;
                self.set_property_sizes(queue, [(index, property_bytes)]);
                Ok(())
            }
            // The part's bytes are in the log, and its message comes later.
            (SnapshotState::Backlog { .. }, BasePiece::Part { .. }) => Ok(()),
            (SnapshotState::Backlog { .. }, BasePiece::Parts { message, parts }) if message != Index(0) => {
                self.parts.expect(message, &parts);
                Ok(())
            }
            (SnapshotState::Backlog { .. }, BasePiece::Held { queue, messages }) => {
                let keys = std::mem::take(&mut self.expected_keys);
                let mut messages = messages.into_iter();
                messages.try_for_each(|message| self.arrive(queue, message, keys.get(&message.index).copied()))
            }
            (SnapshotState::Backlog { .. }, BasePiece::QueueDone { queue }) => {
                if let Some(queue) = self.queues.get_mut(&queue) {
                    queue.backlog_done();
                }
                Ok(())
            }
            (SnapshotState::Backlog { .. }, BasePiece::End { floor }) => {
                if self.queues.values().any(Queue::awaits_backlog) {
                    return Err(ApplyError::Base { what: "the end before every queue was done" });
                }
                self.parts.forget_expected();
                (self.snapshot, self.floor) = (SnapshotState::Complete, floor);
                Ok(())
            }
            (SnapshotState::Topology { .. }, _) => {
                Err(ApplyError::Base { what: "backlog before the end of the topology" })
            }
            (SnapshotState::Backlog { .. }, _) => Err(ApplyError::Base { what: "topology after its end" }),
            (SnapshotState::None | SnapshotState::Complete, _) => {
                Err(ApplyError::Base { what: "a piece without a start" })
            }
        }
    }

    fn set_property_sizes(&mut self, queue: QueueId, sizes: impl IntoIterator<Item = (Index, u32)>) {
        if let Some(queue) = self.queues.get_mut(&queue) {
            sizes.into_iter().for_each(|(index, bytes)| queue.set_property_size(index, bytes));
        }
    }

    /// Adds a backlog message. Its content is in the log, or about to be.
    fn arrive(&mut self, queue: QueueId, message: HeldMessage, key: Option<MessageKey>) -> Result<(), ApplyError> {
        // A missing queue was deleted after the snapshot position, so its remaining messages are ignored.
        let Some(queue) = self.queues.get_mut(&queue) else { return Ok(()) };
        let large = self.parts.of(message.index).is_some();
        let remembered = queue.remembered();
        let arrival = queue.arrive(message, key, large);
        self.remembered = self.remembered + queue.remembered() - remembered;
        match arrival {
            Arrival::Added(bytes) => {
                self.tally.arrive(bytes);
                if large {
                    self.parts.hold(message.index);
                }
            }
            Arrival::AlreadyGone => {}
            Arrival::OutOfPlace => {
                return Err(ApplyError::Base { what: "a message that is not older than those already received" });
            }
        }
        Ok(())
    }
}
