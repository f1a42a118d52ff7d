//! Limits the connections of a listener, so that connections without a request in progress cannot keep others out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

pub(super) struct Places {
    free: Arc<Semaphore>,
    idle: Arc<Idle>,
}

/// The connections that wait for their client's next request.
#[derive(Default)]
struct Idle {
    /// The last key, and by key the signal that closes each connection. The first has waited longest.
    line: Mutex<(u64, BTreeMap<u64, Arc<Notify>>)>,
    joined: Notify,
}

/// One connection's place.
pub(super) struct Place {
    idle: Arc<Idle>,
    key: Mutex<Option<u64>>,
    displaced: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

/// Keeps a connection from being displaced until this is dropped.
pub(super) struct Busy(Arc<Place>);

impl Places {
    pub(super) fn new(count: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(count)), idle: Arc::default() }
    }

    /// If none is free, displaces the connection that has been idle longest. Waits while all are busy.
    pub(super) async fn take(&self) -> Option<Arc<Place>> {
        let displace = async {
            loop {
                let oldest = self.idle.line().1.pop_first();
                match oldest {
                    Some((_, displaced)) => break displaced.notify_one(),
                    None => self.idle.joined.notified().await,
                }
            }
            std::future::pending().await
        };
        let permit = tokio::select! {
            biased;
            permit = self.free.clone().acquire_owned() => permit.ok()?,
            never = displace => never,
        };
        let place =
            Place { idle: self.idle.clone(), key: Mutex::default(), displaced: Arc::default(), _permit: permit };
        place.set_idle(true);
        Some(Arc::new(place))
    }
}

impl Idle {
    fn line(&self) -> MutexGuard<'_, (u64, BTreeMap<u64, Arc<Notify>>)> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    /// Returns when the connection must close.
    pub(super) async fn displaced(&self) {
        self.displaced.notified().await;
    }

    pub(super) fn busy(self: &Arc<Self>) -> Busy {
        self.set_idle(false);
        Busy(self.clone())
    }

    fn set_idle(&self, is_idle: bool) {
        let (mut key, (last, line)) = (self.key.lock().unwrap_or_else(PoisonError::into_inner), &mut *self.idle.line());
        if let Some(key) = key.take() {
            line.remove(&key);
        }
        if is_idle {
            *last += 1;
            line.insert(*key.insert(*last), self.displaced.clone());
            self.idle.joined.notify_one();
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.set_idle(false);
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.set_idle(true);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_new_connection_displaces_only_the_one_that_has_been_idle_longest() {
        let places = Places::new(3);
        let [working, old, recent] = [(); 3].map(|()| places.take().now_or_never().flatten().unwrap());
        let _request = working.busy();
        let mut new = Box::pin(places.take());
        assert!((&mut new).now_or_never().is_none());
        assert_eq!([&working, &old, &recent].map(|it| it.displaced().now_or_never().is_some()), [false, true, false]);
        drop(old);
        assert!(new.now_or_never().is_some());
    }

    #[test]
    fn a_new_connection_waits_while_all_are_busy() {
        let places = Places::new(1);
        let only = places.take().now_or_never().flatten().unwrap();
        let (request, mut new) = (only.busy(), Box::pin(places.take()));
        assert!((&mut new).now_or_never().is_none() && only.displaced().now_or_never().is_none());
        drop(request);
        assert!((&mut new).now_or_never().is_none() && only.displaced().now_or_never().is_some());
    }
}
