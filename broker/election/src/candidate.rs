//! Who could be elected: what has become of each member of the in-sync set, and the choice among those that are left. Does
//! not judge whether an election is called for.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Member, Position, ReplicaName};

use crate::decide::Decision;
use crate::reason::{FailoverReason, LostMember, LostWhy, WaitReason};
use crate::view::{Contact, Report, Role, StoreState, View};
use crate::{Lease, Register};

/// The members of one Lease's set, as one view knows them.
#[derive(Debug)]
pub(crate) struct Muster<'a> {
    /// Reachable, the very store (and process) of the set's entry, clean, and not the holder that is to be replaced.
    pub(crate) electable: Vec<&'a Report>,
    /// Not heard, but nothing says that they cannot come back as they were.
    pub(crate) away: Vec<&'a Member>,
    pub(crate) lost: Vec<LostMember>,
    /// Reachable, as they were, and of a build that does not know the cluster's version: they come back with another.
    pub(crate) outdated: Vec<LostMember>,
}

impl<'a> Muster<'a> {
    pub(crate) fn of(lease: &'a Lease, view: &'a View) -> Self {
        let mut muster = Self { electable: Vec::new(), away: Vec::new(), lost: Vec::new(), outdated: Vec::new() };
        let committed = lease.continuity().committed;
        for member in lease.in_sync() {
            let lost = |why| LostMember { member: member.clone(), why };
            match view.heard(&member.name) {
                _ if is_broken(Variant::ElectOutsider) => {}
                None if view.spec.replicas.contains(&member.name) => muster.away.push(member),
                None => muster.lost.push(lost(LostWhy::Removed)),
                Some(report) if !member.is(&report.identity) => muster.lost.push(lost(not_the_member(member, report))),
                Some(report) if report.state == StoreState::Dirty => muster.lost.push(lost(LostWhy::Damaged)),
                Some(report) if is_rolled_back(report, committed) => {
                    muster.lost.push(lost(LostWhy::RolledBack { last: report.last, committed }));
                }
                Some(report) if Some(&report.identity) == lease.holder() => muster.away.push(member),
                Some(_) if view.spec.fenced.contains(&member.name) => muster.away.push(member),
                Some(report) => match report.knows.check(lease.cluster_version()) {
                    Ok(()) => muster.electable.push(report),
                    Err(why) => muster.outdated.push(lost(LostWhy::Outdated { why })),
                },
            }
        }
        if is_broken(Variant::ElectOutsider) {
            let clean =
                |report: &&Report| report.state == StoreState::Clean && Some(&report.identity) != lease.holder();
            muster.electable = view.all_heard().filter(clean).collect();
        }
        muster
    }

    /// The candidate, and with it those who stay in the set. One whose journal stands still could confirm nothing: each member
    /// holds all that was confirmed, so another's log may be shorter.
    pub(crate) fn choose(&self, view: &View) -> Option<(&'a Report, BTreeSet<Identity>)> {
        self.choose_writing(view).or_else(|| Some((best(&self.electable, view)?, self.staying())))
    }

    /// The same, in place of a primary that lives. It leaves the set by that, with all that it holds: for one whose journal
    /// stands still too, nothing would be won, and after the next such election the set would be that one alone.
    pub(crate) fn choose_writing(&self, view: &View) -> Option<(&'a Report, BTreeSet<Identity>)> {
        let writes = |report: &&&Report| report.stalled_for < view.timings.backup_timeout;
        let writing: Vec<_> = self.electable.iter().filter(writes).copied().collect();
        best(&writing, view).map(|candidate| (candidate, self.staying()))
    }

    /// The candidate that a person has named, if it can be elected. Each member holds all that was confirmed, so it need not
    /// be the one with the longest log.
    pub(crate) fn choose_named(&self, name: &ReplicaName) -> Option<(&'a Report, BTreeSet<Identity>)> {
        let named = self.electable.iter().find(|report| report.identity.name == *name);
        named.map(|candidate| (*candidate, self.staying()))
    }

    fn staying(&self) -> BTreeSet<Identity> {
        self.electable.iter().map(|report| report.identity.clone()).collect()
    }

    /// Nobody can be elected now, and these may come back.
    pub(crate) fn wait(self, lease: &'a Lease, cause: FailoverReason) -> Decision {
        let stalled = self.electable.iter().filter_map(|report| lease.entry_of(&report.identity));
        let outdated = self.outdated.iter().map(|lost| lost.member.clone());
        let away = self.away.into_iter().chain(stalled).cloned().chain(outdated).collect();
        let lost = self.lost.into_iter().chain(self.outdated).collect();
        Decision::Wait { reason: WaitReason::MembersAway { cause, away, lost }, until: None }
    }
}

/// Rule 9. The report of a replica that has followed a primary may be older than the Lease, so a short log proves nothing
/// there; that primary checked the log before it accepted the replica.
fn is_rolled_back(report: &Report, committed: Position) -> bool {
    report.role == Role::Idle && report.last < committed && !is_broken(Variant::ElectRolledBack)
}

/// The highest log, then the preferred primary, then the first name; a replica that the spec is about to remove only if
/// there is no other. If all candidates have just started, the last primary's store comes before the first name: it alone holds
/// the messages of unreplicated queues.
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

/// How it comes that the name of `member` answers, but not as that member.
pub(crate) fn not_the_member(member: &Member, report: &Report) -> LostWhy {
    let now = report.identity.clone();
    if member.store == now.store { LostWhy::MemoryLost { now } } else { LostWhy::StoreReplaced { now } }
}

impl View {
    /// What the replica of that name says now; `None` if it is not heard.
    pub(crate) fn heard(&self, name: &understudy_record::ReplicaName) -> Option<&Report> {
        let replica = self.replicas.get(name)?;
        replica.report.as_ref().filter(|_| replica.contact == Contact::Reachable)
    }

    /// Where that part of its log ends which a confirm may have stood on: what no loss of power takes or, where processes are
    /// the members, what it has in memory.
    pub(crate) fn counted_end(&self, report: &Report) -> Position {
        if self.spec.processes_in_set { report.last } else { report.durable }
    }

    /// What each replica that is heard says, in the order of their names.
    pub(crate) fn all_heard(&self) -> impl Iterator<Item = &Report> {
        self.replicas.keys().filter_map(|name| self.heard(name))
    }
}
