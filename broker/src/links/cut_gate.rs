//! Lets backups of a group pause shovels and federation links, whose other end may be in another set.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use understudy_link::Pause;

/// How long a backup waits for messages that are at both ends. It may then have them twice.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct CutGate {
    backups: watch::Sender<Backups>,
    /// Each link subscribes unless it is paused and has finished its messages.
    busy: watch::Sender<()>,
}

#[derive(Clone, Copy, Default)]
struct Backups {
    pausing: usize,
    /// Those of them that no longer wait.
    frozen: usize,
}

/// No link moves a message while this exists.
pub(crate) struct LinkPause {
    gate: Arc<CutGate>,
    is_frozen: bool,
}

/// One link's side of the gate.
pub(super) struct Passage {
    gate: Arc<CutGate>,
    backups: watch::Receiver<Backups>,
    busy: Option<watch::Receiver<()>>,
}

impl CutGate {
    pub(super) async fn pause(self: Arc<Self>) -> LinkPause {
        self.backups.send_modify(|backups| backups.pausing += 1);
        let mut pause: LinkPause = LinkPause { gate: self.clone(), is_frozen: false };
        _ = tokio::time::timeout(DRAIN_TIMEOUT, self.busy.closed()).await;
        self.backups.send_modify(|backups| backups.frozen += 1);
        pause.is_frozen = true;
        pause
    }

    pub(super) fn passage(self: Arc<Self>) -> Passage {
        Passage { backups: self.backups.subscribe(), busy: None, gate: self }
    }
}

impl Drop for LinkPause {
    fn drop(&mut self) {
        self.gate.backups.send_modify(|backups| {
            (backups.pausing, backups.frozen) = (backups.pausing - 1, backups.frozen - usize::from(self.is_frozen));
        });
    }
}

impl Passage {
    pub(super) async fn changed(&mut self) {
        _ = self.backups.changed().await;
    }

    /// Call it after reading the sockets and before advancing the link, which then acts on no confirm from after the freeze.
    pub(super) fn enter(&mut self) -> Pause {
        self.busy.get_or_insert_with(|| self.gate.busy.subscribe());
        match *self.backups.borrow_and_update() {
            Backups { pausing: 0, .. } => Pause::None,
            Backups { frozen: 0, .. } => Pause::Draining,
            _ => Pause::Frozen,
        }
    }

    /// The link is paused, and has finished its messages.
    pub(super) fn rest(&mut self) {
        self.busy = None;
    }
}
