//! The conditions that GitOps tools and platform teams rely on.

use understudy_crds::ConditionStatus;
use understudy_election::Loss;

use super::new_warnings;
use super::tests::Case;
use crate::model::node::{NodeFacts, Nodes};
use crate::model::pod::PodFacts;
use crate::model::rollout::{RolloutStep, RolloutWait};
use crate::model::scene::{name, pod};

/// The condition as `Reason: message`. The wall clock is at second 1,000.
pub(super) fn told(case: &Case, kind: &str) -> Option<String> {
    let condition = case.assess(None, 0).conditions.into_iter().find(|condition| condition.kind == kind)?;
    Some(format!("{}: {}", condition.reason, condition.message))
}

#[test]
fn an_unschedulable_pod_stalls_the_cluster_only_after_five_minutes() {
    let mut case = Case::new();
    for (since, kind, reason) in [(701, "Reconciling", "PodPending"), (700, "Stalled", "PodFailing")] {
        let facts = PodFacts { trouble: Some("Unschedulable".into()), readiness_since: since, ..pod("p2", "c2") };
        case.scene.observed.handle_pod(&name(2), facts);
        assert_eq!(told(&case, kind), Some(format!("{reason}: orders-2: Unschedulable")));
    }
}

#[test]
fn a_pod_that_holds_up_a_rolling_update_stalls_the_cluster_after_ten_minutes() {
    let mut case = Case::new();
    case.rollout = RolloutStep::Wait { outdated: 2, reason: RolloutWait::NotReady(vec![name(2)]) };
    for (since, kind, expected) in
        [(401, "Reconciling", "Rolling"), (400, "Stalled", "PodFailing: orders-2 is in sync")]
    {
        case.scene.observed.handle_pod(&name(2), PodFacts { ready: false, readiness_since: since, ..pod("p2", "c2") });
        assert!(told(&case, kind).is_some_and(|text| text.starts_with(expected)), "{:?}", told(&case, "Ready"));
    }
}

#[test]
fn a_deleted_pod_stalls_the_cluster_only_after_its_grace_period() {
    let mut case = Case::new();
    case.rollout = RolloutStep::Wait { outdated: 0, reason: RolloutWait::PodsAbsent(vec![name(2)]) };
    let deleted =
        |due| PodFacts { deleting: true, deletion_due: Some(due), node: Some("n2".into()), ..pod("p2", "c2") };
    let trouble = Some("Completed, exit code 0".to_owned());
    case.scene.observed.handle_pod(&name(2), PodFacts { trouble, ..deleted(1_010) });
    assert_eq!(told(&case, "Stalled"), None);
    assert!(told(&case, "Reconciling").unwrap().ends_with("the old orders-2 is terminating on node n2"));

    case.scene.observed.handle_pod(&name(2), deleted(970));
    let stalled = told(&case, "Stalled").unwrap();
    assert!(stalled.starts_with("PodStuckTerminating: orders-2") && stalled.contains("node n2"), "{stalled}");
    assert!(stalled.contains("out-of-service"), "{stalled}");
}

#[test]
fn replicas_that_share_a_node_or_a_zone_are_reported_once() {
    // A node's zone is the first letter of its name.
    let table = [
        ("a1 a1 a1", "", Some("SameNode")),
        ("a1 a2 a2", "a1 a2 b1", Some("SameZone")),
        ("a1 a2 b1", "a1 a2 b1", None),
        ("a1 a2 a2", "a1 a2", None),
        ("a1 a2 a2", "", None),
    ];
    for (placed, existing, expected) in table {
        let mut case = Case::new();
        for (ordinal, node) in (0..).zip(placed.split(' ')) {
            let facts = case.scene.observed.replica(&name(ordinal)).unwrap().pod.clone().unwrap();
            case.scene.observed.handle_pod(&name(ordinal), PodFacts { node: Some(node.into()), ..facts });
        }
        let node = |name: &str| (name.into(), NodeFacts { zone: Some(name[..1].into()), ..NodeFacts::default() });
        case.nodes = Nodes::listed(existing.split_whitespace().map(node).collect());
        let status = case.assess(None, 0);
        let reasons = Vec::from_iter(new_warnings(&[], &status.conditions).map(|warning| warning.reason.as_str()));
        assert_eq!(reasons, Vec::from_iter(expected), "{placed} of {existing}");
        assert_eq!(new_warnings(&status.conditions, &status.conditions).count(), 0);
        assert!(told(&case, "Ready").unwrap().starts_with("AsSpecified"));
    }
}

#[test]
fn a_cluster_without_a_spare_replica_is_warned_of_drains() {
    let mut case = Case::new();
    assert_eq!(told(&case, "DrainTolerated"), None);
    case.cluster.min_in_sync = 3;
    assert!(told(&case, "DrainTolerated").unwrap().starts_with("NoSpareReplica"));
}

#[test]
fn brokers_that_only_the_operator_cannot_reach_are_not_reported_as_down() {
    for loss in [Loss::Reset, Loss::Silent] {
        let mut case = Case::new();
        (0..3).for_each(|ordinal| case.scene.observed.handle_lost(&name(ordinal), loss, case.scene.now));
        case.scene.after(2000);
        for condition in &case.assess(None, 0).conditions[..3] {
            assert_eq!(condition.status, ConditionStatus::Unknown, "{condition:?}");
        }
    }
}
