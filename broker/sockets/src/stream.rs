//! Reads and writes a socket of the account.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::socket::{Socket, lock};

/// A TCP connection in a [`SocketAccount`](crate::SocketAccount).
#[derive(Debug)]
pub struct MeteredStream(Arc<Mutex<Socket>>);

impl MeteredStream {
    pub(crate) fn new(socket: Arc<Mutex<Socket>>) -> Self {
        Self(socket)
    }

    /// For anything other than reading and writing.
    ///
    /// # Errors
    /// If the account has disconnected the client.
    pub fn with_socket<T>(&self, action: impl FnOnce(&mut TcpStream) -> T) -> io::Result<T> {
        lock(&self.0).stream().map(action)
    }

    fn write_with(
        &self,
        write: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mut socket = lock(&self.0);
        let written = ready!(write(Pin::new(socket.stream()?)));
        socket.note_written();
        Poll::Ready(written)
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (mut socket, before) = (lock(&self.0), buffer.filled().len());
        ready!(Pin::new(socket.stream()?).poll_read(context, buffer))?;
        socket.note_read(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.write_with(|stream| stream.poll_write(context, data))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write_with(|stream| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_socket(|stream| Pin::new(stream).poll_shutdown(context))?
    }
}
