//! A TCP proxy in front of a replica. It accepts connections and never answers, as the kernel does for a hung process.
//! Once opened, it forwards new connections. The slow variant forwards every connection after a delay.

use std::io::copy;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::loopback;

const SILENT: u8 = 0;
const OPEN: u8 = 1;
const GONE: u8 = 2;

pub(crate) struct SilentDoor {
    pub(crate) port: u16,
    state: Arc<AtomicU8>,
    thread: Option<JoinHandle<()>>,
}

impl SilentDoor {
    pub(crate) fn before(to: SocketAddr) -> Self {
        Self::new(to, SILENT, Duration::ZERO)
    }

    /// Simulates a replica with thousands of simultaneous connection attempts: each one is delayed by `after`.
    pub(crate) fn slow_before(to: SocketAddr, after: Duration) -> Self {
        Self::new(to, OPEN, after)
    }

    fn new(to: SocketAddr, state: u8, after: Duration) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::new(AtomicU8::new(state));
        let seen = state.clone();
        let thread = std::thread::spawn(move || {
            let mut held = Vec::new();
            for stream in listener.incoming().flatten() {
                match seen.load(Ordering::Acquire) {
                    SILENT => held.push(stream),
                    OPEN => drop(std::thread::spawn(move || {
                        std::thread::sleep(after);
                        pass_on(stream, to);
                    })),
                    _ => return,
                }
            }
        });
        Self { port, state, thread: Some(thread) }
    }

    pub(crate) fn open(&self) {
        self.state.store(OPEN, Ordering::Release);
    }
}

/// Forwards in both directions until either side closes.
fn pass_on(near: TcpStream, to: SocketAddr) {
    let Ok(far) = TcpStream::connect(to) else { return };
    for (mut from, mut into) in
        [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far.try_clone().unwrap(), near.try_clone().unwrap())]
    {
        std::thread::spawn(move || {
            _ = copy(&mut from, &mut into); // a reset also counts as a close
            _ = from.shutdown(Shutdown::Both);
            _ = into.shutdown(Shutdown::Both);
        });
    }
}

impl Drop for SilentDoor {
    fn drop(&mut self) {
        self.state.store(GONE, Ordering::Release);
        _ = TcpStream::connect(loopback(self.port)); // wakes the accepting thread
        _ = self.thread.take().map(JoinHandle::join);
    }
}
