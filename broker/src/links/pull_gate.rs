//! Lets backups of a group pause the links between fragments.

use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct PullGate {
    /// Every running link is a reader.
    links: Arc<RwLock<()>>,
    /// Concurrent backups share one pause. Otherwise each could pause one set and wait for the other.
    current: Mutex<Weak<Pause>>,
}

struct Pause {
    began: Instant,
    _guard: OwnedRwLockWriteGuard<()>,
}

/// No link between fragments runs while this exists.
pub(crate) struct PullPause(Arc<Pause>);

impl PullPause {
    /// When the first of its holders requested it.
    pub(crate) fn began(&self) -> Instant {
        self.0.began
    }
}

impl PullGate {
    /// A link holds the result until it has ended. `None` during a pause, or while one is waiting.
    pub(super) fn admit(&self) -> Option<OwnedRwLockReadGuard<()>> {
        self.links.clone().try_read_owned().ok()
    }

    /// Admits no more links, and waits until the running ones have ended. `stop_links` runs meanwhile, and must end them.
    pub(super) async fn pause(&self, stop_links: impl Future<Output = ()>) -> PullPause {
        let mut current = self.current.lock().await;
        if let Some(pause) = current.upgrade() {
            return PullPause(pause);
        }
        let began = Instant::now();
        // The first poll must queue the writer, and not yield to the scheduler instead.
        let mut exclusive = std::pin::pin!(tokio::task::unconstrained(self.links.clone().write_owned()));
        let guard = tokio::select! {
            biased;
            guard = &mut exclusive => guard,
            () = stop_links => exclusive.await,
        };
        let pause = Arc::new(Pause { began, _guard: guard });
        *current = Arc::downgrade(&pause);
        PullPause(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_link_starts_from_the_first_request_until_the_last_pause_ends() {
        let gate = PullGate::default();
        let link = gate.admit().unwrap();
        let stop = async {
            assert!(gate.admit().is_none());
            drop(link);
        };
        let first = gate.pause(stop).await;
        let second = gate.pause(async { unreachable!() }).await;
        assert_eq!(second.began(), first.began());
        drop(first);
        assert!(gate.admit().is_none());
        drop(second);
        assert!(gate.admit().is_some());
    }
}
