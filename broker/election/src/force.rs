//! Forced elections, the exception to rule 1: an administrator allows the election of a replica that may lack confirmed
//! messages. This module chooses the new in-sync set and estimates the loss. It does not judge the request.

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_record::version::ClusterVersion;
use understudy_record::{Member, Position, ReplicaName};

use crate::candidate::{Candidates, best};
use crate::decide::{Decision, election};
use crate::reason::{Ahead, FailoverReason, LastHeard, LostMember, LostWhy, MayBeLost, WaitReason};
use crate::tracker::{Observed, Register};
use crate::view::{Contact, Report, StoreState, View};

/// Elects the reachable replica with the longest intact log. Called only when no member of the set is electable.
pub(crate) fn force_highest(now: Duration, view: &View, observed: &Observed, candidates: Candidates<'_>) -> Decision {
    let version = view.version_after(observed.lease.cluster_version());
    let eligible = |report: &&Report| report.state == StoreState::Clean && report.knows.contains(version);
    let clean: Vec<&Report> = view.current_reports().filter(eligible).collect();
    let highest = clean.iter().map(|report| view.confirmable_end(report)).max();
    let equal: Vec<&Report> =
        clean.into_iter().filter(|report| Some(view.confirmable_end(report)) == highest).collect();
    let Some(candidate) = best(&equal, view) else {
        return Decision::Wait { reason: WaitReason::NobodyToForce, until: None };
    };
    force(now, view, observed, candidate, candidates)
}

/// Why the named replica cannot be elected even by force: it does not answer, or its build does not support the cluster version.
pub(crate) fn obstacle(now: Duration, view: &View, name: &ReplicaName) -> Option<WaitReason> {
    let version: ClusterVersion = match &view.register {
        Register::Unread => return None,
        Register::Held(observed) => observed.lease.cluster_version(),
        Register::Absent { last, .. } | Register::Blank { last, .. } => {
            let stored = view.current_reports().map(|report| report.cluster_version);
            stored.chain(last.as_ref().map(|lease| lease.cluster_version())).max().unwrap_or_default()
        }
    };
    let Some(report) = view.current_report(name) else { return Some(WaitReason::ForcedUnheard { name: name.clone() }) };
    let why = LostWhy::Outdated { why: report.knows.check(view.version_after(version)).err()? };
    let member: Member = report.identity.member(view.spec.processes_in_set);
    let cause = FailoverReason::Forced { may_be_lost: may_be_lost(now, view, report, Vec::new()) };
    Some(WaitReason::MembersAway { cause, away: vec![member.clone()], lost: vec![LostMember { member, why }] })
}

/// Elects the named replica, even if a primary is serving. `None` if it is unreachable or already holds the Lease.
pub(crate) fn force_named(now: Duration, view: &View, observed: &Observed, name: &ReplicaName) -> Option<Decision> {
    let candidate = view.current_report(name).filter(|report| observed.lease.holder() != Some(&report.identity))?;
    let candidates = Candidates::of(&observed.lease, view);
    if candidates.electable.contains(&candidate) {
        // An electable member has every confirmed message, so this is a normal election (rule 1).
        let staying = candidates.electable.iter().map(|report| report.identity.clone()).collect();
        let may_be_lost = may_be_lost(now, view, candidate, Vec::new());
        let lease = observed.lease.elect(&candidate.identity, &staying);
        return Some(election(&observed.version, lease, &candidate.identity, FailoverReason::Forced { may_be_lost }));
    }
    Some(force(now, view, observed, candidate, candidates))
}

fn force(now: Duration, view: &View, observed: &Observed, candidate: &Report, candidates: Candidates<'_>) -> Decision {
    let unheard = candidates.away.iter().map(|&member| LostMember { member: member.clone(), why: LostWhy::Unheard });
    let lost = unheard.chain(candidates.lost).chain(candidates.outdated).collect();
    let may_be_lost = may_be_lost(now, view, candidate, lost);
    let version: ClusterVersion = view.version_after(observed.lease.cluster_version());
    let lease = observed.lease.force(&candidate.identity, matching_set(view, candidate, version));
    election(&observed.version, lease, &candidate.identity, FailoverReason::Forced { may_be_lost })
}

/// The new in-sync set: the candidate and the reachable replicas whose logs end at the same position, and are therefore
/// identical. A damaged store matches no other, because it is unknown how much of it can be read.
pub(crate) fn matching_set(view: &View, candidate: &Report, version: ClusterVersion) -> BTreeSet<Member> {
    let matches_candidate = |other: &&Report| {
        let clean = candidate.state == StoreState::Clean && other.state == StoreState::Clean;
        let eligible = clean && other.knows.contains(version);
        let end = |report| view.confirmable_end(report);
        other.identity == candidate.identity || (eligible && end(other) == end(candidate))
    };
    view.current_reports()
        .filter(matches_candidate)
        .map(|report| report.identity.member(view.spec.processes_in_set))
        .collect()
}

/// Estimates what electing `candidate` loses. `lost` lists the members that are unreachable or no longer intact.
pub(crate) fn may_be_lost(now: Duration, view: &View, candidate: &Report, mut lost: Vec<LostMember>) -> MayBeLost {
    let own_end = view.confirmable_end(candidate);
    let ahead: Vec<Ahead> = view
        .replicas
        .values()
        .filter_map(|replica| {
            let report = replica.report.as_ref()?;
            let (end, last_heard) = match replica.contact {
                Contact::Reachable => (view.confirmable_end(report), LastHeard::Now),
                // Records that it had only in memory may have become durable and been confirmed since its last report.
                Contact::Lost { since, .. } => (report.last, LastHeard::Ago(now.saturating_sub(since))),
                Contact::Unknown | Contact::Gone => (report.last, LastHeard::Unknown),
            };
            let (records, exact) = records_between(own_end, end);
            let ahead = Ahead { name: report.identity.name.clone(), last: end, records, exact, last_heard };
            (end > own_end).then_some(ahead)
        })
        .collect();
    lost.retain(|LostMember { member, why }| match why {
        LostWhy::Unheard => !ahead.iter().any(|ahead| ahead.name == member.name), // reported in `ahead`
        LostWhy::Damaged => member.name != candidate.identity.name,               // reported by `is_damaged`
        LostWhy::StoreReplaced { .. }
        | LostWhy::MemoryLost { .. }
        | LostWhy::RolledBack { .. }
        | LostWhy::Removed
        | LostWhy::Outdated { .. } => true,
    });
    MayBeLost {
        candidate: candidate.identity.name.clone(),
        last: own_end,
        is_damaged: candidate.state == StoreState::Dirty,
        ahead,
        lost,
    }
}

/// Counts the records that a log ending at `more` has beyond one ending at `less`, and says whether the count is exact.
/// Within an epoch, one log is a prefix of the other. Across epochs they may differ earlier, so it is a lower bound.
fn records_between(less: Position, more: Position) -> (u64, bool) {
    (more.index.0.saturating_sub(less.index.0), less.epoch == more.epoch)
}
