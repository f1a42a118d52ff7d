//! The input of a decision: the Lease and the replicas as the elector last saw them, the spec and the timeouts.
//!
//! Every `Duration` that denotes a point in time is on the elector's own monotonic clock. The caller converts ages that
//! other processes report ("lost for 300 ms") when it receives them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Identity, Member, Position, ReplicaName};

use crate::{Incarnation, Register};

#[derive(Clone, Debug)]
pub struct View {
    pub elector: Elector,
    pub register: Register,
    /// The known replicas, including the elector if it is one. A replica without an entry counts as unreachable.
    pub replicas: BTreeMap<ReplicaName, ReplicaView>,
    pub spec: Spec,
    pub timings: Timings,
}

/// The process that decides. Its kind determines when it may replace a primary, but not which candidate it chooses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Elector {
    /// The operator or the `understudy` CLI. It watches every replica, and need not wait for the Lease to expire.
    Operator,
    /// This replica, as a fallback for the operator. It never replaces a primary that it still follows, and waits for
    /// the Lease to expire unless a new process answers under the primary's name and it reaches all other members.
    Backup(Identity),
}

#[derive(Clone, Debug, Default)]
pub struct Spec {
    /// The names of all replicas that the cluster should have.
    pub replicas: BTreeSet<ReplicaName>,
    /// Whether the in-sync set lists processes, because a restart loses acknowledged records
    /// (`durability: Replicated`).
    pub processes_in_set: bool,
    /// The preferred primary. It wins among candidates with equally long logs.
    pub preferred: Option<ReplicaName>,
    pub forced: Force,
    pub promotion: Promotion,
    /// Replicas that an administrator has fenced. They are not elected, even if they are in the in-sync set.
    pub fenced: BTreeSet<ReplicaName>,
}

/// Whether a failed primary is replaced without an administrator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Promotion {
    /// The elector chooses the successor.
    #[default]
    Automatic,
    /// Only the member `to` is elected, and only once the primary has failed. With `None`, the cluster waits.
    Manual { to: Option<ReplicaName> },
}

/// An administrator's permission to lose confirmed messages instead of waiting for them (the exception to rule 1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Force {
    #[default]
    No,
    /// Elect the longest intact log, if the primary has exited or is unreachable and no member is electable, or if the
    /// Lease is missing. With manual promotion, only the second case applies.
    Highest,
    /// Elect this replica, even if its store is damaged or another primary is serving.
    Named(ReplicaName),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// The duration to write into a blank Lease. An existing Lease has its own.
    pub lease_duration: Duration,
    /// How long a connection may be silent before its peer counts as lost.
    pub backup_timeout: Duration,
    /// How long a primary's journal may have work and make no progress before another replica takes over.
    pub stall_timeout: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            lease_duration: Duration::from_secs(5),
            backup_timeout: Duration::from_secs(2),
            stall_timeout: Duration::from_secs(10),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ReplicaView {
    pub contact: Contact,
    /// The replica's last report, which is kept when contact is lost. `None` if the elector has none.
    pub report: Option<Report>,
}

/// Whether the elector can reach a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The elector has not reached it yet.
    Unknown,
    /// It answers, so its report is current.
    Reachable,
    /// `since` is when the connection was reset or, for silence, when the last message arrived.
    Lost { since: Duration, how: Loss },
    /// Its process was seen to exit, or its pod is deleted. Holds until a process answers under this name again.
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Loss {
    /// The peer closed or refused the connection: its machine is up, but the process is not.
    Reset,
    /// Nothing arrives: the process, its machine or the network has stopped.
    Silent,
}

/// A replica's own account of its state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Report {
    pub identity: Identity,
    /// The highest epoch that it has stored (rule 2).
    pub known_epoch: Epoch,
    /// The end of its log, including records that are only in memory.
    pub last: Position,
    /// The end of the part of its log that survives a power failure.
    pub durable: Position,
    pub state: StoreState,
    /// The newest in-sync set in its log (rule 7). Empty if the log has none.
    pub recorded_set: BTreeSet<Member>,
    /// The cluster versions that its build supports. It is not electable in a cluster of any other version.
    pub knows: VersionRange,
    /// The highest cluster version that its store has recorded. No record in its log needs a higher one.
    pub cluster_version: ClusterVersion,
    pub role: Role,
    /// How long its journal has had work without making progress. Zero if the journal is healthy.
    pub stalled_for: Duration,
    /// The blank Lease that it saw as current when it made this report. The report counts only for the recovery of that
    /// Lease (rule 7): after an older report, it may have been elected and confirmed messages under a deleted Lease.
    pub blank_seen: Option<Incarnation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StoreState {
    Clean,
    /// The log is damaged, or a full resync is unfinished. Only [`Force::Named`] elects such a store.
    Dirty,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// It acts as the primary of this epoch.
    Primary { epoch: Epoch },
    /// It is a backup, and has received a message from this epoch's primary within the backup timeout.
    Hears { epoch: Epoch },
    /// It is a backup, and has lost its connection to this epoch's primary.
    Lost { epoch: Epoch, since: Duration, how: Loss },
    /// It has followed no primary since its process started.
    Idle,
}
