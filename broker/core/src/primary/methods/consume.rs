//! `basic.consume`, `basic.cancel` and `basic.get`.

use bytes::Bytes;
use understudy_record::{Index, QueueId, ShortStr};

use crate::arguments;
use crate::bounds::MAX_CONSUMERS_PER_CHANNEL;
use crate::command::is_pseudo_queue;
use crate::context::Context;
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure, precondition_failed};
use crate::primary::Primary;
use crate::primary::consumers::dispatch::Subscription;
use crate::primary::methods::lookup::amqp_count;
use crate::primary::session::deliveries::{Settlement, Unacked};
use crate::primary::session::origin::{Caller, Origin};
use crate::primary::session::reply::{Answer, Get, Reply};

#[derive(Debug)]
pub(super) struct ConsumeRequest {
    pub(super) queue: ShortStr,
    pub(super) tag: ShortStr,
    pub(super) no_ack: bool,
    pub(super) exclusive: bool,
    pub(super) no_wait: bool,
    pub(super) arguments: Bytes,
}

impl Primary {
    pub(super) fn consume(
        &mut self,
        caller: Caller,
        request: ConsumeRequest,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let (Caller { origin, vhost }, is_direct_reply) = (caller, is_pseudo_queue(&request.queue));
        let channel = self.sessions.channel(origin);
        if !is_direct_reply && channel.consumers.len() >= MAX_CONSUMERS_PER_CHANNEL {
            return Err(error::too_many_consumers(MAX_CONSUMERS_PER_CHANNEL));
        }
        if channel.consumers.contains_key(&request.tag) || self.direct_replies.tag(origin) == Some(&request.tag) {
            return Err(error::consumer_tag_in_use(&request.tag));
        }
        if is_direct_reply {
            return self.consume_direct_replies(origin, request, out);
        }
        let ConsumeRequest { queue, tag, no_ack, exclusive, no_wait, arguments } = request;
        let prefetch = if no_ack { 0 } else { channel.prefetch.per_consumer() };
        let name = channel.resolve(queue)?;
        let (queue, vhost) = (self.unlocked_queue(vhost, &name, Some(origin))?, self.state.vhost(vhost).name());
        let table = arguments::decode(&arguments).ok_or_else(error::malformed_table)?;
        arguments::check_consumer(&table, &error::queue(vhost, &name))?;
        let (id, priority) = (queue.id, arguments::consumer_priority(&table));
        if self.consumers.has_exclusive(id)
            || exclusive && (queue.rules.single_active_consumer || self.consumers.has_any(id))
        {
            return Err(error::in_exclusive_use(vhost, &name));
        }
        let tag = consumer_tag(&tag, &mut self.cx);
        let Some(queue) = self.state.queue(id) else { return Ok(()) };
        let spec = Subscription { origin, tag: tag.clone(), queue: id, no_ack, exclusive, prefetch, priority };
        let (consumer, has_displaced) = self.consumers.add(spec, &queue.rules);
        self.sessions.channel(origin).consumers.insert(tag.clone(), consumer);
        if has_displaced {
            self.marks.withdraw(queue);
        }
        self.state.write_consumed(id, &self.cx, out);
        if no_wait {
            self.consumers.start(consumer);
        } else {
            let reply = Reply::after(id.0, Answer::Known(EffectKind::BasicConsumeOk { consumer_tag: tag }));
            self.push_reply(origin, Reply { start: Some(consumer), ..reply }, out);
        }
        Ok(())
    }

    /// Returns the gate of the reply. Cancelling an unknown consumer succeeds: its queue may just have been deleted.
    pub(super) fn cancel(&mut self, origin: Origin, tag: &ShortStr, out: &mut Outputs) -> Index {
        if self.direct_replies.tag(origin) == Some(tag) {
            self.direct_replies.remove(origin);
        }
        let queue = self.sessions.channel(origin).consumers.remove(tag).and_then(|id| self.remove_consumer(id));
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
        self.begin_marks(out);
        self.write_settled_of(id, out);
        self.note_use(id);
        self.expire_head(id, usize::MAX);
        let channel = self.sessions.channel(origin);
        let Some(queue) = self.state.queue(id) else { return Ok(()) };
        let Some((index, entry)) = queue.peek().filter(|_| no_ack || !channel.is_full()) else {
            self.reply_after(self.state.last_index(), origin, EffectKind::BasicGetEmpty, out);
            return Ok(());
        };
        let unacked = (!no_ack).then_some(Unacked { queue: id, index, consumer: None });
        let delivery_tag = channel.deliveries.add(unacked, self.cx.time.steady);
        let (redelivered, delivery_count) = self.marks.redelivery(queue, index, entry.delivery_count);
        let (message, message_count) = (entry.message().cloned(), amqp_count(queue.ready() - 1));
        let get = Get { queue: id, index, no_ack, delivery_tag, redelivered, delivery_count, message_count };
        self.state.hand_out(id, index);
        let gate = self.marks.gate_for_get(id, index, &mut self.state, &self.cx, out).map(|gate| gate.max(index));
        // A get that waits for a switchover, or a no-ack get that waits for its mark, is treated like one of a stored message,
        // which stays in its queue until the reply is sent.
        let waits_for_mark = |gate| no_ack && index <= self.cx.committed && gate > self.cx.committed;
        let answer = message.filter(|_| gate.is_some_and(|gate| !waits_for_mark(gate))).map(|message| get.ok(message));
        if let Some(queue) = self.state.queue(id).filter(|_| answer.is_none()) {
            self.loads.add_get(origin, queue, index, gate, &self.cx);
        } else if no_ack {
            self.note_settled(id, index, Settlement::Dequeue);
        }
        self.push_reply(origin, Reply::after(gate.unwrap_or(index), answer.unwrap_or(Answer::Loading(get))), out);
        self.load(id, out);
        Ok(())
    }

    /// Expires up to `limit` messages at the head of the queue, and returns their number.
    pub(super) fn expire_head(&mut self, id: QueueId, limit: usize) -> usize {
        let expired = (0..limit).take_while(|_| self.expire_next(id)).count();
        self.state.work().add(expired);
        expired
    }

    fn consume_direct_replies(
        &mut self,
        origin: Origin,
        request: ConsumeRequest,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        if self.direct_replies.tag(origin).is_some() {
            return Err(precondition_failed("reply consumer already set"));
        }
        if !request.no_ack {
            return Err(precondition_failed("reply consumer cannot acknowledge"));
        }
        let consumer_tag = consumer_tag(&request.tag, &mut self.cx);
        self.direct_replies.add(origin, consumer_tag.clone(), self.cx.random_name("amq.rabbitmq.reply-to."));
        if !request.no_wait {
            self.reply_after(Index(0), origin, EffectKind::BasicConsumeOk { consumer_tag }, out);
        }
        Ok(())
    }
}

fn consumer_tag(requested: &ShortStr, cx: &mut Context) -> ShortStr {
    if requested.is_empty() { cx.random_name("amq.ctag-") } else { requested.detached() }
}
