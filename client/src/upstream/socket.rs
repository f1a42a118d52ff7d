//! A link's socket and its timers.

use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use understudy_net::pump;
use understudy_net::read_buffer::ReadBuffer;
use understudy_protocol::ClientConnection;

use crate::transport::Stream;

/// Between heartbeats on a link that is not read. The second write to a closed socket fails, well within a session timeout.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Socket {
    pump: pump::Socket<Stream>,
    /// Set while reading is paused.
    probe_at: Option<Instant>,
}

impl Socket {
    pub(super) fn new(stream: Stream) -> Self {
        Self { pump: pump::Socket::unboxed(stream, ReadBuffer::default()), probe_at: None }
    }

    /// Writes once and reads once. Ready if either made progress.
    pub(super) fn poll_transfer(
        &mut self,
        context: &mut Context<'_>,
        link: &mut ClientConnection,
        origin: Instant,
        may_read: bool,
    ) -> Poll<()> {
        self.probe_at = (!may_read).then(|| self.probe_at.unwrap_or_else(|| Instant::now() + PROBE_INTERVAL));
        let may_read = may_read && !link.is_closed();
        if self.pump.transfer(context, origin.elapsed(), link, may_read) { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(super) fn size_buffer(&mut self, stays_small: bool) -> usize {
        self.pump.size_buffer(stays_small)
    }

    pub(super) fn has_output(&self, link: &mut ClientConnection) -> bool {
        self.pump.has_output(link)
    }

    pub(super) fn next_timeout(&self, link: &ClientConnection, origin: Instant) -> Option<Instant> {
        link.poll_timeout().map(|at| origin + at).into_iter().chain(self.pump.shrinks_at()).chain(self.probe_at).min()
    }

    /// `paused`: the caller has chosen not to read, so the broker's silence means nothing.
    pub(super) fn handle_timeout(&mut self, link: &mut ClientConnection, now: Duration, paused: bool) {
        self.pump.shrink(Instant::now());
        if paused {
            link.handle_unread(now);
        }
        if self.probe_at.take_if(|at| *at <= Instant::now()).is_some() {
            link.probe();
        }
        link.handle_timeout(now);
    }
}
