//! Elections with a missing or blank Lease: in a new cluster, or after the Lease was deleted (rule 7). There is no
//! previous in-sync set to elect from, so safety here depends on the replicas' own reports.
//!
//! A missing Lease is first created blank. A compare-and-swap on that version then writes its content, so a decision
//! that was made before this Lease existed can never be written into it.

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Identity, Member, Position, ReplicaName};

use crate::candidate::{best, identity_mismatch};
use crate::decide::{Decision, election, expiry};
use crate::force::{matching_set, may_be_lost};
use crate::reason::{BlockedReason, FailoverReason, LostMember, LostWhy, WaitReason};
use crate::view::{Force, Report, Role, StoreState, View};
use crate::{Lease, NotElectable, Observed, Register, Version};

/// The number of epochs that a recovered Lease skips (rule 7). The deleted Lease may have assigned an epoch that no
/// replica knows yet, and that epoch must not be reused. A replica that has seen the blank Lease takes no role from the
/// old one, but in a forced recovery some have not seen it. Logs also do not record how often a primary has restored
/// the Lease, so this covers 100 gaps of [`RECREATION_EPOCH_GAP`](crate::RECREATION_EPOCH_GAP).
pub const RECOVERY_EPOCH_GAP: u64 = 10_000;

/// A stored Lease of an earlier version may lack the log's ID although a primary has written it.
const LOG_ID_SINCE: ClusterVersion = ClusterVersion(4);

/// `last` is the Lease as this elector saw it before the deletion. `blank` is the blank Lease's version, if one exists.
pub(crate) fn decide_without_lease(
    now: Duration,
    view: &View,
    last: Option<&Lease>,
    blank: Option<&Version>,
) -> Decision {
    let reports: Vec<&Report> = view.current_reports().collect();
    let unheard: Vec<ReplicaName> =
        view.spec.replicas.iter().filter(|name| view.current_report(name).is_none()).cloned().collect();
    if view.spec.forced == Force::No && !is_broken(Variant::RecoverFromSome) {
        if let Some(reason) = running_primary(&reports) {
            return Decision::Wait { reason, until: None };
        }
        // Rule 7: every replica must answer after it has seen this blank Lease. If none exists yet, any answer counts:
        // creating it is pointless while a replica is unreachable.
        let has_seen_blank =
            |report: &Report| blank.is_none_or(|blank| report.blank_seen.as_ref() == Some(blank.incarnation()));
        let has_answered = |name: &ReplicaName| view.current_report(name).is_some_and(has_seen_blank);
        let unheard: Vec<ReplicaName> = view.spec.replicas.iter().filter(|name| !has_answered(name)).cloned().collect();
        if !unheard.is_empty() {
            return Decision::Wait { reason: WaitReason::ReplicasUnheard { unheard }, until: None };
        }
    }
    if unheard.is_empty() && last.is_none() && reports.iter().all(|report| is_new(report)) {
        return bootstrap(view, &reports, blank);
    }
    recover(now, view, last, blank, &reports, unheard)
}

/// Returns a reason to wait if any replica reports a running primary. That primary restores the Lease if it reaches all
/// members (rule 7), which only it can know. Its set may differ from the one in its log, so no elector may guess it.
fn running_primary(reports: &[&Report]) -> Option<WaitReason> {
    reports.iter().find_map(|report| match report.role {
        Role::Primary { epoch } | Role::Hears { epoch } => {
            Some(WaitReason::PrimaryRecreates { by: report.identity.name.clone(), epoch })
        }
        Role::Lost { .. } | Role::Idle => None,
    })
}

/// The primary that a backup should follow while the Lease is missing or blank: the one that reports the highest epoch.
/// A primary restores the Lease only once it reaches every member, so backups must find it without the Lease. Following
/// an outdated primary is safe, because epochs fence it (rule 2).
pub fn whom_to_follow(view: &View) -> Option<(Epoch, ReplicaName)> {
    let (Register::Absent { .. } | Register::Blank { .. }) = view.register else { return None };
    let primaries = view.current_reports().filter_map(|report| match report.role {
        Role::Primary { epoch } => Some((epoch, report.identity.name.clone())),
        Role::Hears { .. } | Role::Lost { .. } | Role::Idle => None,
    });
    primaries.max()
}

fn is_new(report: &Report) -> bool {
    report.last == Position::default()
        && report.known_epoch == Epoch(0)
        && report.recorded_set.is_empty()
        && report.state == StoreState::Clean
}

fn bootstrap(view: &View, reports: &[&Report], blank: Option<&Version>) -> Decision {
    let Some(first) = best(reports, view) else {
        return Decision::Wait { reason: WaitReason::ReplicasUnheard { unheard: Vec::new() }, until: None };
    };
    let Some(version) = VersionRange::newest_common(reports.iter().map(|report| report.knows)) else {
        let knows = reports.iter().map(|report| (report.identity.name.clone(), report.knows)).collect();
        return Decision::Wait { reason: WaitReason::NoCommonVersion { knows }, until: None };
    };
    let in_spec = reports.iter().filter(|report| view.spec.replicas.contains(&report.identity.name));
    let in_sync = in_spec.map(|report| report.identity.member(view.spec.processes_in_set)).collect();
    let lease = Lease::bootstrap(&first.identity, in_sync, view.timings.lease_duration);
    write(blank, &first.identity, lease.map(|lease| lease.at_least(version)), FailoverReason::NewCluster)
}

/// Repeats a new cluster's first election if all the processes that it lists have restarted (an exception to rule 1). A
/// Lease without a log ID was never written by a primary, so nothing was committed (rule 7). The compare-and-swap fails
/// if a primary writes meanwhile. Every replica must be empty, as for any first election.
pub(crate) fn repeat_first_election(now: Duration, view: &View, observed: &Observed) -> Option<Decision> {
    let lease = &observed.lease;
    let version = lease.cluster_version();
    let primary = lease.holder().filter(|_| version >= LOG_ID_SINCE && lease.continuity().log_id.is_none())?;
    let has_restarted = |member: &Member| {
        view.current_report(&member.name)
            .is_some_and(|report| report.identity.store == member.store && !member.is(&report.identity))
    };
    let reports: Vec<&Report> =
        view.spec.replicas.iter().map(|name| view.current_report(name)).collect::<Option<_>>()?;
    let are_empty = view.current_reports().all(|report| is_new(report) && report.knows.contains(version));
    if !are_empty || !lease.in_sync().iter().all(has_restarted) {
        return None;
    }
    // Until the Lease expires, the reports may be out of date and the listed processes may be the current ones.
    if now < expiry(observed) {
        let reason = WaitReason::NotHeard { primary: primary.clone() };
        return Some(Decision::Wait { reason, until: Some(expiry(observed)) });
    }
    let first = &best(&reports, view)?.identity;
    let in_sync = reports.iter().map(|report| report.identity.member(view.spec.processes_in_set)).collect();
    Some(election(&observed.version, lease.force(first, in_sync), first, FailoverReason::NewCluster))
}

/// Rule 7: elects the longest intact log, or the named replica. Only a forced recovery may lose messages.
fn recover(
    now: Duration,
    view: &View,
    last: Option<&Lease>,
    blank: Option<&Version>,
    reports: &[&Report],
    unheard: Vec<ReplicaName>,
) -> Decision {
    // No store records a higher cluster version, so no log contains a record that needs one.
    let versions = reports.iter().map(|report| report.cluster_version).chain(last.map(Lease::cluster_version));
    let version = view.version_after(versions.max().unwrap_or_default());
    let candidate = match &view.spec.forced {
        Force::No | Force::Highest => longest_eligible(view, reports, version),
        Force::Named(name) => view.current_report(name),
    };
    let Some(candidate) = candidate else { return no_candidate(view, reports, version) };
    let highest = view.confirmable_end(candidate);
    let lost = recovery_obstacles(view, last, reports, highest, version);
    if !lost.is_empty() && view.spec.forced == Force::No {
        return Decision::Blocked { reason: BlockedReason::RecoveryUnsafe { lost } };
    }
    let lease = unused_epoch(last, reports).and_then(|epoch| {
        Lease::recover(
            &candidate.identity,
            epoch,
            matching_set(view, candidate, version),
            view.timings.lease_duration,
            version,
        )
    });
    let may_be_lost = may_be_lost(now, view, candidate, lost);
    let reason = if unheard.is_empty() && may_be_lost.is_nothing() {
        FailoverReason::Recovered { last: highest }
    } else {
        FailoverReason::ForcedRecovery { missing: unheard, may_be_lost }
    };
    write(blank, &candidate.identity, lease, reason)
}

fn longest_eligible<'a>(view: &View, reports: &[&'a Report], version: ClusterVersion) -> Option<&'a Report> {
    let clean: Vec<&Report> = reports.iter().copied().filter(|report| is_eligible(report, version)).collect();
    let highest = clean.iter().map(|report| view.confirmable_end(report)).max();
    let equal: Vec<&Report> =
        clean.into_iter().filter(|report| Some(view.confirmable_end(report)) == highest).collect();
    best(&equal, view)
}

/// The decision when no reachable replica is eligible, or the replica that an administrator has named is unreachable.
fn no_candidate(view: &View, reports: &[&Report], version: ClusterVersion) -> Decision {
    if let Force::Named(name) = &view.spec.forced {
        return Decision::Wait { reason: WaitReason::ForcedUnheard { name: name.clone() }, until: None };
    }
    if view.spec.forced == Force::Highest && reports.is_empty() {
        return Decision::Wait { reason: WaitReason::NobodyToForce, until: None };
    }
    let outdated: Vec<LostMember> = reports.iter().filter_map(|report| outdated(view, report, version)).collect();
    if !outdated.is_empty() {
        return Decision::Blocked { reason: BlockedReason::RecoveryUnsafe { lost: outdated } };
    }
    let damaged = reports.iter().map(|report| report.identity.name.clone()).collect();
    Decision::Blocked { reason: BlockedReason::NoCleanStore { damaged } }
}

/// The replicas that may hold confirmed messages beyond `highest` and cannot be elected: missing members of the last
/// known set, and longer logs on a damaged store or an unsupported build. Recovery is safe if there are none (rule 7).
fn recovery_obstacles(
    view: &View,
    last: Option<&Lease>,
    reports: &[&Report],
    highest: Position,
    version: ClusterVersion,
) -> Vec<LostMember> {
    let mut lost: Vec<LostMember> = needed_members(last, reports)
        .into_iter()
        .filter(|member| !reports.iter().any(|report| member.is(&report.identity)))
        .map(|member| {
            let why = match view.current_report(&member.name) {
                Some(report) => identity_mismatch(&member, report),
                None if view.spec.replicas.contains(&member.name) => LostWhy::Unheard,
                None => LostWhy::Removed,
            };
            LostMember { member, why }
        })
        .collect();
    let ahead_but_dirty = reports.iter().filter(|report| report.state == StoreState::Dirty && report.last > highest);
    lost.extend(ahead_but_dirty.map(|report| LostMember {
        member: report.identity.member(view.spec.processes_in_set),
        why: LostWhy::Damaged,
    }));
    let is_ahead = |report: &&&Report| report.state == StoreState::Clean && view.confirmable_end(report) > highest;
    let ahead = reports.iter().filter(is_ahead);
    lost.extend(ahead.filter_map(|report| outdated(view, report, version)));
    lost
}

/// Whether the replica's store is intact and its build supports the cluster version.
fn is_eligible(report: &Report, version: ClusterVersion) -> bool {
    report.state == StoreState::Clean && report.knows.contains(version)
}

fn outdated(view: &View, report: &Report, version: ClusterVersion) -> Option<LostMember> {
    let why = report.knows.check(version).err()?;
    Some(LostMember { member: report.identity.member(view.spec.processes_in_set), why: LostWhy::Outdated { why } })
}

/// The newest known in-sync set, from the longest log or from the Lease as last seen. If both have the same epoch,
/// either may be newer, so the members of both are required.
fn needed_members(last: Option<&Lease>, reports: &[&Report]) -> BTreeSet<Member> {
    let highest = reports.iter().max_by_key(|report| report.last);
    let (log_epoch, recorded) = match highest {
        Some(report) => (report.last.epoch, report.recorded_set.clone()),
        None => (Epoch(0), BTreeSet::new()),
    };
    match last {
        Some(last) if last.epoch() > log_epoch => last.in_sync().clone(),
        Some(last) if last.epoch() == log_epoch => recorded.union(last.in_sync()).cloned().collect(),
        _ => recorded,
    }
}

fn unused_epoch(last: Option<&Lease>, reports: &[&Report]) -> Result<Epoch, NotElectable> {
    let known = reports.iter().flat_map(|report| [report.known_epoch, report.last.epoch]).chain(last.map(Lease::given));
    let epoch = known.max().unwrap_or_default();
    epoch.0.checked_add(RECOVERY_EPOCH_GAP).map(Epoch).ok_or(NotElectable::EpochsExhausted { epoch })
}

/// Writes `lease` into the blank Lease. If there is none, only creates it; the elector then decides again (rule 7).
fn write(
    blank: Option<&Version>,
    candidate: &Identity,
    lease: Result<Lease, NotElectable>,
    reason: FailoverReason,
) -> Decision {
    match (lease, blank) {
        (Ok(_), None) => Decision::Create { candidate: candidate.clone(), reason },
        (Err(why), None) => Decision::Blocked { reason: BlockedReason::Unswappable { why } },
        (lease, Some(blank)) => election(blank, lease, candidate, reason),
    }
}
