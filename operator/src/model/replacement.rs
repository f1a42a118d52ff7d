//! Decides when a lost backup gets a new pod and an empty volume (`failover.replaceLostBackups`). Pure.
//!
//! A replacement deletes a copy of the data, so every doubt results in waiting. The volume is always replaced together with the
//! pod: the old process may still run behind a partition, and must not share its store with the new one. If it returns, it is
//! a different store under the same name, and acknowledgements count for stores (rule 3).

use std::fmt;
use std::time::Duration;

use understudy_record::ReplicaName;

use super::assignment::Claim;
use super::node::Nodes;
use super::pod::PodFacts;

/// One replica of the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) name: ReplicaName,
    /// The Lease lists its name in the in-sync set, or as the primary.
    pub(crate) in_lease: bool,
    /// A member of the set that is reachable and serves or follows the primary.
    pub(crate) active: bool,
    /// Set while neither the operator nor the primary reaches it and [`lost_node`] names its node.
    pub(crate) lost: Option<Lost>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lost {
    pub(crate) node: String,
    /// How long this operator has observed the loss without interruption.
    pub(crate) lasted: Duration,
    /// An earlier attempt has deleted the claim, and the pod still holds it.
    pub(crate) is_begun: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) after: Duration,
    pub(crate) min_in_sync: usize,
    /// A primary serves and holds no confirms.
    pub(crate) confirming: bool,
    /// The state of the cluster that forbids replacements, such as "paused".
    pub(crate) suspended: Option<&'static str>,
}

/// The next step for one lost replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) pod: ReplicaName,
    pub(crate) node: String,
    /// The claim has been deleted, and the pod that holds it is no longer lost.
    pub(crate) has_returned: bool,
    pub(crate) step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait { after: Duration },
    Blocked(Obstacle),
    Replace,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Suspended(&'static str),
    InLease,
    NotConfirming,
    TooFewCopies {
        active: usize,
        min_in_sync: usize,
    },
    /// Another replica, possibly the previous replacement, is not in sync yet.
    Other(ReplicaName),
    Primary,
    /// The last attempt failed.
    Failed(String),
}

/// The node whose loss keeps this replica down, if Kubernetes reports one. `last_node` is where an earlier pod of this name ran.
pub(crate) fn lost_node(
    pod: &PodFacts,
    claim: &Claim,
    last_node: Option<&str>,
    nodes: &Nodes,
    unix_now: i64,
) -> Option<String> {
    if pod.ready || !claim.is_bound {
        return None;
    }
    let Some(node) = &pod.node else {
        // The pod was removed from the lost node, and the volume cannot follow it elsewhere.
        let node = last_node?;
        return (pod.unschedulable && nodes.is_lost(node)?).then(|| node.to_owned());
    };
    // Without access to nodes, the sign is a kubelet that does not confirm the end of a deleted pod.
    let is_unconfirmed = || pod.is_stuck_terminating(unix_now) && !pod.exited;
    nodes.is_lost(node).unwrap_or_else(is_unconfirmed).then(|| node.clone())
}

/// `None` if no replica is lost.
pub(crate) fn next(replicas: &[Replica], rules: Rules) -> Option<Plan> {
    let lost = replicas.iter().filter_map(|replica| Some((replica, replica.lost.as_ref()?)));
    let (replica, lost) = lost.min_by_key(|(replica, lost)| (replica.in_lease, !lost.is_begun))?;
    let unfit = replica.in_lease.then_some(Obstacle::InLease);
    let step = step(replicas, &replica.name, unfit, lost.lasted >= rules.after || lost.is_begun, rules);
    Some(Plan { pod: replica.name.clone(), node: lost.node.clone(), has_returned: false, step })
}

/// The plan for a pod that runs with a deleted claim. It may be in the in-sync set, because it leaves the set when it stops.
pub(crate) fn finish(replicas: &[Replica], pod: ReplicaName, node: String, is_primary: bool, rules: Rules) -> Plan {
    let step = step_for_running(replicas, &pod, is_primary, rules);
    Plan { pod, node, has_returned: true, step }
}

/// Whether the volume of a pod that is not lost may go now.
pub(super) fn step_for_running(replicas: &[Replica], pod: &ReplicaName, is_primary: bool, rules: Rules) -> Step {
    // Even if it becomes the primary before it stops, and its predecessor leaves, there is another copy.
    let rules = Rules { min_in_sync: rules.min_in_sync.max(2), ..rules };
    step(replicas, pod, is_primary.then_some(Obstacle::Primary), true, rules)
}

/// `unfit` is an obstacle in the state of `pod` itself.
fn step(replicas: &[Replica], pod: &ReplicaName, unfit: Option<Obstacle>, is_due: bool, rules: Rules) -> Step {
    let mut others = replicas.iter().filter(|replica| replica.name != *pod);
    let (active, min_in_sync) = (others.clone().filter(|other| other.active).count(), rules.min_in_sync.max(1));
    if let Some(obstacle) = rules.suspended.map(Obstacle::Suspended).or(unfit) {
        Step::Blocked(obstacle)
    } else if active < min_in_sync {
        Step::Blocked(Obstacle::TooFewCopies { active, min_in_sync })
    } else if !rules.confirming {
        Step::Blocked(Obstacle::NotConfirming)
    } else if !is_due {
        Step::Wait { after: rules.after }
    } else if let Some(other) = others.find(|other| !other.active && other.lost.is_none()) {
        Step::Blocked(Obstacle::Other(other.name.clone()))
    } else {
        Step::Replace
    }
}

impl Plan {
    /// The condition's reason.
    pub(crate) fn reason(&self) -> &'static str {
        match self.step {
            Step::Wait { .. } => "ReplacementPending",
            Step::Blocked(_) => "ReplacementBlocked",
            Step::Replace => "Replacing",
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pod, node, .. } = self;
        match self.has_returned {
            true => write!(f, "{pod} runs on node {node} with a deleted volume claim")?,
            false => write!(f, "{pod} is lost with node {node}")?,
        }
        let obstacle = match &self.step {
            Step::Wait { after } => {
                return write!(f, ": its pod and volume are deleted when this has lasted {} s", after.as_secs());
            }
            Step::Replace => return f.write_str(": deleting its pod and volume"),
            Step::Blocked(obstacle) => obstacle,
        };
        write!(f, " and is not replaced {obstacle}")
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspended(state) => write!(f, "while the cluster is {state}"),
            Self::InLease => f.write_str("while it is in the in-sync set"),
            Self::NotConfirming => f.write_str("while no primary confirms messages"),
            Self::TooFewCopies { active, min_in_sync } => {
                write!(f, "while {active} other replicas are in sync and {min_in_sync} are required")
            }
            Self::Other(other) => write!(f, "until {other} is in sync"),
            Self::Primary => f.write_str("while it is the primary: run kubectl understudy switchover"),
            Self::Failed(error) => write!(f, "because the last attempt failed: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::node::NodeFacts;
    use crate::model::scene::name;

    const RULES: Rules = Rules { after: Duration::from_secs(600), min_in_sync: 2, confirming: true, suspended: None };

    /// One letter per replica: `A` active, `c` catching up, `L` lost for long enough, `l` lost recently, `b` lost recently with a
    /// deleted claim, `M` lost for long enough but still in the Lease.
    fn replicas(letters: &str) -> Vec<Replica> {
        let replica = |(ordinal, letter): (u64, char)| {
            let lasted = Duration::from_secs(if letter.is_uppercase() { 600 } else { 599 });
            let lost = Lost { node: "n".into(), lasted, is_begun: letter == 'b' };
            let (in_lease, lost) = ("AM".contains(letter), "LlbM".contains(letter).then_some(lost));
            Replica { name: name(ordinal), in_lease, active: letter == 'A', lost }
        };
        (0..).zip(letters.chars()).map(replica).collect()
    }

    fn plan(letters: &str, rules: Rules) -> Option<(ReplicaName, Step)> {
        next(&replicas(letters), rules).map(|plan| (plan.pod, plan.step))
    }

    #[test]
    fn a_returned_backup_does_not_count_as_a_copy() {
        let step = |letters, is_primary| finish(&replicas(letters), name(0), "n".into(), is_primary, RULES).step;
        assert_eq!([step("AAA", false), step("cAA", false)], [Step::Replace, Step::Replace]);
        assert_eq!(step("AAA", true), Step::Blocked(Obstacle::Primary));
        assert_eq!(step("AAc", false), Step::Blocked(Obstacle::TooFewCopies { active: 1, min_in_sync: 2 }));
        let of_two = finish(&replicas("AA"), name(0), "n".into(), false, Rules { min_in_sync: 1, ..RULES });
        assert_eq!(of_two.step, Step::Blocked(Obstacle::TooFewCopies { active: 1, min_in_sync: 2 }));
        assert_eq!(step("AAAc", false), Step::Blocked(Obstacle::Other(name(3))));
    }

    #[test]
    fn a_backup_is_replaced_only_if_every_condition_holds() {
        use Step::{Blocked, Replace, Wait};
        let too_few = |active, min_in_sync| Blocked(Obstacle::TooFewCopies { active, min_in_sync });
        let paused = Rules { suspended: Some("paused"), ..RULES };
        let table = [
            ("AAA", RULES, None),
            ("AAc", RULES, None),
            ("AAL", RULES, Some((2, Replace))),
            ("AAl", RULES, Some((2, Wait { after: RULES.after }))),
            ("AAM", RULES, Some((2, Blocked(Obstacle::InLease)))),
            ("ALL", RULES, Some((1, too_few(1, 2)))),
            ("AAL", Rules { min_in_sync: 3, ..RULES }, Some((2, too_few(2, 3)))),
            ("ccL", Rules { min_in_sync: 0, ..RULES }, Some((2, too_few(0, 1)))),
            ("AAL", Rules { confirming: false, ..RULES }, Some((2, Blocked(Obstacle::NotConfirming)))),
            ("AAL", paused, Some((2, Blocked(Obstacle::Suspended("paused"))))),
            // One at a time.
            ("AAALL", RULES, Some((3, Replace))),
            ("AAAcL", RULES, Some((4, Blocked(Obstacle::Other(name(3)))))),
            // An interrupted replacement comes first and is not timed again. All other conditions still apply.
            ("AAALb", RULES, Some((4, Replace))),
            ("AAb", paused, Some((2, Blocked(Obstacle::Suspended("paused"))))),
            ("Acb", RULES, Some((2, too_few(1, 2)))),
        ];
        for (letters, rules, expected) in table {
            assert_eq!(plan(letters, rules), expected.map(|(ordinal, step)| (name(ordinal), step)), "{letters}");
        }
    }

    #[test]
    fn only_the_loss_of_a_node_counts() {
        let node = |name: &str, ready| (name.to_owned(), NodeFacts { ready, cordoned: true, zone: None });
        let (listed, unknown) = (Nodes::listed([node("up", true), node("down", false)].into()), Nodes::default());
        let on = |node: &str| PodFacts { node: Some(node.into()), ..PodFacts::default() };
        let deleted = |node, due| PodFacts { deletion_due: Some(due), ..on(node) };
        let pending = PodFacts { unschedulable: true, ..PodFacts::default() };
        let bound = Claim { is_bound: true, ..Claim::default() };
        let table = [
            (on("down"), bound.clone(), None, &listed, Some("down")),
            (on("gone"), bound.clone(), None, &listed, Some("gone")),
            (PodFacts { stuck: true, ..on("up") }, bound.clone(), None, &listed, None),
            (PodFacts { ready: true, ..on("down") }, bound.clone(), None, &listed, None),
            (deleted("up", 0), bound.clone(), None, &listed, None),
            (pending.clone(), bound.clone(), Some("gone"), &listed, Some("gone")),
            (pending.clone(), bound.clone(), Some("down"), &listed, Some("down")),
            (pending.clone(), bound.clone(), Some("up"), &listed, None),
            (pending.clone(), bound.clone(), None, &listed, None),
            (pending.clone(), Claim::default(), Some("down"), &listed, None),
            (PodFacts::default(), bound.clone(), Some("gone"), &listed, None),
            (on("down"), bound.clone(), None, &unknown, None),
            (deleted("down", 0), bound.clone(), None, &unknown, Some("down")),
            (deleted("down", 990), bound.clone(), None, &unknown, None),
            (PodFacts { exited: true, ..deleted("down", 0) }, bound.clone(), None, &unknown, None),
            (pending, bound.clone(), Some("down"), &unknown, None),
        ];
        for (row, (pod, claim, last_node, nodes, expected)) in table.into_iter().enumerate() {
            assert_eq!(lost_node(&pod, &claim, last_node, nodes, 1_000).as_deref(), expected, "row {row}");
        }
    }
}
