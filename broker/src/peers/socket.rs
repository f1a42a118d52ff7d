//! The TCP connection under a peer's TLS session.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::server::{Connected, TcpConnectInfo};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const READ_AHEAD_BYTES: usize = 128 << 10;

/// Reads ahead once the connection carries bulk data, because rustls asks for only 4 KiB per system call.
pub(crate) struct PeerSocket {
    stream: TcpStream,
    /// Empty until a read has filled the caller's buffer.
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl PeerSocket {
    pub(super) fn new(stream: TcpStream) -> Self {
        // Acknowledgements and records are small and must not wait for one another.
        _ = stream.set_nodelay(true);
        Self { stream, buffer: Vec::new(), unread: 0..0 }
    }

    /// Call it on the core thread, when the connection has moved there.
    pub(super) fn adopt(&mut self) {
        crate::event_loop::adopt(&mut self.stream);
    }

    pub(super) async fn connect(address: SocketAddr) -> io::Result<Self> {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        connected
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out"))?
            .map(Self::new)
    }
}

impl AsyncRead for PeerSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, buffer, unread } = self.get_mut();
        if buffer.is_empty() {
            ready!(Pin::new(stream).poll_read(context, into))?;
            if into.remaining() == 0 {
                *buffer = vec![0; READ_AHEAD_BYTES];
            }
            return Poll::Ready(Ok(()));
        }
        if Range::is_empty(unread) {
            let mut ahead = ReadBuf::new(buffer);
            ready!(Pin::new(stream).poll_read(context, &mut ahead))?;
            *unread = 0..ahead.filled().len();
        }
        let count = unread.len().min(into.remaining());
        into.put_slice(&buffer[unread.start..][..count]);
        unread.start += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PeerSocket {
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
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Connected for PeerSocket {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn small_reads_get_every_byte_in_order() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut socket = PeerSocket::connect(listener.local_addr().unwrap()).await.unwrap();
        let sent: Vec<u8> = (0..251).cycle().take(3 * READ_AHEAD_BYTES).collect();
        let send = async { listener.accept().await.unwrap().0.write_all(&sent).await.unwrap() };
        let receive = async {
            let (mut all, mut piece) = (Vec::new(), [0; 1000]);
            while let count @ 1.. = socket.read(&mut piece).await.unwrap() {
                all.extend_from_slice(&piece[..count]);
            }
            all
        };
        assert_eq!(tokio::join!(send, receive).1, sent);
        assert!(!socket.buffer.is_empty());
    }
}
