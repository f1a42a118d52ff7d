//! After a hibernation notice, stopping does not change the in-sync set.

use tokio::sync::mpsc;
use understudy_node::{ControlEvent, Event, ToPrimary, UpstreamEvent};

use crate::scene::{EPOCH, LOG_END, Scene};

fn notified_primary() -> Scene {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.connect_backup(2, LOG_END);
    scene.journal_completes();
    scene.acknowledges(2, scene.node.core().last_index());
    scene.turn(Event::Control(ControlEvent::PrepareHibernation));
    scene
}

/// The size of the in-sync set in each Lease that the primary writes while it stops.
fn stop(scene: &mut Scene) -> Vec<usize> {
    scene.turn(Event::Control(ControlEvent::Shutdown));
    scene.wait(200);
    let written = scene.answer_lease();
    assert!(scene.node.has_ended());
    written.iter().map(|lease| lease.in_sync().len()).collect()
}

#[test]
fn the_primary_stops_without_a_switchover() {
    assert_eq!(stop(&mut notified_primary()), [0; 0]);
}

#[test]
fn the_notice_expires() {
    let mut scene = notified_primary();
    for _ in 0..30 {
        assert!(scene.shared.is_hibernating());
        scene.acknowledges(2, scene.node.core().last_index());
        scene.wait(1_000);
        scene.answer_lease();
    }
    assert!(!scene.shared.is_hibernating());
    assert_eq!(stop(&mut scene), [1]);
}

#[test]
fn a_backup_stays_in_the_set_and_stops_after_the_primary() {
    let mut scene = Scene::with_holder(2, EPOCH, &[1, 2]);
    let (sender, mut sent) = mpsc::unbounded_channel();
    scene.turn(Event::Upstream(0, UpstreamEvent::Connected(sender)));
    scene.turn(Event::Control(ControlEvent::PrepareHibernation));
    scene.turn(Event::Control(ControlEvent::Shutdown));
    scene.wait(200);
    assert!(!std::iter::from_fn(|| sent.try_recv().ok()).any(|word| matches!(word, ToPrimary::Leaving(..))));
    assert!(!scene.node.has_ended());

    scene.turn(Event::Upstream(0, UpstreamEvent::Closed { reset: true, reason: "the primary has stopped".into() }));
    scene.wait(5);
    assert!(scene.node.has_ended());
}
