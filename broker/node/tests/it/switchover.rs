//! The order of effects in a switchover, as other threads see it.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::oneshot;
use understudy_node::{ControlEvent, Door, Event, Shared};

use crate::scene::{EPOCH, LOG_END, Scene, id};

/// Records the client route at the moment the reply wakes the caller.
struct Caller {
    shared: Arc<Shared>,
    route: OnceLock<Door>,
}

impl Wake for Caller {
    fn wake(self: Arc<Self>) {
        self.route.get_or_init(|| self.shared.door.borrow().clone());
    }
}

#[test]
fn a_switchover_is_answered_after_the_old_primary_stops_accepting_clients() {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.comes(2, LOG_END);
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
    assert!(matches!(route, Door::Closed | Door::Elsewhere(_)), "{route:?}");
}
