//! Computes the commit index (rules 3 and 4).
//!
//! The inputs are each store's durable index and the changes of the in-sync set. The commit index advances only to a
//! record that is durable on every member of every set that the Lease may hold: the current and the proposed one. This
//! module knows no clock, network or Lease encoding.

use std::collections::BTreeSet;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Epoch, Index, Member};

/// The replicas that hold every confirmed record. A member is a store, and with `durability: Replicated` also a
/// process: an acknowledgement counts for the store that sent it, never for a replica name (rule 3).
pub type InSyncSet = BTreeSet<Member>;

/// The outcome of a proposed set. A read that shows the old Lease is no outcome: the update may still arrive (rule 3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwapOutcome {
    /// The Lease holds the proposed set.
    Applied,
    /// The Lease will never hold it. [`LeaseKeeper`](crate::LeaseKeeper) retries instead of reporting this.
    Refused,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("the outcome of an earlier change of the in-sync set is not known yet")]
    Outstanding,
    /// The joining backup lacks records that this primary or a predecessor may have confirmed.
    #[error(
        "the joining replica has records up to {durable} on disk, but records up to {needed} may have been confirmed"
    )]
    NotCaughtUp { durable: Index, needed: Index },
    /// Until its first record is committed, a primary does not know how far its predecessor confirmed.
    #[error("this epoch's first record is not committed yet")]
    EpochNotCommitted,
    #[error("the primary cannot leave its own in-sync set")]
    WouldRemovePrimary,
    #[error("nothing would change")]
    NoChange,
}

/// The commit index of one primary in one epoch, and the members that it depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Commit {
    epoch: Epoch,
    primary: Member,
    /// The index of this epoch's first record. An earlier primary may have confirmed any record before it.
    epoch_start: Index,
    /// The highest index that each store has acknowledged in this epoch, including stores outside the set. Sorted by member.
    durable: Vec<(Member, Index)>,
    in_force: InSyncSet,
    /// A set that the Lease may already hold. Its members count in addition to the current ones (rule 3).
    proposed: Option<InSyncSet>,
    /// One of this primary's own Lease writes has succeeded (rule 7).
    lease_held: bool,
    /// A backup that is about to be proposed. Commits wait for it from before the Lease update is attempted (rule 4).
    awaited: Option<Member>,
    committed: Index,
}

impl Commit {
    /// # Panics
    /// If the primary is not a member of the set it was elected from (rule 1).
    pub fn new(epoch: Epoch, primary: Member, epoch_start: Index, in_force: InSyncSet) -> Self {
        assert!(in_force.contains(&primary), "{primary} was elected from outside the set {in_force:?} (rule 1)");
        let (durable, committed) = (Vec::new(), Index(0));
        Self {
            epoch,
            primary,
            epoch_start,
            durable,
            in_force,
            proposed: None,
            lease_held: false,
            awaited: None,
            committed,
        }
    }

    pub fn committed(&self) -> Index {
        self.committed
    }

    pub fn epoch_start(&self) -> Index {
        self.epoch_start
    }

    /// The current in-sync set: the last one known to be in the Lease.
    pub fn in_force(&self) -> &InSyncSet {
        &self.in_force
    }

    /// Whether `member` is in both the current and any proposed set, and so electable whatever the outcome (rule 1).
    pub fn is_settled(&self, member: &Member) -> bool {
        self.in_force.contains(member) && self.proposed.as_ref().is_none_or(|proposed| proposed.contains(member))
    }

    pub fn is_proposal_outstanding(&self) -> bool {
        self.proposed.is_some()
    }

    pub fn awaited(&self) -> Option<&Member> {
        self.awaited.as_ref()
    }

    pub fn durable_on(&self, member: &Member) -> Index {
        self.place_of(member).map_or(Index(0), |at| self.durable[at].1)
    }

    /// Comparing the stores first saves most comparisons of names.
    fn place_of(&self, member: &Member) -> Option<usize> {
        self.durable.iter().position(|(known, _)| known.store == member.store && known == member)
    }

    /// Every store that has acknowledged anything in this epoch, with its durable index.
    pub fn known(&self) -> impl Iterator<Item = (&Member, Index)> {
        self.durable.iter().map(|(member, index)| (member, *index))
    }

    /// The members that commits wait for: the current set, the proposed set and the awaited backup. May repeat members.
    pub fn counted(&self) -> impl Iterator<Item = &Member> {
        let before = self.proposed.as_ref().filter(|_| is_broken(Variant::ConfirmBeforeShrink));
        before.unwrap_or(&self.in_force).iter().chain(self.proposed.iter().flatten()).chain(&self.awaited)
    }

    /// Records that `member`, possibly the primary, has the log up to `index` on disk (in memory with
    /// `durability: Replicated`). An acknowledgement from another epoch is ignored (rule 2).
    pub fn handle_durable(&mut self, epoch: Epoch, member: &Member, index: Index) {
        if epoch != self.epoch {
            return;
        }
        match self.place_of(member) {
            Some(at) => self.durable[at].1 = index.max(self.durable[at].1), // acknowledgements may arrive out of order
            None => {
                self.durable.push((member.clone(), index));
                self.durable.sort();
            }
        }
    }

    /// Discards the acknowledgements of `member` beyond `index`, the last record that its log still shares (rule 9).
    pub fn limit_durable(&mut self, member: &Member, index: Index) {
        if let Some(at) = self.place_of(member) {
            self.durable[at].1 = index.min(self.durable[at].1);
        }
    }

    /// Proposes the set without `leavers`, and returns it for the Lease. They stay electable until the update succeeds,
    /// so commits wait for them until then (rule 4).
    pub fn propose_without(&mut self, leavers: &InSyncSet) -> Result<InSyncSet, ProposeError> {
        if leavers.contains(&self.primary) {
            return Err(ProposeError::WouldRemovePrimary);
        }
        self.propose(self.in_force.difference(leavers).cloned().collect())
    }

    /// Makes commits wait for `newcomer` before it is proposed (rule 4). Otherwise, under load, the commit index would
    /// always stay a little ahead of it.
    pub fn await_newcomer(&mut self, newcomer: Member) -> Result<(), ProposeError> {
        if self.committed < self.epoch_start {
            return Err(ProposeError::EpochNotCommitted);
        }
        if self.proposed.is_some() || self.awaited.is_some() {
            return Err(ProposeError::Outstanding);
        }
        self.awaited = Some(newcomer);
        Ok(())
    }

    /// Stops waiting for the awaited backup. This is safe because no Lease update has named it.
    pub fn forget_newcomer(&mut self) {
        self.awaited = None;
    }

    /// Proposes the set with the awaited backup, and returns it for the Lease. The update makes the backup electable
    /// (rule 1), so it must have every record that may have been confirmed, and commits keep waiting for it (rule 4).
    pub fn propose_awaited(&mut self) -> Result<InSyncSet, ProposeError> {
        let Some(newcomer) = &self.awaited else { return Err(ProposeError::NoChange) };
        let (durable, needed) = (self.durable_on(newcomer), self.committed.max(self.epoch_start));
        if durable < needed && !is_broken(Variant::AdmitTooEarly) {
            return Err(ProposeError::NotCaughtUp { durable, needed });
        }
        let mut set = self.in_force.clone();
        set.insert(newcomer.clone());
        let set = self.propose(set)?;
        self.awaited = None; // it counts as a member of the proposed set now
        Ok(set)
    }

    /// For broken variants only: shrinks the set without a Lease update.
    pub(crate) fn shrink_without_lease(&mut self, leavers: &InSyncSet) {
        self.in_force.retain(|member| !leavers.contains(member));
        self.proposed = None;
    }

    /// Settles the outstanding proposal. Returns `false` if there was none.
    pub fn handle_outcome(&mut self, outcome: SwapOutcome) -> bool {
        let Some(proposed) = self.proposed.take() else { return false };
        match outcome {
            SwapOutcome::Applied => self.in_force = proposed,
            SwapOutcome::Refused => {}
        }
        true
    }

    /// Records that one of this primary's own Lease writes has succeeded. Nothing is committed before that (rule 7):
    /// the recovery of a deleted Lease cannot detect a replica that was elected but has not yet taken the role. If that
    /// replica takes the role late, its write fails, so it commits nothing.
    pub fn handle_lease_held(&mut self) {
        self.lease_held = true;
    }

    pub fn is_lease_held(&self) -> bool {
        self.lease_held
    }

    /// The highest index that is durable on every member that commits wait for (rule 3).
    pub fn held_by_all(&self) -> Index {
        self.counted().map(|member| self.durable_on(member)).min().unwrap_or_default()
    }

    /// Advances the commit index, and returns it if it has moved. The first commit must include this epoch's first
    /// record: only then is the inherited log known to be on every member.
    pub fn poll_committed(&mut self) -> Option<Index> {
        // Most calls end at the first member, which has acknowledged nothing new.
        let mut ahead = self.counted().map(|member| Some(self.durable_on(member)).filter(|it| *it > self.committed));
        let first: Index = ahead.next()??;
        let safe: Index = { ahead }.try_fold(first, |safe, durable| Some(safe.min(durable?)))?;
        if !self.lease_held || safe < self.epoch_start {
            return None;
        }
        self.committed = safe;
        Some(safe)
    }

    fn propose(&mut self, set: InSyncSet) -> Result<InSyncSet, ProposeError> {
        if self.proposed.is_some() {
            return Err(ProposeError::Outstanding);
        }
        if set == self.in_force {
            return Err(ProposeError::NoChange);
        }
        self.proposed = Some(set.clone());
        Ok(set)
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::{ReplicaName, StoreId};

    use super::*;

    const EPOCH: Epoch = Epoch(7);

    fn member(store: u128) -> Member {
        Member { name: ReplicaName::new(&format!("r{}", store % 10)), store: StoreId(store), process: None }
    }

    const PRIMARY: u128 = 1;
    const BACKUP: u128 = 2;
    const LATE: u128 = 3;
    const REPLACED: u128 = 22; // the backup's name with a new store

    /// A primary and one in-sync backup. The epoch's first record has index 10.
    fn pair() -> Commit {
        let mut commit = Commit::new(EPOCH, member(PRIMARY), Index(10), [member(PRIMARY), member(BACKUP)].into());
        commit.handle_lease_held();
        commit
    }

    fn durable(commit: &mut Commit, store: u128, index: u64) -> Option<u64> {
        commit.handle_durable(EPOCH, &member(store), Index(index));
        commit.poll_committed().map(|Index(i)| i)
    }

    #[test]
    fn commits_what_every_member_has() {
        let mut c = pair();
        assert_eq!(durable(&mut c, PRIMARY, 12), None);
        assert_eq!(durable(&mut c, BACKUP, 11), Some(11));
        assert_eq!(durable(&mut c, BACKUP, 13), Some(12));
        assert_eq!(durable(&mut c, BACKUP, 9), None); // late acknowledgement
    }

    #[test]
    fn commits_nothing_before_its_own_first_record() {
        let mut c = pair();
        assert_eq!(durable(&mut c, PRIMARY, 10), None);
        assert_eq!(durable(&mut c, BACKUP, 9), None);
        assert_eq!(durable(&mut c, BACKUP, 10), Some(10));
    }

    #[test]
    fn commits_nothing_before_its_own_lease_write() {
        let mut c = Commit::new(EPOCH, member(PRIMARY), Index(10), [member(PRIMARY), member(BACKUP)].into());
        assert_eq!(durable(&mut c, PRIMARY, 12), None);
        assert_eq!(durable(&mut c, BACKUP, 11), None);
        assert_eq!(c.held_by_all(), Index(11));
        c.handle_lease_held();
        assert_eq!(c.poll_committed(), Some(Index(11)));
    }

    #[test]
    fn an_acknowledgement_counts_for_its_store_and_epoch_only() {
        let mut c = pair();
        durable(&mut c, PRIMARY, 12);
        assert_eq!(durable(&mut c, REPLACED, 12), None);
        c.handle_durable(Epoch(6), &member(BACKUP), Index(12));
        assert_eq!(c.poll_committed(), None);
    }

    #[test]
    fn waits_for_a_removed_member_until_the_lease_is_updated() {
        let mut c = pair();
        durable(&mut c, PRIMARY, 12);
        c.propose_without(&[member(BACKUP)].into()).unwrap();
        assert_eq!(c.poll_committed(), None);
        assert!(c.handle_outcome(SwapOutcome::Applied));
        assert_eq!(c.poll_committed(), Some(Index(12)));
    }

    #[test]
    fn a_refused_shrink_keeps_the_old_set() {
        let mut c = pair();
        durable(&mut c, PRIMARY, 12);
        c.propose_without(&[member(BACKUP)].into()).unwrap();
        assert!(c.handle_outcome(SwapOutcome::Refused));
        assert_eq!(c.poll_committed(), None);
        assert_eq!(durable(&mut c, BACKUP, 12), Some(12));
    }

    #[test]
    fn waits_for_a_joining_backup_from_before_the_lease_update() {
        let mut c = pair();
        durable(&mut c, PRIMARY, 12);
        durable(&mut c, BACKUP, 12);
        c.await_newcomer(member(LATE)).unwrap();
        assert_eq!(c.propose_awaited(), Err(ProposeError::NotCaughtUp { durable: Index(0), needed: Index(12) }));
        durable(&mut c, PRIMARY, 13);
        assert_eq!(durable(&mut c, BACKUP, 13), None, "commits wait for the awaited newcomer");
        assert_eq!(durable(&mut c, LATE, 12), None);
        c.propose_awaited().unwrap();
        assert_eq!(c.poll_committed(), None);
        assert_eq!(c.propose_without(&[member(BACKUP)].into()), Err(ProposeError::Outstanding));
        assert_eq!(durable(&mut c, LATE, 13), Some(13));
    }

    #[test]
    fn stops_waiting_for_a_joining_backup_that_disconnects() {
        let mut c = pair();
        durable(&mut c, PRIMARY, 12);
        durable(&mut c, BACKUP, 12);
        c.await_newcomer(member(LATE)).unwrap();
        durable(&mut c, PRIMARY, 13);
        assert_eq!(durable(&mut c, BACKUP, 13), None);
        c.forget_newcomer();
        assert_eq!(c.poll_committed(), Some(Index(13)));
    }

    #[test]
    fn a_new_primary_admits_nobody_before_its_epoch_is_committed() {
        let mut c = pair();
        durable(&mut c, LATE, 10);
        assert_eq!(c.await_newcomer(member(LATE)), Err(ProposeError::EpochNotCommitted));
    }
}
