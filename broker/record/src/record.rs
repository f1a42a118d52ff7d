//! The records of the log, and their encoding. A tag never changes its meaning; golden tests pin the bytes.
//!
//! A record is encoded as metadata (`meta`). A message body travels beside the metadata and is not copied.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::admin::Admin;
use crate::branch::BranchRecord;
use crate::fields::{
    read_any_replicate, read_binding, read_exchange, read_extended_exchange, read_message, read_queue, read_replicate,
    read_settled, write_binding, write_exchange, write_message, write_queue, write_settled,
};
use crate::keys::{SeenKey, read_seen, write_seen};
use crate::marks::{DeliveryMark, read_marks, write_marks};
use crate::rejections::{Rejection, read_rejections, write_rejections};
use crate::retained::{DeathReason, read_retained, write_retained};
use crate::scrub::{StateDigest, read_digests, write_digests};
use crate::session::SessionChange;
use crate::stream::StreamRecord;
use crate::topology::{Binding, ExchangeSpec, QueueSpec, Replicate};
use crate::wire::{Reader, Writer};
use crate::{Body, Deferral, Identity, Index, Member, MessageKey, QueueId, ShortStr, StoreId, VhostId};

/// One change to the broker's state. The primary resolves random choices, clocks and policies before it writes the
/// record, so applying it is deterministic. A variant whose name ends in `Here` exists only in the log of the primary
/// that wrote it: see [`Self::for_followers`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A primary's first record in its epoch (rules 4 and 7).
    EpochStart { primary: Identity, in_sync: Vec<Member> },
    /// The new in-sync set, as written to the Lease. Logs record it so that a deleted Lease can be recovered (rule 7).
    InSyncSet { members: Vec<Member> },
    /// Creates an exchange.
    ExchangeDeclare(ExchangeSpec),
    /// Deletes an exchange and its bindings.
    ExchangeDelete { name: ShortStr },
    /// Creates a queue, whose ID is this record's index.
    QueueDeclare(QueueSpec),
    /// Deletes a queue with its messages and bindings.
    QueueDelete { queue: QueueId },
    /// Adds a binding.
    Bind(Binding),
    /// Removes a binding.
    Unbind(Binding),
    /// Adds a message to the target queues. Its ID in each is this record's index. It claims the parts that it lists.
    Publish { targets: Vec<QueueId>, message: Message },
    /// A [`Self::Publish`] whose message is not replicated in the queues `here`. From cluster version 4 these may be
    /// replicated queues, which lose the message at the [`Self::EpochStart`] of another store.
    PublishHere { targets: Vec<QueueId>, here: Vec<QueueId>, message: Message },
    /// A [`Self::Dequeue`] from a queue whose messages are not replicated.
    DequeueHere { queue: QueueId, messages: Vec<Index> },
    /// A [`Self::Requeue`] in a queue whose messages are not replicated.
    RequeueHere { queue: QueueId, messages: Vec<Index> },
    /// A [`Self::Purge`] of a queue whose messages are not replicated.
    PurgeHere { queue: QueueId, up_to: Index, except: Vec<Index> },
    /// A [`Self::Staged`] whose message is not replicated in the queues `here`.
    StagedHere { targets: Vec<QueueId>, here: Vec<QueueId>, message: Message },
    /// A placeholder without effect. Backups receive it at the index of a record that is not replicated.
    Withheld,
    /// A message of a transaction. It enters its queues only with the [`Self::Transaction`] that follows. An
    /// [`Self::EpochStart`] drops staged messages whose transaction is missing.
    Staged { targets: Vec<QueueId>, message: Message },
    /// Commits a transaction atomically: the `staged` messages directly before this record, and all of `settled`.
    Transaction { staged: u32, settled: Vec<Settled> },
    /// A [`Self::Transaction`] that also rejects messages whose dead letters are written later. They are pending
    /// dead-letter from this record until they leave their queues.
    TransactionWithRejections { staged: u32, settled: Vec<Settled>, rejections: Vec<Rejection> },
    /// A part of a large message's body. It is written on arrival, before the message, so the body is never in memory
    /// as a whole. Other records may lie between the parts. An [`Self::EpochStart`] drops unclaimed parts.
    Part { body: Body },
    /// Drops parts whose message was incomplete, refused or unroutable.
    Discard { parts: Vec<Index> },
    /// Removes messages from a queue. Messages that have already left it are ignored.
    Dequeue { queue: QueueId, messages: Vec<Index> },
    /// Returns delivered messages to their places in the queue, and increments their delivery counts.
    Requeue { queue: QueueId, messages: Vec<Index> },
    /// Removes all messages up to and including `up_to`, other than the unacknowledged deliveries in `except`.
    Purge { queue: QueueId, up_to: Index, except: Vec<Index> },
    /// The primary's wall clock, in milliseconds since 1970. The expiry times of later messages count from it.
    Time { wall_ms: u64 },
    /// Adds keys to the deduplication caches of exchanges. They take effect with the record that enqueues their
    /// message: the next one that is neither `Seen` nor [`Self::Staged`]. An [`Self::EpochStart`] in its place drops
    /// them. If `alone` is set, the messages reached no queue and the keys take effect at once.
    Seen { keys: Vec<SeenKey>, alone: bool },
    /// Digests of the primary's state at this record, which every replica compares with its own. Changes nothing.
    Scrub { digests: Vec<StateDigest> },
    /// Wraps a declaration, an exchange deletion, a bind or an unbind in a virtual host other than the default one.
    In { vhost: VhostId, change: Box<Record> },
    /// An administrative change.
    Admin(Admin),
    /// Raises or lowers delivery marks.
    Marks { marks: Vec<DeliveryMark> },
    /// Delivery marks cover all later deliveries. Messages up to `unmarked_up_to` may have been delivered without one.
    MarksBegin { unmarked_up_to: Index },
    /// This auto-delete queue has had a consumer, so a new primary deletes it unless a consumer returns.
    Consumed { queue: QueueId },
    /// These messages are dead letters that no queue can accept yet. They stay in `queue` and are never delivered from
    /// it again. Messages that are not in the queue are ignored.
    Retain { queue: QueueId, messages: Vec<(Index, DeathReason)> },
    /// Changes the table of client sessions.
    Session(SessionChange),
    /// Changes a stream's directory or stored offsets.
    Stream(StreamRecord),
    /// Changes the table of prepared branches.
    Branch(Box<BranchRecord>),
    /// When the message in the next record and its cached deduplication key expire, whatever TTL applies, in milliseconds
    /// since 1970. 0 means never.
    Deadlines { message_ms: u64, key_ms: u64 },
    /// Adds a key without a message to a queue's deduplication cache, at this record's index. Backups receive it only if
    /// the queue's messages are replicated.
    QueueKey { queue: QueueId, key: MessageKey, expires_ms: u64, is_replicated: bool },
    /// Drops a bounded number of the queues' deduplication keys that have expired by this time.
    KeyHorizon { wall_ms: u64 },
    /// A length limit has displaced these messages, and their dead letters are still to be written. Also a snapshot piece.
    Displaced { messages: Vec<(QueueId, Index)> },
    /// The store of the standby that may have been promoted from the seal. Unsealing resets it. Also a snapshot piece.
    SealClaimant { standby: Option<StoreId> },
    /// Replaces the headers that consumers have added to a queued message, as a field table. Also a snapshot piece.
    Annotations { queue: QueueId, message: Index, headers: Bytes },
    /// These queues have refused the next message, and take it only for its dead letter. They do not remember its key.
    Refusers { queues: Vec<QueueId> },
    /// Replaces the deferrals of queued messages. A staged one takes effect with the next requeue or transaction. Backups
    /// receive it only if the queue's messages are replicated. Also a snapshot piece.
    Defer { queue: QueueId, messages: Vec<Deferral>, is_staged: bool, is_replicated: bool },
    /// A record of a fictitious next cluster version, for upgrade tests. Changes nothing.
    #[cfg(feature = "made-up-version")]
    MadeUp { epoch: crate::Epoch },
}

/// The deliveries of one queue that a transaction settles: see [`Record::Dequeue`] and [`Record::Requeue`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    pub queue: QueueId,
    pub dequeued: Vec<Index>,
    pub requeued: Vec<Index>,
}

impl Record {
    /// The record that backups receive instead of this one, or `None` if they receive it unchanged. A message without a
    /// replicated target becomes [`Self::Withheld`], or a [`Self::Discard`] of its parts, which are always replicated.
    /// In a transaction it becomes an empty [`Self::Staged`], because the transaction counts its messages.
    pub fn for_followers(&self) -> Option<Self> {
        Some(match self {
            Self::PublishHere { targets, message, .. } => match &message.parts {
                _ if !targets.is_empty() => Self::Publish { targets: targets.clone(), message: message.clone() },
                Some(parts) => Self::Discard { parts: parts.iter().map(|part| part.index).collect() },
                None => Self::Withheld,
            },
            Self::StagedHere { targets, message, .. } => {
                let (targets, mut message) = (targets.clone(), message.clone());
                if targets.is_empty() {
                    (message.properties, message.body) = (Bytes::new(), Body::default());
                }
                Self::Staged { targets, message }
            }
            Self::DequeueHere { .. } | Self::RequeueHere { .. } | Self::PurgeHere { .. } => Self::Withheld,
            Self::QueueKey { is_replicated: false, .. } | Self::Defer { is_replicated: false, .. } => Self::Withheld,
            _ => return None,
        })
    }
}

/// A reference to a part of a large message's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PartRef {
    /// The index of the [`Record::Part`].
    pub index: Index,
    /// The length of the part.
    pub bytes: u32,
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub exchange: ShortStr,
    pub routing_key: ShortStr,
    /// The content header's property flags and list, validated and in their AMQP encoding. Stored `BCC` keys follow.
    pub properties: Bytes,
    /// Whether it has delivery mode 2 and at least one durable target queue.
    pub persistent: bool,
    /// For a large message, the parts that precede `body`, in order. Never an empty list.
    pub parts: Option<Arc<[PartRef]>>,
    pub body: Body,
}

impl Message {
    /// A copy that keeps neither a read buffer nor the rest of its record in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        let heads: [&[u8]; 3] = [self.exchange.as_bytes(), self.routing_key.as_bytes(), &self.properties];
        let mut whole = BytesMut::with_capacity(heads.iter().map(|head| head.len()).sum());
        heads.iter().for_each(|head| whole.extend_from_slice(head));
        let mut whole: Bytes = whole.freeze();
        let [exchange, routing_key, properties] = heads.map(|head| whole.split_to(head.len()));
        // A separate allocation, because the allocator would round a body of 2^n bytes and its names up by a quarter.
        let mut body: Vec<u8> = Vec::with_capacity(self.body.len());
        self.body.pieces().for_each(|piece| body.extend_from_slice(piece));
        let name = |bytes: Bytes| ShortStr::new(bytes).expect("it is a copy of a short string");
        Self {
            exchange: name(exchange),
            routing_key: name(routing_key),
            properties,
            persistent: self.persistent,
            parts: self.parts.clone(),
            body: Bytes::from(body).into(),
        }
    }

    /// The length of the whole body, including its parts.
    pub fn body_bytes(&self) -> u64 {
        let parts = self.parts.iter().flat_map(|parts| parts.iter());
        parts.map(|part| u64::from(part.bytes)).sum::<u64>() + self.body.len() as u64
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("truncated record: {needed} bytes needed, {left} left")]
    Short { needed: usize, left: usize },
    #[error("a record has {bytes} trailing bytes")]
    LeftOver { bytes: usize },
    #[error("unknown record kind {tag}, written by a newer version")]
    UnknownTag { tag: u8 },
    #[error("invalid record: {what} is {value}")]
    Malformed { what: &'static str, value: u64 },
}

impl Record {
    pub(crate) const EPOCH_START: u8 = 1;
    pub(crate) const IN_SYNC_SET: u8 = 2;
    pub(crate) const PUBLISH: u8 = 9;
    pub(crate) const PART: u8 = 13;
    const DISCARD: u8 = 14;
    pub(crate) const PUBLISH_IN_PARTS: u8 = 15;
    pub(crate) const STAGED: u8 = 16;
    pub(crate) const STAGED_IN_PARTS: u8 = 17;
    const TRANSACTION: u8 = 18;
    const TRANSACTION_WITH_REJECTIONS: u8 = 95;
    /// The tags from this one to [`Self::LAST_HERE`] belong to records that backups receive in another form.
    const FIRST_HERE: u8 = Self::PUBLISH_HERE;
    pub(crate) const PUBLISH_HERE: u8 = 19;
    pub(crate) const PUBLISH_HERE_IN_PARTS: u8 = 20;
    pub(crate) const STAGED_HERE: u8 = 21;
    pub(crate) const STAGED_HERE_IN_PARTS: u8 = 22;
    const DEQUEUE_HERE: u8 = 23;
    const REQUEUE_HERE: u8 = 24;
    const PURGE_HERE: u8 = 25;
    const LAST_HERE: u8 = Self::PURGE_HERE;
    const WITHHELD: u8 = 26;
    /// The `_AS` tags are for declarations that are not fully replicated. The replication mode follows the tag.
    const QUEUE_DECLARE_AS: u8 = 27;
    const EXCHANGE_DECLARE_AS: u8 = 28;
    const SCRUB: u8 = 29;
    const TIME: u8 = 30;

    pub(crate) const IN_VHOST: u8 = 42;

    /// The `_DEDUPLICATING` tags are for declarations with deduplication. The replication mode follows the tag.
    const QUEUE_DECLARE_DEDUPLICATING: u8 = 70;
    const EXCHANGE_DECLARE_DEDUPLICATING: u8 = 71;
    const SEEN: u8 = 72;

    const MARKS: u8 = 80;
    const MARKS_BEGIN: u8 = 81;
    const CONSUMED: u8 = 82;
    const RETAIN: u8 = 83;
    const SESSION: u8 = 96;
    /// An exchange of a kind that cluster version 4 introduced.
    const EXCHANGE_DECLARE_EXTENDED: u8 = 110;
    const STREAM: u8 = 120;
    const BRANCH: u8 = 121;
    const DEADLINES: u8 = 130;
    const QUEUE_KEY: u8 = 131;
    const QUEUE_KEY_HERE: u8 = 132;
    const KEY_HORIZON: u8 = 133;
    pub(crate) const DISPLACED: u8 = 134;
    pub(crate) const SEAL_CLAIMANT: u8 = 135;
    pub(crate) const ANNOTATIONS: u8 = 136;
    const REFUSERS: u8 = 137;
    pub(crate) const DEFER: u8 = 138;
    pub(crate) const DEFER_HERE: u8 = 139;

    /// Whether [`Self::In`] may wrap a record with this tag.
    const fn can_be_wrapped(tag: u8) -> bool {
        matches!(
            tag,
            3 | 4
                | 5
                | 7
                | 8
                | Self::QUEUE_DECLARE_AS
                | Self::EXCHANGE_DECLARE_AS
                | Self::QUEUE_DECLARE_DEDUPLICATING
                | Self::EXCHANGE_DECLARE_DEDUPLICATING
                | Self::EXCHANGE_DECLARE_EXTENDED
        )
    }

    /// Unwraps a [`Self::In`]. Any other record is returned with the default virtual host.
    pub fn in_vhost(&self) -> (VhostId, &Self) {
        match self {
            Self::In { vhost, change } => (*vhost, change),
            record => (VhostId::DEFAULT, record),
        }
    }

    /// Wraps this record in a [`Self::In`], unless `vhost` is the default. It must be of a kind that can be wrapped.
    #[must_use]
    pub fn within(self, vhost: VhostId) -> Self {
        match vhost {
            VhostId::DEFAULT => self,
            vhost => Self::In { vhost, change: Box::new(self) },
        }
    }

    /// Whether [`Self::for_followers`] replaces a record with this tag.
    pub(crate) fn is_local(tag: u8) -> bool {
        (Self::FIRST_HERE..=Self::LAST_HERE).contains(&tag) || [Self::QUEUE_KEY_HERE, Self::DEFER_HERE].contains(&tag)
    }
    #[cfg(feature = "made-up-version")]
    pub(crate) const MADE_UP: u8 = 255;

    /// Appends the encoded metadata to `out`.
    pub fn encode_meta(&self, out: &mut BytesMut) {
        let w = &mut Writer(out);
        match self {
            Self::EpochStart { primary, in_sync } => _ = w.u8(Self::EPOCH_START).identity(primary).members(in_sync),
            Self::InSyncSet { members } => _ = w.u8(Self::IN_SYNC_SET).members(members),
            Self::ExchangeDeclare(spec) => {
                let tags = [3, Self::EXCHANGE_DECLARE_AS, Self::EXCHANGE_DECLARE_DEDUPLICATING];
                write_exchange(w, tags, Self::EXCHANGE_DECLARE_EXTENDED, spec);
            }
            Self::ExchangeDelete { name } => _ = w.u8(4).short(name.as_bytes()),
            Self::QueueDeclare(spec) => {
                write_queue(w, [5, Self::QUEUE_DECLARE_AS, Self::QUEUE_DECLARE_DEDUPLICATING], None, spec);
            }
            Self::QueueDelete { queue } => _ = w.u8(6).u64(queue.0.0),
            Self::Bind(binding) => write_binding(w.u8(7), binding),
            Self::Unbind(binding) => write_binding(w.u8(8), binding),
            Self::Publish { targets, message } => {
                w.u8(if message.parts.is_some() { Self::PUBLISH_IN_PARTS } else { Self::PUBLISH });
                w.queues(targets);
                write_message(w, message);
            }
            Self::Staged { targets, message } => {
                w.u8(if message.parts.is_some() { Self::STAGED_IN_PARTS } else { Self::STAGED });
                w.queues(targets);
                write_message(w, message);
            }
            Self::PublishHere { targets, here, message } => {
                w.u8(if message.parts.is_some() { Self::PUBLISH_HERE_IN_PARTS } else { Self::PUBLISH_HERE });
                w.queues(targets).queues(here);
                write_message(w, message);
            }
            Self::StagedHere { targets, here, message } => {
                w.u8(if message.parts.is_some() { Self::STAGED_HERE_IN_PARTS } else { Self::STAGED_HERE });
                w.queues(targets).queues(here);
                write_message(w, message);
            }
            Self::DequeueHere { queue, messages } => _ = w.u8(Self::DEQUEUE_HERE).u64(queue.0.0).indexes(messages),
            Self::RequeueHere { queue, messages } => _ = w.u8(Self::REQUEUE_HERE).u64(queue.0.0).indexes(messages),
            Self::PurgeHere { queue, up_to, except } => {
                w.u8(Self::PURGE_HERE).u64(queue.0.0).u64(up_to.0).indexes(except);
            }
            Self::Withheld => _ = w.u8(Self::WITHHELD),
            Self::Transaction { staged, settled } => write_settled(w.u8(Self::TRANSACTION).u32(*staged), settled),
            Self::TransactionWithRejections { staged, settled, rejections } => {
                write_settled(w.u8(Self::TRANSACTION_WITH_REJECTIONS).u32(*staged), settled);
                write_rejections(w, rejections);
            }
            Self::Part { .. } => _ = w.u8(Self::PART),
            Self::Discard { parts } => _ = w.u8(Self::DISCARD).indexes(parts),
            Self::Dequeue { queue, messages } => _ = w.u8(10).u64(queue.0.0).indexes(messages),
            Self::Requeue { queue, messages } => _ = w.u8(11).u64(queue.0.0).indexes(messages),
            Self::Purge { queue, up_to, except } => _ = w.u8(12).u64(queue.0.0).u64(up_to.0).indexes(except),
            Self::Scrub { digests } => write_digests(w.u8(Self::SCRUB), digests),
            Self::Time { wall_ms } => _ = w.u8(Self::TIME).u64(*wall_ms),
            Self::Seen { keys, alone } => write_seen(w.u8(Self::SEEN).bool(*alone), keys),
            Self::In { vhost, change } => change.encode_meta(w.u8(Self::IN_VHOST).vhost(*vhost).0),
            Self::Admin(change) => change.write(w),
            Self::Stream(record) => record.write(w.u8(Self::STREAM)),
            Self::Branch(record) => record.write(Self::BRANCH, w),
            Self::Deadlines { message_ms, key_ms } => _ = w.u8(Self::DEADLINES).varint(*message_ms).varint(*key_ms),
            Self::QueueKey { queue, key, expires_ms, is_replicated } => {
                w.u8(if *is_replicated { Self::QUEUE_KEY } else { Self::QUEUE_KEY_HERE });
                w.u64(queue.0.0).u128(u128::from_be_bytes(key.0)).varint(*expires_ms);
            }
            Self::KeyHorizon { wall_ms } => _ = w.u8(Self::KEY_HORIZON).u64(*wall_ms),
            Self::Displaced { messages } => {
                w.u8(Self::DISPLACED).list(messages, |w, (queue, index)| _ = w.u64(queue.0.0).u64(index.0));
            }
            Self::Refusers { queues } => _ = w.u8(Self::REFUSERS).list(queues, |w, queue| _ = w.u64(queue.0.0)),
            Self::SealClaimant { standby: None } => _ = w.u8(Self::SEAL_CLAIMANT).bool(false),
            Self::SealClaimant { standby: Some(store) } => _ = w.u8(Self::SEAL_CLAIMANT).bool(true).u128(store.0),
            Self::Annotations { queue, message, headers } => {
                w.u8(Self::ANNOTATIONS).u64(queue.0.0).u64(message.0).bytes(headers);
            }
            Self::Defer { queue, messages, is_staged, is_replicated } => {
                w.u8(if *is_replicated { Self::DEFER } else { Self::DEFER_HERE }).u64(queue.0.0).bool(*is_staged);
                w.list(messages, |w, it| _ = w.u64(it.message.0).varint(it.due_ms).u32(it.failures));
            }
            Self::Session(change) => change.write(w.u8(Self::SESSION)),
            Self::Marks { marks } => write_marks(w.u8(Self::MARKS), marks),
            Self::MarksBegin { unmarked_up_to } => _ = w.u8(Self::MARKS_BEGIN).u64(unmarked_up_to.0),
            Self::Consumed { queue } => _ = w.u8(Self::CONSUMED).u64(queue.0.0),
            Self::Retain { queue, messages } => write_retained(w.u8(Self::RETAIN).u64(queue.0.0), messages),
            #[cfg(feature = "made-up-version")]
            Self::MadeUp { epoch } => _ = w.u8(Self::MADE_UP).u64(epoch.0),
        }
    }

    /// The body of a message or part, which is shared instead of encoded. Empty for other records.
    pub fn body(&self) -> Body {
        match self {
            Self::Publish { message, .. }
            | Self::PublishHere { message, .. }
            | Self::Staged { message, .. }
            | Self::StagedHere { message, .. } => message.body.clone(),
            Self::Part { body } => body.clone(),
            _ => Body::default(),
        }
    }

    /// Decodes the metadata and body of a frame whose checksum has been verified.
    pub fn decode(meta: Bytes, body: Body) -> Result<Self, RecordError> {
        let mut r = Reader(meta);
        let record = match r.u8()? {
            Self::EPOCH_START => Self::EpochStart { primary: r.identity()?, in_sync: r.members()? },
            Self::IN_SYNC_SET => Self::InSyncSet { members: r.members()? },
            3 => Self::ExchangeDeclare(read_exchange(&mut r, Replicate::All, false)?),
            Self::EXCHANGE_DECLARE_AS => {
                let replicate = read_replicate(&mut r)?;
                Self::ExchangeDeclare(read_exchange(&mut r, replicate, false)?)
            }
            Self::EXCHANGE_DECLARE_DEDUPLICATING => {
                let replicate = read_any_replicate(&mut r)?;
                Self::ExchangeDeclare(read_exchange(&mut r, replicate, true)?)
            }
            Self::EXCHANGE_DECLARE_EXTENDED => Self::ExchangeDeclare(read_extended_exchange(&mut r)?),
            4 => Self::ExchangeDelete { name: r.short()? },
            5 => Self::QueueDeclare(read_queue(&mut r, Replicate::All, false)?),
            Self::QUEUE_DECLARE_AS => {
                let replicate = read_replicate(&mut r)?;
                Self::QueueDeclare(read_queue(&mut r, replicate, false)?)
            }
            Self::QUEUE_DECLARE_DEDUPLICATING => {
                let replicate = read_any_replicate(&mut r)?;
                Self::QueueDeclare(read_queue(&mut r, replicate, true)?)
            }
            6 => Self::QueueDelete { queue: r.queue()? },
            7 => Self::Bind(read_binding(&mut r)?),
            8 => Self::Unbind(read_binding(&mut r)?),
            Self::PUBLISH => Self::Publish { targets: r.queues()?, message: read_message(&mut r, false, body)? },
            Self::PUBLISH_IN_PARTS => {
                Self::Publish { targets: r.queues()?, message: read_message(&mut r, true, body)? }
            }
            tag @ (Self::STAGED | Self::STAGED_IN_PARTS) => Self::Staged {
                targets: r.queues()?,
                message: read_message(&mut r, tag == Self::STAGED_IN_PARTS, body)?,
            },
            tag @ (Self::PUBLISH_HERE | Self::PUBLISH_HERE_IN_PARTS) => {
                let (targets, here) = (r.queues()?, r.queues()?);
                let message = read_message(&mut r, tag == Self::PUBLISH_HERE_IN_PARTS, body)?;
                Self::PublishHere { targets, here, message }
            }
            tag @ (Self::STAGED_HERE | Self::STAGED_HERE_IN_PARTS) => {
                let (targets, here) = (r.queues()?, r.queues()?);
                let message = read_message(&mut r, tag == Self::STAGED_HERE_IN_PARTS, body)?;
                Self::StagedHere { targets, here, message }
            }
            Self::DEQUEUE_HERE => Self::DequeueHere { queue: r.queue()?, messages: r.indexes()? },
            Self::REQUEUE_HERE => Self::RequeueHere { queue: r.queue()?, messages: r.indexes()? },
            Self::PURGE_HERE => Self::PurgeHere { queue: r.queue()?, up_to: r.index()?, except: r.indexes()? },
            Self::WITHHELD => Self::Withheld,
            Self::TRANSACTION => Self::Transaction { staged: r.u32()?, settled: read_settled(&mut r)? },
            Self::TRANSACTION_WITH_REJECTIONS => Self::TransactionWithRejections {
                staged: r.u32()?,
                settled: read_settled(&mut r)?,
                rejections: read_rejections(&mut r)?,
            },
            Self::PART => Self::Part { body },
            Self::DISCARD => Self::Discard { parts: r.indexes()? },
            10 => Self::Dequeue { queue: r.queue()?, messages: r.indexes()? },
            11 => Self::Requeue { queue: r.queue()?, messages: r.indexes()? },
            12 => Self::Purge { queue: r.queue()?, up_to: r.index()?, except: r.indexes()? },
            Self::SCRUB => Self::Scrub { digests: read_digests(&mut r)? },
            Self::MARKS => Self::Marks { marks: read_marks(&mut r)? },
            Self::MARKS_BEGIN => Self::MarksBegin { unmarked_up_to: r.index()? },
            Self::CONSUMED => Self::Consumed { queue: r.queue()? },
            Self::RETAIN => Self::Retain { queue: r.queue()?, messages: read_retained(&mut r)? },
            Self::SESSION => Self::Session(SessionChange::read(&mut r)?),
            Self::STREAM => Self::Stream(StreamRecord::read(&mut r)?),
            Self::BRANCH => Self::Branch(Box::new(BranchRecord::read(&mut r)?)),
            Self::TIME => Self::Time { wall_ms: r.u64()? },
            Self::SEEN => {
                let alone = r.bool()?;
                Self::Seen { keys: read_seen(&mut r)?, alone }
            }
            Self::IN_VHOST => {
                let vhost = r.other_vhost(Self::can_be_wrapped)?;
                return Ok(Self::In { vhost, change: Box::new(Self::decode(r.0, body)?) });
            }
            Self::DEADLINES => Self::Deadlines { message_ms: r.varint()?, key_ms: r.varint()? },
            tag @ (Self::QUEUE_KEY | Self::QUEUE_KEY_HERE) => Self::QueueKey {
                queue: r.queue()?,
                key: MessageKey(r.u128()?.to_be_bytes()),
                expires_ms: r.varint()?,
                is_replicated: tag == Self::QUEUE_KEY,
            },
            Self::KEY_HORIZON => Self::KeyHorizon { wall_ms: r.u64()? },
            Self::DISPLACED => {
                let messages = (0..r.count(16)?).map(|_| Ok((r.queue()?, r.index()?)));
                Self::Displaced { messages: messages.collect::<Result<_, RecordError>>()? }
            }
            Self::SEAL_CLAIMANT => {
                Self::SealClaimant { standby: r.bool()?.then(|| r.u128().map(StoreId)).transpose()? }
            }
            Self::ANNOTATIONS => Self::Annotations { queue: r.queue()?, message: r.index()?, headers: r.bytes()? },
            Self::REFUSERS => Self::Refusers { queues: (0..r.count(8)?).map(|_| r.queue()).collect::<Result<_, _>>()? },
            tag @ (Self::DEFER | Self::DEFER_HERE) => {
                let (queue, is_staged) = (r.queue()?, r.bool()?);
                let messages = (0..r.count(13)?)
                    .map(|_| Ok(Deferral { message: r.index()?, due_ms: r.varint()?, failures: r.u32()? }));
                let messages: Vec<Deferral> = messages.collect::<Result<_, RecordError>>()?;
                Self::Defer { queue, messages, is_staged, is_replicated: tag == Self::DEFER }
            }
            tag if Admin::is_tag(tag) => Self::Admin(Admin::read(tag, &mut r)?),
            #[cfg(feature = "made-up-version")]
            Self::MADE_UP => Self::MadeUp { epoch: crate::Epoch(r.u64()?) },
            tag => return Err(RecordError::UnknownTag { tag }),
        };
        r.finish()?;
        Ok(record)
    }
}
