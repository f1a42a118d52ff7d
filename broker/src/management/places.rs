//! Limits a listener's connections to a number of slots, or *places*. Idle connections cannot keep new ones out.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

pub(super) struct Places {
    free: Arc<Semaphore>,
    idle: Arc<Idle>,
}

/// The connections that wait for their client's next request.
#[derive(Default)]
struct Idle {
    /// The last key assigned, and each idle connection's close signal by key. The lowest key has been idle longest.
    line: Mutex<(u64, BTreeMap<u64, Arc<Notify>>)>,
    joined: Notify,
}

/// One connection's slot.
pub(super) struct Place {
    idle: Arc<Idle>,
    key: Mutex<Option<u64>>,
    displaced: Arc<Notify>,
    /// The end of a response may still be in a buffer.
    awaits_flush: AtomicBool,
    _permit: OwnedSemaphorePermit,
}

/// Keeps a connection from being displaced until this is dropped.
pub(super) struct Busy {
    place: Arc<Place>,
    until_flushed: bool,
}

/// A connection's stream. It notifies the [`Place`] when a response has been flushed.
pub(super) struct Watched<S> {
    stream: S,
    place: Arc<Place>,
}

impl Places {
    pub(super) fn new(count: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(count)), idle: Arc::default() }
    }

    /// Takes a slot. If none is free, displaces the connection that has been idle longest. Waits while all are busy.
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
        let place = Place {
            idle: self.idle.clone(),
            key: Mutex::default(),
            displaced: Arc::default(),
            awaits_flush: false.into(),
            _permit: permit,
        };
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
    /// Completes when the connection must close.
    pub(super) async fn displaced(&self) {
        self.displaced.notified().await;
    }

    pub(super) fn busy(self: &Arc<Self>) -> Busy {
        self.awaits_flush.store(false, Ordering::Relaxed);
        self.set_idle(false);
        Busy { place: self.clone(), until_flushed: false }
    }

    pub(super) fn watch<S>(self: &Arc<Self>, stream: S) -> Watched<S> {
        Watched { stream, place: self.clone() }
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

impl Busy {
    /// Keeps the connection busy after this guard is dropped, until its stream has been flushed.
    pub(super) fn until_flushed(mut self) -> Self {
        self.until_flushed = true;
        self
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        match self.until_flushed {
            true => self.place.awaits_flush.store(true, Ordering::Relaxed),
            false => self.place.set_idle(true),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    /// Hyper calls this only when its own buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        if self.place.awaits_flush.swap(false, Ordering::Relaxed) {
            self.place.set_idle(true);
        }
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncWriteExt;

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
    fn a_new_connection_waits_until_a_response_has_been_written() {
        let places = Places::new(1);
        let only = places.take().now_or_never().flatten().unwrap();
        let (request, mut new) = (only.busy().until_flushed(), Box::pin(places.take()));
        assert!((&mut new).now_or_never().is_none() && only.displaced().now_or_never().is_none());
        drop(request);
        assert!((&mut new).now_or_never().is_none() && only.displaced().now_or_never().is_none());
        only.watch(tokio::io::sink()).flush().now_or_never().unwrap().unwrap();
        assert!((&mut new).now_or_never().is_none() && only.displaced().now_or_never().is_some());
    }
}
