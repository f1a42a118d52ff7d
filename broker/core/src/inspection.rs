//! Descriptions of a primary's queues, exchanges and clients, for administrators. They are copies, and may include changes
//! that are not committed yet.

use std::cell::Cell;

use understudy_protocol::{ChannelId, FieldTable};
use understudy_record::{ExchangeSpec, Index, QueueId, QueueSpec, SessionId, ShortStr};

use crate::command::ConnectionId;

/// What this set's clients want from one queue of a spread virtual host. Links and administrators do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FragmentDemand {
    pub queue: QueueId,
    pub ready: u64,
    /// How many messages the consumers could take now. At least 1 after a `basic.get`, until a pulled message arrives.
    pub credit: u64,
    /// Deliveries to clients since this primary's promotion.
    pub taken: u64,
    /// A pulled message has arrived a moment ago.
    pub is_receiving: bool,
}

/// Message counts since this primary's promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// For a queue, the messages that it took. In total, the publishes of clients.
    pub published: u64,
    /// To consumers and by `basic.get`, including redeliveries.
    pub delivered: u64,
    pub acknowledged: u64,
}

/// The deliveries in [`Traffic`], by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCounts {
    /// To consumers that acknowledge, and to the others.
    pub delivered: u64,
    pub delivered_no_ack: u64,
    /// The same for `basic.get`.
    pub got: u64,
    pub got_no_ack: u64,
    pub empty_gets: u64,
    /// Those of the above that had the `redelivered` flag.
    pub redelivered: u64,
}

/// What clients have done since this primary's promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    pub connections_opened: u64,
    pub connections_closed: u64,
    pub channels_opened: u64,
    pub channels_closed: u64,
    /// Declarations by clients, whether or not the queue existed.
    pub queues_declared: u64,
    pub queues_created: u64,
    pub queues_deleted: u64,
    /// Publishes outside transactions, counted once for each queue that took them.
    pub routed: u64,
    pub unroutable_dropped: u64,
    pub unroutable_returned: u64,
    /// Publishes on channels in confirm mode, and those that have been confirmed.
    pub confirms_requested: u64,
    pub confirmed: u64,
    /// Direct replies whose caller has gone, or has too many waiting.
    pub direct_replies_dropped: u64,
}

impl Activity {
    /// Counts a publish that is dropped because it has no route.
    pub(crate) fn note_dropped(&mut self, message: &understudy_record::Message) {
        let is_reply: bool = message.exchange.is_empty() && crate::command::is_reply_queue(&message.routing_key);
        self.unroutable_dropped += 1;
        self.direct_replies_dropped += u64::from(is_reply);
    }
}

/// The numbers of objects that a request may have to list. Bindings include some that are deleted and not yet freed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectCounts {
    pub queues: usize,
    pub exchanges: usize,
    pub bindings: usize,
    /// Virtual hosts, users, permissions, policies and parameters.
    pub settings: usize,
    /// Connections, channels and sessions.
    pub clients: usize,
    /// Open channels that have published.
    pub publishers: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Handout {
    Deliver,
    DeliverNoAck,
    Get,
    GetNoAck,
    EmptyGet,
}

/// Counts through a shared reference, because borrowing a queue mutably marks it as changed.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounter {
    published: Cell<u64>,
    /// Indexed by [`Handout`].
    handouts: [Cell<u64>; 5],
    redelivered: Cell<u64>,
    acknowledged: Cell<u64>,
}

impl TrafficCounter {
    pub(crate) fn note_published(&self) {
        self.add_published(1);
    }

    pub(crate) fn add_published(&self, messages: u64) {
        self.published.update(|count| count + messages);
    }

    pub(crate) fn note_handout(&self, kind: Handout, is_redelivered: bool) {
        self.handouts[kind as usize].update(|count| count + 1);
        self.redelivered.update(|count| count + u64::from(is_redelivered));
    }

    pub(crate) fn note_acknowledged(&self) {
        self.acknowledged.update(|count| count + 1);
    }

    pub(crate) fn deliveries(&self) -> DeliveryCounts {
        let [delivered, delivered_no_ack, got, got_no_ack, empty_gets] = self.handouts.each_ref().map(Cell::get);
        DeliveryCounts { delivered, delivered_no_ack, got, got_no_ack, empty_gets, redelivered: self.redelivered.get() }
    }

    pub(crate) fn read(&self) -> Traffic {
        Traffic {
            published: self.published.get(),
            delivered: self.handouts[..Handout::EmptyGet as usize].iter().map(Cell::get).sum(),
            acknowledged: self.acknowledged.get(),
        }
    }
}

/// The part of a queue's description that is cheap enough to collect for every queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFigures {
    pub id: QueueId,
    pub vhost: ShortStr,
    pub name: ShortStr,
    pub ready: u64,
    pub unacknowledged: u64,
    /// Dead letters that wait for a target. They are neither ready nor unacknowledged.
    pub retained: u64,
    /// Bodies and properties of all its messages.
    pub bytes: u64,
    pub consumers: u64,
    /// The record of its oldest message.
    pub oldest: Option<Index>,
    pub traffic: Traffic,
}

/// What a queue or a delayed-message exchange holds, and who uses it. Deleting it destroys all these messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// All messages of a stream.
    pub ready: u64,
    /// Also those that a prepared branch settles, or whose dead letter is about to be written.
    pub unacknowledged: u64,
    /// Retained until a target accepts them.
    pub dead_letters: u64,
    pub delayed: u64,
    /// Requeued messages that wait for their retry.
    pub retrying: u64,
    /// Those that prepared branches will add when they commit.
    pub prepared: u64,
    pub consumers: u64,
    /// This cluster's shovels, federation links and bridges that have it as an end, even while they are not connected.
    pub links: u64,
    /// The prepared branches that publish to it or settle in it.
    pub branches: u64,
    pub is_paused: bool,
    /// A TTL or a stream's maximum age removes messages that wait.
    pub expires_messages: bool,
    /// At a length limit, it removes its oldest messages.
    pub drops_oldest: bool,
}

/// The ordering keys of a queue, as far as consumers have needed its messages to be examined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFigures {
    pub is_serial: bool,
    /// The keys with ready messages that no consumer may take now.
    pub blocked_keys: u64,
    /// Those with the most messages.
    pub blocked: Vec<BlockedKey>,
    /// So many messages cannot be delivered that those behind them are not examined.
    pub is_scan_full: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedKey {
    /// As the publisher sent it, unescaped and possibly shortened.
    pub name: String,
    pub messages: u64,
    /// A consumer has its earlier message. Otherwise that waits for a retry, a prepared branch or a `basic.get`'s settlement.
    pub is_delivered: bool,
}

/// A delayed-message exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayFigures {
    pub vhost: ShortStr,
    pub exchange: ShortStr,
    /// Messages that are due, and wait for a route or for room in a queue.
    pub overdue: u64,
    /// It has reached its limit, and rejects messages with a delay.
    pub is_full: bool,
}

/// A deletion or a purge, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovalEntry {
    /// `None`: a rule has caused it, or a command whose user has an entry of its own.
    pub user: Option<String>,
    /// It contains names as clients sent them, unescaped.
    pub change: String,
    pub messages: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamFigures {
    /// Equals `next_offset` if the stream is empty.
    pub first_offset: u64,
    pub next_offset: u64,
    /// When the last messages of the first and the last block arrived, in Unix milliseconds. 0 if the stream is empty.
    pub first_time_ms: u64,
    pub last_time_ms: u64,
    /// How often retention has removed a reader's next message, since this primary's promotion.
    pub overtaken: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct QueueDescription {
    pub figures: QueueFigures,
    pub spec: QueueSpec,
    pub is_quorum: bool,
    pub policies: AppliedPolicies,
    /// The connection of an exclusive queue.
    pub owner: Option<ConnectionId>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct AppliedPolicies {
    pub policy: Option<ShortStr>,
    pub operator_policy: Option<ShortStr>,
    /// The keys of both, combined.
    pub definition: FieldTable,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeDescription {
    pub vhost: ShortStr,
    pub spec: ExchangeSpec,
    pub policies: AppliedPolicies,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionDescription {
    pub id: ConnectionId,
    pub user: String,
    pub vhost: ShortStr,
    pub session: Option<SessionId>,
    pub channels: Vec<ChannelDescription>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelDescription {
    pub number: ChannelId,
    pub confirms: bool,
    pub transactional: bool,
    /// The limit of each new consumer, and that of all together. 0: none.
    pub prefetch: u16,
    pub shared_prefetch: u16,
    pub consumers: usize,
    pub unacknowledged: usize,
    pub unconfirmed: usize,
    /// Publishes and settlements in the open transaction.
    pub uncommitted_publishes: usize,
    pub uncommitted_settlements: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    pub connection: ConnectionId,
    pub channel: ChannelId,
    pub tag: ShortStr,
    pub vhost: ShortStr,
    pub queue: ShortStr,
    pub no_ack: bool,
    pub exclusive: bool,
    pub prefetch: u16,
    pub priority: i64,
    pub unacknowledged: u32,
    /// Set on a queue with a single active consumer: whether this is the active one.
    pub is_single_active: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionDescription {
    pub id: SessionId,
    pub timeout_ms: u32,
    /// `None` if the session has not reached this primary yet.
    pub connection: Option<ConnectionDescription>,
    /// Its connection's socket is gone.
    pub is_detached: bool,
}

/// What decides a user's access to administrative interfaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserAccess {
    /// A user of the users file, or the built-in `guest`.
    Full,
    /// `vhosts` are those in which the user has permissions.
    Stored { tags: Vec<ShortStr>, vhosts: Vec<ShortStr> },
}
