//! When a move is answered, and when the node refuses it.

use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_core::{Account, Command, MoveOutcome, MoveRequest, MoveSelection, MoveTarget};
use understudy_node::{ControlEvent, Event, FollowerEvent};
use understudy_record::{Alarms, ShortStr, Shortage};

use crate::client::{Client, take_large_message};
use crate::scene::{EPOCH, LOG_END, Scene};

type Answer = oneshot::Receiver<Result<MoveOutcome, String>>;

fn ask(scene: &mut Scene, selection: MoveSelection) -> Answer {
    let [vhost, source, destination] = ["/", "q", "dead"].map(ShortStr::from_static);
    let (target, (reply, answer)) = (MoveTarget::Queue(destination), oneshot::channel());
    let request = MoveRequest { user: String::new(), account: Account::Elsewhere, vhost, source, target, selection };
    scene.turn(Event::Control(ControlEvent::Move(Box::new(request), reply)));
    answer
}

fn commit(scene: &mut Scene) {
    scene.journal_completes();
    scene.acknowledges(2, scene.node.core().last_index());
}

/// A primary with one backup and one message, and the cursor that selects the message.
fn with_selection(is_large: bool) -> (Scene, MoveSelection) {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.connect_backup(2, LOG_END);
    // Transactions need a higher cluster version, which every replica must support.
    scene.connect_backup(3, LOG_END);
    commit(&mut scene);
    scene.wait(1);
    scene.answer_lease();
    scene.wait(1);
    scene.receive(3, FollowerEvent::Closed);
    scene.answer_lease();
    let is_wanted = |command: &Command| match command {
        Command::PublishPart { .. } => is_large,
        other => !matches!(other, Command::BasicGet { .. }),
    };
    Client::connect(&mut scene, 1).send(&mut scene, take_large_message().into_iter().filter(is_wanted));
    let mut answer = ask(&mut scene, MoveSelection::All);
    assert_eq!(answer.try_recv(), Err(TryRecvError::Empty), "a failover could still replace the selected message");
    commit(&mut scene);
    let report = answer.try_recv().expect("an answer").expect("the primary serves").expect("a selection");
    (scene, MoveSelection::Cursor(report.cursor.expect("one message is selected")))
}

fn depths(scene: &Scene) -> Vec<u64> {
    scene.node.core().queues().into_iter().map(|(_, messages, _)| messages).collect()
}

fn assert_refused(mut answer: Answer, reason: &str) {
    let answer = answer.try_recv();
    assert!(matches!(&answer, Ok(Err(text)) if text.contains(reason)), "{answer:?}");
}

#[test]
fn a_batch_is_answered_once_the_backup_has_it() {
    let (mut scene, cursor) = with_selection(false);
    let mut answer = ask(&mut scene, cursor);
    scene.journal_completes();
    assert_eq!((answer.try_recv(), depths(&scene)), (Err(TryRecvError::Empty), vec![0, 1]));
    commit(&mut scene);
    assert!(matches!(answer.try_recv(), Ok(Ok(Ok(report))) if report.moved == 1));
}

#[test]
fn an_alarm_refuses_moves_until_it_ends() {
    let (mut scene, cursor) = with_selection(false);
    scene.turn(Event::Alarms(Alarms { memory: None, disk: Some(Shortage { bytes: 1, watermark: 800 }) }));
    assert_refused(ask(&mut scene, cursor.clone()), "publishers are blocked");
    assert_eq!(depths(&scene), [1, 0]);
    scene.turn(Event::Alarms(Alarms::default()));
    let _answer = ask(&mut scene, cursor);
    assert_eq!(depths(&scene), [0, 1]);
}

#[test]
fn a_switchover_cancels_the_running_request_and_the_queued_ones() {
    let (mut scene, cursor) = with_selection(true);
    let answers = [ask(&mut scene, cursor.clone()), ask(&mut scene, cursor)];
    assert!(!scene.node.has_work(), "a request that waits for the log does not keep the core thread busy");
    let (reply, _answer) = oneshot::channel();
    scene.turn(Event::Control(ControlEvent::HandOver { epoch: EPOCH, to: None, goes_away: false, reply }));
    answers.into_iter().for_each(|answer| assert_refused(answer, "a switchover is in progress"));
    assert_eq!(depths(&scene), [1, 0]);
}

#[test]
fn pending_requests_are_bounded_and_abandoned_ones_make_room() {
    let (mut scene, cursor) = with_selection(true);
    let pending: Vec<_> = (0..64).map(|_| ask(&mut scene, cursor.clone())).collect();
    assert_refused(ask(&mut scene, MoveSelection::All), "64 moves are in progress");
    drop(pending);
    let mut answer = ask(&mut scene, MoveSelection::All);
    scene.wait(1);
    assert!(matches!(answer.try_recv(), Ok(Ok(Ok(report))) if report.total == 1));
}
