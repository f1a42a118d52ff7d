//! The pieces of a snapshot, and their encoding. Their tags are separate from those of records, and never change their
//! meaning either. As in a record, a message body travels beside the metadata and is not copied.

use bytes::{Bytes, BytesMut};

use crate::admin::{Admin, read_vhost, write_vhost};
use crate::branch::BranchRecord;
use crate::fields::{
    read_any_replicate, read_binding, read_exchange, read_extended_exchange, read_held, read_message, read_parts,
    read_queue, read_replicate, write_binding, write_exchange, write_held, write_message, write_parts, write_queue,
};
use crate::keys::{MessageKey, read_keys, write_keys};
use crate::marks::{DeliveryMark, read_marks, write_marks};
use crate::record::Record;
use crate::record::{Message, PartRef, RecordError};
use crate::rejections::{Rejection, read_rejections, write_rejections};
use crate::retained::{DeathReason, read_retained, write_retained};
use crate::session::SessionImage;
use crate::stream::StreamRecord;
use crate::topology::{Binding, ExchangeSpec, QueueSpec, Replicate};
use crate::wire::{Reader, Writer};
use crate::{Body, Index, Member, Position, QueueId, ShortStr, StoreId, VhostId, VhostSpec};

/// A piece of a snapshot: the state at one log position, from which a replica starts without the earlier records. The
/// order is [`Self::Start`], the topology, [`Self::TopologyEnd`], each queue's messages (its backlog), [`Self::End`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BasePiece {
    /// Begins a snapshot at the position `sync_point`. `epochs` lists where each known epoch began, oldest first.
    Start { sync_point: Position, epochs: Vec<Position>, in_sync: Vec<Member> },
    /// An exchange.
    Exchange(ExchangeSpec),
    /// A queue, without its messages.
    Queue { id: QueueId, spec: QueueSpec },
    /// A binding.
    Binding(Binding),
    /// The last [`Record::Time`](crate::Record::Time) at the snapshot position. Before [`Self::TopologyEnd`].
    Time { wall_ms: u64 },
    /// Deduplication keys. Before [`Self::TopologyEnd`]: cached keys that outlive their messages, oldest first. After
    /// it: the keys of the messages in the queue's next [`Self::Held`].
    Keys { of: KeyedBy, keys: Vec<HeldKey> },
    /// Delivery marks at the snapshot position. After their queues and before [`Self::TopologyEnd`].
    Marks { marks: Vec<DeliveryMark> },
    /// Messages that are pending dead-letter at the snapshot position. After their queues and before
    /// [`Self::TopologyEnd`].
    Rejections { rejections: Vec<Rejection> },
    /// A client session. After the queues and before [`Self::TopologyEnd`].
    Session(Box<SessionImage>),
    /// The tracked queues: see [`SessionChange::Track`](crate::SessionChange::Track). Placed like [`Self::Session`].
    Tracked { queues: Vec<(QueueId, Index)> },
    /// The last [`Record::MarksBegin`](crate::Record::MarksBegin). Before [`Self::TopologyEnd`].
    MarksBegin { unmarked_up_to: Index },
    /// See [`Record::Consumed`](crate::Record::Consumed). After the queue and before [`Self::TopologyEnd`].
    Consumed { queue: QueueId },
    /// See [`Record::Retain`](crate::Record::Retain). After the queue and before [`Self::TopologyEnd`].
    Retained { queue: QueueId, messages: Vec<(Index, DeathReason)> },
    /// The size of each message's properties, in bytes, for a queue whose limit counts bodies only. After the
    /// [`Self::Held`] with these messages.
    PropertySizes { queue: QueueId, sizes: Vec<(Index, u32)> },
    /// Messages of a replicated queue that only this store has. In checkpoints, after the [`Self::Held`] with them.
    Unreplicated { queue: QueueId, messages: Vec<Index> },
    /// Ends the topology. Live records and backlog pieces may follow in any order.
    TopologyEnd,
    /// A virtual host other than the default one.
    Vhost { id: VhostId, spec: VhostSpec },
    /// Wraps an exchange, a queue, a binding or keys of a virtual host that an earlier [`Self::Vhost`] has introduced.
    In { vhost: VhostId, piece: Box<BasePiece> },
    /// An administrative object, such as a user, a permission or a limit, as the change that creates it.
    Admin(Admin),
    /// The store of the primary at the snapshot position, which owns the unreplicated messages. In checkpoints only.
    Writer { store: StoreId },
    /// One message of a queue's backlog. Each queue's messages come newest first.
    Message {
        queue: QueueId,
        index: Index,
        delivery_count: u32,
        /// See [`HeldMessage::expires_ms`].
        expires_ms: u64,
        message: Message,
    },
    /// Ends the backlog of a queue.
    QueueDone { queue: QueueId },
    /// References to backlog messages whose content is in the same store's segments, or earlier in the same backup
    /// file. Each queue's messages come newest first, across all its pieces.
    Held { queue: QueueId, messages: Vec<HeldMessage> },
    /// A part of a large message's body, sent before the message. It is stored under its original index and does not
    /// change the state. Never in checkpoints.
    Part { index: Index, body: Body },
    /// The parts of a backlog message, before its [`Self::Held`]. With `message` 0 and before [`Self::TopologyEnd`]:
    /// the parts that were unclaimed at the snapshot position.
    Parts { message: Index, parts: Vec<PartRef> },
    /// Ends the snapshot. The backlog shows the effects of records up to `floor`, so the log must not end before it.
    End { floor: Index },
    /// A stream's state at the snapshot position. After its queue and before [`Self::TopologyEnd`].
    Stream(StreamRecord),
    /// Part of a prepared branch. After the unclaimed parts and before [`Self::TopologyEnd`].
    Branch(Box<BranchRecord>),
    /// One of the records that are also snapshot pieces, with the same tag. Before [`Self::TopologyEnd`].
    Record(Record),
}

/// The owner of a set of deduplication keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyedBy {
    Queue(QueueId),
    Exchange(ShortStr),
}

/// A deduplication key in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldKey {
    /// For a queue, the message's index. For an exchange, an increasing sequence number.
    pub place: u64,
    pub key: MessageKey,
    /// See [`SeenKey::expires_ms`](crate::SeenKey::expires_ms).
    pub expires_ms: u64,
}

/// A queue's entry for a message, without the message's content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldMessage {
    pub index: Index,
    /// How often it was delivered and requeued.
    pub delivery_count: u32,
    /// The size of its body and properties.
    pub bytes: u32,
    /// Its priority, or 0 in a queue without priorities.
    pub priority: u8,
    /// When it expires in this queue, in milliseconds since 1970. 0 means never.
    pub expires_ms: u64,
}

impl HeldMessage {
    /// Whether the shorter encoding, without priority and expiry time, suffices.
    fn is_plain(&self) -> bool {
        self.priority == 0 && self.expires_ms == 0
    }
}

impl BasePiece {
    pub(crate) const START: u8 = 1;
    pub(crate) const MESSAGE: u8 = 6;
    pub(crate) const PART: u8 = 10;
    pub(crate) const MESSAGE_IN_PARTS: u8 = 12;
    const TIME: u8 = 16;
    const HELD_WITH_MORE: u8 = 17;
    pub(crate) const EXPIRING_MESSAGE: u8 = 18;
    pub(crate) const EXPIRING_MESSAGE_IN_PARTS: u8 = 19;
    const VHOST: u8 = 20;
    pub(crate) const IN_VHOST: u8 = 21;
    const ADMIN: u8 = 22;
    const DEDUPLICATING_EXCHANGE: u8 = 23;
    const DEDUPLICATING_QUEUE: u8 = 24;
    const KEYS: u8 = 25;
    const REJECTIONS: u8 = 40;
    const SESSION: u8 = 41;
    const TRACKED: u8 = 42;
    const MARKS: u8 = 30;
    const MARKS_BEGIN: u8 = 31;
    const CONSUMED: u8 = 32;
    const RETAINED: u8 = 33;
    const PROPERTY_SIZES: u8 = 34;
    const UNREPLICATED: u8 = 35;
    const EXTENDED_EXCHANGE: u8 = 50;
    const STREAM: u8 = 60;
    const BRANCH: u8 = 61;

    /// Whether [`Self::In`] may wrap a piece with this tag.
    const fn can_be_wrapped(tag: u8) -> bool {
        matches!(tag, 2 | 3 | 4 | 13 | 14 | Self::DEDUPLICATING_EXCHANGE | Self::DEDUPLICATING_QUEUE | Self::KEYS)
            || tag == Self::EXTENDED_EXCHANGE
    }

    /// Unwraps a [`Self::In`]. Any other piece is returned with the default virtual host.
    pub fn in_vhost(self) -> (VhostId, Self) {
        match self {
            Self::In { vhost, piece } => (vhost, *piece),
            piece => (VhostId::DEFAULT, piece),
        }
    }

    /// Wraps this piece in a [`Self::In`], unless `vhost` is the default. It must be of a kind that can be wrapped.
    #[must_use]
    pub fn within(self, vhost: VhostId) -> Self {
        match vhost {
            VhostId::DEFAULT => self,
            vhost => Self::In { vhost, piece: Box::new(self) },
        }
    }

    /// Appends the encoded metadata to `out`.
    pub fn encode_meta(&self, out: &mut BytesMut) {
        let w = &mut Writer(out);
        match self {
            Self::Start { sync_point, epochs, in_sync } => {
                w.u8(Self::START)
                    .position(*sync_point)
                    .list(epochs, |w, start| _ = w.position(*start))
                    .members(in_sync);
            }
            Self::Exchange(spec) => {
                write_exchange(w, [2, 13, Self::DEDUPLICATING_EXCHANGE], Self::EXTENDED_EXCHANGE, spec)
            }
            Self::Queue { id, spec } => write_queue(w, [3, 14, Self::DEDUPLICATING_QUEUE], Some(*id), spec),
            Self::Vhost { id, spec } => write_vhost(w.u8(Self::VHOST).vhost(*id), spec),
            Self::In { vhost, piece } => piece.encode_meta(w.u8(Self::IN_VHOST).vhost(*vhost).0),
            Self::Admin(change) => change.write(w.u8(Self::ADMIN)),
            Self::Writer { store } => _ = w.u8(15).u128(store.0),
            Self::Binding(binding) => write_binding(w.u8(4), binding),
            Self::Rejections { rejections } => write_rejections(w.u8(Self::REJECTIONS), rejections),
            Self::Session(image) => image.write(w.u8(Self::SESSION)),
            Self::Tracked { queues } => {
                w.u8(Self::TRACKED).list(queues, |w, (queue, above)| _ = w.u64(queue.0.0).u64(above.0));
            }
            Self::TopologyEnd => _ = w.u8(5),
            Self::Stream(record) => record.write(w.u8(Self::STREAM)),
            Self::Branch(record) => record.write(Self::BRANCH, w),
            Self::Record(record) => record.encode_meta(w.0),
            Self::Marks { marks } => write_marks(w.u8(Self::MARKS), marks),
            Self::MarksBegin { unmarked_up_to } => _ = w.u8(Self::MARKS_BEGIN).u64(unmarked_up_to.0),
            Self::Consumed { queue } => _ = w.u8(Self::CONSUMED).u64(queue.0.0),
            Self::Retained { queue, messages } => write_retained(w.u8(Self::RETAINED).u64(queue.0.0), messages),
            Self::PropertySizes { queue, sizes } => {
                w.u8(Self::PROPERTY_SIZES)
                    .u64(queue.0.0)
                    .list(sizes, |w, (index, bytes)| _ = w.u64(index.0).u32(*bytes));
            }
            Self::Unreplicated { queue, messages } => _ = w.u8(Self::UNREPLICATED).u64(queue.0.0).indexes(messages),
            Self::Keys { of, keys } => write_keys(w.u8(Self::KEYS), of, keys),
            Self::Message { queue, index, delivery_count, expires_ms, message } => {
                w.u8(match (*expires_ms > 0, message.parts.is_some()) {
                    (false, false) => Self::MESSAGE,
                    (false, true) => Self::MESSAGE_IN_PARTS,
                    (true, false) => Self::EXPIRING_MESSAGE,
                    (true, true) => Self::EXPIRING_MESSAGE_IN_PARTS,
                });
                w.u64(queue.0.0).u64(index.0).u32(*delivery_count);
                if *expires_ms > 0 {
                    w.u64(*expires_ms);
                }
                write_message(w, message);
            }
            Self::Time { wall_ms } => _ = w.u8(Self::TIME).u64(*wall_ms),
            Self::QueueDone { queue } => _ = w.u8(7).u64(queue.0.0),
            Self::End { floor } => _ = w.u8(8).u64(floor.0),
            Self::Held { queue, messages } => {
                let plain = messages.iter().all(HeldMessage::is_plain);
                write_held(w.u8(if plain { 9 } else { Self::HELD_WITH_MORE }).u64(queue.0.0), messages, plain);
            }
            Self::Part { index, .. } => _ = w.u8(Self::PART).u64(index.0),
            Self::Parts { message, parts } => write_parts(w.u8(11).u64(message.0), parts),
        }
    }

    /// The body of a message or part, which is shared instead of encoded. Empty for other pieces.
    pub fn body(&self) -> Body {
        match self {
            Self::Message { message, .. } => message.body.clone(),
            Self::Part { body, .. } => body.clone(),
            _ => Body::default(),
        }
    }

    /// Decodes the metadata and body of a frame whose checksum has been verified.
    pub fn decode(meta: Bytes, body: Body) -> Result<Self, RecordError> {
        let mut r = Reader(meta.clone());
        let piece = match r.u8()? {
            Self::START => {
                let sync_point = r.position()?;
                let epochs = (0..r.count(16)?).map(|_| r.position()).collect::<Result<_, _>>()?;
                Self::Start { sync_point, epochs, in_sync: r.members()? }
            }
            2 => Self::Exchange(read_exchange(&mut r, Replicate::All, false)?),
            13 => {
                let replicate = read_replicate(&mut r)?;
                Self::Exchange(read_exchange(&mut r, replicate, false)?)
            }
            Self::DEDUPLICATING_EXCHANGE => {
                let replicate = read_any_replicate(&mut r)?;
                Self::Exchange(read_exchange(&mut r, replicate, true)?)
            }
            Self::EXTENDED_EXCHANGE => Self::Exchange(read_extended_exchange(&mut r)?),
            3 => Self::Queue { id: r.queue()?, spec: read_queue(&mut r, Replicate::All, false)? },
            14 => {
                let replicate = read_replicate(&mut r)?;
                Self::Queue { id: r.queue()?, spec: read_queue(&mut r, replicate, false)? }
            }
            Self::DEDUPLICATING_QUEUE => {
                let replicate = read_any_replicate(&mut r)?;
                Self::Queue { id: r.queue()?, spec: read_queue(&mut r, replicate, true)? }
            }
            Self::KEYS => {
                let (of, keys) = read_keys(&mut r)?;
                Self::Keys { of, keys }
            }
            Self::VHOST => Self::Vhost { id: r.vhost()?, spec: read_vhost(&mut r)? },
            Self::IN_VHOST => {
                let vhost = r.other_vhost(Self::can_be_wrapped)?;
                return Ok(Self::In { vhost, piece: Box::new(Self::decode(r.0, body)?) });
            }
            Self::ADMIN => {
                let tag = r.u8()?;
                Self::Admin(Admin::read(tag, &mut r)?)
            }
            15 => Self::Writer { store: StoreId(r.u128()?) },
            4 => Self::Binding(read_binding(&mut r)?),
            Self::REJECTIONS => Self::Rejections { rejections: read_rejections(&mut r)? },
            Self::SESSION => Self::Session(Box::new(SessionImage::read(&mut r)?)),
            Self::TRACKED => {
                let queues = (0..r.count(16)?).map(|_| Ok((r.queue()?, r.index()?)));
                Self::Tracked { queues: queues.collect::<Result<_, RecordError>>()? }
            }
            5 => Self::TopologyEnd,
            Self::STREAM => Self::Stream(StreamRecord::read(&mut r)?),
            Record::DISPLACED | Record::SEAL_CLAIMANT | Record::ANNOTATIONS | Record::DEFER | Record::DEFER_HERE => {
                return Record::decode(meta, body).map(Self::Record);
            }
            Self::BRANCH => Self::Branch(Box::new(BranchRecord::read(&mut r)?)),
            Self::MARKS => Self::Marks { marks: read_marks(&mut r)? },
            Self::MARKS_BEGIN => Self::MarksBegin { unmarked_up_to: r.index()? },
            Self::CONSUMED => Self::Consumed { queue: r.queue()? },
            Self::RETAINED => Self::Retained { queue: r.queue()?, messages: read_retained(&mut r)? },
            Self::PROPERTY_SIZES => Self::PropertySizes {
                queue: r.queue()?,
                sizes: (0..r.count(12)?).map(|_| Ok((r.index()?, r.u32()?))).collect::<Result<_, RecordError>>()?,
            },
            Self::UNREPLICATED => Self::Unreplicated { queue: r.queue()?, messages: r.indexes()? },
            tag @ (Self::MESSAGE
            | Self::MESSAGE_IN_PARTS
            | Self::EXPIRING_MESSAGE
            | Self::EXPIRING_MESSAGE_IN_PARTS) => Self::Message {
                queue: r.queue()?,
                index: r.index()?,
                delivery_count: r.u32()?,
                expires_ms: match tag {
                    Self::EXPIRING_MESSAGE | Self::EXPIRING_MESSAGE_IN_PARTS => r.u64()?,
                    _ => 0,
                },
                message: {
                    let in_parts = matches!(tag, Self::MESSAGE_IN_PARTS | Self::EXPIRING_MESSAGE_IN_PARTS);
                    read_message(&mut r, in_parts, body)?
                },
            },
            Self::TIME => Self::Time { wall_ms: r.u64()? },
            7 => Self::QueueDone { queue: r.queue()? },
            8 => Self::End { floor: r.index()? },
            9 => Self::Held { queue: r.queue()?, messages: read_held(&mut r, true)? },
            Self::HELD_WITH_MORE => Self::Held { queue: r.queue()?, messages: read_held(&mut r, false)? },
            Self::PART => Self::Part { index: r.index()?, body },
            11 => Self::Parts { message: r.index()?, parts: read_parts(&mut r)? },
            tag => return Err(RecordError::UnknownTag { tag }),
        };
        r.finish()?;
        Ok(piece)
    }
}
