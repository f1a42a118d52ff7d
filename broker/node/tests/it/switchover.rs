//! The order of effects in a switchover, as other threads see it.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::{mpsc, oneshot};
use understudy_node::{ClientRoute, ControlEvent, Event, FollowerEvent, LeaseEvent, Shared, UpstreamEvent};
use understudy_replication::LeaseAnswer;

use crate::scene::{EPOCH, LOG_END, Scene, id};

/// Records the client route at the moment the reply wakes the caller.
struct Caller {
    shared: Arc<Shared>,
    route: OnceLock<ClientRoute>,
}

impl Wake for Caller {
    fn wake(self: Arc<Self>) {
        self.route.get_or_init(|| self.shared.door.borrow().clone());
    }
}

#[test]
fn a_switchover_is_answered_after_the_old_primary_stops_accepting_clients() {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.connect_backup(2, LOG_END);
    scene.journal_completes();
    scene.acknowledges(2, scene.node.core().last_index());
    let caller = Arc::new(Caller { shared: scene.shared.clone(), route: OnceLock::new() });
    let waker = Waker::from(caller.clone());
    let mut context = Context::from_waker(&waker);
    let (reply, answer) = oneshot::channel();
    let mut answer = pin!(answer);
    assert!(answer.as_mut().poll(&mut context).is_pending());

    scene.turn(Event::Control(ControlEvent::HandOver { epoch: EPOCH, to: Some(id(2).name), goes_away: true, reply }));
    scene.wait(200);
    scene.answer_lease();

    assert_eq!(answer.poll(&mut context), Poll::Ready(Ok(Ok(()))));
    let route = caller.route.get().unwrap();
    assert!(matches!(route, ClientRoute::Closed | ClientRoute::Elsewhere(_)), "{route:?}");
}

/// The successor closes its stream while the Lease update that elects it is unanswered.
fn successor_disconnects() -> (Scene, oneshot::Receiver<Result<(), String>>) {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.connect_backup(2, LOG_END);
    scene.journal_completes();
    scene.acknowledges(2, scene.node.core().last_index());
    let (reply, answer) = oneshot::channel();
    scene.turn(Event::Control(ControlEvent::HandOver { epoch: EPOCH, to: Some(id(2).name), goes_away: true, reply }));
    scene.wait(200);
    scene.receive(2, FollowerEvent::Closed);
    scene.wait(50);
    (scene, answer)
}

#[test]
fn a_switchover_succeeds_if_the_successor_sees_the_lease_first() {
    let (mut scene, mut answer) = successor_disconnects();
    scene.answer_lease();
    assert_eq!(answer.try_recv(), Ok(Ok(())));
}

#[test]
fn a_failed_election_of_a_disconnected_successor_is_not_repeated() {
    let (mut scene, mut answer) = successor_disconnects();
    scene.io.requests().lease_requests.clear();
    scene.turn(Event::Lease(LeaseEvent::Answer(EPOCH, LeaseAnswer::Refused("forbidden".into()))));
    scene.wait(2000);
    let written = scene.answer_lease();
    assert_eq!(written.iter().map(|lease| lease.epoch()).max(), Some(EPOCH));
    assert!(answer.try_recv().unwrap().is_err());
}

#[test]
fn an_unanswered_election_of_a_disconnected_successor_times_out() {
    let (mut scene, mut answer) = successor_disconnects();
    scene.wait(2000);
    let reason = answer.try_recv().unwrap().unwrap_err();
    assert!(reason.contains("not changed within 2 s"), "{reason}");
}

#[test]
fn a_replica_that_is_elected_while_it_stops_does_not_shrink_the_set() {
    let mut scene = Scene::with_holder(2, understudy_record::Epoch(1), &[1, 2]);
    let (sender, _sent) = mpsc::unbounded_channel();
    scene.turn(Event::Upstream(0, UpstreamEvent::Connected(sender)));
    scene.turn(Event::Control(ControlEvent::Shutdown));
    scene.see_lease(1, EPOCH, &[1, 2]);
    scene.journal_completes();
    let mut written = scene.answer_lease();
    assert!(!written.is_empty(), "it has taken the role");
    while !scene.node.has_ended() {
        scene.wait(500);
        scene.journal_completes();
        written.extend(scene.answer_lease());
    }
    assert_eq!(written.iter().map(|lease| lease.in_sync().len()).min(), Some(2));
}

/// Backups that have lost power are silent, and no later process inherits their membership.
#[test]
fn a_stopping_primary_without_fsync_leaves_the_set_only_if_its_backups_answer() {
    for backups_answer in [true, false] {
        let mut scene = Scene::with_durability(true, 1, EPOCH, &[1, 2, 3]);
        scene.journal_completes();
        scene.answer_lease();
        [2, 3].into_iter().for_each(|backup| scene.connect_backup(backup, LOG_END));
        scene.journal_completes();
        [2, 3].into_iter().for_each(|backup| scene.acknowledges(backup, scene.node.core().last_index()));

        scene.turn(Event::Control(ControlEvent::Shutdown));
        scene.journal_completes();
        for backup in [2, 3].into_iter().filter(|_| backups_answer) {
            scene.acknowledges(backup, scene.node.core().last_index());
        }
        scene.wait(200);

        let lease = scene.answer_lease().pop().unwrap();
        assert!(lease.epoch() > EPOCH);
        assert_eq!(lease.entry_of(&id(1)).is_none(), backups_answer);
    }
}
