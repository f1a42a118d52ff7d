//! Why an elector elects, waits or is blocked. Each reason has a message for administrators, and a CamelCase `kind` for
//! Kubernetes conditions and events.

use std::fmt;
use std::time::Duration;

use understudy_record::version::{UnknownVersion, VersionRange};
use understudy_record::{Epoch, Identity, Member, Position, ReplicaName};

/// BrokerCluster annotation that requests [`Force::Highest`](crate::Force::Highest) for the epoch that it names.
pub const FORCE_RECOVERY_ANNOTATION: &str = "understudy.dev/force-recovery";

/// BrokerCluster annotation that names an in-sync pod to become the primary. Removed once it has been handled.
pub const SWITCHOVER_ANNOTATION: &str = "understudy.dev/switchover";

/// BrokerCluster annotation that requests [`Force::Named`](crate::Force::Named). Removed once it has been used.
pub const FORCE_PRIMARY_ANNOTATION: &str = "understudy.dev/force-primary";

/// Why an election takes place. [`Elector`](crate::Elector) says how long each kind of elector waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverReason {
    /// The Lease names no holder.
    Vacant,
    /// The holder's process has exited or its pod is deleted, and no member still reaches it.
    ProcessGone { holder: Identity },
    /// Another process or store answers under the holder's name. A restarted process never resumes as primary (rule 8).
    IdentityChanged { holder: Identity, now: Identity },
    /// Both the operator and the member `witness` have lost the holder, and no member is known to reach it.
    TwoWitnesses { holder: Identity, witness: ReplicaName },
    /// The holder is unreachable and has let the Lease expire, and not all other members still reach it (rule 6).
    Expired { holder: Identity, unrenewed_for: Duration },
    /// The holder answers, but its journal has made no progress for the stall timeout.
    JournalStalled { holder: Identity, stalled_for: Duration },
    /// The holder answers, but has let the Lease expire, and `witness` has lost it. It can confirm nothing (rule 6).
    Hindered { holder: Identity, witness: ReplicaName },
    /// The holder answers, but neither renews the Lease nor acts as the primary.
    NotServing { holder: Identity },
    /// An administrator has forced the election.
    Forced { may_be_lost: MayBeLost },
    /// Every replica of the spec has answered, and all are empty.
    NewCluster,
    /// The Lease was deleted. Every replica has answered, and the longest log ends at `last` (rule 7).
    Recovered { last: Position },
    /// The Lease was deleted, and an administrator has forced its recovery. The `missing` replicas did not answer.
    ForcedRecovery { missing: Vec<ReplicaName>, may_be_lost: MayBeLost },
}

/// Why no election takes place now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The elector has not read the Lease yet.
    LeaseUnread,
    /// The replica `by` knows a higher epoch than the Lease that the elector has, so a newer Lease should arrive.
    LeaseBehind { lease: Epoch, known: Epoch, by: ReplicaName },
    /// The primary answers, and there is no reason yet to replace it.
    PrimaryHealthy { primary: Identity },
    /// The member `by` still reaches the primary, whether or not the elector does.
    StillHeard { primary: Identity, by: ReplicaName },
    /// The primary is unreachable, but its Lease has not expired and there is no second witness.
    NotHeard { primary: Identity },
    /// The primary's process has exited. This backup waits for the `unheard` members, so that they stay in the set.
    PrimaryEnded { primary: Identity, unheard: Vec<ReplicaName> },
    /// This backup is not in the in-sync set, so it leaves the election to the members.
    NotAMember { replica: ReplicaName, members: Vec<Member> },
    /// An election is needed, and waits for the `away` members: they are unreachable, fenced, stalled or outdated.
    MembersAway { cause: FailoverReason, away: Vec<Member>, lost: Vec<LostMember> },
    /// The Lease is missing or blank, and these replicas must answer before an election (rule 7).
    ReplicasUnheard { unheard: Vec<ReplicaName> },
    /// The Lease is missing or blank, but `by` reports a running primary, which will restore it (rule 7).
    PrimaryRecreates { by: ReplicaName, epoch: Epoch },
    /// The replicas of a new cluster support no common cluster version.
    NoCommonVersion { knows: Vec<(ReplicaName, VersionRange)> },
    /// An administrator has forced an election, but no replica with an intact store and a suitable build answers.
    NobodyToForce,
    /// An administrator has forced the election of this replica, but it does not answer.
    ForcedUnheard { name: ReplicaName },
}

/// Why no election is possible without an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedReason {
    /// Every member of the in-sync set has lost its data or was removed, so none can be elected (rule 1).
    NoMemberLeft { cause: FailoverReason, lost: Vec<LostMember> },
    /// The Lease is missing, and a recovery could lose confirmed messages that only the `lost` replicas have (rule 7).
    RecoveryUnsafe { lost: Vec<LostMember> },
    /// The Lease is missing, and no replica has an intact store.
    NoCleanStore { damaged: Vec<ReplicaName> },
    /// The Lease has expired at a lower epoch than the replica `by` knows, so it was restored to an older state.
    LeaseWentBack { lease: Epoch, known: Epoch, by: ReplicaName },
    /// No valid next Lease can be derived.
    Unswappable { why: crate::NotElectable },
    /// Promotion is manual, and an administrator must name one of the `electable` members.
    AwaitsPromotion { cause: FailoverReason, electable: Vec<ReplicaName>, named: Option<ReplicaName> },
}

/// A replica that may hold confirmed messages but cannot be elected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostMember {
    pub member: Member,
    pub why: LostWhy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostWhy {
    /// It has restarted with another store.
    StoreReplaced { now: Identity },
    /// It has restarted with the same store, but the set lists processes (`durability: Replicated`).
    MemoryLost { now: Identity },
    /// Its store is damaged or incomplete.
    Damaged,
    /// Its log ends before the Lease's commit position, as after a restore from a volume snapshot (rule 9).
    RolledBack { last: Position, committed: Position },
    /// It is no longer in the spec, and does not answer.
    Removed,
    /// It is in the spec, but does not answer.
    Unheard,
    /// Its build does not support the cluster version.
    Outdated { why: UnknownVersion },
}

/// The data that a forced election may lose, as far as the elector knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MayBeLost {
    /// The elected replica. Its log ends at `last`.
    pub candidate: ReplicaName,
    pub last: Position,
    /// Whether its store is damaged or incomplete. Messages that it cannot read are lost too.
    pub is_damaged: bool,
    /// The replicas that are known to have longer logs.
    pub ahead: Vec<Ahead>,
    /// The members whose logs could not be compared.
    pub lost: Vec<LostMember>,
}

/// A replica whose log is longer than the elected replica's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ahead {
    pub name: ReplicaName,
    pub last: Position,
    /// The number of additional records.
    pub records: u64,
    /// If false, `records` is a lower bound, because the logs may differ before the shorter one ends.
    pub exact: bool,
    pub last_heard: LastHeard,
}

/// The age of the report on which an [`Ahead`] is based.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastHeard {
    Now,
    Ago(Duration),
    Unknown,
}

impl MayBeLost {
    pub fn is_nothing(&self) -> bool {
        !self.is_damaged && self.ahead.is_empty() && self.lost.is_empty()
    }
}

impl FailoverReason {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Vacant => "NoHolder",
            Self::ProcessGone { .. } => "PrimaryGone",
            Self::IdentityChanged { .. } => "PrimaryRestarted",
            Self::TwoWitnesses { .. } => "PrimaryLost",
            Self::Expired { .. } => "LeaseExpired",
            Self::JournalStalled { .. } => "JournalStalled",
            Self::Hindered { .. } => "PrimaryCutOff",
            Self::NotServing { .. } => "PrimaryNotServing",
            Self::Forced { .. } | Self::ForcedRecovery { .. } => "Forced",
            Self::NewCluster => "NewCluster",
            Self::Recovered { .. } => "LeaseRecovered",
        }
    }
}

impl WaitReason {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::LeaseUnread => "LeaseUnread",
            Self::LeaseBehind { .. } => "LeaseBehind",
            Self::PrimaryHealthy { .. } => "PrimaryHealthy",
            Self::StillHeard { .. } => "PrimaryStillHeard",
            Self::NotHeard { .. } => "PrimaryNotHeard",
            Self::PrimaryEnded { .. } => "PrimaryEnded",
            Self::NotAMember { .. } => "NotInSync",
            Self::MembersAway { .. } => "InSyncMembersAway",
            Self::ReplicasUnheard { .. } => "ReplicasUnheard",
            Self::PrimaryRecreates { .. } => "PrimaryRecreatesLease",
            Self::NoCommonVersion { .. } => "NoCommonVersion",
            Self::NobodyToForce => "NobodyToForce",
            Self::ForcedUnheard { .. } => "ForcedUnheard",
        }
    }
}

impl BlockedReason {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::NoMemberLeft { .. } => "NoInSyncMemberLeft",
            Self::RecoveryUnsafe { .. } => "RecoveryUnsafe",
            Self::NoCleanStore { .. } => "NoCleanStore",
            Self::LeaseWentBack { .. } => "LeaseWentBack",
            Self::Unswappable { .. } => "LeaseUnswappable",
            Self::AwaitsPromotion { .. } => "AwaitsPromotion",
        }
    }
}

impl fmt::Display for FailoverReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vacant => f.write_str("the Lease names no primary"),
            Self::ProcessGone { holder } => write!(f, "the process of primary {} has exited", holder.name),
            Self::IdentityChanged { holder, now } if holder.store != now.store => {
                write!(f, "{} restarted with a different store, so primary {holder} no longer exists", holder.name)
            }
            Self::IdentityChanged { holder, .. } => {
                write!(f, "{} was restarted, and a restarted process does not resume as primary", holder.name)
            }
            Self::TwoWitnesses { holder, witness } => {
                write!(f, "neither the elector nor {witness} can reach primary {}", holder.name)
            }
            Self::Expired { holder, unrenewed_for } => write!(
                f,
                "primary {} is unreachable and has not renewed its Lease for {} ms",
                holder.name,
                unrenewed_for.as_millis()
            ),
            Self::JournalStalled { holder, stalled_for } => write!(
                f,
                "the journal of primary {} has made no progress for {} ms",
                holder.name,
                stalled_for.as_millis()
            ),
            Self::Hindered { holder, witness } => write!(
                f,
                "primary {} is not renewing its Lease and {witness} cannot reach it, so it cannot confirm messages",
                holder.name
            ),
            Self::NotServing { holder } => {
                write!(f, "{} holds the Lease and responds, but neither renews it nor acts as primary", holder.name)
            }
            Self::Forced { may_be_lost } => write!(f, "forced by an administrator; {may_be_lost}"),
            Self::NewCluster => f.write_str("new cluster: all replicas have responded and are empty"),
            Self::Recovered { last } => {
                write!(f, "the Lease was deleted; all replicas have responded, and the most recent log ends at {last}")
            }
            Self::ForcedRecovery { missing, may_be_lost } => {
                write!(f, "forced by an administrator; missing replicas: {}; {may_be_lost}", List(missing))
            }
        }
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaseUnread => f.write_str("the Lease has not been read yet"),
            Self::LeaseBehind { lease, known, by } => {
                write!(
                    f,
                    "the Lease last read has epoch {lease}, but {by} knows epoch {known}; waiting for the newer Lease"
                )
            }
            Self::PrimaryHealthy { primary } => write!(f, "primary {} is reachable", primary.name),
            Self::StillHeard { primary, by } => write!(f, "{by} can still reach primary {}", primary.name),
            Self::NotHeard { primary } => {
                write!(f, "primary {} is unreachable, but its Lease has not expired", primary.name)
            }
            Self::PrimaryEnded { primary, unheard } => {
                write!(f, "primary {} has exited; waiting for a response from {}", primary.name, List(unheard))
            }
            Self::NotAMember { replica, members } => {
                write!(
                    f,
                    "{replica} is not in sync and is waiting for {}, which may hold confirmed messages",
                    Stores(members)
                )
            }
            Self::MembersAway { cause: FailoverReason::Forced { may_be_lost }, lost, .. } => {
                write!(f, "the election of {} was forced, but {}", may_be_lost.candidate, List(lost))
            }
            Self::MembersAway { cause, away, lost } => {
                write!(f, "{cause}; waiting for {}, which may hold confirmed messages", Stores(away))?;
                if lost.is_empty() { Ok(()) } else { write!(f, " ({})", List(lost)) }
            }
            Self::ReplicasUnheard { unheard } => {
                write!(
                    f,
                    "the Lease is missing or blank; the election is waiting for these replicas to respond: {}",
                    List(unheard)
                )
            }
            Self::PrimaryRecreates { by, epoch } => {
                write!(
                    f,
                    "the Lease is missing, but {by} reports a running primary of epoch {epoch}, which will recreate it"
                )
            }
            Self::NoCommonVersion { knows } => {
                let knows: Vec<String> = knows.iter().map(|(name, range)| format!("{name} supports {range}")).collect();
                write!(f, "the replicas' builds have no cluster version in common: {}", List(&knows))
            }
            Self::NobodyToForce => write!(
                f,
                "an election was forced, but no replica with an intact store responds; to elect a damaged replica, \
                 name it in the annotation {FORCE_PRIMARY_ANNOTATION}"
            ),
            Self::ForcedUnheard { name } => write!(f, "the election of {name} was forced, but it does not respond"),
        }
    }
}

impl fmt::Display for BlockedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The annotation comes last, because the operator appends the value to set.
        let cure = format!(
            "accept the loss of any confirmed messages that the remaining replicas lack by setting the \
             annotation {FORCE_RECOVERY_ANNOTATION}"
        );
        match self {
            Self::NoMemberLeft { cause, lost } => write!(
                f,
                "{cause}; no remaining replica is known to have every confirmed message: {}. Bring an in-sync replica \
                 back with its volume, or {cure}",
                List(lost)
            ),
            Self::RecoveryUnsafe { lost } => write!(
                f,
                "the Lease is missing, and some confirmed messages may exist only on these replicas: {}. Bring them \
                 back, or {cure}",
                List(lost)
            ),
            Self::NoCleanStore { damaged } => write!(
                f,
                "the Lease is missing, and no replica has an intact store: {}. Inspect the volumes, and name the \
                 replica to continue with in the annotation {FORCE_PRIMARY_ANNOTATION}. Messages that it cannot read \
                 are lost",
                List(damaged)
            ),
            Self::LeaseWentBack { lease, known, by } => write!(
                f,
                "the Lease has epoch {lease}, but {by} knows epoch {known}: an older Lease was restored. Delete the \
                 Lease to recover it from the replicas' logs"
            ),
            Self::Unswappable { why } => write!(f, "the Lease cannot be updated: {why}"),
            Self::AwaitsPromotion { cause, electable, named } => {
                write!(
                    f,
                    "{cause}; promotion is manual: name one of {} in the annotation {SWITCHOVER_ANNOTATION}",
                    names(electable)
                )?;
                match named {
                    Some(named) => write!(f, " (it currently names {named}, which is not eligible)"),
                    None => Ok(()),
                }
            }
        }
    }
}

fn names(names: &[ReplicaName]) -> String {
    names.iter().map(ReplicaName::as_str).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for MayBeLost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { candidate, last, is_damaged, ahead, lost } = self;
        write!(f, "{candidate} continues from {last}; possible data loss: ")?;
        if self.is_nothing() {
            return f.write_str("none known");
        }
        let damaged = format!(
            "unreadable messages in the damaged or incomplete store of {candidate}, and all of an unfinished resync"
        );
        let damaged = is_damaged.then_some(damaged);
        let texts = damaged.into_iter().chain(ahead.iter().map(Ahead::to_string));
        let texts: Vec<String> = texts.chain(lost.iter().map(LostMember::to_string)).collect();
        f.write_str(&texts.join("; "))
    }
}

impl fmt::Display for Ahead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, last, records, exact, last_heard } = self;
        let at_least = if *exact { "" } else { "at least " };
        write!(f, "{name} has {at_least}{records} more records, up to {last}")?;
        match last_heard {
            LastHeard::Now => Ok(()),
            LastHeard::Ago(ago) => write!(f, " (last reached {:.1} s ago)", ago.as_secs_f64()),
            LastHeard::Unknown => f.write_str(" (unreachable)"),
        }
    }
}

impl fmt::Display for LostMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.member.name;
        match &self.why {
            LostWhy::StoreReplaced { now } => {
                write!(f, "{name} lost store {} and restarted with store {}", self.member.store, now.store)
            }
            LostWhy::MemoryLost { .. } => write!(f, "{name} was restarted and lost the data that it held in memory"),
            LostWhy::Damaged => write!(f, "{name} has a damaged or incomplete store"),
            LostWhy::RolledBack { last, committed } => {
                write!(f, "the volume of {name} was rolled back to {last} after {committed} was committed")
            }
            LostWhy::Removed => write!(f, "{name} was removed from the cluster"),
            LostWhy::Unheard => write!(f, "{name} is unreachable"),
            LostWhy::Outdated { why } => write!(f, "the build of {name} {why}"),
        }
    }
}

/// Displays as `a, b, c`, or `none`.
struct List<'a, T>(&'a [T]);

impl<T: fmt::Display> fmt::Display for List<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        for (i, item) in self.0.iter().enumerate() {
            write!(f, "{}{item}", if i == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

/// Displays as `a (store 1) or b (store 2)`.
struct Stores<'a>(&'a [Member]);

impl fmt::Display for Stores<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, Member { name, store, .. }) in self.0.iter().enumerate() {
            write!(f, "{}{name} (store {store})", if i == 0 { "" } else { " or " })?;
        }
        Ok(())
    }
}
