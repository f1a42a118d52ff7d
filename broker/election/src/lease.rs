//! The Lease as a value. Every legal change is a method in this file, which names its safety rule. The file does not
//! know how a Lease is stored or when it should change.
//!
//! Invariants: the in-sync set is not empty, no name appears in it twice, and the holder, if any, is a member. No
//! change lowers the cluster version.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Identity, LogId, Member, Position, ProcessId, ReplicaName};

use crate::Cause;

/// The longest valid lease duration. A longer one indicates a damaged Lease or a mistaken unit.
pub const MAX_LEASE_DURATION: Duration = Duration::from_secs(3600);

/// The number of epochs that a primary skips when it restores a deleted Lease (rule 7). The deleted Lease may have
/// assigned epochs that the primary has not seen. Elections take seconds, so it cannot have missed 100 of them.
pub const RECREATION_EPOCH_GAP: u64 = 100;

/// The largest valid in-sync set. Every confirm waits for every member, so real sets are small. The bound keeps a
/// damaged annotation from growing without limit.
pub const MAX_MEMBERS: usize = 64;

/// The configuration of a cluster: its primary, epoch and in-sync set. It changes only by compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    holder: Option<Identity>,
    epoch: Epoch,
    given: Epoch,
    in_sync: BTreeSet<Member>,
    duration: Duration,
    cluster_version: ClusterVersion,
    renewed: Option<Renewal>,
    /// Boxed to keep the enums that carry a Lease small.
    origin: Box<Origin>,
    addresses: Arc<BTreeMap<ReplicaName, SocketAddr>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Origin {
    continuity: Continuity,
    cause: Option<Cause>,
}

/// What the Lease records about the log, so that a store that was rolled back can be recognised (rule 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Continuity {
    /// Every primary after this epoch was elected from the in-sync set, so it must hold every record that was committed
    /// in this epoch or later. A forced election or a recovery of the Lease starts a new sequence.
    pub since: Epoch,
    /// The commit position when a primary last wrote the Lease. Every member of the set holds the log up to here.
    pub committed: Position,
    /// The ID of the last primary's log. A primary whose store has none takes this one.
    pub log_id: Option<LogId>,
}

/// The time of the last write by the writer's wall clock, in microseconds since 1970. For display only, since clocks
/// differ: electors recognise a renewal by the change of the [`Version`](crate::Version).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Renewal(pub i64);

/// The fields of a Lease as read from a lease store, before [`Lease::from_parts`] has validated them.
#[derive(Clone, Debug)]
pub struct LeaseParts {
    pub holder: Option<Identity>,
    pub epoch: Epoch,
    /// See [`Lease::given`]. Defaults to `epoch`.
    pub given: Option<Epoch>,
    pub in_sync: BTreeSet<Member>,
    pub duration: Duration,
    pub cluster_version: ClusterVersion,
    pub renewed: Option<Renewal>,
}

/// The fields do not form a valid Lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedLease {
    #[error("the in-sync set is empty")]
    NoMembers,
    #[error("the in-sync set has {count} members, more than {MAX_MEMBERS}")]
    TooManyMembers { count: usize },
    #[error("{name} appears twice in the in-sync set")]
    NameTwice { name: ReplicaName },
    #[error("the holder {holder} is not in the in-sync set")]
    HolderOutsideSet { holder: Identity },
    #[error("the epoch is 0; it must be at least 1")]
    NoEpoch,
    #[error("the epoch is {epoch}, above the highest epoch recorded as issued, {given}")]
    EpochNotGiven { epoch: Epoch, given: Epoch },
    #[error("the cluster version is 0; it must be at least 1")]
    NoVersion,
    #[error("the lease duration is {} ms; it must be between 1 ms and one hour", .0.as_millis())]
    Duration(Duration),
}

/// Why a candidate cannot be elected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotElectable {
    #[error("{candidate} is not in the in-sync set, so it may lack confirmed messages")]
    OutsideSet { candidate: Identity },
    #[error("there is no epoch after {epoch}")]
    EpochsExhausted { epoch: Epoch },
    #[error(transparent)]
    Malformed(#[from] MalformedLease),
}

/// Why a primary cannot change the Lease: it is not the holder (rule 5), or the result would be invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotHolder {
    #[error("the Lease is held by {holder:?} at epoch {epoch}, not by {claimant}")]
    HeldByAnother { claimant: Identity, holder: Option<Identity>, epoch: Epoch },
    #[error(transparent)]
    Malformed(#[from] MalformedLease),
}

impl Lease {
    pub fn holder(&self) -> Option<&Identity> {
        self.holder.as_ref()
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The highest epoch that may have been assigned; the next election uses the one after it. It exceeds
    /// [`Self::epoch`] after a primary has restored a deleted Lease (rule 7).
    pub fn given(&self) -> Epoch {
        self.given
    }

    pub fn in_sync(&self) -> &BTreeSet<Member> {
        &self.in_sync
    }

    /// How long the Lease may go without a renewal before it expires, and backups may replace an unreachable primary.
    pub fn duration(&self) -> Duration {
        self.duration
    }

    /// The version that determines which records and replication messages may be used.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster_version
    }

    pub fn renewed_at(&self) -> Option<Renewal> {
        self.renewed
    }

    pub fn continuity(&self) -> Continuity {
        self.origin.continuity
    }

    /// Sets the continuity that a lease store has read. Without it, a Lease starts a new sequence at its own epoch.
    #[must_use]
    pub fn with_continuity(mut self, continuity: Continuity) -> Self {
        self.origin.continuity = continuity;
        self
    }

    /// Records the ID and commit position of the primary's log (rule 9). The position never decreases.
    #[must_use]
    pub fn with_log(mut self, log_id: Option<LogId>, committed: Position) -> Self {
        self.origin.continuity.log_id = log_id.or(self.origin.continuity.log_id);
        self.origin.continuity.committed = self.origin.continuity.committed.max(committed);
        self
    }

    /// The members' gRPC addresses, as far as the last writer knew them. They are hints that may be out of date, and no
    /// rule depends on them. A Lease that is derived from this one has none until its writer adds them.
    pub fn addresses(&self) -> &BTreeMap<ReplicaName, SocketAddr> {
        &self.addresses
    }

    #[must_use]
    pub fn with_addresses(self, addresses: BTreeMap<ReplicaName, SocketAddr>) -> Self {
        Self { addresses: Arc::new(addresses), ..self }
    }

    /// Why this epoch began, unless an earlier release has written the Lease.
    pub fn cause(&self) -> Option<Cause> {
        self.origin.cause
    }

    #[must_use]
    pub fn with_cause(mut self, cause: Option<Cause>) -> Self {
        self.origin.cause = cause;
        self
    }

    /// The entry of the in-sync set that matches `identity`, as defined by [`Member::is`].
    pub fn entry_of(&self, identity: &Identity) -> Option<&Member> {
        self.in_sync.iter().find(|member| member.is(identity))
    }

    /// Whether holder, epoch and set are equal. A writer uses this to recognise an update whose response was lost.
    pub fn same_configuration(&self, other: &Self) -> bool {
        self.holder == other.holder && self.epoch == other.epoch && self.in_sync == other.in_sync
    }

    /// Validates the fields that a lease store has read.
    pub fn from_parts(parts: LeaseParts) -> Result<Self, MalformedLease> {
        let LeaseParts { holder, epoch, given, in_sync, duration, cluster_version, renewed } = parts;
        let given = given.unwrap_or(epoch);
        if in_sync.is_empty() {
            return Err(MalformedLease::NoMembers);
        }
        if in_sync.len() > MAX_MEMBERS {
            return Err(MalformedLease::TooManyMembers { count: in_sync.len() });
        }
        let mut names = BTreeSet::new();
        if let Some(twice) = in_sync.iter().find(|member| !names.insert(&member.name)) {
            return Err(MalformedLease::NameTwice { name: twice.name.clone() });
        }
        if let Some(holder) = holder.as_ref().filter(|holder| !in_sync.iter().any(|member| member.is(holder))) {
            return Err(MalformedLease::HolderOutsideSet { holder: holder.clone() });
        }
        if epoch == Epoch(0) {
            return Err(MalformedLease::NoEpoch);
        }
        if given < epoch {
            return Err(MalformedLease::EpochNotGiven { epoch, given });
        }
        if cluster_version < ClusterVersion::FIRST {
            return Err(MalformedLease::NoVersion);
        }
        if duration < Duration::from_millis(1) || duration > MAX_LEASE_DURATION {
            return Err(MalformedLease::Duration(duration));
        }
        let continuity = Continuity { since: epoch, committed: Position::default(), log_id: None };
        let origin: Box<Origin> = Box::new(Origin { continuity, cause: None });
        let addresses = Arc::default();
        Ok(Self { holder, epoch, given, in_sync, duration, cluster_version, renewed, origin, addresses })
    }

    /// The first Lease of a new cluster, at epoch 1 and cluster version 1. Every store in `in_sync` must be empty.
    pub fn bootstrap(
        candidate: &Identity,
        in_sync: BTreeSet<Member>,
        duration: Duration,
    ) -> Result<Self, NotElectable> {
        Self::held_by(candidate, Epoch(1), in_sync, duration, ClusterVersion::FIRST)
    }

    /// An election or a switchover (rule 1). `candidate` must be a member, and becomes the holder under the next epoch.
    /// The set keeps the candidate and the members in `reachable`. Whole identities are compared: a replica with
    /// another store, or with another process where the set lists processes, is no longer a member.
    pub fn elect(&self, candidate: &Identity, reachable: &BTreeSet<Identity>) -> Result<Self, NotElectable> {
        if is_broken(Variant::ElectOutsider) {
            let in_sync = [candidate.member(false)].into();
            return Self::held_by(candidate, self.next_epoch()?, in_sync, self.duration, self.cluster_version);
        }
        if self.entry_of(candidate).is_none() {
            return Err(NotElectable::OutsideSet { candidate: candidate.clone() });
        }
        let stays = |member: &&Member| member.is(candidate) || reachable.iter().any(|identity| member.is(identity));
        let in_sync = self.in_sync.iter().filter(stays).cloned().collect();
        let version = if is_broken(Variant::LowerVersion) { ClusterVersion::FIRST } else { self.cluster_version };
        let elected = Self::held_by(candidate, self.next_epoch()?, in_sync, self.duration, version)?;
        Ok(elected.with_continuity(self.continuity()))
    }

    /// The primary shrinks or grows the in-sync set (rule 4). The holder and the epoch stay the same.
    pub fn with_set(&self, primary: &Identity, in_sync: BTreeSet<Member>) -> Result<Self, NotHolder> {
        self.check_holder(primary)?;
        Ok(self.changed(LeaseParts { in_sync, ..self.parts() })?)
    }

    /// The primary renews the Lease. This only shows that it is alive; the lease store adds the time.
    pub fn renewed(&self, primary: &Identity, duration: Duration) -> Result<Self, NotHolder> {
        self.check_holder(primary)?;
        Ok(self.changed(LeaseParts { duration, ..self.parts() })?)
    }

    /// Replaces an earlier process of the same store with `successor`, where the set lists processes (rules 1 and 8).
    /// `stopped` lists the processes that stopped gracefully, so the store has everything that they acknowledged.
    /// Returns `None` if none of them is a member. The role is not inherited: if that process was the holder, the Lease
    /// has none until the next election.
    pub fn with_successor(&self, successor: &Identity, stopped: &[ProcessId]) -> Option<Self> {
        let earlier = |process: &ProcessId| Identity { process: *process, ..successor.clone() }.member(true);
        let mut parts = self.parts();
        let is_member = stopped.iter().any(|process| parts.in_sync.remove(&earlier(process)));
        if !is_member && !is_broken(Variant::RejoinAfterStop) {
            return None;
        }
        parts.in_sync.insert(successor.member(true));
        parts.holder.take_if(|holder| holder.name == successor.name);
        self.changed(parts).ok()
    }

    /// The primary raises the cluster version, once every replica has reported that it supports `version`.
    pub fn raised(&self, primary: &Identity, version: ClusterVersion) -> Result<Self, NotHolder> {
        self.check_holder(primary)?;
        Ok(self.clone().at_least(version))
    }

    /// Raises the cluster version to `version`, unless it is already higher.
    #[must_use]
    pub(crate) fn at_least(self, version: ClusterVersion) -> Self {
        Self { cluster_version: self.cluster_version.max(version), ..self }
    }

    /// The content with which a running primary restores its deleted Lease (rule 7). Every member must first have
    /// acknowledged, in this epoch, a record written after the blank Lease appeared. A member may still have been
    /// elected in the deleted Lease without knowing it. It can commit nothing, and its epoch is never assigned again.
    pub fn as_it_was(&self, primary: &Identity, duration: Duration) -> Result<Self, NotHolder> {
        self.check_holder(primary)?;
        let given = self.given.0.checked_add(RECREATION_EPOCH_GAP).map_or(self.given, Epoch);
        Ok(self.changed(LeaseParts { given: Some(given), duration, ..self.parts() })?)
    }

    /// The Lease that replaces a deleted one when no primary restores it (rule 7). `epoch` must exceed every epoch that
    /// a replica knows, the logs in `in_sync` must equal the candidate's, and no store may record a higher `version`.
    pub(crate) fn recover(
        candidate: &Identity,
        epoch: Epoch,
        in_sync: BTreeSet<Member>,
        duration: Duration,
        version: ClusterVersion,
    ) -> Result<Self, NotElectable> {
        Self::held_by(candidate, epoch, in_sync, duration, version)
    }

    /// Elects `candidate` with a new set, whether or not it was a member. This serves both exceptions to rule 1: a
    /// forced election, and a repeated first election. The continuity starts again and keeps only the log ID.
    pub(crate) fn force(&self, candidate: &Identity, in_sync: BTreeSet<Member>) -> Result<Self, NotElectable> {
        let forced = Self::held_by(candidate, self.next_epoch()?, in_sync, self.duration, self.cluster_version)?;
        Ok(forced.with_log(self.origin.continuity.log_id, Position::default()))
    }

    fn held_by(
        holder: &Identity,
        epoch: Epoch,
        in_sync: BTreeSet<Member>,
        duration: Duration,
        cluster_version: ClusterVersion,
    ) -> Result<Self, NotElectable> {
        if !in_sync.iter().any(|member| member.is(holder)) {
            return Err(NotElectable::OutsideSet { candidate: holder.clone() });
        }
        let holder = Some(holder.clone());
        let parts = LeaseParts { holder, epoch, given: None, in_sync, duration, cluster_version, renewed: None };
        Ok(Self::from_parts(parts)?)
    }

    fn next_epoch(&self) -> Result<Epoch, NotElectable> {
        self.given.0.checked_add(1).map(Epoch).ok_or(NotElectable::EpochsExhausted { epoch: self.given })
    }

    fn check_holder(&self, primary: &Identity) -> Result<(), NotHolder> {
        if self.holder.as_ref() == Some(primary) {
            return Ok(());
        }
        Err(NotHolder::HeldByAnother { claimant: primary.clone(), holder: self.holder.clone(), epoch: self.epoch })
    }

    /// Applies a change within the epoch, and keeps the continuity and the cause.
    fn changed(&self, parts: LeaseParts) -> Result<Self, MalformedLease> {
        Ok(Self::from_parts(parts)?.with_continuity(self.continuity()).with_cause(self.cause()))
    }

    fn parts(&self) -> LeaseParts {
        let Self { holder, epoch, given, in_sync, duration, cluster_version, renewed, .. } = self.clone();
        LeaseParts { holder, epoch, given: Some(given), in_sync, duration, cluster_version, renewed }
    }
}

/// One line for logs and golden tests: `epoch 3 held by a/…; in sync: a/…, b/…`.
impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {} held by ", self.epoch)?;
        match &self.holder {
            Some(holder) => write!(f, "{holder}")?,
            None => f.write_str("nobody")?,
        }
        f.write_str("; in sync: ")?;
        for (i, member) in self.in_sync.iter().enumerate() {
            write!(f, "{}{member}", if i == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}
