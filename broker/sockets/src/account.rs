//! The limits on all sockets together.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tokio::net::TcpStream;

use crate::socket::{Growth, Socket, lock};
use crate::stream::MeteredStream;

/// Clients are never disconnected below this, whatever the limit.
const MIN_LIMIT_BYTES: usize = 16 << 20;

/// All sizes are in bytes.
pub struct SocketAccount {
    growth: Growth,
    /// `None` before the first review, since only reviews remove entries.
    sockets: Mutex<Option<Vec<Weak<Mutex<Socket>>>>>,
    disconnects: AtomicU64,
}

impl SocketAccount {
    pub(crate) const fn new() -> Self {
        Self { growth: Growth::new(), sockets: Mutex::new(None), disconnects: AtomicU64::new(0) }
    }

    /// It covers only the sockets that are added after the first [`Self::review`], and so none in an application that
    /// merely uses the client library.
    pub fn of_process() -> &'static Self {
        static ACCOUNT: SocketAccount = SocketAccount::new();
        &ACCOUNT
    }

    pub fn add_client(&'static self, stream: TcpStream, client: SocketAddr) -> MeteredStream {
        self.add(stream, Some(client))
    }

    /// For a connection that this process has opened. It is never disconnected, because it would be opened again at once.
    pub fn add_outgoing(&'static self, stream: TcpStream) -> MeteredStream {
        self.add(stream, None)
    }

    /// Disconnects stalled clients while the buffers hold more than `limit`, and returns what they hold then. Receive
    /// buffers may grow by `max_growth` in total. This makes a system call for each socket; call it about twice a second.
    pub fn review(&self, limit: usize, max_growth: usize) -> usize {
        self.growth.set_limit(max_growth);
        let (limit, mut total, mut stalled) = (limit.max(MIN_LIMIT_BYTES), 0, Vec::new());
        for entry in self.open_sockets() {
            let Some(usage) = entry.upgrade().map(|socket| lock(&socket).review()) else { continue };
            total += usage.bytes;
            stalled.extend((usage.stalled_reviews > 0).then_some((usage, entry)));
        }
        stalled.sort_unstable_by_key(|(usage, _)| Reverse((usage.stalled_reviews, usage.bytes)));
        for (usage, entry) in stalled {
            if total > limit
                && let Some(peer) = entry.upgrade().and_then(|socket| lock(&socket).disconnect_client())
            {
                tracing::warn!(
                    %peer,
                    "closing a stalled connection: socket buffers hold {} of {} MiB; look for blocked publishers and \
                     consumers that do not read, or raise the memory limit",
                    total >> 20,
                    limit >> 20
                );
                self.disconnects.fetch_add(1, Ordering::Relaxed);
                total -= usage.bytes;
            }
        }
        total
    }

    /// The number of clients that have been disconnected since the last call.
    pub fn take_disconnects(&self) -> u64 {
        self.disconnects.swap(0, Ordering::Relaxed)
    }

    fn add(&'static self, stream: TcpStream, client: Option<SocketAddr>) -> MeteredStream {
        let mut sockets = lock(&self.sockets);
        let socket = Arc::new(Mutex::new(Socket::new(stream, client, sockets.is_some().then_some(&self.growth))));
        sockets.iter_mut().for_each(|sockets| sockets.push(Arc::downgrade(&socket)));
        MeteredStream::new(socket)
    }

    fn open_sockets(&self) -> Vec<Weak<Mutex<Socket>>> {
        let mut sockets = lock(&self.sockets);
        let sockets = sockets.get_or_insert_default();
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.clone()
    }
}
