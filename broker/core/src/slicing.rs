//! Jobs whose cost grows with a queue or a connection, offered in slices so that the caller can serve others in between.
//!
//! Calling these methods is optional: [`Core::handle`] and [`Core::connection_closed`] do whatever is left in one go.

use understudy_record::{QueueId, Record};

use crate::client::Origin;
use crate::command::{ChannelId, Command, ConnectionId};
use crate::core::Core;
use crate::effect::Outputs;
use crate::{BINDINGS_PER_SLICE, MAX_EXPIRED_PER_STEP, MAX_MESSAGES_PER_RECORD, MESSAGES_PER_SLICE};

impl Core {
    /// The work done since the last call, in units of less than a microsecond. The same calls give about the same number.
    pub fn take_work(&mut self) -> usize {
        self.state.work.take()
    }

    /// Does one slice of a long command. Returns `false` when the rest is short enough for [`Self::handle`].
    /// The connection's other commands must wait until then.
    pub fn prepare(&mut self, id: ConnectionId, channel: ChannelId, command: &Command, out: &mut Outputs) -> bool {
        let origin = Origin { connection: id, channel };
        match command {
            Command::QueuePurge { .. } => {
                self.permitted_queue(origin, command).is_some_and(|queue| self.purge_slice(origin, queue, out))
            }
            Command::BasicGet { .. } if self.expiries_are_due() => {
                self.permitted_queue(origin, command).is_some_and(|queue| self.expire_slice(queue))
            }
            _ => false,
        }
    }

    /// Closes one channel, or deletes one exclusive queue, of a connection that is ending. Returns `false` when only
    /// [`Self::connection_closed`] is left to call.
    pub fn wind_down(&mut self, id: ConnectionId, out: &mut Outputs) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else { return false };
        connection.writable = false;
        if let Some((channel, state)) = connection.channels.pop_first() {
            self.clear_channel(Origin { connection: id, channel }, state, out);
        } else if let Some(queue) = connection.exclusive_queues.pop_first() {
            self.delete_queue(queue, out);
        } else {
            return false;
        }
        true
    }

    /// Whether deleted queues and exchanges still have messages or bindings in memory, for [`Self::free_deleted`].
    pub fn has_deleted(&self) -> bool {
        !self.state.deleted.is_empty() || !self.state.unbinding.is_empty()
    }

    /// Frees one slice of those messages and bindings.
    pub fn free_deleted(&mut self) {
        self.state.free_deleted(MESSAGES_PER_SLICE);
        self.state.free_deleted_bindings(BINDINGS_PER_SLICE);
    }

    /// The queue that the command names. `None` if [`Self::handle`] will refuse or ignore the command.
    fn permitted_queue(&mut self, origin: Origin, command: &Command) -> Option<QueueId> {
        let (Command::QueuePurge { queue, .. } | Command::BasicGet { queue, .. }) = command else { return None };
        let connection = self.connections.get_mut(&origin.connection).filter(|connection| !connection.failed)?;
        connection.channels.get(&origin.channel).filter(|channel| !channel.closing)?;
        connection.check_access(&self.state, origin.channel, command).ok()?;
        let vhost = connection.vhost;
        let name = self.resolve(origin, queue.clone()).ok()?;
        let queue = self.queue_named(vhost, &name).ok()?;
        self.refuse_locked(queue, Some(origin)).ok().map(|()| queue.id)
    }

    /// Purges the oldest ready messages of a long queue.
    fn purge_slice(&mut self, origin: Origin, id: QueueId, out: &mut Outputs) -> bool {
        if self.state.queues.get(&id).is_none_or(|queue| queue.ready() <= MESSAGES_PER_SLICE) {
            return false;
        }
        self.write_settled_of(id, out);
        let Some(queue) = self.state.queues.get(&id) else { return false };
        let (mut except, mut purged) = (Vec::new(), 0);
        let mut in_lanes =
            queue.entries().map(|(index, _)| index).filter(|index| queue.retained.entry(*index).is_none());
        let last = in_lanes.find(|index| {
            match queue.is_ready(*index) {
                true => purged += 1,
                false => except.push(*index),
            }
            purged == MESSAGES_PER_SLICE
        });
        drop(in_lanes);
        let Some(up_to) = last.filter(|_| except.len() <= MAX_MESSAGES_PER_RECORD) else { return false };
        let record = match queue.is_replicated() {
            true => Record::Purge { queue: id, up_to, except },
            false => Record::PurgeHere { queue: id, up_to, except },
        };
        let gate = self.write(record, out);
        if let Some(queue) = self.state.queues.get_mut(&id) {
            queue.session.purged = gate;
        }
        self.channel_mut(origin).purged_ahead += purged;
        true
    }

    /// Removes expired messages from the head of a queue. `true` if there may be more.
    fn expire_slice(&mut self, id: QueueId) -> bool {
        self.drop_expired_head(id, MAX_EXPIRED_PER_STEP) == MAX_EXPIRED_PER_STEP
    }
}
