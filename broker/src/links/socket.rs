//! Moves bytes between a stream and an AMQP state machine.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::socket::{Written, write_some};
use understudy_protocol::{ClientConnection, Output, ServerConnection};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Either side of an AMQP connection.
pub(crate) trait Machine {
    fn output(&mut self) -> &mut Output;
    fn wanted_bytes(&self, buffer: &BytesMut) -> usize;
    fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut);
    fn handle_eof(&mut self);
}

macro_rules! machine {
    ($($side:ty),*) => {$(
        impl Machine for $side {
            fn output(&mut self) -> &mut Output {
                Self::output(self)
            }

            fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
                Self::wanted_bytes(self, buffer)
            }

            fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
                Self::handle_bytes(self, now, buffer);
            }

            fn handle_eof(&mut self) {
                Self::handle_eof(self);
            }
        }
    )*};
}

machine!(ClientConnection, ServerConnection);

pub(crate) struct Socket {
    stream: Box<dyn Stream>,
    buffer: ReadBuffer,
    /// TLS may hold back bytes that it has accepted.
    unflushed: bool,
    cannot_write: bool,
    has_ended: bool,
    /// The first error of a read or a write.
    error: Option<std::io::ErrorKind>,
}

impl Socket {
    /// `buffer` has what was already read from the stream.
    pub(crate) fn new(stream: impl Stream + 'static, buffer: ReadBuffer) -> Self {
        Self { stream: Box::new(stream), buffer, unflushed: false, cannot_write: false, has_ended: false, error: None }
    }

    pub(crate) fn into_stream(self) -> Box<dyn Stream> {
        self.stream
    }

    pub(crate) fn error(&self) -> Option<std::io::ErrorKind> {
        self.error
    }

    pub(crate) fn has_output(&self, machine: &mut impl Machine) -> bool {
        !self.cannot_write && (self.unflushed || !machine.output().is_empty())
    }

    /// Writes and reads once. Returns whether either has happened.
    pub(crate) fn transfer(
        &mut self,
        context: &mut Context<'_>,
        now: Duration,
        machine: &mut impl Machine,
        may_read: bool,
    ) -> bool {
        let mut progress = false;
        if self.has_output(machine)
            && let Poll::Ready(written) = pin!(write_some(&mut self.stream, machine.output())).poll(context)
        {
            (self.cannot_write, self.unflushed) = (written.is_err(), matches!(written, Ok(Written::Some)));
            self.error = self.error.or(written.err().map(|error| error.kind()));
            progress = true;
        }
        // After a failed write, the peer's last words are read whatever the caller's flow control says.
        if (may_read || self.cannot_write) && !self.has_ended {
            let wanted = machine.wanted_bytes(self.buffer.bytes());
            let read = pin!(self.buffer.read(&mut self.stream, wanted)).poll(context);
            match read {
                Poll::Pending => return progress,
                Poll::Ready(Ok(1..)) => machine.handle_bytes(now, self.buffer.bytes()),
                Poll::Ready(end) => {
                    self.has_ended = true;
                    self.error = self.error.or(end.err().map(|error| error.kind()));
                    machine.handle_eof();
                }
            }
            progress = true;
        }
        progress
    }
}
