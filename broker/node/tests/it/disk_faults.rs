//! A primary with a damaged or stalled disk: when it steps down, and which replica succeeds it.

use std::time::Duration;

use understudy_journal::Flaw;
use understudy_node::FollowerEvent;
use understudy_record::Index;
use understudy_replication::{LogReadError, StreamId};

use crate::scene::{LOG_END, Scene, id};

/// The other member has every confirmed message, so the set must not shrink to the damaged log.
#[test]
fn a_damaged_log_that_a_member_needs_ends_the_role() {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.connect_backup(2, LOG_END - 2);
    let from = Index(LOG_END - 1);
    assert_eq!(scene.io.requests().log_reads, [(StreamId(2), from)]);
    let frames = Err(LogReadError::Damaged("a bad sector".into()));
    scene.receive(2, FollowerEvent::LogRead { from, frames });
    assert!(scene.node.has_ended());
    assert_eq!(scene.io.requests().flaw, Some(Flaw::Unreadable));
    assert_eq!(scene.answer_lease(), [], "the set stays as it is");
}

/// The old primary leaves the set, so its successor must be able to write.
#[test]
fn a_primary_whose_disk_hangs_switches_over_only_to_a_backup_that_can_write() {
    let mut scene = Scene::of_primary(&[1, 2, 3]);
    [2, 3].iter().for_each(|n| scene.connect_backup(*n, LOG_END));
    // The backups respond, but make no record of this epoch durable.
    for _ in 0..4 {
        scene.wait(600);
        [2, 3].iter().for_each(|n| scene.acknowledges(*n, Index(LOG_END)));
    }
    scene.answer_lease();
    scene.io.requests().stalled_for = Duration::from_secs(10);
    let successor = |scene: &mut Scene| {
        [0, 200].iter().for_each(|millis| scene.wait(*millis));
        scene.answer_lease().last().and_then(|lease| lease.holder().cloned())
    };
    assert_eq!(successor(&mut scene), None);
    scene.acknowledges(3, scene.node.core().last_index());
    assert_eq!(successor(&mut scene), Some(id(3)));
}

#[test]
fn with_manual_promotion_a_primary_whose_disk_hangs_chooses_no_successor() {
    for (mut scene, successor) in
        [(Scene::of_primary(&[1, 2]), Some(id(2))), (Scene::with_manual_promotion(&[1, 2]), None)]
    {
        scene.connect_backup(2, LOG_END);
        scene.acknowledges(2, scene.node.core().last_index());
        scene.answer_lease();
        scene.io.requests().stalled_for = Duration::from_secs(10);
        [0, 200].iter().for_each(|millis| scene.wait(*millis));
        assert_eq!(scene.answer_lease().last().and_then(|lease| lease.holder().cloned()), successor);
    }
}
