//! Tests the conditions that `kubectl get` and `kubectl describe` show in each situation.

use expect_test::{Expect, expect};
use understudy_crds::{BrokerClusterStatus, ConditionStatus, Timestamp, ValidatedCluster};
use understudy_election::Loss;
use understudy_proto as wire;

use crate::model::assignment::Workload;
use crate::model::node::Nodes;
use crate::model::pod::PodFacts;
use crate::model::rollout::{RolloutStep, RolloutWait};
use crate::model::scale_down::HeldFor;
use crate::model::scene::{Scene, hearing, name, pod, status};
use crate::model::volume_change::VolumeStep;
use crate::reconcile::validate::{Defaults, validate};
use crate::status::{Problem, Snapshot, Turned, alarms_turned, assess, assess_problem};

/// A scene, together with the other inputs of the status.
pub(super) struct Case {
    pub(super) scene: Scene,
    pub(super) cluster: ValidatedCluster,
    pub(super) nodes: Nodes,
    pub(super) workload: Workload,
    problem: Option<Problem>,
    pub(super) rollout: RolloutStep,
    pods_held: u8,
    held_for: Option<HeldFor>,
    operation: Option<(&'static str, String)>,
    pub(super) volume_change: Option<VolumeStep>,
}

fn object() -> understudy_crds::BrokerCluster {
    let json = serde_json::json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1", "generation": 4}, "spec": {},
    });
    serde_json::from_value(json).unwrap()
}

impl Case {
    pub(super) fn new() -> Self {
        let mut scene = Scene::new();
        for ordinal in 0..3 {
            let facts = PodFacts { ready: true, ..pod(&format!("p{ordinal}"), &format!("c{ordinal}")) };
            scene.observed.handle_pod(&name(ordinal), facts);
        }
        let cluster =
            validate(&object(), &Defaults { broker_image: "broker".into(), ..Defaults::default() }).unwrap().cluster;
        let workload = Workload { pods: 3, update_revision: Some("r1".into()), ..Workload::default() };
        let pods_held = cluster.replicas;
        let nodes = Nodes::default();
        Self {
            scene,
            cluster,
            nodes,
            workload,
            problem: None,
            rollout: RolloutStep::Done,
            pods_held,
            held_for: None,
            operation: None,
            volume_change: None,
        }
    }

    pub(super) fn assess(&self, previous: Option<&BrokerClusterStatus>, at_ms: i64) -> BrokerClusterStatus {
        let decision = self.scene.decision();
        let snapshot = Snapshot {
            cluster: &self.cluster,
            workload: &self.workload,
            pods_held: self.pods_held,
            held_for: self.held_for.as_ref(),
            problem: self.problem.as_ref(),
            observed: &self.scene.observed,
            register: self.scene.tracker.register(),
            decision: Some(&decision),
            rollout: &self.rollout,
            failovers: &[],
            last_switchover: None,
            definitions: None,
            epoch: 1,
            now: self.scene.now,
            unix_now: 1_000,
            nodes: &self.nodes,
            unrouted: None,
            replacement: None,
            volumes: &Default::default(),
            warnings: &Default::default(),
            operation: self.operation.clone(),
            volume_change: self.volume_change.as_ref(),
        };
        assess(&snapshot, previous, &Timestamp::from_unix_ms(at_ms))
    }

    fn check(&self, expected: Expect) {
        expected.assert_eq(&conditions(&self.assess(None, 0)));
    }
}

fn conditions(status: &BrokerClusterStatus) -> String {
    let line = |c: &understudy_crds::Condition| format!("{} {:?} {}: {}\n", c.kind, c.status, c.reason, c.message);
    status.conditions.iter().map(line).collect()
}

#[test]
fn a_replica_that_needs_an_upgrade_is_reported_with_the_remedy() {
    let mut case = Case::new();
    let status = wire::Status {
        needs_upgrade: "this build knows versions 1 to 2, the cluster is at version 3: upgrade it".into(),
        ..status(2, 1, wire::Role::Recovering)
    };
    case.scene.observed.handle_status(&name(2), status, true, case.scene.now).unwrap();
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False UpgradeNeeded: orders-2: this build knows versions 1 to 2, the cluster is at version 3: upgrade it
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing True UpgradeNeeded: orders-2: this build knows versions 1 to 2, the cluster is at version 3: upgrade it
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True UpgradeNeeded: orders-2: this build knows versions 1 to 2, the cluster is at version 3: upgrade it
    "#]]);
    assert_eq!(case.assess(None, 0).cluster_version, Some(1));
}

#[test]
fn only_a_set_of_a_group_reports_its_nodes() {
    let mut case = Case::new();
    case.scene.observed.handle_pod(&name(0), PodFacts { node: Some("a".into()), ..pod("u0", "c0") });
    assert_eq!(case.assess(None, 0).replica_statuses[0].node, None);
    let spec = serde_json::json!({"group": {"name": "shop", "catalog": "orders"}});
    let metadata = serde_json::json!({"name": "orders", "namespace": "prod", "uid": "u-1"});
    let set = serde_json::from_value(serde_json::json!({"metadata": metadata, "spec": spec})).unwrap();
    case.cluster.group = ValidatedCluster::parse(&set).unwrap().group;
    assert_eq!(case.assess(None, 0).replica_statuses[0].node.as_deref(), Some("a"));
}

/// The conditions use the settings in effect, not those in the spec.
#[test]
fn settings_that_a_broker_has_not_loaded_are_reported() {
    let mut case = Case::new();
    let settings = wire::Settings { replicas: 3, min_in_sync: 1, consumer_timeout_ms: 1_800_000 };
    let status = wire::Status {
        settings: Some(settings),
        ..case.scene.observed.replica(&name(0)).unwrap().status.clone().unwrap()
    };
    case.scene.observed.handle_status(&name(0), status, false, case.scene.now).unwrap();
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False SettingsPending: orders-0 still has minInSync 1 instead of 2; the kubelet delivers new settings within about a minute
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 1
        Progressing True SettingsPending: orders-0 still has minInSync 1 instead of 2; the kubelet delivers new settings within about a minute
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True SettingsPending: orders-0 still has minInSync 1 instead of 2; the kubelet delivers new settings within about a minute
    "#]]);
    case.cluster.orders.paused = true;
    let ready = case.assess(None, 0).conditions.into_iter().find(|condition| condition.kind == "Ready").unwrap();
    assert_eq!(ready.reason, "Paused");
}

#[test]
fn a_healthy_cluster_is_available_ready_and_durable() {
    let case = Case::new();
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready True AsSpecified: 3 replicas, all in sync
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False AsSpecified: 3 replicas, all in sync
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
    "#]]);
    let status = case.assess(None, 0);
    assert_eq!((status.primary.as_deref(), status.epoch, status.in_sync_replicas), (Some("orders-0"), Some(1), 3));
    assert_eq!(status.observed_generation, Some(4));
    assert_eq!(status.selector.as_deref(), Some("app.kubernetes.io/instance=orders,app.kubernetes.io/name=understudy"));
}

#[test]
fn availability_is_unknown_if_only_the_operator_has_lost_the_primary() {
    let mut case = Case::new();
    case.scene.observed.handle_lost(&name(0), Loss::Reset, case.scene.now);
    case.check(expect![[r#"
        Available Unknown PrimaryStillHeard: orders-1 can still reach primary orders-0
        Ready Unknown PrimaryStillHeard: orders-1 can still reach primary orders-0
        Durable Unknown NoPrimary: the operator cannot tell whether a primary is serving
        Progressing Unknown PrimaryStillHeard: orders-1 can still reach primary orders-0
        ControlPlaneReachable Unknown NoPrimary: no primary is serving, so Lease renewals cannot be checked
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True PrimaryStillHeard: orders-1 can still reach primary orders-0
    "#]]);
}

#[test]
fn a_cluster_is_unavailable_until_the_elected_primary_serves() {
    let mut case = Case::new();
    case.scene.hear(0, 1, wire::Role::Backup, None);
    case.check(expect![[r#"
        Available False PrimaryStarting: orders-0 was elected and is not serving yet
        Ready False PrimaryStarting: orders-0 was elected and is not serving yet
        Durable False NoPrimary: no primary is serving, so no messages are confirmed
        Progressing True PrimaryStarting: orders-0 was elected and is not serving yet
        ControlPlaneReachable Unknown NoPrimary: no primary is serving, so Lease renewals cannot be checked
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True PrimaryStarting: orders-0 was elected and is not serving yet
    "#]]);
}

#[test]
fn a_cluster_that_holds_confirms_is_not_durable() {
    let mut case = Case::new();
    let mut held = status(0, 1, wire::Role::Primary);
    held.confirms_held = "the API server does not answer, so lost orders-2 cannot leave the set".into();
    case.scene.observed.handle_status(&name(0), held, false, case.scene.now).unwrap();
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready True AsSpecified: 3 replicas, all in sync
        Durable False ConfirmsHeld: the API server does not answer, so lost orders-2 cannot leave the set
        Progressing False AsSpecified: 3 replicas, all in sync
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
    "#]]);
}

#[test]
fn a_cluster_below_min_in_sync_is_not_durable() {
    let mut case = Case::new();
    case.cluster.min_in_sync = 4;
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready True AsSpecified: 3 replicas, all in sync
        Durable False BelowMinInSync: 3 in sync, minInSync is 4: publishers get no confirms until more replicas are in sync
        Progressing False AsSpecified: 3 replicas, all in sync
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        DrainTolerated False NoSpareReplica: minInSync equals replicas (3), so draining a node stops confirms until the evicted pod is in sync again: add a replica or lower minInSync
    "#]]);
}

pub(super) fn condition<'a>(status: &'a BrokerClusterStatus, kind: &str) -> &'a understudy_crds::Condition {
    status.conditions.iter().find(|condition| condition.kind == kind).unwrap()
}

fn shortage(bytes: u64, watermark: u64) -> Option<wire::Shortage> {
    Some(wire::Shortage { bytes, watermark })
}

#[test]
fn a_backup_is_low_on_disk() {
    let mut case = Case::new();
    let well = case.assess(None, 0);
    let mut low = wire::Status { heard: hearing(None), ..status(1, 1, wire::Role::Backup) };
    low.alarms = Some(wire::Alarms { memory: None, disk: shortage(80_000_000, 107_374_182) });
    case.scene.observed.handle_status(&name(1), low, false, case.scene.now).unwrap();
    let mut primary = status(0, 1, wire::Role::Primary);
    primary.publishers_blocked = "orders-1 is low on disk: 80 MB free, watermark 107 MB".into();
    case.scene.observed.handle_status(&name(0), primary, false, case.scene.now).unwrap();
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready True AsSpecified: 3 replicas, all in sync
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False AsSpecified: 3 replicas, all in sync
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable False DiskAlarm: orders-1 is low on disk: 80 MB free, watermark 107 MB; publishers are blocked
    "#]]);
    let short = case.assess(Some(&well), 0);
    assert_eq!(
        short.replica_statuses[1].message.as_deref(),
        Some("this replica is low on disk: 80 MB free, watermark 107 MB")
    );
    let message = &condition(&short, "ResourcesAvailable").message;
    assert_eq!(alarms_turned(Some(&well), &short), Some(Turned::On { reason: "DiskAlarm", message }));
    assert_eq!(alarms_turned(None, &short), Some(Turned::On { reason: "DiskAlarm", message }));
    assert_eq!(alarms_turned(Some(&short), &short), None);
    let message = &condition(&well, "ResourcesAvailable").message;
    assert_eq!(alarms_turned(Some(&short), &well), Some(Turned::Off { message }));
    assert_eq!(alarms_turned(None, &well), None);
}

/// An alarm is reported even if it is not on the primary and does not block publishers yet.
#[test]
fn memory_and_disk_alarms_on_different_replicas_are_both_reported() {
    let mut case = Case::new();
    for (ordinal, role, memory, disk) in [
        (0, wire::Role::Primary, shortage(900_000_000, 858_993_459), None),
        (2, wire::Role::CatchingUp, None, shortage(0, 107_374_182)),
    ] {
        let low = wire::Status { alarms: Some(wire::Alarms { memory, disk }), ..status(ordinal, 1, role) };
        case.scene.observed.handle_status(&name(ordinal), low, false, case.scene.now).unwrap();
    }
    expect!["orders-0 is low on memory: 900 MB in use, watermark 859 MB; orders-2 is low on disk: 0 MB free, watermark 107 MB"].assert_eq(&condition(&case.assess(None, 0), "ResourcesAvailable").message);
    assert_eq!(condition(&case.assess(None, 0), "ResourcesAvailable").reason, "MemoryAndDiskAlarm");
}

#[test]
fn a_blocked_virtual_host_is_a_lack_of_resources_and_missing_replicas_are_not() {
    for (cause, reason) in [("vhost 'a' is low on memory", "VhostBlocked"), ("1 replicas in sync", "NoAlarm")] {
        let mut case = Case::new();
        let primary = wire::Status { publishers_blocked: cause.into(), ..status(0, 1, wire::Role::Primary) };
        case.scene.observed.handle_status(&name(0), primary, false, case.scene.now).unwrap();
        assert_eq!(condition(&case.assess(None, 0), "ResourcesAvailable").reason, reason);
    }
}

/// Every member has lost its volume. The message tells the administrator which annotation to set.
#[test]
fn the_loss_of_all_in_sync_members_is_reported_with_the_remedy() {
    let mut case = Case::new();
    case.scene.observed.handle_lost(&name(0), Loss::Reset, case.scene.now);
    for ordinal in 0..3 {
        let mut wiped = status(ordinal, 9, wire::Role::Idle);
        wiped.identity.as_mut().unwrap().store = "0".repeat(31) + "f";
        case.scene.observed.handle_status(&name(ordinal), wiped, true, case.scene.now).unwrap();
    }
    let status = case.assess(None, 0);
    let available = &status.conditions[0];
    assert_eq!(available.reason, "NoInSyncMemberLeft");
    expect!["orders-0 restarted with a different store, so primary orders-0/00000000000000000000000000000001/0000000000000001 no longer exists; no remaining replica is known to have every confirmed message: orders-0 lost store 00000000000000000000000000000001 and restarted with store 0000000000000000000000000000000f, orders-1 lost store 00000000000000000000000000000002 and restarted with store 0000000000000000000000000000000f, orders-2 lost store 00000000000000000000000000000003 and restarted with store 0000000000000000000000000000000f. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery. The annotation's value must be the current epoch, 1"].assert_eq(&available.message);

    case.operation = Some(("Repairing", "orders-0 restarts".into()));
    assert_eq!(case.assess(None, 0).conditions[0].message, "orders-0 restarts", "a repair needs no forced recovery");
}

#[test]
fn a_quota_refusal_is_quoted_in_the_conditions() {
    let mut case = Case::new();
    case.workload.pods = 2;
    case.workload.pods_refused = Some("pods \"orders-2\" is forbidden: exceeded quota: small".into());
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False PodsRefused: 2 of 3 pods exist: pods "orders-2" is forbidden: exceeded quota: small
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False PodsRefused: 2 of 3 pods exist: pods "orders-2" is forbidden: exceeded quota: small
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Stalled True PodsRefused: 2 of 3 pods exist: pods "orders-2" is forbidden: exceeded quota: small
    "#]]);
}

#[test]
fn an_image_pull_failure_is_reported_while_the_primary_serves() {
    let mut case = Case::new();
    let trouble = Some("ErrImagePull: no such image".to_owned());
    case.scene.observed.handle_pod(&name(2), PodFacts { trouble, ..pod("p2", "c2") });
    case.rollout = RolloutStep::Wait { outdated: 2, reason: RolloutWait::NotInSync(vec![name(2)]) };
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False PodFailing: orders-2: ErrImagePull: no such image
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False PodFailing: orders-2: ErrImagePull: no such image
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Stalled True PodFailing: orders-2: ErrImagePull: no such image
    "#]]);
    assert_eq!(case.assess(None, 0).replica_statuses[2].message.as_deref(), Some("ErrImagePull: no such image"));
}

/// A cluster is ready only when all pods are up to date and in sync.
#[test]
fn a_cluster_is_not_ready_during_a_rolling_update() {
    let mut case = Case::new();
    case.rollout = RolloutStep::Wait { outdated: 2, reason: RolloutWait::NotInSync(vec![name(2)]) };
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False Rolling: 2 outdated; waiting for orders-2 to be in sync
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing True Rolling: 2 outdated; waiting for orders-2 to be in sync
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True Rolling: 2 outdated; waiting for orders-2 to be in sync
    "#]]);
    case.rollout = RolloutStep::Done;
    case.workload.update_revision = None;
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False Rolling: waiting for the StatefulSet controller to observe the latest pod template
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing True Rolling: waiting for the StatefulSet controller to observe the latest pod template
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True Rolling: waiting for the StatefulSet controller to observe the latest pod template
    "#]]);
}

#[test]
fn a_backup_that_was_removed_for_being_slow_is_named() {
    let mut case = Case::new();
    let mut outside = wire::Status { heard: hearing(None), ..status(2, 9, wire::Role::Backup) };
    outside.identity.as_mut().unwrap().store = "0".repeat(31) + "f";
    let primary = wire::Status { slow_backups: vec!["orders-2".into()], ..status(0, 1, wire::Role::Primary) };
    for (ordinal, status) in [(0, primary), (2, outside)] {
        case.scene.observed.handle_status(&name(ordinal), status, true, case.scene.now).unwrap();
    }
    let ready = case.assess(None, 0).conditions.into_iter().find(|condition| condition.kind == "Ready").unwrap();
    assert_eq!(ready.message, "not in sync: orders-2 (too slow: check its disk, CPU and network)");
}

#[test]
fn a_backup_with_a_new_disk_catches_up() {
    let mut case = Case::new();
    let mut fresh = status(2, 9, wire::Role::CatchingUp);
    fresh.identity.as_mut().unwrap().store = "0".repeat(31) + "f";
    fresh.catch_up = Some(wire::CatchUp {
        queues_done: 3,
        queues: 7,
        bytes_done: 10,
        bytes: 90,
        messages_done: 4,
        messages: 40,
        bytes_per_second: 20,
        remaining_seconds: Some(4),
        resumed: false,
        place: 0,
    });
    fresh.durable = 40;
    case.scene.observed.handle_status(&name(2), fresh, true, case.scene.now).unwrap();
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False NotInSync: not in sync: orders-2 (CatchingUp)
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing True NotInSync: not in sync: orders-2 (CatchingUp)
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True NotInSync: not in sync: orders-2 (CatchingUp)
    "#]]);
    let replica = case.assess(None, 0).replica_statuses.remove(2);
    assert!(!replica.in_sync);
    assert_eq!(replica.lag, Some(60));
    let progress = replica.catch_up.unwrap();
    assert_eq!((progress.queues_done, progress.queues, progress.bytes_done, progress.bytes), (3, 7, 10, 90));
    assert_eq!((progress.messages_done, progress.messages), (4, 40));
    assert_eq!((progress.bytes_per_second, progress.remaining_seconds), (20, Some(4)));
}

#[test]
fn an_invalid_spec_is_reported_while_the_primary_serves() {
    let mut case = Case::new();
    case.problem = Some(Problem { reason: "InvalidSpec", message: "spec.replicas is 0: choose 1 to 9".into() });
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False InvalidSpec: spec.replicas is 0: choose 1 to 9
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False InvalidSpec: spec.replicas is 0: choose 1 to 9
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Stalled True InvalidSpec: spec.replicas is 0: choose 1 to 9
    "#]]);
}

#[test]
fn a_new_cluster_with_an_invalid_spec_gets_a_stable_status() {
    let problem = Problem { reason: "InvalidSpec", message: "spec.replicas is 0".into() };
    let first = assess_problem(Some(4), None, &problem, &Timestamp::from_unix_ms(1));
    expect![[r#"
        Available Unknown NotObserved: the operator does not monitor the brokers until the problem in the Ready condition is fixed
        Durable Unknown NotObserved: the operator does not monitor the brokers until the problem in the Ready condition is fixed
        ControlPlaneReachable Unknown NotObserved: the operator does not monitor the brokers until the problem in the Ready condition is fixed
        ResourcesAvailable Unknown NotObserved: the operator does not monitor the brokers until the problem in the Ready condition is fixed
        Ready False InvalidSpec: spec.replicas is 0
        Progressing False InvalidSpec: spec.replicas is 0
        Stalled True InvalidSpec: spec.replicas is 0
    "#]].assert_eq(&conditions(&first));
    assert_eq!(assess_problem(Some(4), Some(&first), &problem, &Timestamp::from_unix_ms(2)), first);
}

/// A newly started operator has no earlier valid spec to fall back on, so it does not monitor the brokers.
#[test]
fn conditions_of_unmonitored_brokers_become_unknown() {
    let before = Case::new().assess(None, 1);
    let passing = Problem { reason: "ApplyPending", message: "no answer".into() };
    let told = assess_problem(Some(5), Some(&before), &passing, &Timestamp::from_unix_ms(2));
    assert_eq!(condition(&told, "Available").status, ConditionStatus::True, "it will look within moments");
    assert_eq!(condition(&told, "Reconciling").reason, "ApplyPending");
    assert_eq!(condition(&told, "Progressing").status, ConditionStatus::True);
    let problem = Problem { reason: "InvalidSpec", message: "spec.replicas is 0".into() };
    let told = assess_problem(Some(5), Some(&told), &problem, &Timestamp::from_unix_ms(3));
    assert_eq!(condition(&told, "Progressing").status, ConditionStatus::False);
    for kind in ["Available", "Durable", "ControlPlaneReachable", "ResourcesAvailable"] {
        assert_eq!(condition(&told, kind).status, ConditionStatus::Unknown, "{kind}");
    }
    assert_eq!((told.epoch, told.observed_generation), (before.epoch, Some(5)), "a person may need the number");
    assert!(told.conditions.iter().all(|condition| condition.kind != "Reconciling"));
}

/// Tools and administrators act on `Stalled`, so a transient problem must not set it.
#[test]
fn transient_problems_are_reported_as_reconciling() {
    let mut case = Case::new();
    let standing = |case: &Case| {
        let status = case.assess(None, 0);
        let kinds = status.conditions.iter().filter(|c| ["Stalled", "Reconciling"].contains(&c.kind.as_str()));
        kinds.map(|condition| condition.kind.clone()).collect::<Vec<_>>()
    };
    for (reason, expected) in [
        ("ApplyPending", "Reconciling"),
        ("EarlierCluster", "Reconciling"),
        ("CertificatePending", "Reconciling"),
        ("ReadFailed", "Reconciling"),
        ("ApplyFailed", "Stalled"),
        ("ReferenceMissing", "Stalled"),
    ] {
        case.problem = Some(Problem { reason, message: "m".into() });
        assert_eq!(standing(&case), [expected], "{reason}");
    }
}

/// The expansion affects neither `Ready` nor `Stalled`.
#[test]
fn a_pending_or_refused_volume_expansion_has_its_own_condition() {
    let mut case = Case::new();
    let told = |case: &Case| {
        let status = case.assess(None, 0);
        let ready = status.conditions.iter().find(|condition| condition.kind == "Ready").unwrap();
        assert_eq!((ready.status, ready.reason.as_str()), (ConditionStatus::True, "AsSpecified"));
        assert!(status.conditions.iter().all(|condition| condition.kind != "Stalled"));
        let grown = status.conditions.iter().find(|condition| condition.kind == "VolumesGrown");
        grown.map(|grown| (grown.status, grown.reason.clone(), grown.message.clone()))
    };
    assert_eq!(told(&case), None);
    case.workload.resizing = Some("data-orders-0 has 1Gi of 2Gi".into());
    let resizing = "data-orders-0 has 1Gi of 2Gi".to_owned();
    assert_eq!(told(&case), Some((ConditionStatus::False, "VolumesResizing".into(), resizing)));
    case.workload.growth_refused = Some("no".into());
    assert_eq!(told(&case), Some((ConditionStatus::False, "GrowthRefused".into(), "no".into())));
}

#[test]
fn pause_hibernation_and_fencing_are_reported() {
    let mut case = Case::new();
    case.cluster.orders.hibernated = true;
    (case.cluster.orders.paused, case.workload.is_behind) = (true, true);
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready False Paused: hibernation is requested, but reconciliation is paused: keeping 3 pods
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing True Paused: hibernation is requested, but reconciliation is paused: keeping 3 pods
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
        Reconciling True Paused: hibernation is requested, but reconciliation is paused: keeping 3 pods
    "#]]);
    case.cluster.orders.paused = false;
    case.workload.pods = 0;
    for ordinal in 0..3 {
        case.scene.observed.handle_lost(&name(ordinal), Loss::Reset, case.scene.now);
    }
    case.check(expect![[r#"
        Available False Hibernated: the cluster is hibernated: it has no pods, and its volumes are kept
        Ready True Hibernated: the cluster is hibernated and has no pods
        Durable False NoPrimary: no primary is serving, so no messages are confirmed
        Progressing False Hibernated: the cluster is hibernated and has no pods
        ControlPlaneReachable Unknown NoPrimary: no primary is serving, so Lease renewals cannot be checked
        ResourcesAvailable Unknown NotObserved: no broker is reachable
    "#]]);
    let mut case = Case::new();
    case.cluster.orders.fenced = ["orders-2".to_owned()].into();
    case.scene.observed.handle_pod_deleted(&name(2));
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready True Fenced: fenced: orders-2; all others are in sync
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False Fenced: fenced: orders-2; all others are in sync
        ControlPlaneReachable True LeaseRenewed: the primary is renewing the Lease
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
    "#]]);
}

/// The primary keeps serving, but has not renewed the Lease for longer than its duration.
#[test]
fn a_primary_that_cannot_reach_the_api_server_is_reported() {
    let mut case = Case::new();
    case.scene.after(6_000);
    case.scene.hear(0, 1, wire::Role::Primary, None);
    case.scene.hear(1, 1, wire::Role::Backup, hearing(None));
    case.scene.hear(2, 1, wire::Role::Backup, hearing(None));
    case.check(expect![[r#"
        Available True PrimaryServing: orders-0 is serving as primary of epoch 1
        Ready True AsSpecified: 3 replicas, all in sync
        Durable True InSync: 3 replicas hold every confirmed message, minInSync is 2
        Progressing False AsSpecified: 3 replicas, all in sync
        ControlPlaneReachable False LeaseNotRenewed: orders-0 has not renewed the Lease for more than 5 s. It keeps serving, but confirms stop if an in-sync backup fails: check its access to the API server
        ResourcesAvailable True NoAlarm: no replica is low on memory or disk
    "#]]);
}

#[test]
fn a_pending_scale_down_reports_why_it_waits() {
    let mut case = Case::new();
    let ready = |case: &Case| case.assess(None, 0).conditions.into_iter().find(|c| c.kind == "Ready").unwrap();
    (case.cluster.replicas, case.pods_held) = (2, 3);
    let told = ready(&case);
    assert_eq!(
        (told.reason.as_str(), told.message.as_str()),
        ("Scaling", "keeping 3 pods until one of the remaining pods is the primary")
    );
    case.held_for = Some(HeldFor::InSync { needed: 2, min_in_sync: 1, lacking: vec![name(1)] });
    let told = ready(&case);
    assert_eq!(told.reason, "Scaling");
    expect!["keeping 3 pods until 2 of the remaining pods are in sync (not in sync: orders-1); fenced pods are skipped unless minInSync (1) requires them"].assert_eq(&told.message);
}

#[test]
fn gateways_count_towards_ready() {
    use crate::model::assignment::Gateways;

    let (mut case, mut object) = (Case::new(), object());
    assert_eq!(case.assess(None, 0).gateway, None);
    object.spec.gateway = Some(serde_json::from_str("{}").unwrap());
    case.cluster = ValidatedCluster::parse(&object).unwrap();
    let ready = Gateways { pods: 2, ready: 2, is_updated: true, image: Some("broker:1".into()), failure: None };
    let mut lines = Vec::new();
    for gateways in [
        None,
        Some(Gateways { ready: 1, ..ready.clone() }),
        Some(Gateways { pods: 3, is_updated: false, ..ready.clone() }),
        Some(Gateways { pods: 1, ready: 1, failure: Some("exceeded quota".into()), ..ready.clone() }),
        Some(ready),
    ] {
        case.workload.gateways = gateways;
        let text = conditions(&case.assess(None, 0));
        lines.extend(
            text.lines().filter(|line| line.starts_with("Ready") || line.starts_with("Stalled")).map(String::from),
        );
    }
    expect![[r#"
        Ready False GatewaysNotReady: 0 gateways are ready, 2 are requested
        Ready False GatewaysNotReady: 1 gateways are ready, 2 are requested
        Ready False GatewaysNotReady: waiting for Deployment orders-gateway to finish its update
        Ready False GatewaysFailing: check the pods of Deployment orders-gateway: exceeded quota
        Stalled True GatewaysFailing: check the pods of Deployment orders-gateway: exceeded quota
        Ready True AsSpecified: 3 replicas, all in sync"#]]
    .assert_eq(&lines.join("\n"));
    let status = case.assess(None, 0).gateway.unwrap();
    assert_eq!((status.address.as_str(), status.ready_replicas), ("orders-gateway.shop.svc:5672", 2));
}
