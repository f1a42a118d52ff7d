//! The status of standbys, their sources, backups and shared stores.

use std::time::Duration;

use understudy_crds::{BackupStatus, ClusterMode, ReplicaOf, ReplicationLag, Timestamp};
use understudy_election::Loss;
use understudy_proto as wire;

use super::platform_tests::told;
use super::tests::Case;
use super::{Problem, pause_before};
use crate::model::assignment::Claim;
use crate::model::backups::Backups;
use crate::model::node::{NodeFacts, Nodes};
use crate::model::pod::PodFacts;
use crate::model::scene::{name, pod, status};
use crate::model::volume_change::VolumeStep;

const LAG: wire::Lag = wire::Lag { records: 3, bytes: 2048, age_ms: 1500 };

fn report(case: &mut Case, status: wire::Status) {
    case.scene.observed.handle_status(&name(0), status, true, case.scene.now).unwrap();
}

fn reason(case: &Case, kind: &str) -> Option<String> {
    told(case, kind).map(|text| text.split(':').next().unwrap().to_owned())
}

fn following() -> wire::Standby {
    wire::Standby { complete: Some(wire::Position { epoch: 3, index: 9 }), lag: Some(LAG), ..wire::Standby::default() }
}

fn standby(standby: wire::Standby, has_replica_of: bool) -> Case {
    let mut case = Case::new();
    let source = ReplicaOf {
        promote: None,
        addresses: vec!["source:7673".into()],
        tls_secret_name: "source".into(),
        queues: None,
        vhosts: None,
    };
    (case.cluster.replicas, case.cluster.replica_of) = (1, has_replica_of.then_some(source));
    report(&mut case, wire::Status { standby: Some(standby), ..status(0, 1, wire::Role::Backup) });
    case
}

#[test]
fn a_standby_is_ready_while_it_follows_and_stalled_halfway_through_a_promotion() {
    for (report, has_replica_of, ready, is_stalled) in [
        (following(), true, "Following", false),
        (wire::Standby::default(), true, "StandbyCatchingUp", false),
        (wire::Standby { problem: "refused".into(), ..following() }, true, "NotFollowing", false),
        (wire::Standby { promoted: true, ..following() }, true, "StandbyPromoted", true),
        (following(), false, "StandbyNotPromoted", true),
        (wire::Standby { promoted: true, ..following() }, false, "Promoting", false),
    ] {
        let case = standby(report, has_replica_of);
        assert_eq!(reason(&case, "Ready").unwrap(), ready);
        assert_eq!(told(&case, "Stalled").is_some(), is_stalled, "{ready}");
    }
}

#[test]
fn a_change_of_the_lag_alone_is_written_twice_a_minute() {
    let before = standby(following(), true).assess(None, 0);
    assert_eq!(before.standby.as_ref().unwrap().lag, Some(ReplicationLag { records: 3, bytes: 2048, seconds: 1.5 }));
    let after = standby(wire::Standby { lag: Some(wire::Lag::default()), ..following() }, true).assess(None, 0);
    assert_eq!(pause_before(&before, &after), Some(Duration::from_secs(30)));
}

#[test]
fn a_source_shows_its_observers_and_its_seal() {
    let mut case = Case::new();
    let observers = vec![wire::Observer { connected: true, lag: Some(LAG), ..wire::Observer::default() }];
    report(&mut case, wire::Status { observers, sealed: true, ..status(0, 1, wire::Role::Primary) });
    let assessed = case.assess(None, 0);
    assert_eq!((assessed.sealed, assessed.observers[0].lag.bytes), (true, 2048));
    assert_eq!(reason(&case, "Stalled").unwrap(), "Sealed");
}

#[test]
fn paused_links_are_a_warning() {
    for (paused_link_parameters, expected) in [(2, Some("LinksPaused")), (0, None)] {
        let mut case = Case::new();
        report(&mut case, wire::Status { paused_link_parameters, ..status(0, 1, wire::Role::Primary) });
        assert_eq!(reason(&case, "LinksResumed").as_deref(), expected);
        assert_eq!(reason(&case, "Ready").unwrap(), "AsSpecified");
    }
}

#[test]
fn a_failed_backup_is_a_warning_until_one_succeeds() {
    let mut case = Case::new();
    let spec = serde_json::json!({"schedule": "@daily", "destination": "s3://b/"});
    case.cluster.backup = serde_json::from_value(spec).unwrap();
    for (success, running, is_failed) in
        [(None, true, false), (None, false, true), (Some(1000), false, true), (Some(3000), false, false)]
    {
        let (last_success_time, last_schedule_time) =
            (success.map(Timestamp::from_unix_ms), Some(Timestamp::from_unix_ms(2000)));
        let status = BackupStatus { last_success_time, last_schedule_time, running };
        case.workload.backup = Some(Backups { status: status.clone(), overdue_at: None });
        assert_eq!(told(&case, "ScheduledBackupSucceeded").is_some(), is_failed, "{success:?}");
        assert_eq!(case.assess(None, 0).backup, Some(status));
        assert_eq!(reason(&case, "Ready").unwrap(), "AsSpecified");
    }
    let mut status = BackupStatus { last_schedule_time: Some(Timestamp::from_unix_ms(2000)), ..Default::default() };
    case.workload.backup = Some(Backups { status: status.clone(), overdue_at: None });
    let failed = case.assess(None, 0);
    status.running = true;
    case.workload.backup = Some(Backups { status, overdue_at: Some(1_000) });
    assert_eq!(reason(&case, "ScheduledBackupSucceeded").unwrap(), "BackupOverdue");
    let retrying = case.assess(Some(&failed), 0);
    assert_eq!(super::tests::condition(&retrying, "ScheduledBackupSucceeded").reason, "BackupFailed");
}

#[test]
fn only_a_failed_restore_needs_an_administrator() {
    let mut case = Case::new();
    for (why, kind) in [("Restoring", "Reconciling"), ("RestoreFailed", "Stalled"), ("RestoreRefused", "Stalled")] {
        case.workload.restoring = Some(Problem { reason: why, message: String::new() });
        assert_eq!(reason(&case, kind).unwrap(), why);
    }
}

#[test]
fn a_shared_store_waits_for_fencing_only_if_its_node_is_lost() {
    let node = |ready| Nodes::listed([("n0".to_owned(), NodeFacts { ready, ..NodeFacts::default() })].into());
    for (nodes, deletion_due, is_reachable, waits) in [
        (node(false), None, false, true),
        (node(false), None, true, false),
        (node(true), None, false, false),
        (Nodes::default(), None, false, false),
        (Nodes::default(), Some(900), false, true),
    ] {
        let mut case = Case::new();
        (case.cluster.mode, case.cluster.replicas, case.nodes) = (ClusterMode::SharedStore, 1, nodes);
        let facts = PodFacts { node: Some("n0".into()), deletion_due, ..pod("p0", "c0") };
        case.scene.observed.handle_pod(&name(0), facts);
        if !is_reachable {
            case.scene.observed.handle_lost(&name(0), Loss::Silent, case.scene.now);
        }
        let stalled = told(&case, "Stalled").unwrap_or_default();
        assert_eq!(stalled.starts_with("WaitingForFencing: node n0"), waits, "{stalled}");
    }
}

#[test]
fn a_deleted_claim_is_reported_unless_it_is_the_one_being_replaced() {
    let (replacing, held) = (VolumeStep::Replace(name(0)), VolumeStep::TooFewReplicas { needed: 4 });
    for (step, deleted, is_reported) in
        [(None, 1, true), (Some(&replacing), 1, false), (Some(&replacing), 2, true), (Some(&held), 1, true)]
    {
        let mut case = Case::new();
        case.volume_change = step.cloned();
        for ordinal in 0..deleted {
            let claim = Claim { is_deleting: true, ..Claim::default() };
            case.workload.claims.insert(format!("data-orders-{ordinal}"), claim);
        }
        assert_eq!(reason(&case, "Stalled").as_deref() == Some("ClaimDeleted"), is_reported, "{step:?} {deleted}");
    }
}
