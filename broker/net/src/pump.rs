//! Moves bytes between a stream and an AMQP state machine.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};
use understudy_protocol::{ClientConnection, Output, ServerConnection};

use crate::read_buffer::ReadBuffer;
use crate::socket::{Written, write_some};

/// A task lets others run after this many transfers in a row. Tokio alone would allow over a hundred, and a few dozen busy
/// connections then delay a quiet one by hundreds of milliseconds.
pub const TRANSFERS_PER_POLL: usize = 6;

/// What is read without permission from a client that has gone. Its last acknowledgements fit, but not a socket full of messages.
const LAST_INPUT_BYTES: usize = 128 << 10;

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Either side of an AMQP connection.
pub trait Machine {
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

pub struct Socket<S = Box<dyn Stream>> {
    stream: S,
    buffer: ReadBuffer,
    /// TLS may hold back bytes that it has accepted.
    unflushed: bool,
    cannot_write: bool,
    has_ended: bool,
    /// How much more may be read without permission.
    last_input_bytes: usize,
    /// The first error of a read or a write.
    error: Option<std::io::ErrorKind>,
}

impl Socket {
    /// `buffer` holds the bytes that were already read from the stream.
    pub fn new(stream: impl Stream + 'static, buffer: ReadBuffer) -> Self {
        Self::unboxed(Box::new(stream), buffer)
    }
}

impl<S: Stream> Socket<S> {
    pub fn unboxed(stream: S, buffer: ReadBuffer) -> Self {
        Self {
            stream,
            buffer,
            unflushed: false,
            cannot_write: false,
            has_ended: false,
            last_input_bytes: usize::MAX,
            error: None,
        }
    }

    /// Limits what is read after a failed write, because many clients can go at once.
    #[must_use]
    pub fn of_client(self) -> Self {
        Self { last_input_bytes: LAST_INPUT_BYTES, ..self }
    }

    /// Calls [`ReadBuffer::keep_small`], and returns [`ReadBuffer::spare_bytes`].
    pub fn size_buffer(&mut self, stays_small: bool) -> usize {
        self.buffer.keep_small(stays_small);
        self.buffer.spare_bytes()
    }

    pub fn into_stream(self) -> S {
        self.stream
    }

    pub fn shrinks_at(&self) -> Option<Instant> {
        self.buffer.shrinks_at()
    }

    /// See [`ReadBuffer::shrink`].
    pub fn shrink(&mut self, now: Instant) {
        self.buffer.shrink(now);
    }

    pub fn error(&self) -> Option<std::io::ErrorKind> {
        self.error
    }

    pub fn has_output(&self, machine: &mut impl Machine) -> bool {
        !self.cannot_write && (self.unflushed || !machine.output().is_empty())
    }

    /// Writes and reads once. Returns whether either has happened.
    pub fn transfer(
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
        // After a failed write the rest is read even if `may_read` is false, because it may contain the peer's reason.
        if (may_read || self.cannot_write) && !self.has_ended {
            let wanted = machine.wanted_bytes(self.buffer.bytes());
            let read = pin!(self.buffer.read(&mut self.stream, wanted)).poll(context);
            match read {
                Poll::Pending => return progress,
                Poll::Ready(Ok(count @ 1..)) if may_read || count <= self.last_input_bytes => {
                    self.last_input_bytes -= if may_read { 0 } else { count };
                    machine.handle_bytes(now, self.buffer.bytes());
                }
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
