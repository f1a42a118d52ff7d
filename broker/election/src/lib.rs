//! Elects the primary. Everything here is a pure function: the crate has no clock, network, Kubernetes client or file.
//! Rule numbers refer to the safety rules in `docs/replication.md`.
//!
//! There are no votes and no quorum. One [`Lease`] records the primary (its *holder*), the *epoch* and the *in-sync
//! set*, whose replicas are called *members*. The Lease changes only by compare-and-swap, so of two competing elections
//! at most one succeeds. In identifiers, to *hear* a replica means to reach it.
//!
//! # An election
//!
//! 1. An [`Elector`] gathers a [`View`]: the Lease as its [`LeaseTracker`] last saw it, and a [`Report`] from each
//!    replica. The operator is the usual elector. Every backup is one too, so a failover needs no operator.
//! 2. [`decide()`] checks whether to replace the primary: its process has exited, both the operator and a member
//!    have lost it, its journal has stalled, or it has let the Lease expire and a member has lost it (rule 6).
//!    [`FailoverReason`] has the details. Timeouts affect only this step. A wrong answer here causes a needless or late
//!    failover, but loses nothing.
//! 3. It chooses a reachable member with an intact store, normally the one with the longest log. Only a member can be
//!    elected (rule 1). That loses no confirmed message, because a commit waits for every member (rule 3), and the
//!    primary removes a member from the Lease before it confirms anything without it (rule 4).
//! 4. [`Lease::elect`] derives the next Lease: the candidate is the holder, the epoch is higher, and the set keeps only
//!    the electable members. The elector writes it if the Lease is still at the [`Version`] that it read. If the old
//!    primary has changed the set meanwhile, the write fails and the elector decides again.
//! 5. The candidate sees itself in the Lease, becomes the primary, and replicates its whole log to the other members.
//!
//! # The old primary
//!
//! The old primary may still run, but it can commit nothing that the new one lacks. Each commit needs the new primary's
//! acknowledgement, since that replica is in the old set, and the new primary now rejects the old epoch (rule 2). The
//! old primary cannot remove it from the set either, because its compare-and-swap fails. It becomes a backup when it
//! sees the higher epoch (rule 5). `understudy-replication` enforces this.
//!
//! # Manual and forced elections
//!
//! If no member can be elected, [`decide()`] waits or reports that it is [blocked](Decision::Blocked). It never
//! accepts data loss. With [`Promotion::Manual`], an administrator names the member that replaces a failed primary,
//! which is just as safe. With [`Force`], an administrator allows the election of a replica that may lack confirmed
//! messages. Those messages are then lost, and [`MayBeLost`] reports what the elector knows about them. A replica from
//! outside the set does not fence the old primary, which may confirm more until it or a member learns of the new epoch.
//!
//! # A missing Lease
//!
//! A missing Lease is first created [blank](Stored::Blank), and then filled by compare-and-swap (rule 7). A running
//! primary restores it with [`Lease::as_it_was`]. Otherwise the elector waits until every replica has answered after
//! seeing the blank Lease. It elects the longest log (on disk, or in memory with `durability: Replicated`), and skips
//! [`RECOVERY_EPOCH_GAP`] epochs. If a store that may hold other confirmed messages is missing or damaged, only [`Force`]
//! lets the recovery proceed. A new cluster, whose logs are all empty, starts in the same way at epoch 1.

mod candidate;
mod cause;
mod decide;
mod force;
mod lease;
mod migration;
mod reason;
mod recovery;
mod stored;
mod tracker;
mod view;

pub use cause::Cause;
pub use decide::{Decision, decide};
pub use lease::{
    Continuity, Lease, LeaseParts, MAX_LEASE_DURATION, MAX_MEMBERS, MalformedLease, NotElectable, NotHolder,
    RECREATION_EPOCH_GAP, Renewal,
};
pub use reason::{
    Ahead, BlockedReason, FORCE_PRIMARY_ANNOTATION, FORCE_RECOVERY_ANNOTATION, FailoverReason, LastHeard, LostMember,
    LostWhy, MayBeLost, SWITCHOVER_ANNOTATION, WaitReason,
};
pub use recovery::{RECOVERY_EPOCH_GAP, whom_to_follow};
pub use stored::{Incarnation, Stored, Version};
pub use tracker::{LeaseTracker, Observed, Register};
pub use view::{Contact, Elector, Force, Loss, Promotion, ReplicaView, Report, Role, Spec, StoreState, Timings, View};
