//! The limits on all sockets together.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;

use crate::socket::{Disconnect, Growth, Socket, lock};
use crate::stalled::Stalled;
use crate::stream::MeteredStream;

/// Clients are never disconnected below this, whatever the limit.
const MIN_LIMIT_BYTES: usize = 16 << 20;

/// How long a disconnect is remembered.
const RECENT: Duration = Duration::from_secs(3);

/// All sizes are in bytes.
pub struct SocketAccount {
    growth: Growth,
    /// `None` before the first review, since only reviews remove entries.
    sockets: Mutex<Option<Vec<Weak<Mutex<Socket>>>>>,
    /// The clients that have not named a virtual host.
    unassigned: Mutex<BTreeMap<SocketAddr, Weak<Mutex<Socket>>>>,
    disconnects: AtomicU64,
    /// By virtual host.
    last_disconnects: Mutex<BTreeMap<Arc<str>, Instant>>,
}

impl SocketAccount {
    pub(crate) const fn new() -> Self {
        Self {
            growth: Growth::new(),
            sockets: Mutex::new(None),
            unassigned: Mutex::new(BTreeMap::new()),
            disconnects: AtomicU64::new(0),
            last_disconnects: Mutex::new(BTreeMap::new()),
        }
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

    /// Names the virtual host of the latest client from this address.
    pub fn assign(&self, client: SocketAddr, virtual_host: &str) -> Option<Disconnect> {
        let socket = lock(&self.unassigned).remove(&client).and_then(|socket| socket.upgrade());
        socket.map(|socket| lock(&socket).assign(virtual_host.into()))
    }

    /// A client is disconnected for its unread data, which may be buffered outside a socket.
    pub fn note_disconnect(&self, virtual_host: &str) {
        lock(&self.last_disconnects).insert(virtual_host.into(), Instant::now());
    }

    /// Whether a client of this virtual host was disconnected in the last few seconds.
    pub fn has_just_disconnected(&self, virtual_host: &str) -> bool {
        lock(&self.last_disconnects).contains_key(virtual_host)
    }

    /// Disconnects stalled clients while the buffers hold more than `limit`, and returns what they hold then. Receive
    /// buffers may grow by `max_growth` in total. This makes a system call for each socket; call it about twice a second.
    pub fn review(&self, limit: usize, max_growth: usize) -> usize {
        self.growth.set_limit(max_growth);
        let (limit, mut total, mut stalled) = (limit.max(MIN_LIMIT_BYTES), 0, Stalled::default());
        lock(&self.last_disconnects).retain(|_, at| at.elapsed() < RECENT);
        for entry in self.open_sockets() {
            let Some(usage) = entry.upgrade().map(|socket| lock(&socket).review()) else { continue };
            total += usage.bytes;
            stalled.add(usage, entry);
        }
        for (usage, entry) in stalled.choose(total.saturating_sub(limit)) {
            // Before the disconnect, which the client may answer at once.
            self.note_disconnect(&usage.virtual_host);
            if let Some(peer) = entry.upgrade().and_then(|socket| lock(&socket).disconnect_client()) {
                tracing::warn!(
                    %peer,
                    vhost = ?usage.virtual_host,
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
        if let Some(sockets) = sockets.as_mut() {
            sockets.push(Arc::downgrade(&socket));
            lock(&self.unassigned).extend(client.map(|client| (client, Arc::downgrade(&socket))));
        }
        MeteredStream::new(socket)
    }

    fn open_sockets(&self) -> Vec<Weak<Mutex<Socket>>> {
        let mut sockets = lock(&self.sockets);
        let sockets = sockets.get_or_insert_default();
        sockets.retain(|socket| socket.strong_count() > 0);
        lock(&self.unassigned).retain(|_, socket| socket.strong_count() > 0);
        sockets.clone()
    }
}
