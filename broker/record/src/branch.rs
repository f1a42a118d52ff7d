//! The records of distributed transactions. A *branch* is this broker's part of one.

use bytes::Bytes;

use crate::fields::{read_message, write_message};
use crate::wire::{Reader, Writer};
use crate::{Index, Message, QueueId, RecordError, ShortStr, VhostId};

/// The longest global ID or qualifier that XA allows.
const MAX_ID_BYTES: usize = 64;

/// A transaction manager's name for a branch. Its text is `FORMAT:GLOBAL:QUALIFIER`, with the last two in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid {
    format: i32,
    global: Box<[u8]>,
    qualifier: Box<[u8]>,
}

/// A change to the table of branches, as a record or a snapshot piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BranchRecord {
    /// Belongs to the next [`Self::Add`]. The start of an epoch drops it.
    Message {
        targets: Vec<QueueId>,
        message: Message,
    },
    Add(BranchSpec),
    /// Takes effect with the next [`Transaction`](crate::Record::Transaction), which has the branch's effects. Removes the
    /// branch, or empties it and keeps a heuristic decision. The start of an epoch drops it.
    Decide {
        vhost: VhostId,
        xid: Xid,
        heuristic: Option<Decision>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchSpec {
    pub vhost: VhostId,
    pub xid: Xid,
    pub user: ShortStr,
    /// In Unix milliseconds.
    pub prepared_ms: u64,
    /// The decision, if it was made manually and not by the transaction manager.
    pub heuristic: Option<Decision>,
    pub settlements: Vec<(QueueId, Index, SettlementKind)>,
}

/// Exhaustive, because a transaction has no third outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Commit = 1,
    Rollback = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettlementKind {
    Acknowledge = 1,
    Reject = 2,
    Requeue = 3,
}

impl Xid {
    /// `None` unless the global ID has 1 to 64 bytes, the qualifier has at most 64, and the format is not -1.
    pub fn new(format: i32, global: &[u8], qualifier: &[u8]) -> Option<Self> {
        let is_valid = format != -1 && (1..=MAX_ID_BYTES).contains(&global.len()) && qualifier.len() <= MAX_ID_BYTES;
        is_valid.then(|| Self { format, global: global.into(), qualifier: qualifier.into() })
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (format, ids) = text.split_once(':')?;
        let (global, qualifier) = ids.split_once(':')?;
        Self::new(format.parse().ok()?, &from_hex(global)?, &from_hex(qualifier)?)
    }

    pub fn format(&self) -> i32 {
        self.format
    }

    pub fn global(&self) -> &[u8] {
        &self.global
    }

    pub fn qualifier(&self) -> &[u8] {
        &self.qualifier
    }
}

impl std::fmt::Display for Xid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.format)?;
        for id in [&self.global, &self.qualifier] {
            f.write_str(":")?;
            id.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        }
        Ok(())
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    text.as_bytes().chunks(2).map(|pair| u8::try_from(digit(&pair[0])? << 4 | digit(pair.get(1)?)?).ok()).collect()
}

impl BranchSpec {
    pub fn new(vhost: VhostId, xid: Xid, user: ShortStr, prepared_ms: u64) -> Self {
        Self { vhost, xid, user, prepared_ms, heuristic: None, settlements: Vec::new() }
    }
}

impl BranchRecord {
    /// Whether it takes effect only with a later record.
    pub fn is_staged(&self) -> bool {
        matches!(self, Self::Message { .. } | Self::Decide { .. })
    }

    pub(crate) fn write(&self, tag: u8, w: &mut Writer<'_>) {
        match self {
            Self::Message { targets, message } => {
                w.u8(tag).u8(1).queues(targets).bool(message.parts.is_some()).bytes(&message.body.to_contiguous());
                write_message(w, message);
            }
            Self::Add(spec) => {
                write_head(w.u8(tag).u8(2), spec.vhost, &spec.xid, spec.heuristic);
                w.short(spec.user.as_bytes()).u64(spec.prepared_ms);
                w.list(&spec.settlements, |w, (queue, index, kind)| _ = w.u64(queue.0.0).u64(index.0).u8(*kind as u8));
            }
            Self::Decide { vhost, xid, heuristic } => write_head(w.u8(tag).u8(3), *vhost, xid, *heuristic),
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Self, RecordError> {
        match r.u8()? {
            1 => {
                let (targets, in_parts, body): (_, _, Bytes) = (r.queues()?, r.bool()?, r.bytes()?);
                Ok(Self::Message { targets, message: read_message(r, in_parts, body.into())? })
            }
            2 => {
                let ((vhost, xid, heuristic), user, prepared_ms) = (read_head(r)?, r.short()?.detached(), r.u64()?);
                let settlements = (0..r.count(17)?).map(|_| read_settlement(r)).collect::<Result<_, _>>()?;
                Ok(Self::Add(BranchSpec { vhost, xid, user, prepared_ms, heuristic, settlements }))
            }
            3 => read_head(r).map(|(vhost, xid, heuristic)| Self::Decide { vhost, xid, heuristic }),
            other => Err(RecordError::Malformed { what: "kind of branch record", value: other.into() }),
        }
    }
}

fn write_head(w: &mut Writer<'_>, vhost: VhostId, xid: &Xid, heuristic: Option<Decision>) {
    w.u64(vhost.0.0).u32(xid.format.cast_unsigned()).short(&xid.global).short(&xid.qualifier);
    w.u8(heuristic.map_or(0, |decision| decision as u8));
}

fn read_head(r: &mut Reader) -> Result<(VhostId, Xid, Option<Decision>), RecordError> {
    let (vhost, format) = (VhostId(r.index()?), r.u32()?);
    let xid = Xid::new(format.cast_signed(), r.short()?.as_bytes(), r.short()?.as_bytes());
    let heuristic = match r.u8()? {
        0 => None,
        1 => Some(Decision::Commit),
        2 => Some(Decision::Rollback),
        other => return Err(RecordError::Malformed { what: "heuristic decision", value: other.into() }),
    };
    Ok((vhost, xid.ok_or(RecordError::Malformed { what: "XID with the format", value: format.into() })?, heuristic))
}

fn read_settlement(r: &mut Reader) -> Result<(QueueId, Index, SettlementKind), RecordError> {
    let (queue, index) = (r.queue()?, r.index()?);
    let kind = match r.u8()? {
        1 => SettlementKind::Acknowledge,
        2 => SettlementKind::Reject,
        3 => SettlementKind::Requeue,
        other => return Err(RecordError::Malformed { what: "kind of settlement", value: other.into() }),
    };
    Ok((queue, index, kind))
}
