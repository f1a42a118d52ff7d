//! Rolling updates after someone has deleted the brokers' ServiceAccount or a claim.

use serde_json::json;
use understudy_election::{Incarnation, Stored, Version};

use super::tests::Stage;
use crate::model::assignment::{Claim, Mismatch};
use crate::model::pod::PodFacts;
use crate::model::scene::{identity, name};
use crate::model::volume_change::VolumeStep;
use crate::supervisor::context::unix_now;
use crate::supervisor::volume_change::VolumeChange;

#[tokio::test]
async fn no_backup_is_replaced_until_the_primary_renews_its_lease() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.after(20, &[0, 1, 2]);
    assert_eq!(stage.turn().await, [""; 0]);
    stage.see_renewal();
    assert_eq!(stage.turn().await, ["DELETE orders-1"]);
}

#[tokio::test]
async fn a_primary_with_a_revoked_token_goes_first_unless_restarts_are_manual() {
    for (spec, expected) in
        [(json!({}), vec!["DELETE orders-0"]), (json!({"update": {"strategy": "Supervised"}}), vec![])]
    {
        let mut stage = Stage::new(&json!({}), &spec);
        stage.task.cx.assignment.account_created = Some(unix_now());
        for ordinal in 0..3 {
            stage.see_pod(ordinal, PodFacts { created: Some(0), ..stage.task.observer.pods()[&name(ordinal)].clone() });
        }
        assert_eq!(stage.turn().await, [""; 0], "the token may be about to fail");
        stage.after(20, &[0, 1, 2]);
        assert_eq!(stage.turn().await, expected);
        assert_eq!(stage.turn().await, [""; 0]);
    }
}

#[tokio::test]
async fn during_maintenance_only_backups_with_a_revoked_token_are_replaced() {
    let mut stage = Stage::new(&json!({"understudy.dev/maintenance": "on"}), &json!({}));
    stage.task.cx.assignment.account_created = Some(unix_now());
    stage.see_pod(2, PodFacts { created: Some(0), ..stage.task.observer.pods()[&name(2)].clone() });
    assert_eq!(stage.turn().await, ["DELETE orders-2"]);
}

#[tokio::test]
async fn a_revoked_backup_outside_the_set_gets_no_grace_period() {
    let mut stage = Stage::new(&json!({}), &json!({"replicas": 4}));
    stage.task.cx.assignment.account_created = Some(unix_now());
    stage.task.observer.track_replicas(&stage.task.cx);
    stage.see_pod(3, PodFacts { uid: "p3".into(), created: Some(0), ..PodFacts::default() });
    assert_eq!(stage.turn().await, ["DELETE orders-3"]);
}

#[tokio::test]
async fn a_restarted_primary_that_elected_itself_is_awaited_until_it_reports() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.task.cx.assignment.account_created = Some(unix_now());
    stage.see_pod(0, PodFacts { created: Some(0), ..stage.task.observer.pods()[&name(0)].clone() });
    stage.after(20, &[0, 1, 2]);
    assert_eq!(stage.turn().await, ["DELETE orders-0"]);
    stage.task.observer.handle_pod_deleted(&name(0));
    let members = [identity(0, 2), identity(1, 1), identity(2, 1)].into();
    let lease = stage.task.observer.lease().unwrap().elect(&identity(0, 2), &members).unwrap();
    stage.task.handle_lease(Ok(Stored::Held(lease, Version::new(Incarnation::new("1"), "2"))));
    stage.turn().await;
    assert_eq!(stage.task.account.awaited(&stage.task.observer), Some(name(0)));
}

#[tokio::test]
async fn the_only_replica_is_not_replaced_while_its_claim_is_deleted() {
    let mut stage = Stage::new(&json!({}), &json!({"replicas": 1}));
    for (is_deleting, expected) in [(true, vec![]), (false, vec!["DELETE orders-0"])] {
        let claims = &mut stage.task.cx.assignment.applied.workload.claims;
        claims.insert("data-orders-0".into(), Claim { is_deleting, ..Claim::default() });
        assert_eq!(stage.turn().await, expected);
    }
}

#[tokio::test]
async fn a_volume_change_replaces_deleted_claims_before_the_last_intact_one() {
    let (mut stage, mut change) = (Stage::new(&json!({}), &json!({})), VolumeChange::default());
    let cx = &mut stage.task.cx;
    cx.assignment.volumes.may_replace = true;
    cx.assignment
        .volumes
        .mismatches
        .insert("orders-1".into(), Mismatch { description: String::new(), is_replaceable: true });
    for ordinal in 0..3 {
        let claim = Claim { is_bound: true, is_deleting: ordinal != 1, ..Claim::default() };
        cx.assignment.applied.workload.claims.insert(format!("data-orders-{ordinal}"), claim);
    }
    assert!(change.step(cx, &stage.task.observer, false).is_some());
    assert_eq!(change.current(), Some(&VolumeStep::Replace(name(2))));
}
