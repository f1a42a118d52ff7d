//! Limits the unread input of backups' clients. A direct client's stays in its socket, whereas theirs fills a window in this
//! process, which waiting does not free.

use std::sync::Arc;
use std::time::{Duration, Instant};

use understudy_net::memory::{Direction, MemoryAccount, Share, Tenant};
use understudy_sockets::SocketAccount;

use crate::auth::Peer;
use crate::tunnel::MIN_WINDOW_BYTES;

/// What a client with a filled window holds beside it: its last read, the commands from that, and the call's buffers.
const OVERHEAD_BYTES: usize = 32 << 10;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct RelayWindows {
    clients: Arc<MemoryAccount>,
    /// Its limit follows that of `clients`.
    windows: Arc<MemoryAccount>,
}

/// One client's reservation, for as long as it is not read.
#[derive(Default)]
pub(super) struct RelayWindow {
    share: Option<Share>,
    check_at: Option<Instant>,
}

impl RelayWindows {
    pub(super) fn new(clients: Arc<MemoryAccount>) -> Self {
        Self { clients, windows: MemoryAccount::new(0) }
    }

    fn share_of(&self, tenant: &Tenant) -> Share {
        self.windows.set_limit(self.clients.limit() / 2);
        Share::new(self.windows.tenant(tenant.name()), Direction::ToBroker)
    }
}

impl RelayWindow {
    /// Returns when to call [`Self::review`].
    pub(super) fn note(&mut self, is_read: bool) -> Option<Instant> {
        if is_read {
            *self = Self::default();
        } else {
            self.check_at.get_or_insert_with(|| Instant::now() + CHECK_INTERVAL);
        }
        self.check_at
    }

    /// The error is the reason to close the client.
    pub(super) fn review(&mut self, windows: &RelayWindows, tenant: &Tenant, peer: &Peer) -> Result<(), String> {
        if self.check_at.take_if(|at| *at <= Instant::now()).is_some()
            && let bytes @ MIN_WINDOW_BYTES.. = peer.tunnel_bytes()
            && !self.share.get_or_insert_with(|| windows.share_of(tenant)).try_reserve(bytes + OVERHEAD_BYTES)
            && windows.clients.is_tight()
        {
            SocketAccount::of_process().note_disconnect(tenant.name());
            let usage: String = tenant.describe();
            return Err(format!("too many clients of backups wait for memory: {usage}; connect to the primary"));
        }
        Ok(())
    }
}
