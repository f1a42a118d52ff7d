//! The primary's periodic checks of the Lease, standbys, XA branches, links and the group.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use understudy_core::{BranchFigures, MAX_BRANCH_MEMORY_BYTES, MAX_BRANCH_PART_BYTES, MAX_BRANCHES};
use understudy_group::GroupStatus;
use understudy_node::Shared;

use super::summary::Summary;
use super::{Object, Problem, Reason, span};
use crate::state::events::BACKUP_OBSERVER;
use crate::state::link::{LinkKind, LinkReport, LinkState};

const STANDBY_LAG: Duration = Duration::from_secs(60);

/// A condition, and for how many seconds it is normal.
type Suspect = (Problem, u64);

/// Since when each condition has held without interruption.
#[derive(Default)]
pub(super) struct ClusterChecks(HashMap<(String, Option<Object>), Instant>);

impl ClusterChecks {
    pub(super) fn run(&mut self, shared: &Shared, group: Option<&GroupStatus>, now: Instant) -> Vec<Problem> {
        let mut suspects: Vec<Suspect> = standbys(shared);
        suspects.extend(branches(shared.branches()));
        suspects.extend(group.into_iter().flat_map(sets_and_moves));
        if let Some(error) = shared.lease_error() {
            let problem: Problem = Reason::LeaseNotRenewed.with("The primary is not renewing its Lease");
            suspects.push((problem.caused_by(Some(&error)).about("node", shared.status.borrow().me.name.as_str()), 10));
        }
        self.lasting(suspects, now)
    }

    fn lasting(&mut self, suspects: Vec<Suspect>, now: Instant) -> Vec<Problem> {
        let before: Self = std::mem::take(self);
        let lasts = |(problem, seconds): Suspect| -> Option<Problem> {
            let key: (String, Option<Object>) = (problem.reason.clone(), problem.object.clone());
            let since: Instant = before.0.get(&key).copied().unwrap_or(now);
            self.0.insert(key, since);
            ((now - since).as_secs() >= seconds).then_some(problem)
        };
        suspects.into_iter().filter_map(lasts).collect()
    }
}

fn standbys(shared: &Shared) -> Vec<Suspect> {
    let mut suspects: Vec<Suspect> = Vec::new();
    for standby in shared.remote().observers.iter().filter(|it| it.identity.name.as_str() != BACKUP_OBSERVER) {
        let name: &str = standby.identity.name.as_str();
        let mut add = |reason: Reason, state: &str, seconds: u64| {
            let mut problem: Problem = reason.with(format!("The standby {name} {state}")).about("standby", name);
            if standby.lacks_room {
                problem.remedy = "Expand the standby's volume. A promotion now would lose the later messages.".into();
            }
            suspects.push((problem, seconds));
        };
        if standby.lacks_room {
            add(Reason::StandbyNotReady, "has no room on its volume for the primary's messages", 0);
        } else if !standby.is_connected {
            add(Reason::StandbyNotReady, "is disconnected", 10);
        } else if standby.catching_up {
            add(Reason::StandbyNotReady, "is still copying a snapshot", 600);
        }
        if standby.lag.age > STANDBY_LAG {
            add(Reason::StandbyLagging, &format!("is {} behind", span(standby.lag.age.as_secs())), 0);
        }
    }
    suspects
}

fn branches(figures: BranchFigures) -> impl Iterator<Item = Suspect> {
    let uses: [(u64, u64); 3] = [
        ((figures.in_doubt + figures.heuristic) as u64, MAX_BRANCHES as u64),
        (figures.memory_bytes, MAX_BRANCH_MEMORY_BYTES),
        (figures.part_bytes, MAX_BRANCH_PART_BYTES),
    ];
    let near_limit: Option<Suspect> = (uses.iter().any(|(used, limit)| used * 5 > limit * 4))
        .then(|| (Reason::BranchesNearLimit.with("XA branches use more than 80 % of a limit"), 0));
    let decided: Option<Suspect> = (figures.heuristic > 0)
        .then(|| (Reason::HeuristicDecision.with("XA branches were decided by hand and not forgotten"), 3600));
    near_limit.into_iter().chain(decided).map(|(problem, seconds)| (problem.about("transactions", ""), seconds))
}

fn sets_and_moves(group: &GroupStatus) -> Vec<Suspect> {
    let mut suspects: Vec<Suspect> = Vec::new();
    for set in group.sets.iter().filter(|set| !set.reachable || set.problem.is_some()) {
        let state: &str = if set.reachable { "reports a problem" } else { "does not report to the first set" };
        let problem: Problem = Reason::GroupDegraded.with(format!("Set {} {state}", set.name));
        suspects.push((problem.caused_by(set.problem.as_deref()).about("set", &set.name), 10));
    }
    let moves = group.vhosts.iter().filter_map(|it| Some((it.set.as_ref()?, (&it.name, it.moving.as_ref()?))));
    for (set, (vhost, moving)) in BTreeMap::from_iter(moves) {
        let cause: String = format!("now '{vhost}' ({})", moving.problem.as_deref().unwrap_or(moving.phase.name()));
        let problem: Problem = Reason::MoveStuck.with(format!("Set {set} has been moving virtual hosts for an hour"));
        suspects.push((problem.caused_by(Some(&cause)).about("set", set), 3600));
    }
    suspects
}

pub(super) fn links(reports: &[LinkReport]) -> Summary {
    let mut summary: Summary = Summary::default();
    for link in reports.iter().filter(|link| link.state == LinkState::Starting && link.id.kind != LinkKind::Fragment) {
        summary.note_pending(&link.id.vhost);
    }
    for link in reports.iter().filter(|link| matches!(link.state, LinkState::Failing | LinkState::Stopped)) {
        summary.add(Reason::LinkFailing, &link.id.vhost, (link.id.kind != LinkKind::Fragment).into(), || {
            let (vhost, name, state) = (link.id.vhost.to_text(), link.id.name.to_text(), link.state.name());
            let subject: &str = if link.id.kind == LinkKind::Shovel { "Shovel" } else { "A link of" };
            let mut problem: Problem =
                Reason::LinkFailing.with(format!("{subject} '{name}' in virtual host '{vhost}' is {state}"));
            if let Some(remedy) = link.remedy() {
                problem.remedy = remedy.into();
            }
            problem.caused_by(link.problem.as_deref()).in_vhost("link", &vhost, &name)
        });
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::super::reasons_of;
    use super::*;

    #[test]
    fn a_condition_counts_once_it_has_lasted_without_interruption() {
        let map = serde_json::json!({"sets": [{"name": "b"}], "vhosts": [{"name": "v", "set": "a", "move": {}}]});
        let group: GroupStatus = serde_json::from_value(map).unwrap();
        let mut figures = BranchFigures::default();
        figures.heuristic += MAX_BRANCHES;
        let (mut checks, start) = (ClusterChecks::default(), Instant::now());
        let mut at = |second, holds| {
            let suspects = branches(figures).chain(sets_and_moves(&group)).filter(|_| holds).collect();
            reasons_of(&checks.lasting(suspects, start + Duration::from_secs(second))).join(" ")
        };
        assert_eq!(at(0, true), "BranchesNearLimit");
        assert_eq!(at(3599, true), "BranchesNearLimit GroupDegraded");
        assert_eq!(at(3600, true), "BranchesNearLimit HeuristicDecision GroupDegraded MoveStuck");
        assert_eq!([at(3601, false), at(3602, true)], ["", "BranchesNearLimit"]);
    }
}
