//! Restores the channels, consumers and deliveries that a resuming client reports. None of it is trusted. The session's queues
//! are held meanwhile.

use understudy_protocol::extension::Credit;
use understudy_protocol::stream::offset_of_index;
use understudy_protocol::{Claim, ConsumerTicket, DeliveryId, TICKET_ARGUMENT};
use understudy_record::{Index, QueueId, SessionId, ShortStr};

use crate::arguments;
use crate::bounds::{MAX_CLAIMS, MESSAGES_PER_SLICE};
use crate::command::{Restore, is_pseudo_queue, is_reply_queue};
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure, not_allowed};
use crate::primary::Primary;
use crate::primary::connections::access::{Kind, Need};
use crate::primary::connections::deliveries::Unacked;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::methods::consume::ConsumeRequest;
use crate::primary::resume::commands::MAX_NUMBER;
use crate::queue::ordering::Taker;

impl Primary {
    pub(super) fn restore(&mut self, caller: Caller, restore: Restore, out: &mut Outputs) -> Result<(), Failure> {
        let origin = caller.origin;
        let session = self.connections.attachment_mut(origin.connection).map(|attachment| attachment.session);
        let Some((session, channel)) = session.zip(self.connections.find_channel(origin)) else {
            return Err(not_allowed("the channel to restore is not open"));
        };
        match restore {
            Restore::Channel { last_tag, .. } if last_tag.0 >= MAX_NUMBER => Err(not_allowed("the tag is too high")),
            Restore::Channel { last_tag, prefetch, shared_prefetch, last_queue, transactional } => {
                channel.deliveries.continue_after(last_tag);
                channel.prefetch.set(prefetch, false);
                channel.prefetch.set(shared_prefetch, true);
                channel.last_queue = last_queue;
                if transactional { self.transactions.select(channel) } else { Ok(()) }
            }
            Restore::Consumer { queue, tag, prefetch, no_ack, exclusive, paused, arguments } => {
                let request = ConsumeRequest { queue, tag, no_ack, exclusive, no_wait: true, arguments };
                self.restore_consumer(caller, session, request, prefetch, paused, out)
            }
            Restore::Claims { consumer_tag, no_ack, claims } => {
                let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return Ok(()) };
                attachment.claims += claims.len();
                self.unacked_limits.note_delivered(claims.len());
                if attachment.claims > MAX_CLAIMS {
                    return Err(cannot_resume(&format!("it has more than {MAX_CLAIMS} unsettled deliveries")));
                }
                claims.into_iter().try_for_each(|claim| self.claim(origin, session, &consumer_tag, no_ack, claim))
            }
        }
    }

    /// A selector's deliveries can lie behind millions of ready messages. Passes one slice of those, and returns whether more
    /// may be left.
    pub(in crate::primary) fn approach_claims(&mut self, origin: Origin, claims: &[Claim]) -> bool {
        let attachment =
            self.connections.attachment_mut(origin.connection).filter(|attachment| attachment.sequence.is_none());
        let Some(session) = attachment.map(|attachment| attachment.session) else { return false };
        let mut total = 0;
        for DeliveryId { queue: id, index, .. } in claims.iter().map(|claim| claim.delivery) {
            let queue = self
                .state
                .queue(id)
                .filter(|it| it.ready() > MESSAGES_PER_SLICE && !it.is_stream() && self.is_used_by(session, id));
            let is_valid = queue.is_some_and(|it| it.contains(index) && self.marks.may_have_delivered(it, index));
            while is_valid
                && total < MESSAGES_PER_SLICE
                && let Some((passed @ 1.., _)) = self.state.queue_mut(id).map(|it| it.pass_over(index))
            {
                total += passed;
            }
        }
        self.state.work().add(total);
        total >= MESSAGES_PER_SLICE
    }

    /// A consumer whose queue has been deleted is cancelled, also if another queue has that name now. So is a browser whose
    /// position belongs to the log of another set.
    fn restore_consumer(
        &mut self,
        caller: Caller,
        session: SessionId,
        mut request: ConsumeRequest,
        prefetch: u16,
        paused: bool,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let (Caller { origin, vhost }, tag) = (caller, request.tag.clone());
        let takes_replies = is_pseudo_queue(&request.queue);
        if takes_replies {
            request.queue = self.find_reply_queue(session, origin, &tag).unwrap_or_default();
        }
        let queue = self.state.queue_named(vhost, &request.queue).map(|queue| queue.id);
        let table = arguments::decode(&request.arguments).unwrap_or_default();
        let browsed = Credit::of_arguments(&table).and_then(|it| it.browsed()).filter(|last| last.index > Index(0));
        let Some(id) = queue.filter(|id| self.is_used_by(session, *id) && browsed.is_none_or(|last| last.queue == *id))
        else {
            self.reply_after(self.state.topology_index(), origin, EffectKind::BasicCancel { consumer_tag: tag }, out);
            return Ok(());
        };
        self.check_read(origin, id)?;
        let name = request.queue.clone();
        let ticket = table.get(TICKET_ARGUMENT).and_then(|ticket| ticket.as_int());
        // A consumer without a ticket subscribed before brokers issued any, so it precedes those that have one.
        let ticket = Some(ticket.map(|bits| ConsumerTicket::decode(bits.cast_unsigned())).unwrap_or_default());
        let subscribed = self
            .check_new_consumer(origin, &request)
            .and_then(|()| self.subscribe(caller, request, prefetch, ticket, out));
        let (consumer, _) = subscribed.map_err(|failure| cannot_resume(&failure.text()))?;
        if takes_replies {
            self.direct_replies.add_stored(origin, tag, name);
        }
        match self.connections.attachment_mut(origin.connection) {
            _ if paused => {}
            Some(attachment) if self.consumers.reader_mut(consumer).is_some() => {
                attachment.restored_readers.push(consumer)
            }
            _ => self.consumers.start(consumer),
        }
        Ok(())
    }

    fn claim(
        &mut self,
        origin: Origin,
        session: SessionId,
        consumer_tag: &ShortStr,
        no_ack: bool,
        Claim { tag, delivery }: Claim,
    ) -> Result<(), Failure> {
        if !self.connections.channel(origin).deliveries.may_claim(tag) {
            return Err(not_allowed("claims must ascend, up to the channel's last tag"));
        }
        let mut unacked = Unacked::VOID;
        if let Some(offset) = offset_of_index(delivery.index) {
            unacked.index = delivery.index;
            // The consumer identifies the stream, whose ID changes in a move.
            let consumer = self.connections.channel(origin).consumers.get(consumer_tag).copied();
            if let Some(reader) = consumer.filter(|it| self.consumers.reader_mut(*it).is_some())
                && let Some(queue) = self.consumers.queue_of(reader)
            {
                self.offsets.note_delivered(reader, offset);
                unacked.queue = queue;
            }
        } else if self.state.queue(delivery.queue).is_some_and(|queue| !queue.is_stream()) {
            if !self.is_used_by(session, delivery.queue) {
                return Err(not_allowed("a claim names a queue that the session has not taken from"));
            }
            self.check_read(origin, delivery.queue)?;
            if self.hand_out_claimed(delivery) {
                unacked = Unacked { queue: delivery.queue, index: delivery.index, consumer: None };
            }
        }
        let channel = self.connections.channel(origin);
        unacked.consumer = match channel.consumers.get(consumer_tag).copied() {
            _ if no_ack || consumer_tag.is_empty() => None,
            Some(id) => self.consumers.note_claimed(id, unacked.queue, self.cx.time.steady).then_some(id),
            None => Some(self.consumers.note_claimed_after_cancel(origin, self.state.queue(unacked.queue))),
        };
        unacked.consumer.into_iter().for_each(|id| channel.prefetch.note_delivered(id));
        channel.deliveries.claim(tag, unacked, no_ack, self.cx.time.steady);
        let last_index: Index = self.state.last_index();
        if let Some(queue) = self.state.queue_mut(unacked.queue).filter(|queue| queue.is_ordered()) {
            queue.begin_ordering(last_index);
            queue.note_holder(unacked.index, unacked.consumer.map(|id| Taker(id.0)));
        }
        Ok(())
    }

    /// Returns `false` if the delivery's settlement is in the log, or it cannot have been made.
    fn hand_out_claimed(&mut self, DeliveryId { queue: id, index, requeues }: DeliveryId) -> bool {
        let Some(queue) = self.state.queue(id) else { return false };
        let is_unsettled = queue.entry(index).is_some_and(|entry| entry.delivery_count == requeues)
            && (queue.is_ready(index) || queue.is_waiting(index))
            && !self.dead_letters.is_pending(id, index);
        if !is_unsettled || !self.marks.may_have_delivered(queue, index) {
            return false;
        }
        // A message that waits was due by the clock of an earlier primary.
        self.state.queue_mut(id).into_iter().for_each(|queue| queue.end_wait(index));
        let overtaken = self.state.queue_mut(id).map_or(0, |queue| queue.claim(index));
        self.state.work().add(1 + overtaken);
        self.state.note_evictable(id);
        true
    }

    pub(in crate::primary) fn is_used_by(&self, session: SessionId, id: QueueId) -> bool {
        self.state.session_table().get(session).is_some_and(|stored| stored.queues.contains(&id))
    }

    /// Direct replies need no permission.
    fn check_read(&mut self, origin: Origin, id: QueueId) -> Result<(), Failure> {
        let name = self.state.queue(id).map(|queue| &queue.spec.name).filter(|name| !is_reply_queue(name));
        let Some((name, connection)) = name.zip(self.connections.get_mut(origin.connection)) else { return Ok(()) };
        connection
            .check_name(&self.state, Need::Read, Kind::Queue, name)
            .map_err(|failure| cannot_resume(&failure.text()))
    }
}

fn cannot_resume(cause: &str) -> Failure {
    error::connection_forced(format!("the session cannot be resumed: {cause}"))
}
