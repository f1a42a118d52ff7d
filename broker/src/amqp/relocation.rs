//! Moves a client's connection off the listeners' threads once it is open. Unauthenticated clients therefore
//! cannot occupy the core thread, and busy ones cannot delay logins or watches.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use understudy_sockets::MeteredStream;

use crate::event_loop::adopt;

#[derive(Clone)]
pub(crate) struct ClientRuntimes {
    /// The client and management ports, logins, watches, and the clients that a backup passes on to the primary. Also for work
    /// that an open connection must not do on the core thread.
    pub(crate) listeners: Handle,
    /// Open connections.
    pub(crate) open: Handle,
    /// Links, the clients of proxy queues and exchanges, and their connections to this broker.
    pub(crate) links: Handle,
}

impl ClientRuntimes {
    /// Starts a connection, which moves once it calls [`Relocation::request`].
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(&self, connection: impl FnOnce(Relocation) -> F) {
        let relocation = Relocation::default();
        let connection = Box::pin(connection(relocation.clone()));
        self.listeners.spawn(relocation.run(connection));
    }
}

/// Shared by one connection, its socket and the task that runs both.
#[derive(Clone, Default)]
pub(super) struct Relocation(Arc<Progress>);

#[derive(Default)]
struct Progress {
    target: OnceLock<Handle>,
    is_done: AtomicBool,
}

impl Relocation {
    /// Takes effect when the connection next waits.
    pub(super) fn request(self, target: &Handle) {
        self.0.target.get_or_init(|| target.clone());
    }

    /// Runs the connection until it ends or has moved.
    async fn run(self, mut connection: BoxFuture<'static, ()>) {
        let target = poll_fn(|context| match (connection.as_mut().poll(context), self.0.target.get()) {
            (Poll::Ready(()), _) => Poll::Ready(None),
            (Poll::Pending, Some(target)) => Poll::Ready(Some(target)),
            (Poll::Pending, None) => Poll::Pending,
        });
        if let Some(target) = target.await {
            self.0.is_done.store(true, Ordering::Relaxed);
            target.spawn(connection);
        }
    }
}

/// A socket that follows its connection.
pub(super) struct ClientSocket {
    stream: MeteredStream,
    /// `None` once the socket has moved.
    relocation: Option<Relocation>,
}

impl ClientSocket {
    pub(super) fn new(stream: MeteredStream, relocation: Relocation) -> Self {
        Self { stream, relocation: Some(relocation) }
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut MeteredStream> {
        let Self { stream, relocation } = self.get_mut();
        if relocation.take_if(|relocation| relocation.0.is_done.load(Ordering::Relaxed)).is_some() {
            _ = stream.with_socket(adopt);
        }
        Pin::new(stream)
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, data)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::runtime::Builder;
    use understudy_sockets::SocketAccount;

    use super::*;

    /// The first runtime is gone when the second byte arrives, so only a socket that has moved can read it.
    #[test]
    fn the_connection_and_its_socket_move_on_request() {
        let [first, second] = [(); 2].map(|()| Builder::new_current_thread().enable_all().build().unwrap());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (relocation, (done, read)) = (Relocation::default(), tokio::sync::oneshot::channel());
        let socket = first.block_on(TcpStream::connect(listener.local_addr().unwrap())).unwrap();
        let socket = SocketAccount::of_process().add_outgoing(socket);
        let (mut socket, own) = (ClientSocket::new(socket, relocation.clone()), relocation.clone());
        let target = second.handle().clone();
        let connection = async move {
            socket.write_u8(1).await.unwrap();
            own.request(&target);
            done.send(socket.read_u8().await.unwrap()).unwrap();
        };
        first.block_on(relocation.run(connection.boxed()));
        drop(first);
        let (mut client, mut byte) = (listener.accept().unwrap().0, [0]);
        std::io::Read::read_exact(&mut client, &mut byte).unwrap();
        std::io::Write::write_all(&mut client, &[byte[0] + 1]).unwrap();
        assert_eq!(second.block_on(read), Ok(2));
    }
}
