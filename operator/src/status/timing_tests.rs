//! When a status changes, and how soon a change is written.

use std::time::Duration;

use understudy_crds::{BrokerClusterStatus, CatchUpProgress, ConditionStatus, Timestamp};
use understudy_election::Loss;
use understudy_proto as wire;

use super::tests::{Case, condition};
use crate::model::scene::{name, status};
use crate::status::pause_before;

#[test]
fn the_status_of_an_idle_cluster_does_not_change() {
    let mut case = Case::new();
    let first = case.assess(None, 1_000);
    case.scene.after(400);
    let second = case.assess(Some(&first), 2_000);
    assert_eq!(second, first);
    assert_eq!(second.conditions[0].last_transition_time, Timestamp::from_unix_ms(1_000));
}

#[test]
fn a_condition_keeps_its_transition_time_until_its_status_changes() {
    let mut case = Case::new();
    let first = case.assess(None, 1_000);
    case.scene.observed.handle_lost(&name(0), Loss::Reset, case.scene.now);
    let second = case.assess(Some(&first), 2_000);
    assert_eq!(second.conditions[0].status, ConditionStatus::Unknown);
    for now in &second.conditions {
        let before = first.conditions.iter().find(|before| before.kind == now.kind);
        let at = if before.is_some_and(|before| before.status == now.status) { 1_000 } else { 2_000 };
        assert_eq!(now.last_transition_time, Timestamp::from_unix_ms(at), "{}", now.kind);
    }
    assert_eq!(condition(&second, "ResourcesAvailable").last_transition_time, Timestamp::from_unix_ms(1_000));
    assert_eq!(condition(&second, "Reconciling").last_transition_time, Timestamp::from_unix_ms(2_000));
}

#[test]
fn a_change_of_log_position_alone_is_written_twice_a_minute() {
    let mut case = Case::new();
    let first = case.assess(None, 1_000);
    let mut further = status(0, 1, wire::Role::Primary);
    further.last = Some(wire::Position { epoch: 1, index: 9_000 });
    case.scene.observed.handle_status(&name(0), further, false, case.scene.now).unwrap();
    let second = case.assess(Some(&first), 2_000);
    assert_ne!(second, first);
    assert_eq!(pause_before(&first, &second), Some(Duration::from_secs(30)));
    assert_eq!(pause_before(&second, &second), None);
}

#[test]
fn significant_changes_are_written_sooner_than_log_positions() {
    let written = Case::new().assess(None, 1_000);
    let pause = |change: &dyn Fn(&mut BrokerClusterStatus)| {
        let mut status = written.clone();
        status.replica_statuses[2].position = Some("1:9000".into());
        change(&mut status);
        pause_before(&written, &status).unwrap().as_secs()
    };
    assert_eq!(pause(&|_| {}), 30);
    assert_eq!(pause(&|status| status.replica_statuses[2].catch_up = Some(CatchUpProgress::default())), 2);
    assert_eq!(pause(&|status| status.conditions[1].message = "on its way".into()), 2);
    assert_eq!(pause(&|status| status.conditions[1].reason = "Rolling".into()), 1);
    assert_eq!(pause(&|status| status.replica_statuses[2].in_sync = false), 1);
    assert_eq!(pause(&|status| status.conditions[0].status = ConditionStatus::False), 0);
    assert_eq!(pause(&|status| status.primary = Some("orders-1".into())), 0);
    // During an outage, an administrator needs current positions to force an election.
    let mut lost = Case::new();
    lost.scene.observed.handle_lost(&name(0), Loss::Reset, lost.scene.now);
    let written = lost.assess(None, 1_000);
    let mut further = written.clone();
    further.replica_statuses[2].position = Some("1:9000".into());
    assert_eq!(pause_before(&written, &further), Some(Duration::from_secs(2)));
}
