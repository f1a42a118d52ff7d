//! Limits the clients of backups that are not being read. A direct client's unread input stays in its socket, whereas theirs
//! fills an HTTP/2 window in this process, which waiting does not free.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use understudy_net::memory::{Direction, MemoryAccount, Share};

use crate::peers::RELAY_BUFFER_BYTES;

/// A full input window, with the buffers that it keeps alive.
const WINDOW_BYTES: usize = 128 << 10;

/// A window fills within a round trip, so the first check comes soon.
const FIRST_CHECK: Duration = Duration::from_millis(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a virtual host gets no new clients through backups after one was closed. Each would fill a window again.
const REFUSAL_TIME: Duration = Duration::from_secs(5);

/// Slows down clients that reconnect in a loop.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

pub(super) struct RelayWindows {
    clients: Arc<MemoryAccount>,
    /// Its limit follows that of `clients`.
    windows: Arc<MemoryAccount>,
    /// By virtual host.
    last_closed: Mutex<BTreeMap<String, Instant>>,
}

/// One client's reservation, for as long as it is not read.
#[derive(Default)]
pub(super) struct RelayWindow {
    share: Option<Share>,
    check_at: Option<Instant>,
}

impl RelayWindows {
    pub(super) fn new(clients: Arc<MemoryAccount>) -> Self {
        Self { clients, windows: MemoryAccount::new(0), last_closed: Mutex::default() }
    }

    /// The error is the reason to refuse a backup's new client.
    pub(super) async fn admit(&self, virtual_host: &str) -> Result<(), String> {
        if !self.recently_closed().contains_key(virtual_host) {
            return Ok(());
        }
        tokio::time::sleep(REFUSAL_DELAY).await;
        Err(self.reason(virtual_host))
    }

    /// A blocked publisher's window may well be empty, so it needs a reservation only while memory is tight.
    fn reserve(&self, input: &Share) -> Result<Option<Share>, String> {
        let virtual_host: &str = input.tenant().name();
        self.windows.set_limit(self.clients.limit() / 2);
        let mut share = Share::new(self.windows.tenant(virtual_host), Direction::ToBroker);
        if share.try_reserve(if input.is_waiting() { RELAY_BUFFER_BYTES } else { WINDOW_BYTES }) {
            Ok(Some(share))
        } else if input.is_waiting() || self.clients.is_tight() {
            self.recently_closed().insert(virtual_host.to_owned(), Instant::now());
            Err(self.reason(virtual_host))
        } else {
            Ok(None)
        }
    }

    fn recently_closed(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut last_closed = self.last_closed.lock().unwrap_or_else(PoisonError::into_inner);
        last_closed.retain(|_, at| at.elapsed() < REFUSAL_TIME);
        last_closed
    }

    fn reason(&self, virtual_host: &str) -> String {
        let usage: String = self.clients.tenant(virtual_host).describe();
        format!("too many clients of backups wait for memory: {usage}; connect to the primary")
    }
}

impl RelayWindow {
    /// Returns when to call [`Self::review`].
    pub(super) fn note(&mut self, is_read: bool) -> Option<Instant> {
        if is_read {
            *self = Self::default();
        } else if self.share.is_none() {
            self.check_at.get_or_insert_with(|| Instant::now() + FIRST_CHECK);
        }
        self.check_at
    }

    /// The error is the reason to close the client.
    pub(super) fn review(&mut self, windows: &RelayWindows, input: &Share) -> Result<(), String> {
        if self.check_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.share = windows.reserve(input)?;
            self.check_at = self.share.is_none().then(|| Instant::now() + CHECK_INTERVAL);
        }
        Ok(())
    }
}
