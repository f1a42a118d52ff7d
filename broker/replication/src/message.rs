//! The messages between a primary and its backups, as domain values. The broker converts them to and from gRPC.

use std::time::Duration;

use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{BacklogCursor, Epoch, Frame, Identity, Index, LogId, Position, QueueId};

use crate::history::History;

/// A backup's first message on a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hello {
    pub follower: Identity,
    /// The highest epoch that the backup knows (rule 2).
    pub epoch: Epoch,
    pub history: History,
    /// The first index that its log holds as a record. A snapshot or checkpoint covers the earlier ones.
    pub first: Index,
    /// The log cannot be truncated below this index, because the state or a snapshot reflects the records up to it.
    pub floor: Index,
    /// False if its log is damaged or is an incomplete snapshot.
    pub clean: bool,
    /// The cluster versions that its build supports.
    pub knows: VersionRange,
    /// An incomplete snapshot that it can resume. `history` and `first` then describe the new log.
    pub half_base: Option<HalfBase>,
    /// It ended its last connection because its volume had no room. This is only reported.
    pub lacks_room: bool,
}

/// Identifies an incomplete snapshot. The two numbers suffice, because an epoch has only one primary process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HalfBase {
    pub epoch: Epoch,
    pub sync_id: SyncId,
}

/// A backup's progress: the last record on its disk, and the last one that it has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Acknowledge {
    pub epoch: Epoch,
    pub durable: Index,
    pub received: Index,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PrimaryMessage {
    Welcome(Welcome),
    Records(Records),
    Refusal(Refusal),
    Base(Base),
    /// The cluster version was raised. Records of the new version may follow.
    Version(ClusterVersion),
    Waiting(Waiting),
    /// The ID of the primary's log. It precedes a welcome, and the refusal of a follower that holds another log.
    LogId(LogId),
    /// Only for an observer with a complete log, in every heartbeat interval in which all of the lag is known.
    Lag(Lag),
}

/// The confirmable records that an observer has not made durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lag {
    pub records: u64,
    /// Their size. It omits records that were confirmable before this primary's first observer connected.
    pub bytes: u64,
    /// The age of the oldest one, counted from that moment at the earliest.
    pub age: Duration,
}

/// The primary's acceptance of a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Welcome {
    pub epoch: Epoch,
    pub primary: Identity,
    pub version: ClusterVersion,
    pub resume: Resume,
}

/// How a backup gets the records that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resume {
    /// Truncate the log after this index. The later records follow.
    After(Index),
    /// Do a full resync. The snapshot follows, possibly after those of other backups.
    Base,
    /// Resume the snapshot that the hello named. The stream continues after the hello's last record, and each backlog
    /// continues where it stopped.
    SameBase(SyncId),
}

/// The heartbeat for a backup that is waiting for its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Waiting {
    pub epoch: Epoch,
    /// The place in the waiting list, from 1.
    pub place: u64,
}

/// Consecutive records and the primary's commit index. Without frames, it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Records {
    pub epoch: Epoch,
    pub committed: Index,
    pub frames: Vec<Frame>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Refusal {
    /// The epoch of the replica that refuses.
    pub epoch: Epoch,
    pub reason: String,
}

/// Identifies a full resync within one primary process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SyncId(pub u64);

impl SyncId {
    /// Set in the ID of an observer's resync.
    pub(crate) const OBSERVER_BIT: u64 = 1 << 63;

    /// Lets the caller keep observers away from a backup's resync, and give them their own bandwidth limit.
    pub fn is_for_observer(self) -> bool {
        self.0 & Self::OBSERVER_BIT != 0
    }
}

/// The first part of a snapshot: the topology at the snapshot position (`sync_point`), and the queues to fetch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Base {
    pub epoch: Epoch,
    pub sync_id: SyncId,
    pub sync_point: Position,
    pub frames: Vec<Frame>,
    pub queues: Vec<BacklogQueue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BacklogQueue {
    pub queue: QueueId,
    pub messages: u64,
    pub bytes: u64,
}

/// A chunk of one queue's backlog, newest message first.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Backlog {
    pub sync_id: SyncId,
    pub queue: QueueId,
    /// Where this chunk starts. The following one starts at `next`.
    pub from: BacklogCursor,
    pub next: BacklogCursor,
    /// The chunk reflects the effects of the records up to this index.
    pub as_of: Index,
    pub frames: Vec<Frame>,
    /// The chunk's size, counted as in [`BacklogQueue`].
    pub messages: u64,
    pub bytes: u64,
    /// This is the queue's last chunk.
    pub done: bool,
}
