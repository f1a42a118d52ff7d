//! Orders a client's bind to a proxy exchange after earlier unbinds by the bridge's link. Both change the bindings of
//! one upstream queue on different connections, so a late unbind could otherwise undo a bind that has been answered.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use understudy_record::{Index, ShortStr};

/// The maximum time that a bind waits.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The ID of a bridge exchange, and a routing key.
pub(super) type Unbind = (i64, ShortStr);

#[derive(Default)]
pub(crate) struct Unbinds {
    progress: watch::Sender<Progress>,
    is_awaited: Notify,
}

#[derive(Default, PartialEq)]
struct Progress {
    /// The links have been given all changes up to this log index.
    planned_for: Option<Index>,
    unfinished: BTreeSet<Unbind>,
}

impl Unbinds {
    /// Waits until the upstream has answered the unbinds of this key that result from the records up to `index`.
    /// Returns `false` on a timeout.
    pub(crate) async fn await_finished(&self, index: Option<Index>, bridge: i64, key: ShortStr) -> bool {
        let (mut progress, unbind) = (self.progress.subscribe(), (bridge, key));
        self.is_awaited.notify_one();
        let finished = progress.wait_for(|it| it.planned_for >= index && !it.unfinished.contains(&unbind));
        tokio::time::timeout(TIMEOUT, finished).await.is_ok_and(|finished| finished.is_ok())
    }

    pub(super) fn report(&self, planned_for: Option<Index>, unfinished: BTreeSet<Unbind>) {
        let now = Progress { planned_for, unfinished };
        self.progress.send_if_modified(|progress| std::mem::replace(progress, now) != *progress);
    }

    /// Completes when a bind has begun to wait.
    pub(super) async fn awaited(&self) {
        self.is_awaited.notified().await;
    }
}
