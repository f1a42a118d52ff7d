//! One socket, which its connection's task and the account's reviews share.

use std::io::{self, Read};
use std::net::{Shutdown, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::kernel;

/// The input after which a locked buffer asks for room. It is less than the initial window, so slow start is not delayed.
const CHECK_BYTES: usize = 32 << 10;

/// An unlocked buffer is charged this many times its capacity, which it can reach before the next check.
const HEADROOM_FACTOR: usize = 4;

/// A socket that holds less than this in one direction is not worth closing.
const STALLED_BYTES: usize = 16 << 10;

/// What all receive buffers have, or may soon have, beyond their initial capacity.
#[derive(Debug)]
pub(crate) struct Growth {
    limit: AtomicUsize,
    used: AtomicUsize,
}

#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    client: Option<SocketAddr>,
    /// Empty until it is known.
    virtual_host: Arc<str>,
    /// `None` in a process without limits.
    buffer: Option<ReceiveBuffer>,
    /// The consecutive reviews that have found data waiting, with no read or write in between.
    unread_reviews: u32,
    unsent_reviews: u32,
    is_disconnected: bool,
    disconnect: Disconnect,
}

/// Tells a task that neither reads nor writes its socket that the account has disconnected the client.
#[derive(Clone, Debug, Default)]
pub struct Disconnect(Arc<Notify>);

#[derive(Debug)]
struct ReceiveBuffer {
    growth: &'static Growth,
    initial_capacity: usize,
    capacity: usize,
    charge: usize,
    is_locked: bool,
    unchecked_bytes: usize,
}

pub(crate) struct Usage {
    pub(crate) bytes: usize,
    /// The consecutive reviews that have found a client's data waiting. It is stalled from the second on.
    pub(crate) waiting_reviews: u32,
    pub(crate) virtual_host: Arc<str>,
    /// Most of it is input, as with a blocked publisher.
    pub(crate) is_input: bool,
}

impl Disconnect {
    /// Completes once, for one waiter. It is cancel-safe.
    pub async fn wait(&self) {
        self.0.notified().await;
    }
}

impl Growth {
    pub(crate) const fn new() -> Self {
        Self { limit: AtomicUsize::new(0), used: AtomicUsize::new(0) }
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Ordering::Relaxed);
    }
}

impl Socket {
    pub(crate) fn new(stream: TcpStream, client: Option<SocketAddr>, growth: Option<&'static Growth>) -> Self {
        if client.is_some() || growth.is_some() {
            kernel::limit_unsent(&stream);
        }
        let buffer = growth.map(|growth| ReceiveBuffer::locked(&stream, growth));
        Self {
            stream,
            client,
            virtual_host: Arc::default(),
            buffer,
            unread_reviews: 0,
            unsent_reviews: 0,
            is_disconnected: false,
            disconnect: Disconnect::default(),
        }
    }

    pub(crate) fn assign(&mut self, virtual_host: Arc<str>) -> Disconnect {
        self.virtual_host = virtual_host;
        self.disconnect.clone()
    }

    /// Fails after a disconnect, which leaves a gap in the input.
    #[inline]
    pub(crate) fn stream(&mut self) -> io::Result<&mut TcpStream> {
        if self.is_disconnected {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "no memory was left for socket buffers"));
        }
        Ok(&mut self.stream)
    }

    #[inline]
    pub(crate) fn note_read(&mut self, bytes: usize) {
        self.unread_reviews = 0;
        let Some(buffer) = &mut self.buffer else { return };
        buffer.unchecked_bytes += bytes;
        if buffer.unchecked_bytes >= CHECK_BYTES.max(if buffer.is_locked { 0 } else { buffer.capacity / 4 }) {
            buffer.check(&self.stream);
        }
    }

    #[inline]
    pub(crate) fn note_written(&mut self) {
        self.unsent_reviews = 0;
    }

    pub(crate) fn review(&mut self) -> Usage {
        // What it still holds goes when its task ends, and must not cost further clients their connections.
        let buffers = if self.is_disconnected { kernel::Buffers::default() } else { kernel::buffers(&self.stream) };
        // This takes the headroom from idle sockets. A busy one asks for it again.
        if let Some(buffer) = &mut self.buffer {
            buffer.capacity = buffers.receive_capacity;
            buffer.set_locked(&self.stream, true);
        }
        let directions = [(&mut self.unread_reviews, buffers.unread), (&mut self.unsent_reviews, buffers.unsent)];
        for (reviews, bytes) in directions {
            *reviews = if bytes < STALLED_BYTES { 0 } else { reviews.saturating_add(1) };
        }
        Usage {
            bytes: buffers.unread + buffers.unsent,
            waiting_reviews: self.client.map_or(0, |_| self.unread_reviews.max(self.unsent_reviews)),
            virtual_host: self.virtual_host.clone(),
            is_input: buffers.unread > buffers.unsent,
        }
    }

    /// Discards the unread input, and wakes the task if it waits for the socket. Returns `None` if the peer is no client.
    pub(crate) fn disconnect_client(&mut self) -> Option<SocketAddr> {
        let (client, socket) = (self.client?, SockRef::from(&self.stream));
        self.is_disconnected = true;
        self.disconnect.0.notify_one();
        // Otherwise the kernel would keep the unsent output after the close.
        _ = socket.set_linger(Some(Duration::ZERO));
        _ = socket.shutdown(Shutdown::Both);
        _ = io::copy(&mut (&*socket).take(kernel::buffers(&self.stream).unread as u64), &mut io::sink());
        Some(client)
    }
}

impl ReceiveBuffer {
    fn locked(stream: &TcpStream, growth: &'static Growth) -> Self {
        kernel::lock_receive_buffer(stream, true);
        let capacity: usize = kernel::buffers(stream).receive_capacity;
        Self { growth, initial_capacity: capacity, capacity, charge: 0, is_locked: true, unchecked_bytes: 0 }
    }

    /// A buffer may take half of what the others leave, so the large ones stop growing first.
    fn check(&mut self, stream: &TcpStream) {
        self.unchecked_bytes = 0;
        if !self.is_locked {
            self.capacity = kernel::buffers(stream).receive_capacity;
        }
        let others: usize = self.growth.used.load(Ordering::Relaxed).saturating_sub(self.charge);
        let free: usize = self.growth.limit.load(Ordering::Relaxed).saturating_sub(others);
        self.set_locked(stream, self.capacity > free / 2 / HEADROOM_FACTOR);
    }

    fn set_locked(&mut self, stream: &TcpStream, is_locked: bool) {
        if std::mem::replace(&mut self.is_locked, is_locked) != is_locked {
            kernel::lock_receive_buffer(stream, is_locked);
        }
        let reach: usize = if is_locked { self.capacity } else { self.capacity * HEADROOM_FACTOR };
        self.set_charge(reach.saturating_sub(self.initial_capacity));
    }

    fn set_charge(&mut self, bytes: usize) {
        // Wraps around to a subtraction.
        self.growth.used.fetch_add(bytes.wrapping_sub(std::mem::replace(&mut self.charge, bytes)), Ordering::Relaxed);
    }
}

impl Drop for ReceiveBuffer {
    fn drop(&mut self) {
        self.set_charge(0);
    }
}

#[inline]
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
