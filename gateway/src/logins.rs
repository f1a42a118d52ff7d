//! Limits on first logins. The brokers throttle logins by address, and all of a gateway's logins have the same one. Without a
//! limit here, a flood of wrong passwords would queue ahead of the resumes after a failover.
//!
//! Users take turns at the slots, and so do the passwords of one user. Clients that retry an old password therefore delay
//! neither other users nor the clients that have the new one.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use understudy_protocol::{FieldTable, FieldValue};

/// A password hash takes tens of milliseconds, so this many delay a resume that needs one by well under two seconds.
const CONCURRENT_LOGINS: usize = 16;

/// The broker still checks the password of a client that has hung up, so its permit is kept this long.
const ABANDONED_HOLD: Duration = Duration::from_secs(1);

const LOG_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Logins {
    permits: Arc<Semaphore>,
    /// By the hash of a user, or of a user and a password. Only the first login in a line waits in the next.
    lines: Mutex<HashMap<u64, Weak<Semaphore>>>,
    /// When a refusal was last logged, and how many were not since then.
    logged: Mutex<(Option<Instant>, u64)>,
}

/// One connection's place in the queue. Waiters need no deadline: every admitted login ends by its resume timeout.
pub(crate) enum Admission {
    Waiting(Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>> + Send>>),
    Admitted(Option<OwnedSemaphorePermit>),
    Done,
}

impl Logins {
    pub(crate) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(CONCURRENT_LOGINS)), lines: Mutex::default(), logged: Mutex::default() }
    }

    pub(crate) fn queue(&self, user: &str, password: &str) -> Admission {
        let (of_password, of_user, permits) = (self.line((user, password)), self.line(user), self.permits.clone());
        Admission::Waiting(Box::pin(async move {
            let _first = (of_password.acquire().await, of_user.acquire().await);
            permits.acquire_owned().await.ok()
        }))
    }

    fn line(&self, key: impl Hash) -> Arc<Semaphore> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        // Empty lines are removed before the table would grow, so the number of sockets bounds it.
        if lines.len() == lines.capacity() {
            lines.retain(|_, line| line.strong_count() > 0);
        }
        let key = lines.hasher().hash_one(key);
        let line = lines.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        lines.insert(key, Arc::downgrade(&line));
        line
    }

    pub(crate) fn log_refusal(&self, peer: SocketAddr, text: &str) {
        let (last, skipped) = &mut *self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < LOG_INTERVAL) {
            *skipped += 1;
            return;
        }
        *last = Some(Instant::now());
        tracing::warn!(%peer, not_logged = std::mem::take(skipped), "login refused: {text}");
    }
}

impl Admission {
    pub(crate) fn poll_admitted(&mut self, context: &mut Context<'_>) -> bool {
        if let Self::Waiting(permit) = self {
            let Poll::Ready(permit) = permit.as_mut().poll(context) else { return false };
            *self = Self::Admitted(permit);
        }
        true
    }

    /// The connection ends before the broker has answered.
    pub(crate) fn abandon(&mut self) {
        if let Self::Admitted(permit) = std::mem::replace(self, Self::Done) {
            tokio::spawn(async move {
                tokio::time::sleep(ABANDONED_HOLD).await;
                drop(permit);
            });
        }
    }
}

/// A broker allows `--open-guest` only on loopback, and a gateway must not widen that.
pub(crate) fn exposes_open_guest(server_properties: &FieldTable, client: IpAddr) -> bool {
    server_properties.get("open_guest").and_then(FieldValue::as_bool) == Some(true)
        && !client.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[tokio::test]
    async fn an_answer_frees_a_permit_and_hanging_up_does_not() {
        let (logins, context) = (Logins::new(), &mut Context::from_waker(Waker::noop()));
        let mut admitted: Vec<_> = (0..CONCURRENT_LOGINS).map(|_| logins.queue("app", "secret")).collect();
        assert!(admitted.iter_mut().all(|admission| admission.poll_admitted(context)));
        let mut waiting = logins.queue("app", "secret");
        admitted[0].abandon();
        assert!(!waiting.poll_admitted(context));
        admitted[1] = Admission::Done;
        assert!(waiting.poll_admitted(context));
    }

    #[test]
    fn the_open_guest_is_for_loopback_only() {
        let open = FieldTable::new().with("open_guest", true);
        for (client, exposed) in
            [("127.0.0.1", false), ("::1", false), ("::ffff:127.0.0.1", false), ("192.0.2.1", true)]
        {
            assert_eq!(exposes_open_guest(&open, client.parse().unwrap()), exposed, "{client}");
            assert!(!exposes_open_guest(&FieldTable::new(), client.parse().unwrap()));
        }
    }
}
