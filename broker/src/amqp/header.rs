//! Distinguishes watchers from AMQP clients by the protocol header, which an AMQP connection can then read again.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use understudy_protocol::discovery::WATCH_HEADER;

/// A connection that is silent for this long is treated as an AMQP client, with the usual timeouts. A watcher whose
/// header arrives later is refused like any unknown protocol, and retries.
const HEADER_WAIT: Duration = Duration::from_millis(250);

/// A stream that replays the header bytes that were already read from it.
pub(super) struct Peeked<S> {
    header: [u8; WATCH_HEADER.len()],
    unread: Range<usize>,
    stream: S,
}

impl<S: AsyncRead + Unpin> Peeked<S> {
    /// Reads only while the bytes could be a watch header. An error or the end of the stream is left to the next read.
    pub(super) async fn new(mut stream: S) -> Self {
        let (mut header, mut length) = ([0; WATCH_HEADER.len()], 0);
        let read = async {
            while length < header.len()
                && WATCH_HEADER.starts_with(&header[..length])
                && let Ok(count @ 1..) = stream.read(&mut header[length..]).await
            {
                length += count;
            }
        };
        _ = tokio::time::timeout(HEADER_WAIT, read).await;
        Self { header, unread: 0..length, stream }
    }

    pub(super) fn is_watcher(&self) -> bool {
        self.header[self.unread.clone()] == WATCH_HEADER
    }

    /// Returns the stream without the header.
    pub(super) fn into_inner(self) -> S {
        self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Peeked<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { header, unread, stream } = self.get_mut();
        let count = unread.len().min(buffer.remaining());
        if count == 0 {
            return Pin::new(stream).poll_read(context, buffer);
        }
        buffer.put_slice(&header[unread.start..][..count]);
        unread.start += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Peeked<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_whole_watch_header_is_a_watcher_and_nothing_is_lost() {
        let inputs: [&[u8]; 6] = [b"", b"G", b"AMQP\0\0\x09\x01 and more", b"AMQPUSW", b"AMQPUSW\x02", &WATCH_HEADER];
        for input in inputs {
            for split in 0..=input.len() {
                let mut peeked = Peeked::new(input[..split].chain(&input[split..])).await;
                assert_eq!(peeked.is_watcher(), input == WATCH_HEADER, "{input:?}");
                let mut read = Vec::new();
                peeked.read_to_end(&mut read).await.unwrap();
                assert_eq!(read, input);
            }
        }
    }
}
