//! Decides whether to keep the primary, replace it, or wait for an administrator.
//!
//! [`judge`] decides whether the holder must be replaced. It uses timeouts and may be wrong, which affects only
//! availability. [`elect`] then chooses the successor from the in-sync set (rule 1), unless the election is forced.

use std::time::Duration;

use understudy_record::{Identity, Member, ReplicaName};

use crate::candidate::Candidates;
use crate::force::{force_highest, force_named, obstacle};
use crate::reason::{BlockedReason, FailoverReason, WaitReason};
use crate::recovery::{decide_without_lease, repeat_first_election};
use crate::tracker::{Observed, Register};
use crate::view::{Contact, Elector, Force, Loss, Promotion, Report, Role, View};
use crate::{Lease, NotElectable, Version};

/// What the elector must do next, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Decide again when the view changes, or at the time `until` if there is one.
    Wait { reason: WaitReason, until: Option<Duration> },
    /// Write `lease` by compare-and-swap on the version `expected`. After a conflict, read the Lease and decide again.
    Elect { expected: Version, lease: Lease, candidate: Identity, reason: FailoverReason },
    /// Create a blank Lease (rule 7). `candidate` is the replica that would be elected in it, given the current view. A
    /// conflict is harmless: another process has created the Lease.
    Create { candidate: Identity, reason: FailoverReason },
    /// No primary can be elected until an administrator intervenes.
    Blocked { reason: BlockedReason },
}

/// Whether the holder of the Lease stays the primary.
enum Verdict {
    Keep { reason: WaitReason, until: Option<Duration> },
    Replace(FailoverReason),
}

/// Returns the elector's next step. `now` and all times in `view` are on the elector's own monotonic clock.
pub fn decide(now: Duration, view: &View) -> Decision {
    match choose_step(now, view) {
        Decision::Elect { expected, lease, candidate, reason } => {
            let version = view.version_after(lease.cluster_version());
            Decision::Elect { expected, lease: lease.at_least(version), candidate, reason }
        }
        decision => decision,
    }
}

fn choose_step(now: Duration, view: &View) -> Decision {
    if let Some(decision) = ignore_impossible_force(now, view) {
        return decision;
    }
    let observed = match &view.register {
        Register::Unread => return Decision::Wait { reason: WaitReason::LeaseUnread, until: None },
        Register::Absent { last, .. } => return decide_without_lease(now, view, last.as_ref(), None),
        Register::Blank { version, last } => return decide_without_lease(now, view, last.as_ref(), Some(version)),
        Register::Held(observed) => observed,
    };
    if let Some(decision) = lease_is_behind(now, view, observed) {
        return decision;
    }
    if let Force::Named(name) = &view.spec.forced
        && let Some(decision) = force_named(now, view, observed, name)
    {
        return decision;
    }
    if let Some(decision) = repeat_first_election(now, view, observed) {
        return decision;
    }
    let verdict = match observed.lease.holder() {
        None => judge_vacant(now, view, observed),
        Some(holder) => judge(now, view, observed, holder),
    };
    match verdict {
        Verdict::Keep { reason, until } => Decision::Wait { reason, until },
        Verdict::Replace(reason) => elect(now, view, observed, reason),
    }
}

/// Handles a forced election whose named replica is unreachable or cannot read the log. The request must not prevent a normal,
/// lossless election, so this decides as if it had not been made. Returns `None` in every other situation.
fn ignore_impossible_force(now: Duration, view: &View) -> Option<Decision> {
    let Force::Named(name) = &view.spec.forced else { return None };
    let reason: WaitReason = obstacle(now, view, name)?;
    let mut others = view.clone();
    others.spec.forced = Force::No;
    Some(match decide(now, &others) {
        Decision::Wait { until, .. } => Decision::Wait { reason, until },
        Decision::Blocked { .. } => Decision::Wait { reason, until: None },
        elected => elected,
    })
}

/// Prevents an election from a Lease whose epoch is below one that a replica knows. That replica would reject the new
/// primary (rule 2), and the set may be out of date. Usually the elector has just not seen the newer Lease yet. If none
/// arrives before this one expires, the Lease was restored to an older state.
fn lease_is_behind(now: Duration, view: &View, observed: &Observed) -> Option<Decision> {
    let reports = view.replicas.values().filter_map(|replica| replica.report.as_ref());
    let highest = reports.max_by_key(|report| report.known_epoch)?;
    let (lease, known) = (observed.lease.epoch(), highest.known_epoch);
    if known <= lease {
        return None;
    }
    let by = highest.identity.name.clone();
    let expiry = expiry(observed);
    if now < expiry {
        return Some(Decision::Wait { reason: WaitReason::LeaseBehind { lease, known, by }, until: Some(expiry) });
    }
    Some(Decision::Blocked { reason: BlockedReason::LeaseWentBack { lease, known, by } })
}

/// Handles a Lease without a holder: the primary has restarted (rule 8), so the other members are probably starting
/// too. Waits for them until the Lease expires, so that the longest log is elected (rule 9) and they stay in the set.
fn judge_vacant(now: Duration, view: &View, observed: &Observed) -> Verdict {
    let is_awaited =
        |member: &&Member| view.current_report(&member.name).is_none() && !view.spec.fenced.contains(&member.name);
    let away: Vec<Member> = observed.lease.in_sync().iter().filter(is_awaited).cloned().collect();
    if away.is_empty() || now >= expiry(observed) {
        return Verdict::Replace(FailoverReason::Vacant);
    }
    let reason = WaitReason::MembersAway { cause: FailoverReason::Vacant, away, lost: Vec::new() };
    Verdict::Keep { reason, until: Some(expiry(observed)) }
}

/// Decides whether to replace `holder`, depending on whether it is reachable, has exited or is unreachable.
fn judge(now: Duration, view: &View, observed: &Observed, holder: &Identity) -> Verdict {
    if let Elector::Backup(me) = &view.elector
        && let Some(reason) = backup_abstains(view, observed, holder, me)
    {
        return Verdict::Keep { reason, until: None };
    }
    match view.current_report(&holder.name) {
        Some(report) if report.identity == *holder => judge_reachable(now, view, observed, report),
        Some(report) => {
            let reason = FailoverReason::IdentityChanged { holder: holder.clone(), now: report.identity.clone() };
            judge_exited(now, view, observed, holder, reason)
        }
        None if view.replicas.get(&holder.name).is_some_and(|replica| replica.contact == Contact::Gone) => {
            judge_exited(now, view, observed, holder, FailoverReason::ProcessGone { holder: holder.clone() })
        }
        None => judge_unreachable(now, view, observed, holder),
    }
}

/// Returns why the backup `me` must not start an election: it is the holder, it still reaches the primary (rule 6), or
/// it is not in the in-sync set.
fn backup_abstains(view: &View, observed: &Observed, holder: &Identity, me: &Identity) -> Option<WaitReason> {
    if me == holder {
        return Some(WaitReason::PrimaryHealthy { primary: holder.clone() });
    }
    let own = view.current_report(&me.name).map(|report| report.role);
    if own == Some(Role::Hears { epoch: observed.lease.epoch() }) {
        return Some(WaitReason::StillHeard { primary: holder.clone(), by: me.name.clone() });
    }
    if observed.lease.entry_of(me).is_none() {
        let members = observed.lease.in_sync().iter().cloned().collect();
        return Some(WaitReason::NotAMember { replica: me.name.clone(), members });
    }
    None
}

/// The holder answers the elector. It is replaced if its journal has stalled, if it has not taken up the role when the
/// Lease expires, or if it is isolated ([`judge_isolated`]).
fn judge_reachable(now: Duration, view: &View, observed: &Observed, report: &Report) -> Verdict {
    let holder = report.identity.clone();
    match report.role {
        Role::Primary { epoch } if epoch == observed.lease.epoch() => {
            let stalled_for = report.stalled_for;
            // A stalled primary stops renewing, and tries to switch over unless promotion is manual. The operator acts at
            // once. A backup acts only if it has lost the primary and the Lease has expired.
            let may_act = view.elector == Elector::Operator || now >= expiry(observed);
            if stalled_for >= view.timings.stall_timeout && may_act {
                return Verdict::Replace(FailoverReason::JournalStalled { holder, stalled_for });
            }
            judge_isolated(now, view, observed, holder)
        }
        _ if now >= expiry(observed) => Verdict::Replace(FailoverReason::NotServing { holder }),
        _ => Verdict::Keep { reason: WaitReason::PrimaryHealthy { primary: holder }, until: Some(expiry(observed)) },
    }
}

/// Rule 6: a primary that has lost both the Lease store and a member can neither confirm nor shrink the set. After one
/// lease duration in that state it has closed its clients, so replacing it interrupts nobody.
fn judge_isolated(now: Duration, view: &View, observed: &Observed, holder: Identity) -> Verdict {
    let Some((lost_at, witness)) = first_witness(view, &observed.lease) else {
        return Verdict::Keep { reason: WaitReason::PrimaryHealthy { primary: holder }, until: None };
    };
    let isolated_at = expiry(observed).max(lost_at.saturating_add(observed.lease.duration()));
    if now >= isolated_at {
        return Verdict::Replace(FailoverReason::Hindered { holder, witness });
    }
    Verdict::Keep { reason: WaitReason::PrimaryHealthy { primary: holder }, until: Some(isolated_at) }
}

/// The holder's process appears to have exited. If a member still reaches it, it only counts as unreachable: the
/// process of a deleted pod can keep running on a partitioned node.
fn judge_exited(now: Duration, view: &View, observed: &Observed, holder: &Identity, reason: FailoverReason) -> Verdict {
    if connected_backup(view, &observed.lease).is_some() {
        return judge_unreachable(now, view, observed, holder);
    }
    if view.elector == Elector::Operator || now >= expiry(observed) {
        return Verdict::Replace(reason);
    }
    // A backup that has just started may not reach the others yet. Electing now would remove them from the set.
    let others = observed.lease.in_sync().iter().filter(|member| member.name != holder.name);
    let unheard: Vec<ReplicaName> =
        others.filter(|member| view.current_report(&member.name).is_none()).map(|member| member.name.clone()).collect();
    if unheard.is_empty() {
        return Verdict::Replace(reason);
    }
    let reason = WaitReason::PrimaryEnded { primary: holder.clone(), unheard };
    Verdict::Keep { reason, until: Some(expiry(observed)) }
}

/// The elector cannot reach the holder. The operator replaces it as soon as a member has lost it too (two witnesses),
/// unless another member still reaches it. The witnesses may then share one broken link, and a primary that can renew
/// the Lease shrinks the set and continues. In all other cases the elector waits for the Lease to expire.
fn judge_unreachable(now: Duration, view: &View, observed: &Observed, holder: &Identity) -> Verdict {
    let mut wake = expiry(observed);
    let connected_backup = connected_backup(view, &observed.lease);
    if view.elector == Elector::Operator && connected_backup.is_none() {
        let mine = lost_by_elector_at(view, holder);
        let other = first_witness(view, &observed.lease);
        if let (Some(mine), Some((others, witness))) = (mine, other) {
            let both = mine.max(others);
            if now >= both {
                return Verdict::Replace(FailoverReason::TwoWitnesses { holder: holder.clone(), witness });
            }
            wake = wake.min(both);
        }
    }
    if now >= expiry(observed) {
        // Rule 6: a primary continues after its Lease has expired while every member acknowledges. If one does not, it
        // can neither commit nor shrink the set, so it is replaced even if another member reaches it.
        return match connected_backup.filter(|_| all_backups_connected(view, &observed.lease)) {
            Some(by) => Verdict::Keep { reason: WaitReason::StillHeard { primary: holder.clone(), by }, until: None },
            None => {
                let unrenewed_for = now.saturating_sub(observed.unchanged_since);
                Verdict::Replace(FailoverReason::Expired { holder: holder.clone(), unrenewed_for })
            }
        };
    }
    let primary = holder.clone();
    let reason = match connected_backup {
        Some(by) => WaitReason::StillHeard { primary, by },
        None => WaitReason::NotHeard { primary },
    };
    Verdict::Keep { reason, until: Some(wake) }
}

/// The time at which the Lease expires: one lease duration after this elector last saw it change.
pub(crate) fn expiry(observed: &Observed) -> Duration {
    observed.unchanged_since.saturating_add(observed.lease.duration())
}

/// The time from which the elector counts as a witness that the holder is lost. `None` if it has never reached it.
fn lost_by_elector_at(view: &View, holder: &Identity) -> Option<Duration> {
    match view.replicas.get(&holder.name)?.contact {
        Contact::Unknown => None,
        Contact::Lost { since, how } => Some(lost_at(view, since, how)),
        // The caller has no current report from the holder, so whatever runs under its name is not serving.
        Contact::Gone | Contact::Reachable => Some(Duration::ZERO),
    }
}

/// The member that first lost this epoch's primary, and the time from which it counts as a witness.
fn first_witness(view: &View, lease: &Lease) -> Option<(Duration, ReplicaName)> {
    reachable_backups(view, lease)
        .filter_map(|report| match report.role {
            Role::Lost { epoch, since, how } if epoch == lease.epoch() => {
                Some((lost_at(view, since, how), report.identity.name.clone()))
            }
            _ => None,
        })
        .min()
}

fn lost_at(view: &View, since: Duration, how: Loss) -> Duration {
    match how {
        Loss::Reset => since,
        Loss::Silent => since.saturating_add(view.timings.backup_timeout),
    }
}

/// A backup in the in-sync set that still reaches this epoch's primary.
fn connected_backup(view: &View, lease: &Lease) -> Option<ReplicaName> {
    let hears = Role::Hears { epoch: lease.epoch() };
    reachable_backups(view, lease).find(|report| report.role == hears).map(|report| report.identity.name.clone())
}

fn all_backups_connected(view: &View, lease: &Lease) -> bool {
    let hears = Role::Hears { epoch: lease.epoch() };
    let backups = lease.in_sync().len() - usize::from(lease.holder().is_some());
    reachable_backups(view, lease).filter(|report| report.role == hears).count() == backups
}

/// The reports of the reachable members of the in-sync set, other than the holder.
fn reachable_backups<'a>(view: &'a View, lease: &'a Lease) -> impl Iterator<Item = &'a Report> {
    let others = lease.in_sync().iter().filter(|member| lease.holder().is_none_or(|holder| holder.name != member.name));
    others.filter_map(|member| view.current_report(&member.name).filter(|report| member.is(&report.identity)))
}

/// Chooses the successor once the holder must be replaced. Without an electable member, waits for one that may return.
/// Only [`Force::Highest`] elects a replica from outside the set instead (the exception to rule 1).
fn elect(now: Duration, view: &View, observed: &Observed, reason: FailoverReason) -> Decision {
    let lease = &observed.lease;
    let candidates = Candidates::of(lease, view);
    if let Promotion::Manual { to } = &view.spec.promotion {
        return promote(observed, candidates, reason, to.as_ref());
    }
    let holder_answers = matches!(
        reason,
        FailoverReason::JournalStalled { .. } | FailoverReason::Hindered { .. } | FailoverReason::NotServing { .. }
    );
    let chosen = if holder_answers { candidates.choose_writing(view) } else { candidates.choose(view) };
    if let Some((candidate, staying)) = chosen {
        return election(&observed.version, lease.elect(&candidate.identity, &staying), &candidate.identity, reason);
    }
    if holder_answers {
        // No member could do better than the running primary. `Force::Highest` is ignored, because the administrator
        // may not know that the primary still runs.
        return candidates.wait(lease, reason);
    }
    if view.spec.forced == Force::Highest {
        return force_highest(now, view, observed, candidates);
    }
    if candidates.away.is_empty() && candidates.outdated.is_empty() {
        return Decision::Blocked { reason: BlockedReason::NoMemberLeft { cause: reason, lost: candidates.lost } };
    }
    candidates.wait(lease, reason)
}

/// Manual promotion: elects only the member that an administrator has named, and only if it is electable (rule 1).
fn promote<'a>(
    observed: &'a Observed,
    candidates: Candidates<'a>,
    cause: FailoverReason,
    to: Option<&ReplicaName>,
) -> Decision {
    match to.and_then(|name| candidates.choose_named(name)) {
        Some((candidate, staying)) => {
            election(&observed.version, observed.lease.elect(&candidate.identity, &staying), &candidate.identity, cause)
        }
        None if candidates.electable.is_empty() => candidates.wait(&observed.lease, cause),
        None => {
            let electable = candidates.electable.iter().map(|report| report.identity.name.clone()).collect();
            Decision::Blocked { reason: BlockedReason::AwaitsPromotion { cause, electable, named: to.cloned() } }
        }
    }
}

pub(crate) fn election(
    expected: &Version,
    lease: Result<Lease, NotElectable>,
    candidate: &Identity,
    reason: FailoverReason,
) -> Decision {
    match lease.map(|lease| lease.with_cause(crate::Cause::of(&reason))) {
        Ok(lease) => Decision::Elect { expected: expected.clone(), lease, candidate: candidate.clone(), reason },
        Err(why) => Decision::Blocked { reason: BlockedReason::Unswappable { why } },
    }
}
