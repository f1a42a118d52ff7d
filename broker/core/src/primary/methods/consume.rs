//! `basic.consume`, `basic.cancel` and `basic.get`.

use bytes::Bytes;
use understudy_protocol::extension::Credit;
use understudy_protocol::{ConsumerTicket, DeliveryId, FieldTable};
use understudy_record::{Index, Message, QueueId, ShortStr, VhostId};
use understudy_selector::Filter;

use crate::arguments;
use crate::bounds::MAX_CONSUMERS_PER_CHANNEL;
use crate::command::is_pseudo_queue;
use crate::context::Context;
use crate::effect::{EffectKind, Outputs, SessionEffect};
use crate::error::{self, Failure};
use crate::inspection::Handout;
use crate::primary::Primary;
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::origin::{Caller, ConsumerId, Origin};
use crate::primary::connections::reply::{Answer, Get, Reply};
use crate::primary::consumers::dispatch::Subscription;
use crate::primary::consumers::search::Search;
use crate::primary::features::outstanding;
use crate::primary::methods::lookup::amqp_count;
use crate::primary::methods::spread::ELSEWHERE;

#[derive(Debug)]
pub(crate) struct ConsumeRequest {
    pub(crate) queue: ShortStr,
    pub(crate) tag: ShortStr,
    pub(crate) no_ack: bool,
    pub(crate) exclusive: bool,
    pub(crate) no_wait: bool,
    pub(crate) arguments: Bytes,
}

impl Primary {
    pub(super) fn consume(
        &mut self,
        caller: Caller,
        mut request: ConsumeRequest,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let (origin, no_wait) = (caller.origin, request.no_wait);
        self.check_new_consumer(origin, &request)?;
        let session = self.connections.attachment_mut(origin.connection).map(|attachment| attachment.session);
        if is_pseudo_queue(&request.queue) {
            self.check_reply_consumer(origin, &request)?;
            request = match session {
                _ if self.state.vhost(caller.vhost).is_spread() => self.use_reply_fragment(origin, request),
                Some(session) => self.store_direct_replies(caller, session, request, out)?,
                None => {
                    self.consume_direct_replies(origin, &request, out);
                    return Ok(());
                }
            };
        }
        let prefetch = self.connections.channel(origin).prefetch.per_consumer();
        let (consumer, declared) = self.subscribe(caller, request, prefetch, None, out)?;
        if let Some((queue, ticket)) = self.consumers.ticket(consumer).filter(|_| session.is_some()) {
            let id = DeliveryId { queue, index: Index(ticket.encode()), requeues: 0 };
            origin.emit(EffectKind::Session(SessionEffect::Delivery { id, is_get: true }), out);
        }
        if let Some(reader) = self.consumers.reader_mut(consumer).filter(|_| session.is_some()) {
            let id = reader.position().to_announcement();
            origin.emit(EffectKind::Session(SessionEffect::Delivery { id, is_get: true }), out);
        }
        if no_wait && session.is_none() {
            self.consumers.start(consumer);
        } else if let Some(consumer_tag) = self.consumers.tag(consumer).cloned() {
            // A session restores its consumers, so every successor must agree that it could start this one.
            let gate = if session.is_some() { self.state.last_index() } else { declared };
            let reply = Reply::after(gate, Answer::Known(EffectKind::BasicConsumeOk { consumer_tag }));
            self.push_reply(origin, Reply { start: Some(consumer), ..reply }, out);
        }
        Ok(())
    }

    pub(in crate::primary) fn check_new_consumer(
        &mut self,
        origin: Origin,
        request: &ConsumeRequest,
    ) -> Result<(), Failure> {
        let channel = self.connections.channel(origin);
        if !is_pseudo_queue(&request.queue) && channel.consumers.len() >= MAX_CONSUMERS_PER_CHANNEL {
            return Err(error::too_many_consumers(MAX_CONSUMERS_PER_CHANNEL));
        }
        if channel.consumers.contains_key(&request.tag) || self.direct_replies.tag(origin) == Some(&request.tag) {
            return Err(error::consumer_tag_in_use(&request.tag));
        }
        Ok(())
    }

    /// Adds a consumer that has not started yet. Also returns the record that its `consume-ok` waits for.
    pub(in crate::primary) fn subscribe(
        &mut self,
        Caller { origin, vhost }: Caller,
        request: ConsumeRequest,
        prefetch: u16,
        ticket: Option<ConsumerTicket>,
        out: &mut Outputs,
    ) -> Result<(ConsumerId, Index), Failure> {
        let ConsumeRequest { queue, tag, no_ack, exclusive, arguments, .. } = request;
        let name = self.connections.channel(origin).resolve(queue)?;
        let (queue, vhost_name) = (self.unlocked_queue(vhost, &name, Some(origin))?, self.state.vhost(vhost).name());
        self.check_spread_consumer(queue, exclusive)?;
        let table = arguments::decode(&arguments).ok_or_else(error::malformed_table)?;
        arguments::check_consumer(&table, &error::queue(vhost_name, &name))?;
        // A link gets only the messages that no client here can take.
        let priority =
            if origin.connection.rules().counts_as_use { arguments::consumer_priority(&table) } else { i64::MIN };
        let id = queue.id;
        if queue.is_stream() {
            // Readers do not compete, so neither exclusiveness nor priority applies.
            let tag = consumer_tag(&tag, &mut self.cx);
            let spec = Subscription {
                origin,
                tag,
                queue: id,
                no_ack,
                exclusive: false,
                prefetch,
                priority: 0,
                in_session: false,
            };
            let (before, consumer) = (self.state.last_index(), self.add_reader(spec, &table, ticket.is_some(), out)?);
            return Ok((consumer, if self.state.last_index() > before { self.state.last_index() } else { id.0 }));
        }
        let credit = Credit::of_arguments(&table).filter(|_| origin.connection.rules().uses_credit);
        let search = credit.map_or(Ok(None), |credit| self.new_search(vhost, credit, &table))?;
        let is_browser = search.as_ref().is_some_and(Search::is_browser);
        // A consumer that resumes has subscribed before the queue was ordered.
        if search.is_some() && !is_browser && queue.is_ordered() && ticket.is_none() {
            let queue: String = error::queue(vhost_name, &name);
            return Err(error::precondition_failed(format!(
                "{queue} has ordering keys, so a consumer cannot have a selector"
            )));
        }
        if self.consumers.has_exclusive(id) && !is_browser
            || exclusive && (queue.rules.single_active_consumer || self.consumers.has_any(id))
        {
            return Err(error::in_exclusive_use(vhost_name, &name));
        }
        let in_session = self.note_taker(origin, id, out)?;
        let (tag, prefetch) = (consumer_tag(&tag, &mut self.cx), if no_ack { 0 } else { prefetch });
        let queue = self.state.queue(id).expect("the queue has just been found");
        let spec =
            Subscription { origin, tag: tag.clone(), queue: id, no_ack, exclusive, prefetch, priority, in_session };
        let (consumer, has_displaced) = match is_browser {
            true => (self.consumers.add_browser(spec), false),
            false => self.consumers.add(spec, ticket, &queue.rules),
        };
        self.connections.channel(origin).consumers.insert(tag, consumer);
        if let Some(credit) = credit {
            self.consumers.set_credit(consumer, credit, self.state.last_index());
        }
        if self.state.vhost(vhost).is_spread() {
            self.fragments.note_consumer(id);
            if origin.connection.rules().counts_as_use {
                self.unused.note_returned(id);
            }
        }
        if has_displaced {
            self.marks.withdraw(queue);
        }
        if let Some(search) = search {
            self.consumers.set_search(consumer, search);
            self.state.queue_mut(id).filter(|_| !is_browser).into_iter().for_each(|queue| queue.remember_returns());
        }
        if origin.connection.rules().counts_as_use && !is_browser {
            self.state.write_consumed(id, out);
        }
        Ok((consumer, id.0))
    }

    /// A search would see only one fragment of a fragmented queue.
    fn new_search(&self, vhost: VhostId, credit: Credit, arguments: &FieldTable) -> Result<Option<Search>, Failure> {
        let filter = Filter::of_arguments(arguments).map_err(|cause| error::precondition_failed(cause.to_string()))?;
        match Search::new(filter, credit.browsed()) {
            Some(_) if self.state.vhost(vhost).is_spread() => {
                Err(self.unsupported(vhost, "browsers or selectors on queues", ELSEWHERE))
            }
            search => Ok(search),
        }
    }

    /// Returns the gate of the reply. Cancelling an unknown consumer succeeds: its queue may just have been deleted.
    pub(in crate::primary) fn cancel(&mut self, origin: Origin, tag: &ShortStr, out: &mut Outputs) -> Index {
        if self.direct_replies.tag(origin) == Some(tag) {
            self.direct_replies.remove(origin);
        }
        let queue = self.connections.channel(origin).consumers.remove(tag).and_then(|id| self.remove_consumer(id));
        if queue.and_then(|id| self.state.queue(id)).is_some_and(|queue| queue.is_stream()) {
            // After the reply, a session could no longer repeat the reader's acknowledgements.
            self.offsets.write(&mut self.state, out);
            return self.state.last_index();
        }
        if queue.is_some_and(|id| self.delete_if_abandoned(id, out)) { self.state.last_index() } else { Index(0) }
    }

    /// Takes the next message even if it is uncommitted or not in memory, so a client that publishes and then gets finds its
    /// message. The reply waits for the message, and for the commit of the message and its delivery mark.
    pub(super) fn get(
        &mut self,
        caller: Caller,
        name: ShortStr,
        no_ack: bool,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let (origin, id) = (caller.origin, self.resolve_queue(caller, name)?);
        self.refuse_stream(id, "basic.get")?;
        self.begin_marks(out);
        self.write_settled_of(id, out);
        self.note_use(id);
        if self.state.vhost(caller.vhost).is_spread() && !origin.connection.is_internal() {
            self.fragments.note_get(id, origin.connection, &self.cx);
        }
        let in_session = self.note_taker(origin, id, out)?;
        self.expire_head(id, usize::MAX);
        let is_ordered: bool = self.state.queue(id).is_some_and(|queue| queue.is_ordered());
        let by_key: Option<Index> = is_ordered.then(|| self.next_for_get(id, out)).flatten();
        let channel = self.connections.channel(origin);
        let Some(queue) = self.state.queue(id) else { return Ok(()) };
        let next = if is_ordered { by_key.and_then(|index| Some((index, queue.entry(index)?))) } else { queue.peek() };
        let is_full = if no_ack { channel.deliveries.has_too_many_unreported() } else { channel.is_full() };
        let next =
            next.filter(|(index, _)| !outstanding::holds_back(queue, *index, &self.shares, &self.state, &self.cx));
        let Some((index, entry)) = next.filter(|_| !is_full && !self.state.is_paused(id)) else {
            queue.traffic.note_handout(Handout::EmptyGet, false);
            self.traffic.note_handout(Handout::EmptyGet, false);
            self.reply_after(self.state.last_index(), origin, EffectKind::BasicGetEmpty, out);
            return Ok(());
        };
        self.unacked_limits.note_delivered(1);
        let unacked = (!no_ack).then_some(Unacked { queue: id, index, consumer: None });
        let delivery_tag = match no_ack && in_session {
            true => channel.deliveries.add_unreported(id, index),
            false => channel.deliveries.add(unacked, self.cx.time.steady),
        };
        if in_session {
            let id = DeliveryId { queue: id, index, requeues: entry.delivery_count };
            origin.emit(EffectKind::Session(SessionEffect::Delivery { id, is_get: true }), out);
        }
        let kind = if no_ack { Handout::GetNoAck } else { Handout::Get };
        let (no_ack, earliest) = (no_ack && !in_session, queue.delivery_gate().max(index));
        let (redelivered, delivery_count) = self.marks.redelivery(&self.state, queue, index, entry.delivery_count);
        let is_reported = self.cx.reports_all_counts || queue.rules.counts_deliveries();
        let delivery_count = if is_reported { delivery_count } else { 0 };
        let (message, message_count) =
            (entry.message().map(|it| queue.annotated(index, it.clone())), amqp_count(queue.ready() - 1));
        let get = Get { queue: id, index, no_ack, delivery_tag, redelivered, delivery_count, message_count };
        queue.traffic.note_handout(kind, redelivered);
        self.traffic.note_handout(kind, redelivered);
        while is_ordered
            && self.state.queue_mut(id).is_some_and(|it| !it.is_within_reach(index) && !it.pass_over(index).1)
        {}
        self.state.hand_out(id, index);
        let gate = self.marks.gate_for_get(id, index, &mut self.state, &self.cx, out).map(|gate| gate.max(earliest));
        // A get that waits for a switchover, or a no-ack get that waits for its mark, is treated like one of a stored message,
        // which stays in its queue until the reply is sent.
        let waits_for_mark = |gate| no_ack && index <= self.cx.committed && gate > self.cx.committed;
        let message = message.filter(|_| gate.is_some_and(|gate| !waits_for_mark(gate)));
        match self.state.queue(id).filter(|_| message.is_none()) {
            Some(queue) => self.loads.add_get(origin, queue, index, gate, &self.cx),
            None => self.settle_get(origin, get, message.as_deref()),
        }
        let answer = message.map(|message| get.ok(message));
        let reply = Reply::after(gate.unwrap_or(earliest), answer.unwrap_or(Answer::Loading(get)));
        self.push_reply(origin, Reply { tag: Some(delivery_tag), ..reply }, out);
        self.load(id, out);
        Ok(())
    }

    /// A no-ack get's message leaves its queue with the reply, or once the connection has sent its parts.
    pub(in crate::primary) fn settle_get(&mut self, origin: Origin, get: Get, message: Option<&Message>) {
        if !get.no_ack {
            return;
        }
        match message.is_some_and(|message| self.connections.will_report(origin.connection, message)) {
            true => self.connections.channel(origin).deliveries.keep_unreported(get.delivery_tag, get.queue, get.index),
            false => self.note_settled(get.queue, get.index, Settlement::Dequeue),
        }
    }

    /// Expires up to `limit` messages at the head of the queue, and returns their number.
    pub(super) fn expire_head(&mut self, id: QueueId, limit: usize) -> usize {
        let expired = (0..limit).take_while(|_| self.expire_next(id)).count();
        self.state.work().add(expired);
        expired
    }
}

pub(super) fn consumer_tag(requested: &ShortStr, cx: &mut Context) -> ShortStr {
    if requested.is_empty() { cx.random_name("amq.ctag-") } else { requested.detached() }
}
