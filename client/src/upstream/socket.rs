//! Moves bytes between a link's protocol state and its socket.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use understudy_net::read_buffer::ReadBuffer;
use understudy_net::socket::{Written, write_some};
use understudy_protocol::ClientConnection;

use crate::transport::Stream;

/// Between heartbeats on a link that is not read. The second write to a closed socket fails, well within a session timeout.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Socket {
    stream: Stream,
    buffer: ReadBuffer,
    /// TLS may hold back bytes that it has accepted.
    unflushed: bool,
    write_failed: bool,
    /// Set while reading is paused.
    probe_at: Option<Instant>,
}

impl Socket {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream, buffer: ReadBuffer::default(), unflushed: false, write_failed: false, probe_at: None }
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
        let mut progress = Poll::Pending;
        if self.has_output(link)
            && let Poll::Ready(written) = pin!(write_some(&mut self.stream, link.output())).poll(context)
        {
            self.write_failed = written.is_err();
            self.unflushed = matches!(written, Ok(Written::Some));
            progress = Poll::Ready(());
        }
        // After a failed write the rest is read even during a pause, because it may contain the broker's reason.
        if (may_read || self.write_failed) && !link.is_closed() {
            let missing = link.wanted_bytes(self.buffer.bytes());
            let read = pin!(self.buffer.read(&mut self.stream, missing)).poll(context);
            match read {
                Poll::Ready(Ok(0) | Err(_)) => link.handle_eof(),
                Poll::Ready(Ok(_)) => link.handle_bytes(origin.elapsed(), self.buffer.bytes()),
                Poll::Pending => return progress,
            }
            progress = Poll::Ready(());
        }
        progress
    }

    pub(super) fn has_output(&self, link: &mut ClientConnection) -> bool {
        !self.write_failed && (self.unflushed || !link.output().is_empty())
    }

    pub(super) fn next_timeout(&self, link: &ClientConnection, origin: Instant) -> Option<Instant> {
        link.poll_timeout().map(|at| origin + at).into_iter().chain(self.buffer.shrinks_at()).chain(self.probe_at).min()
    }

    /// `paused`: the caller has chosen not to read, so the broker's silence means nothing.
    pub(super) fn handle_timeout(&mut self, link: &mut ClientConnection, now: Duration, paused: bool) {
        self.buffer.shrink(Instant::now());
        if paused {
            link.handle_unread(now);
        }
        if self.probe_at.take_if(|at| *at <= Instant::now()).is_some() {
            link.probe();
        }
        link.handle_timeout(now);
    }
}
