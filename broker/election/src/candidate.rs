//! Classifies the members of the in-sync set and chooses a candidate among them (rule 1). Does not decide whether an
//! election is needed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Member, Position, ReplicaName};

use crate::decide::Decision;
use crate::reason::{FailoverReason, LostMember, LostWhy, WaitReason};
use crate::view::{Contact, Report, Role, StoreState, View};
use crate::{Lease, Register};

/// The members of a Lease's in-sync set, grouped by whether they can be elected.
#[derive(Debug)]
pub(crate) struct Candidates<'a> {
    /// Reachable members that match their entry in the set, have an intact log and fall into no other group.
    pub(crate) electable: Vec<&'a Report>,
    /// Members that may become electable: unreachable ones, fenced ones, and the holder that is being replaced.
    pub(crate) away: Vec<&'a Member>,
    pub(crate) lost: Vec<LostMember>,
    /// Intact members whose build does not support the cluster version. An upgrade makes them electable.
    pub(crate) outdated: Vec<LostMember>,
}

impl<'a> Candidates<'a> {
    pub(crate) fn of(lease: &'a Lease, view: &'a View) -> Self {
        let mut candidates = Self { electable: Vec::new(), away: Vec::new(), lost: Vec::new(), outdated: Vec::new() };
        let (committed, version) = (lease.continuity().committed, view.version_after(lease.cluster_version()));
        for member in lease.in_sync() {
            let lost = |why| LostMember { member: member.clone(), why };
            match view.current_report(&member.name) {
                _ if is_broken(Variant::ElectOutsider) => {}
                None if view.spec.replicas.contains(&member.name) => candidates.away.push(member),
                None => candidates.lost.push(lost(LostWhy::Removed)),
                Some(report) if !member.is(&report.identity) => {
                    candidates.lost.push(lost(identity_mismatch(member, report)))
                }
                Some(report) if report.state == StoreState::Dirty => candidates.lost.push(lost(LostWhy::Damaged)),
                Some(report) if is_rolled_back(report, committed) => {
                    candidates.lost.push(lost(LostWhy::RolledBack { last: report.last, committed }));
                }
                Some(report) if Some(&report.identity) == lease.holder() => candidates.away.push(member),
                Some(_) if view.spec.fenced.contains(&member.name) => candidates.away.push(member),
                Some(report) => match report.knows.check(version) {
                    Ok(()) => candidates.electable.push(report),
                    Err(why) => candidates.outdated.push(lost(LostWhy::Outdated { why })),
                },
            }
        }
        if is_broken(Variant::ElectOutsider) {
            let clean =
                |report: &&Report| report.state == StoreState::Clean && Some(&report.identity) != lease.holder();
            candidates.electable = view.current_reports().filter(clean).collect();
        }
        candidates
    }

    /// Returns the candidate and the members that stay in the set. A member whose journal has stalled could confirm
    /// nothing, so it is the last choice even with the longest log: every member has all confirmed messages (rule 3).
    pub(crate) fn choose(&self, view: &View) -> Option<(&'a Report, BTreeSet<Identity>)> {
        self.choose_writing(view).or_else(|| Some((best(&self.electable, view)?, self.staying())))
    }

    /// Like [`Self::choose`], but never chooses a member whose journal has stalled. Used to replace a running primary,
    /// which then leaves the set. If all disks hang, repeated elections would otherwise shrink the set to one replica.
    pub(crate) fn choose_writing(&self, view: &View) -> Option<(&'a Report, BTreeSet<Identity>)> {
        let writes = |report: &&&Report| report.stalled_for < view.timings.backup_timeout;
        let writing: Vec<_> = self.electable.iter().filter(writes).copied().collect();
        best(&writing, view).map(|candidate| (candidate, self.staying()))
    }

    /// Like [`Self::choose`], for the member that an administrator has named. It need not have the longest log, because
    /// every member has all confirmed messages (rule 3).
    pub(crate) fn choose_named(&self, name: &ReplicaName) -> Option<(&'a Report, BTreeSet<Identity>)> {
        let named = self.electable.iter().find(|report| report.identity.name == *name);
        named.map(|candidate| (*candidate, self.staying()))
    }

    fn staying(&self) -> BTreeSet<Identity> {
        self.electable.iter().map(|report| report.identity.clone()).collect()
    }

    /// The decision to wait, because no member can be elected now.
    pub(crate) fn wait(self, lease: &'a Lease, cause: FailoverReason) -> Decision {
        let stalled = self.electable.iter().filter_map(|report| lease.entry_of(&report.identity));
        let outdated = self.outdated.iter().map(|lost| lost.member.clone());
        let away = self.away.into_iter().chain(stalled).cloned().chain(outdated).collect();
        let lost = self.lost.into_iter().chain(self.outdated).collect();
        Decision::Wait { reason: WaitReason::MembersAway { cause, away, lost }, until: None }
    }
}

/// Rule 9: whether the log lacks records that the Lease shows as committed. Applies only to a replica that has followed
/// no primary since it started. Otherwise a primary has checked its log, and its report may be older than the Lease.
fn is_rolled_back(report: &Report, committed: Position) -> bool {
    report.role == Role::Idle && report.last < committed && !is_broken(Variant::ElectRolledBack)
}

/// Chooses a candidate by these criteria, in order: the spec still lists it; it has the longest log; it is the
/// preferred primary; it has the last primary's store; its name sorts first. The last primary's store counts only if
/// all candidates have just started. It alone holds the messages of unreplicated queues.
pub(crate) fn best<'a>(candidates: &[&'a Report], view: &View) -> Option<&'a Report> {
    let last_store = match &view.register {
        Register::Held(observed) if candidates.iter().all(|report| report.role == Role::Idle) => {
            observed.lease.holder().map(|holder| holder.store)
        }
        _ => None,
    };
    let rank = |report: &&Report| {
        let name = &report.identity.name;
        let preferred = view.spec.preferred.as_ref() == Some(name);
        let was_primary = last_store == Some(report.identity.store);
        (view.spec.replicas.contains(name), report.last, preferred, was_primary, Reverse(name.clone()))
    };
    candidates.iter().copied().max_by_key(rank)
}

/// Explains why the replica that answers under the name of `member` does not match that entry.
pub(crate) fn identity_mismatch(member: &Member, report: &Report) -> LostWhy {
    let now = report.identity.clone();
    if member.store == now.store { LostWhy::MemoryLost { now } } else { LostWhy::StoreReplaced { now } }
}

impl View {
    /// The report of the named replica, or `None` if it is not reachable now.
    pub(crate) fn current_report(&self, name: &understudy_record::ReplicaName) -> Option<&Report> {
        let replica = self.replicas.get(name)?;
        replica.report.as_ref().filter(|_| replica.contact == Contact::Reachable)
    }

    /// The end of the part of the replica's log that may have been confirmed: its durable position or, with
    /// `durability: Replicated`, its last record in memory.
    pub(crate) fn confirmable_end(&self, report: &Report) -> Position {
        if self.spec.processes_in_set { report.last } else { report.durable }
    }

    /// The reports of all reachable replicas, ordered by name.
    pub(crate) fn current_reports(&self) -> impl Iterator<Item = &Report> {
        self.replicas.keys().filter_map(|name| self.current_report(name))
    }
}
