//! All connections, and the gates that hold their replies and confirms back until the log is committed far enough.

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use understudy_record::{Index, Message, QueueId, ShortStr, VhostId};

use crate::command::ConnectionId;
use crate::context::Context;
use crate::effect::{Effect, EffectKind, Outputs};
use crate::primary::connections::attachment::Attachment;
use crate::primary::connections::confirms::{ConfirmGate, Confirms};
use crate::primary::connections::connection::{Channel, Connection};
use crate::primary::connections::origin::{ConsumerId, Origin};
use crate::primary::connections::reply::{Answer, Gates, Reply};
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct Connections {
    by_id: HashMap<ConnectionId, Connection>,
    /// The connection of each exclusive queue.
    owners: HashMap<QueueId, ConnectionId>,
    /// The connections that have each JMS client ID, and the reverse. Only a resumed session can be a second one.
    by_client_id: HashMap<(VhostId, ShortStr), Vec<ConnectionId>>,
    client_ids: HashMap<ConnectionId, (VhostId, ShortStr)>,
    commit_gates: Gates,
    confirm_gates: Gates,
    /// Channels whose next confirm may be sent from memory.
    receipt_gates: Gates,
    /// Publishes that wait for their confirm, on all channels.
    unconfirmed: usize,
    confirms_requested: u64,
    confirmed: u64,
}

impl Connections {
    pub(crate) fn get(&self, id: ConnectionId) -> Option<&Connection> {
        self.by_id.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.by_id.get_mut(&id)
    }

    /// `None` unless the connection carries a resumable session.
    pub(crate) fn attachment_mut(&mut self, id: ConnectionId) -> Option<&mut Attachment> {
        self.get_mut(id)?.attachment.as_deref_mut()
    }

    /// In no particular order, like the other iterators.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (ConnectionId, &Connection)> {
        self.by_id.iter().map(|(id, connection)| (*id, connection))
    }

    /// Without the broker's internal connections.
    pub(crate) fn of_clients(&self) -> impl Iterator<Item = (ConnectionId, &Connection)> {
        self.iter().filter(|(id, _)| !id.is_internal())
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (ConnectionId, &mut Connection)> {
        self.by_id.iter_mut().map(|(id, connection)| (*id, connection))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.by_id.values_mut()
    }

    pub(crate) fn channels(&self) -> impl Iterator<Item = &Channel> {
        self.by_id.values().flat_map(|connection| connection.channels.values().map(Box::as_ref))
    }

    /// Without those of detached sessions.
    pub(crate) fn attached_channels_mut(&mut self) -> impl Iterator<Item = (Origin, &mut Channel)> {
        self.by_id.iter_mut().filter(|(_, connection)| !connection.is_detached).flat_map(|(id, connection)| {
            connection
                .channels
                .iter_mut()
                .map(|(channel, state)| (Origin { connection: *id, channel: *channel }, &mut **state))
        })
    }

    #[inline]
    pub(crate) fn find_channel(&mut self, origin: Origin) -> Option<&mut Channel> {
        self.get_mut(origin.connection)?.channels.get_mut(&origin.channel).map(Box::as_mut)
    }

    /// The channel of the command that is being carried out.
    pub(crate) fn channel(&mut self, origin: Origin) -> &mut Channel {
        self.find_channel(origin).expect("commands are carried out on open channels only")
    }

    /// `None` if the channel is closed or its client does not read.
    pub(crate) fn writable_channel(&self, origin: Origin) -> Option<&Channel> {
        self.get(origin.connection)
            .filter(|connection| connection.writable)?
            .channels
            .get(&origin.channel)
            .map(Box::as_ref)
    }

    pub(super) fn insert(&mut self, id: ConnectionId, connection: Connection) {
        self.by_id.insert(id, connection);
    }

    pub(crate) fn remove(&mut self, id: ConnectionId) {
        self.by_id.remove(&id);
        self.forget_client_id(id);
    }

    /// A connection that is being closed has no ID.
    pub(crate) fn with_client_id(&self, vhost: VhostId, client_id: &ShortStr) -> Vec<ConnectionId> {
        let all = self.by_client_id.get(&(vhost, client_id.clone())).into_iter().flatten().copied();
        all.filter(|id| self.get(*id).is_some_and(|it| !it.failed && it.attachment.is_some())).collect()
    }

    pub(crate) fn set_client_id(&mut self, id: ConnectionId, client_id: ShortStr) {
        let Some(key) = self.get(id).map(|connection| (connection.vhost, client_id)) else { return };
        self.forget_client_id(id);
        self.by_client_id.entry(key.clone()).or_default().push(id);
        self.client_ids.insert(id, key);
    }

    fn forget_client_id(&mut self, id: ConnectionId) {
        let Some(key) = self.client_ids.remove(&id) else { return };
        if let Entry::Occupied(mut all) = self.by_client_id.entry(key) {
            all.get_mut().retain(|other| *other != id);
            if all.get().is_empty() {
                all.remove();
            }
        }
    }

    /// Removes a channel. Its waiting replies and confirms are never sent.
    pub(crate) fn remove_channel(&mut self, origin: Origin) -> Option<Channel> {
        let connection = self.by_id.get_mut(&origin.connection)?;
        let channel = connection.channels.remove(&origin.channel)?;
        connection.waiting_bytes -= channel.replies.iter().map(Reply::bytes).sum::<usize>();
        self.unconfirmed -= channel.confirms.as_ref().map_or(0, Confirms::waiting);
        Some(*channel)
    }

    /// Takes the state of a channel that has failed. Its waiting replies stay, to be sent before the error, and so do the
    /// no-ack deliveries that its session may still report.
    pub(crate) fn fail_channel(&mut self, origin: Origin) -> Channel {
        let channel = self.channel(origin);
        let (replies, deliveries) = (std::mem::take(&mut channel.replies), channel.deliveries.take_unreported());
        let closing =
            Channel { replies, waiting_gets: channel.waiting_gets, deliveries, closing: true, ..Channel::default() };
        let failed = std::mem::replace(channel, closing);
        self.unconfirmed -= failed.confirms.as_ref().map_or(0, Confirms::waiting);
        failed
    }

    /// Whether a connection without a session reports when it has sent this message.
    #[inline]
    pub(crate) fn will_report(&self, id: ConnectionId, message: &Message) -> bool {
        message.parts.is_some() && self.get(id).is_some_and(Connection::reports_large_deliveries)
    }

    // ---- exclusive queues

    pub(crate) fn set_owner(&mut self, queue: QueueId, id: ConnectionId) {
        self.owners.insert(queue, id);
        self.get_mut(id).into_iter().for_each(|connection| _ = connection.exclusive_queues.insert(queue));
    }

    /// Whether the queue is exclusive to another connection. `by` is `None` for an administrator.
    pub(crate) fn is_locked(&self, queue: QueueId, by: Option<Origin>) -> bool {
        self.owners.get(&queue).is_some_and(|owner| by.is_none_or(|origin| origin.connection != *owner))
    }

    pub(crate) fn owner(&self, queue: QueueId) -> Option<ConnectionId> {
        self.owners.get(&queue).copied()
    }

    pub(crate) fn has_owner(&self, queue: QueueId) -> bool {
        self.owners.contains_key(&queue)
    }

    /// Takes the connection's oldest exclusive queue, which the caller deletes.
    pub(crate) fn pop_exclusive_queue(&mut self, id: ConnectionId) -> Option<QueueId> {
        self.get_mut(id)?.exclusive_queues.pop_first()
    }

    pub(crate) fn forget_queue(&mut self, queue: QueueId) {
        if let Some(owner) = self.owners.remove(&queue).and_then(|owner| self.by_id.get_mut(&owner)) {
            owner.exclusive_queues.remove(&queue);
        }
    }

    // ---- replies

    /// Queues a reply. Returns whether it is the channel's first, and so may be due.
    pub(crate) fn push_reply(&mut self, origin: Origin, mut reply: Reply) -> bool {
        if let Some(connection) = self.get_mut(origin.connection) {
            connection.waiting_bytes += reply.bytes();
            reply.gate =
                connection.attachment.as_ref().map_or(reply.gate, |attachment| reply.gate.max(attachment.gate));
        }
        let channel = self.channel(origin);
        channel.waiting_gets += usize::from(reply.tag.is_some());
        channel.replies.push_back(reply);
        channel.replies.len() == 1
    }

    /// Removes the channel's first reply if it is due, with the consumer that it starts. `commit_gate` gives the gate of an
    /// [`Answer::CommitAfterDeadLetters`] once that is known.
    pub(crate) fn pop_reply(
        &mut self,
        origin: Origin,
        cx: &Context,
        commit_gate: impl FnOnce() -> Option<Index>,
    ) -> Option<(EffectKind, Option<ConsumerId>)> {
        let connection = self.by_id.get_mut(&origin.connection)?;
        let Channel { replies, waiting_gets, .. } = &mut **connection.channels.get_mut(&origin.channel)?;
        let reply = replies.front_mut()?;
        if matches!(reply.answer, Answer::CommitAfterDeadLetters) {
            (reply.gate, reply.answer) = (commit_gate()?, Answer::Known(EffectKind::TxCommitOk));
        }
        let (reached, gates) = match reply.confirmable {
            true => (cx.confirmable, &mut self.confirm_gates),
            false => (cx.committed, &mut self.commit_gates),
        };
        if reply.gate > reached {
            gates.wait(reply.gate, origin);
            return None;
        }
        let reply = replies.pop_front_if(|reply| matches!(reply.answer, Answer::Known(_)))?;
        connection.waiting_bytes -= reply.bytes();
        *waiting_gets -= usize::from(reply.tag.is_some());
        let Reply { answer: Answer::Known(effect), start, .. } = reply else { return None };
        if matches!(effect, EffectKind::CloseChannel { .. }) {
            connection.channels.remove(&origin.channel);
        }
        Some((effect, start))
    }

    /// The next channel with a reply whose record has been committed.
    pub(crate) fn pop_committed(&mut self, cx: &Context) -> Option<Origin> {
        self.commit_gates.pop_due(cx.committed)
    }

    /// The next channel with a confirm or a `tx.commit-ok` whose record has become confirmable.
    pub(crate) fn pop_confirmable(&mut self, cx: &Context) -> Option<Origin> {
        self.confirm_gates.pop_due(cx.confirmable)
    }

    /// The next channel with a confirm whose record every member of the in-sync set has received.
    pub(crate) fn pop_received(&mut self, cx: &Context) -> Option<Origin> {
        self.receipt_gates.pop_due(cx.received)
    }

    // ---- publisher confirms; these do nothing on a channel that is not in confirm mode

    pub(crate) fn unconfirmed(&self) -> usize {
        self.unconfirmed
    }

    /// Confirms the channel's latest publish once `gate` is reached.
    pub(crate) fn confirm_after(&mut self, origin: Origin, gate: ConfirmGate) {
        let Some(confirms) = &mut self.channel(origin).confirms else { return };
        if confirms.routed(gate) {
            self.await_confirm(gate, origin);
        }
        self.unconfirmed += 1;
        self.confirms_requested += 1;
    }

    fn await_confirm(&mut self, gate: ConfirmGate, origin: Origin) {
        let gates = if gate.from_memory { &mut self.receipt_gates } else { &mut self.confirm_gates };
        gates.wait(gate.index, origin);
    }

    /// Confirms a returned publish or a direct reply. If no earlier publish waits, consecutive ones share one ack.
    pub(crate) fn confirm_now(&mut self, origin: Origin, out: &mut Outputs) {
        let Some(confirms) = &mut self.channel(origin).confirms else { return };
        let (ack, alone) = (confirms.unroutable(), confirms.waiting() == 0);
        self.confirms_requested += 1;
        self.confirmed += 1;
        if let Some(Effect { connection, channel, kind: EffectKind::PublisherAck { delivery_tag, multiple } }) =
            out.effects.last_mut()
            && alone
            && (*connection, *channel, delivery_tag.0 + 1) == (origin.connection, origin.channel, ack.tag.0)
        {
            (*delivery_tag, *multiple) = (ack.tag, true);
        } else {
            origin.emit(EffectKind::PublisherAck { delivery_tag: ack.tag, multiple: ack.multiple }, out);
        }
    }

    pub(crate) fn nack_now(&mut self, origin: Origin, out: &mut Outputs) {
        let Some(confirms) = &mut self.channel(origin).confirms else { return };
        origin.emit(EffectKind::PublisherNack { delivery_tag: confirms.refused(), multiple: false }, out);
        self.confirms_requested += 1;
    }

    /// The publishes that have asked for a confirm, and those that have got one.
    pub(crate) fn confirm_counts(&self) -> (u64, u64) {
        (self.confirms_requested, self.confirmed)
    }

    pub(crate) fn release_confirms(&mut self, origin: Origin, cx: &Context, out: &mut Outputs) {
        let Some(confirms) = self.find_channel(origin).and_then(|channel| channel.confirms.as_mut()) else { return };
        let released = confirms.release(cx.confirmable, cx.received);
        if let Some(next) = confirms.first_waiting() {
            self.await_confirm(next, origin);
        }
        if let Some((ack, count)) = released {
            self.unconfirmed -= count;
            self.confirmed += count as u64;
            origin.emit(EffectKind::PublisherAck { delivery_tag: ack.tag, multiple: ack.multiple }, out);
        }
    }

    pub(crate) fn assert_consistent(&self, state: &State) {
        let waiting: usize =
            self.channels().filter_map(|channel| channel.confirms.as_ref()).map(Confirms::waiting).sum();
        assert_eq!(self.unconfirmed, waiting, "unconfirmed publishes");
        for (id, connection) in &self.by_id {
            let replies = connection.channels.values().flat_map(|channel| &channel.replies);
            assert_eq!(connection.waiting_bytes, replies.map(Reply::bytes).sum(), "waiting replies of {id:?}");
            for channel in connection.channels.values() {
                let gets = channel.replies.iter().filter(|reply| reply.tag.is_some());
                assert_eq!(channel.waiting_gets, gets.count(), "waiting gets of {id:?}");
            }
        }
        assert!(self.owners.keys().all(|id| state.queue(*id).is_some()), "the owner of a deleted queue is kept");
    }
}
