//! Opens, pauses and closes connections and channels, and releases what they held.

use std::collections::BTreeSet;

use understudy_protocol::stream::offset_of_index;
use understudy_protocol::{ChannelId, MethodId, ReplyCode};
use understudy_record::{Index, QueueId};

use crate::command::{ConnectionId, ConnectionInfo};
use crate::effect::{AmqpError, EffectKind, Outputs};
use crate::primary::Primary;
use crate::primary::connections::connection::Channel;
use crate::primary::connections::deliveries::Settlement;
use crate::primary::connections::origin::{ConsumerId, Origin};
use crate::primary::connections::reply::Reply;
use crate::primary::connections::requeue::RequeueReason;

const CONNECTION_OPEN: MethodId = MethodId::new(10, 40);

impl Primary {
    pub(crate) fn connection_opened(&mut self, id: ConnectionId, info: ConnectionInfo) -> Result<(), AmqpError> {
        self.check_placement(id, &info).map_err(|failure| failure.of(CONNECTION_OPEN))?;
        let admitted = self.admission.admit(id, info, &mut self.connections, &self.state, &self.cx);
        self.activity.connections_opened += u64::from(admitted.is_ok() && !id.is_internal());
        admitted.map_err(|failure| failure.of(CONNECTION_OPEN))
    }

    pub(crate) fn connection_closed(&mut self, id: ConnectionId, reason: RequeueReason, out: &mut Outputs) {
        self.release_connection(id, reason, out);
        self.activity.connections_closed += u64::from(self.connections.get(id).is_some() && !id.is_internal());
        self.connections.remove(id);
    }

    /// For a connection that the broker has not ended. A gateway or a proxy closes it properly if its own client is gone.
    pub(crate) fn reason_at_end(&self, id: ConnectionId) -> RequeueReason {
        match id.rules().is_indirect
            && self.connections.get(id).is_some_and(|connection| !connection.is_closed_by_client)
        {
            true => RequeueReason::Interrupted,
            false => RequeueReason::ConsumerFailed,
        }
    }

    pub(crate) fn wind_down(&mut self, id: ConnectionId, out: &mut Outputs) -> bool {
        self.end_session_of(id, out);
        let Some(connection) = self.connections.get_mut(id) else { return false };
        connection.writable = false;
        match connection.channels().keys().next().copied() {
            Some(channel) => {
                let reason = self.releases.reason_of(id).unwrap_or_else(|| self.reason_at_end(id));
                self.close_channel(Origin { connection: id, channel }, reason, out);
            }
            None => {
                return self.connections.pop_exclusive_queue(id).map(|queue| self.delete_queue(queue, out)).is_some();
            }
        }
        true
    }

    pub(crate) fn handle_writable(&mut self, id: ConnectionId, writable: bool) {
        let Some(connection) = self.connections.get_mut(id).filter(|it| !it.failed) else { return };
        if !std::mem::replace(&mut connection.writable, writable) && writable {
            // All at once, because consumers without acknowledgements are not subject to the channel's limit.
            self.origins(id)
                .into_iter()
                .for_each(|origin| self.consumers.resume_channel(origin, true, &mut self.connections));
        }
    }

    /// Closes the channel or, for a hard error, the connection. A channel error may report that something exists or does not,
    /// so it waits for the commit of the topology.
    pub(in crate::primary) fn fail(&mut self, origin: Origin, error: AmqpError, out: &mut Outputs) {
        let reason = match error.code {
            ReplyCode::ConnectionForced => RequeueReason::Interrupted,
            _ => RequeueReason::ConsumerFailed,
        };
        self.fail_for(reason, origin, error, out);
    }

    pub(super) fn fail_for(&mut self, reason: RequeueReason, origin: Origin, error: AmqpError, out: &mut Outputs) {
        self.state.take_armed_stamp();
        self.write_batch(out);
        if error.code.is_hard() || origin.channel == ChannelId::CONNECTION {
            if !self.defer_release(origin.connection, reason, out) {
                self.close_channels(origin.connection, reason, out);
            }
            return origin.emit(EffectKind::CloseConnection { error }, out);
        }
        let failed = self.connections.fail_channel(origin);
        // First, so that no log has the channel's messages requeued while its session regards it as open.
        let is_logged = self.log_failure(origin, &error, out);
        self.release_channel(origin, failed, reason, out);
        if !is_logged {
            self.reply_after(self.state.topology_index(), origin, EffectKind::CloseChannel { error }, out);
        }
    }

    pub(in crate::primary) fn close_channel(&mut self, origin: Origin, reason: RequeueReason, out: &mut Outputs) {
        if let Some(channel) = self.connections.remove_channel(origin) {
            self.release_channel(origin, channel, reason, out);
        }
    }

    /// Closes the channels of a connection whose session continues on another. Their messages become ready without being
    /// requeued, and no queue is deleted. Returns those messages.
    pub(in crate::primary) fn withdraw_channels(
        &mut self,
        id: ConnectionId,
        out: &mut Outputs,
    ) -> Vec<(QueueId, Index)> {
        let mut withdrawn = Vec::new();
        for origin in self.origins(id) {
            let Some(channel) = self.connections.remove_channel(origin) else { continue };
            for (queue, index) in self.dismantle_channel(origin, channel, out).1 {
                self.state.queue_mut(queue).into_iter().for_each(|queue| queue.take_back(index));
                self.state.queue(queue).into_iter().for_each(|it| self.length_limits.keep_returned(it, &self.state));
                self.note_ready(queue);
                withdrawn.push((queue, index));
            }
            self.consumers.end_draining(origin);
        }
        self.write_settled(out);
        withdrawn
    }

    /// Ends the connection's session, closes its channels and deletes its exclusive queues.
    pub(in crate::primary) fn release_connection(
        &mut self,
        id: ConnectionId,
        reason: RequeueReason,
        out: &mut Outputs,
    ) {
        self.end_session_of(id, out);
        self.close_channels(id, self.releases.reason_of(id).unwrap_or(reason), out);
        self.releases.forget(id);
        while let Some(queue) = self.connections.pop_exclusive_queue(id) {
            self.delete_queue(queue, out);
        }
    }

    /// Returns the consumer's queue, unless the consumer is another fragment's link, which is no use of it.
    pub(in crate::primary) fn remove_consumer(&mut self, consumer: ConsumerId) -> Option<QueueId> {
        let is_pull = self.consumers.is_pull(consumer);
        let (id, stops_delivering) = self.consumers.remove(consumer)?;
        if self.state.queue(id).is_some_and(|queue| queue.rules.has_key_owners()) {
            // Its keys have new owners.
            self.consumers.wake(id);
        }
        if stops_delivering {
            self.marks.withdraw(self.state.queue(id)?);
        }
        if !self.consumers.has_any(id) {
            self.state.note_evictable(id);
        }
        if !is_pull && self.consumers.count(id) == 0 {
            self.note_use(id);
        }
        (!is_pull).then_some(id)
    }

    fn origins(&self, connection: ConnectionId) -> Vec<Origin> {
        let channels = self.connections.get(connection).into_iter().flat_map(|connection| connection.channels().keys());
        channels.map(|&channel| Origin { connection, channel }).collect()
    }

    /// Removes all channels first, so that none is sent anything while the others are released.
    fn close_channels(&mut self, id: ConnectionId, reason: RequeueReason, out: &mut Outputs) {
        let origins = self.origins(id).into_iter();
        let channels: Vec<_> =
            origins.filter_map(|origin| Some((origin, self.connections.remove_channel(origin)?))).collect();
        channels.into_iter().for_each(|(origin, channel)| self.release_channel(origin, channel, reason, out));
    }

    /// Cancels a closed channel's consumers, requeues its deliveries, and deletes the queues that thereby become abandoned.
    fn release_channel(&mut self, origin: Origin, channel: Channel, reason: RequeueReason, out: &mut Outputs) {
        let (left, handed_out) = self.dismantle_channel(origin, channel, out);
        let requeue = Settlement::Requeue(reason.on(origin.connection));
        handed_out.into_iter().for_each(|(queue, index)| self.note_settled(queue, index, requeue));
        self.dead_letters.assign_rejections(origin);
        self.write_settled(out);
        self.consumers.end_draining(origin);
        left.into_iter().for_each(|id| _ = self.delete_if_abandoned(id, out));
    }

    /// Removes the channel from all components. Returns the queues of its consumers, and the messages that it had been given.
    fn dismantle_channel(
        &mut self,
        origin: Origin,
        mut channel: Channel,
        out: &mut Outputs,
    ) -> (Vec<QueueId>, Vec<(QueueId, Index)>) {
        self.state.write_discard(self.uploads.take(origin).as_ref(), out);
        self.direct_replies.remove(origin);
        self.activity.channels_closed += u64::from(!origin.connection.is_internal());
        let left = channel.consumers.values().filter_map(|id| self.remove_consumer(*id)).collect();
        self.state.work().add(channel.release_work());
        let transaction = self.transactions.close(&mut channel).unwrap_or_default();
        let unacked = channel.deliveries.iter().chain(transaction.settled.iter().map(|(_, unacked, _)| *unacked));
        let mut handed_out = Vec::new();
        for unacked in unacked {
            match offset_of_index(unacked.index) {
                Some(_) => unacked.consumer.into_iter().for_each(|reader| self.offsets.forget_consumer(reader)),
                None => handed_out.push((unacked.queue, unacked.index)),
            }
        }
        transaction.published.iter().for_each(|held| self.state.write_discard(held.routed.message.parts.as_ref(), out));
        let mut with_gets = BTreeSet::new();
        for get in channel.replies().iter().filter_map(Reply::loading_get) {
            with_gets.insert(get.queue);
            handed_out.extend(get.no_ack.then_some((get.queue, get.index)));
        }
        with_gets.into_iter().for_each(|id| self.loads.forget_gets(id, origin));
        (left, handed_out)
    }
}
