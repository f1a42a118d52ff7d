//! Direct reply-to. A client consumes from the pseudo-queue `amq.rabbitmq.reply-to`, and replies published to the name in its
//! messages' `reply-to` go straight to its channel.
//!
//! There is no queue and no record. A reply is delivered at most once, and is lost if the channel has closed, even if its
//! publisher got a confirm. The exception is a resumable session, whose replies are stored in an exclusive queue of that name.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use hashbrown::HashMap;
use understudy_protocol::{BasicProperties, Properties};
use understudy_record::{Index, Message, ShortStr, VhostId};

use crate::bounds::MAX_WAITING_ANSWERS_BYTES;
use crate::command::is_pseudo_queue;
use crate::context::Context;
use crate::effect::{EffectKind, Outputs};
use crate::error::{Failure, precondition_failed};
use crate::memory::is_within_share;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::table::Connections;

/// Approximate memory of a waiting reply beside its body and properties, in bytes.
const REPLY_OVERHEAD_BYTES: u64 = 256;

/// The replies that wait for one virtual host's clients take up to this fraction of the allowance for transactions.
const ALLOWANCE_FRACTION: u64 = 2;

/// The same however large the allowance is.
const MAX_VHOST_BYTES: u64 = 1 << 30;

#[derive(Debug, Default)]
pub(crate) struct DirectReplies {
    consumers: BTreeMap<Origin, ReplyConsumer>,
    by_key: HashMap<ShortStr, Origin>,
    /// Channels with waiting replies.
    pending: BTreeSet<Origin>,
    /// The bytes of waiting replies. Each [`Self::deliver`] counts them again.
    bytes_by_vhost: BTreeMap<VhostId, u64>,
    dropped: u64,
}

#[derive(Debug, Default)]
struct ReplyConsumer {
    tag: ShortStr,
    /// Replaces `reply-to` in the messages that the channel publishes.
    key: ShortStr,
    /// Its `consume-ok` has been sent.
    started: bool,
    /// In order, each with the index that must be confirmable first.
    waiting: VecDeque<(Index, Arc<Message>)>,
    waiting_bytes: u64,
    has_lost_reply: bool,
}

impl DirectReplies {
    /// The tag of the channel's consumer of the pseudo-queue.
    pub(crate) fn tag(&self, origin: Origin) -> Option<&ShortStr> {
        self.consumers.get(&origin).map(|consumer| &consumer.tag)
    }

    pub(crate) fn add(&mut self, origin: Origin, tag: ShortStr, key: ShortStr) {
        self.by_key.insert(key.clone(), origin);
        self.consumers.insert(origin, ReplyConsumer { tag, key, ..ReplyConsumer::default() });
    }

    /// For a session, whose replies go through the queue `key` and its consumer.
    pub(crate) fn add_stored(&mut self, origin: Origin, tag: ShortStr, key: ShortStr) {
        self.consumers.insert(origin, ReplyConsumer { tag, key, ..ReplyConsumer::default() });
    }

    pub(crate) fn remove(&mut self, origin: Origin) {
        let Some(consumer) = self.consumers.remove(&origin) else { return };
        self.dropped += consumer.waiting.len() as u64;
        self.by_key.remove(&consumer.key);
        self.pending.remove(&origin);
    }

    /// Whether the name is the pseudo-queue's or a live consumer's. A server can test for its caller by declaring it.
    pub(crate) fn is_reply_name(&self, name: &ShortStr) -> bool {
        is_pseudo_queue(name) || self.by_key.contains_key(name)
    }

    /// The properties with the channel's key in `reply-to`. `None` if the message does not ask for a direct reply.
    pub(crate) fn address(&self, origin: Origin, properties: &Properties) -> Result<Option<Properties>, Failure> {
        if !properties.reply_to().is_some_and(|reply_to| is_pseudo_queue(&reply_to)) {
            return Ok(None);
        }
        let consumer = self.consumers.get(&origin);
        let key = consumer.ok_or_else(|| precondition_failed("fast reply consumer does not exist"))?.key.clone();
        Ok(Some(BasicProperties { reply_to: Some(key), ..properties.decode() }.encode()))
    }

    /// The channel that a message is a direct reply to.
    pub(crate) fn recipient(&self, message: &Message) -> Option<Origin> {
        message.exchange.is_empty().then(|| self.by_key.get(&message.routing_key).copied())?
    }

    /// If the message is a direct reply, queues it until `gate` is confirmable. A reply above a bound is dropped.
    /// The first such reply to a consumer returns its virtual host as the error.
    pub(crate) fn offer(
        &mut self,
        message: &Message,
        gate: Index,
        connections: &Connections,
        cx: &Context,
    ) -> Result<(), VhostId> {
        let Some(origin) = self.recipient(message) else { return Ok(()) };
        let (more, total): (u64, u64) = (reply_bytes(message), self.bytes());
        let Some((consumer, connection)) = self.consumers.get_mut(&origin).zip(connections.get(origin.connection))
        else {
            return Ok(());
        };
        let (bytes, of_vhost) =
            (consumer.waiting_bytes + more, self.bytes_by_vhost.entry(connection.vhost).or_default());
        // The channel's own replies count twice, so that the channels with the longest backlog lose theirs first.
        let share: u64 = (cx.transaction_allowance / ALLOWANCE_FRACTION).min(MAX_VHOST_BYTES);
        let has_room: bool = connection.writable || is_within_share(*of_vhost + bytes, total + bytes, share);
        if !has_room || !consumer.waiting.is_empty() && bytes > MAX_WAITING_ANSWERS_BYTES {
            self.dropped += 1;
            return if std::mem::replace(&mut consumer.has_lost_reply, true) { Ok(()) } else { Err(connection.vhost) };
        }
        consumer
            .waiting
            .push_back((gate, Arc::new(if connection.writable { message.clone() } else { message.detached() })));
        (consumer.waiting_bytes, *of_vhost) = (bytes, *of_vhost + more);
        self.pending.insert(origin);
        Ok(())
    }

    /// The number of replies that were above a bound, or still waited when their consumer ended.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_by_vhost.values().sum()
    }

    pub(crate) fn deliver(&mut self, connections: &mut Connections, cx: &Context, out: &mut Outputs) {
        if self.bytes_by_vhost.is_empty() {
            return;
        }
        self.bytes_by_vhost.clear();
        self.pending.retain(|origin| {
            let Some(consumer) = self.consumers.get_mut(origin) else { return false };
            let waits: bool = consumer.deliver(*origin, connections, cx, out);
            if let Some(connection) = connections.get(origin.connection).filter(|_| waits) {
                *self.bytes_by_vhost.entry(connection.vhost).or_default() += consumer.waiting_bytes;
            }
            waits
        });
    }
}

impl ReplyConsumer {
    /// Returns whether replies still wait.
    fn deliver(&mut self, origin: Origin, connections: &mut Connections, cx: &Context, out: &mut Outputs) -> bool {
        let writable = connections.writable_channel(origin).is_some();
        let Some(channel) = connections.find_channel(origin) else { return false };
        self.started |= channel.replies.is_empty();
        if !writable || !self.started || channel.has_waiting_get() {
            return true;
        }
        while let Some((_, message)) = self.waiting.pop_front_if(|(gate, _)| *gate <= cx.confirmable) {
            self.waiting_bytes -= reply_bytes(&message);
            let (consumer_tag, delivery_tag) = (self.tag.clone(), channel.deliveries.add(None, cx.time.steady));
            let (redelivered, delivery_count) = (false, 0);
            origin.emit(
                EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered, delivery_count, message },
                out,
            );
        }
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
        !self.waiting.is_empty()
    }
}

fn reply_bytes(message: &Message) -> u64 {
    REPLY_OVERHEAD_BYTES + (message.properties.len() + message.body.len()) as u64
}
