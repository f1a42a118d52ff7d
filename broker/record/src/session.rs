//! Changes to the table of client sessions, and their encoding. The core decides when they are written.

use bytes::{Bytes, BytesMut};

use crate::record::RecordError;
use crate::wire::{Reader, Writer};
use crate::{Index, QueueId, ShortStr};

/// The index of the record that opened a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub Index);

/// A SHA-256 hash over a session's secret, user and virtual host. A resume must present all three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionKey(pub [u8; 32]);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionChange {
    /// Opens a session, whose ID is this record's index.
    Open { key: SessionKey, timeout_ms: u32, generation: u64 },
    /// The session has a new connection. Attempts with this or a lower generation are refused from here on.
    Attach { session: SessionId, generation: u64 },
    /// The session takes messages from the queue, so a new primary holds the queue for it.
    Use { session: SessionId, queue: QueueId },
    /// Records the progress of a session's commands.
    Stamp(Stamp),
    /// Ends the session, and the tracking of its queues.
    End { session: SessionId },
    /// Only sessions have received the queue's messages above this index. `None` withdraws that statement.
    Track { queue: QueueId, above: Option<Index> },
    /// Changes nothing. Its commit proves that its writer was still the primary.
    Barrier,
}

/// Records how far a session's commands have taken effect. It precedes their records and takes effect together with
/// them, so a log that ends in between has neither.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub session: SessionId,
    /// The sequence number of the first command.
    pub sequence: u64,
    /// The number of consecutive commands that follow, with one record each. Time records, deduplication keys and
    /// staged messages do not count. With 0, the stamp takes effect by itself.
    pub commands: u32,
    /// The client has received this many of the session's outcomes, which are no longer kept.
    pub received: u64,
    pub outcomes: Vec<Outcome>,
}

/// A result that the client must learn, and that repeating the command would not reproduce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub sequence: u64,
    pub channel: u16,
    pub kind: OutcomeKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutcomeKind {
    /// A synchronous command took effect. `count` is the number of messages that it purged or deleted.
    Applied { count: u32 },
    /// `queue.declare` created this queue.
    Declared { name: ShortStr },
    /// A mandatory message reached no queue. For `tx.commit`, `position` says which of its publishes, from 0.
    Returned { position: u32 },
    /// A full queue refused the message.
    Refused,
    /// The channel failed after command `sequence`. Its later commands were ignored.
    Failed { code: u16, class: u16, method: u16, text: ShortStr },
}

/// One session in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionImage {
    pub id: SessionId,
    pub key: SessionKey,
    pub timeout_ms: u32,
    pub generation: u64,
    /// The index of the record that began this generation.
    pub attached_at: Index,
    /// The last command that was stamped.
    pub sequence: u64,
    pub queues: Vec<QueueId>,
    /// The number of outcomes before `outcomes`.
    pub received: u64,
    pub outcomes: Vec<Outcome>,
}

/// The smallest encoded [`Outcome`].
const OUTCOME_BYTES: usize = 13;

impl SessionChange {
    pub(crate) fn write(&self, w: &mut Writer<'_>) {
        match self {
            Self::Open { key, timeout_ms, generation } => _ = w.u8(1).bytes(&key.0).u32(*timeout_ms).u64(*generation),
            Self::Attach { session, generation } => _ = w.u8(2).u64(session.0.0).u64(*generation),
            Self::Use { session, queue } => _ = w.u8(3).u64(session.0.0).u64(queue.0.0),
            Self::Stamp(Stamp { session, sequence, commands, received, outcomes }) => {
                w.u8(4).u64(session.0.0).u64(*sequence).u32(*commands).u64(*received);
                w.list(outcomes, |w, outcome| outcome.write(w));
            }
            Self::End { session } => _ = w.u8(5).u64(session.0.0),
            Self::Track { queue, above: Some(above) } => _ = w.u8(6).u64(queue.0.0).u64(above.0),
            Self::Track { queue, above: None } => _ = w.u8(7).u64(queue.0.0),
            Self::Barrier => _ = w.u8(8),
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Self, RecordError> {
        Ok(match r.u8()? {
            1 => Self::Open { key: read_key(r)?, timeout_ms: r.u32()?, generation: r.u64()? },
            2 => Self::Attach { session: SessionId(r.index()?), generation: r.u64()? },
            3 => Self::Use { session: SessionId(r.index()?), queue: r.queue()? },
            4 => Self::Stamp(Stamp {
                session: SessionId(r.index()?),
                sequence: r.u64()?,
                commands: r.u32()?,
                received: r.u64()?,
                outcomes: read_outcomes(r)?,
            }),
            5 => Self::End { session: SessionId(r.index()?) },
            6 => Self::Track { queue: r.queue()?, above: Some(r.index()?) },
            7 => Self::Track { queue: r.queue()?, above: None },
            8 => Self::Barrier,
            other => return Err(RecordError::Malformed { what: "the kind of session change", value: other.into() }),
        })
    }
}

impl Outcome {
    /// The encoding in the log, which is also sent to the client.
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        self.write(&mut Writer(&mut bytes));
        bytes.freeze()
    }

    /// # Errors
    /// If the bytes are not exactly one outcome.
    pub fn decode(bytes: Bytes) -> Result<Self, RecordError> {
        let mut r = Reader(bytes);
        let outcome = Self::read(&mut r)?;
        r.finish().map(|()| outcome)
    }

    fn write(&self, w: &mut Writer<'_>) {
        w.u64(self.sequence).u32(self.channel.into());
        match &self.kind {
            OutcomeKind::Applied { count } => w.u8(1).u32(*count),
            OutcomeKind::Declared { name } => w.u8(2).short(name.as_bytes()),
            OutcomeKind::Returned { position } => w.u8(3).u32(*position),
            OutcomeKind::Refused => w.u8(4),
            OutcomeKind::Failed { code, class, method, text } => {
                w.u8(5).u32((*code).into()).u32((*class).into()).u32((*method).into()).short(text.as_bytes())
            }
        };
    }

    fn read(r: &mut Reader) -> Result<Self, RecordError> {
        let (sequence, channel) = (r.u64()?, read_u16(r)?);
        let kind = match r.u8()? {
            1 => OutcomeKind::Applied { count: r.u32()? },
            2 => OutcomeKind::Declared { name: r.short()?.detached() },
            3 => OutcomeKind::Returned { position: r.u32()? },
            4 => OutcomeKind::Refused,
            5 => OutcomeKind::Failed {
                code: read_u16(r)?,
                class: read_u16(r)?,
                method: read_u16(r)?,
                text: r.short()?.detached(),
            },
            other => return Err(RecordError::Malformed { what: "the kind of outcome", value: other.into() }),
        };
        Ok(Self { sequence, channel, kind })
    }
}

impl SessionImage {
    pub(crate) fn write(&self, w: &mut Writer<'_>) {
        w.u64(self.id.0.0).bytes(&self.key.0).u32(self.timeout_ms).u64(self.generation).u64(self.attached_at.0);
        w.u64(self.sequence).queues(&self.queues).u64(self.received);
        w.list(&self.outcomes, |w, outcome| outcome.write(w));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Self, RecordError> {
        Ok(Self {
            id: SessionId(r.index()?),
            key: read_key(r)?,
            timeout_ms: r.u32()?,
            generation: r.u64()?,
            attached_at: r.index()?,
            sequence: r.u64()?,
            queues: r.queues()?,
            received: r.u64()?,
            outcomes: read_outcomes(r)?,
        })
    }
}

fn read_outcomes(r: &mut Reader) -> Result<Vec<Outcome>, RecordError> {
    (0..r.count(OUTCOME_BYTES)?).map(|_| Outcome::read(r)).collect()
}

fn read_key(r: &mut Reader) -> Result<SessionKey, RecordError> {
    let bytes = r.bytes()?;
    let malformed = |_| RecordError::Malformed { what: "the length of a session key", value: bytes.len() as u64 };
    bytes[..].try_into().map(SessionKey).map_err(malformed)
}

fn read_u16(r: &mut Reader) -> Result<u16, RecordError> {
    let value = r.u32()?;
    u16::try_from(value).map_err(|_| RecordError::Malformed { what: "a 16-bit field", value: value.into() })
}
