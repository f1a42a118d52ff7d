//! Runs socket I/O on the core thread, which saves waking another thread for each read and write.

use std::io;
use std::os::fd::AsFd;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

/// The core thread's event loop. Whatever runs there delays all queues, so it must not block or compute for long.
#[derive(Clone)]
pub(crate) struct EventLoop {
    streams: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

/// Replication streams that the core thread has yet to start. There is at most one for each connection of a replica.
pub(crate) type NewStreams = mpsc::UnboundedReceiver<BoxFuture<'static, ()>>;

impl EventLoop {
    pub(crate) fn new() -> (Self, NewStreams) {
        let (streams, new_streams) = mpsc::unbounded_channel();
        (Self { streams }, new_streams)
    }

    /// Runs a replication stream before and after each of the node's turns, so that it never waits behind clients. Dropping
    /// the returned future cancels it. The result is `None` if the process is exiting.
    pub(crate) fn run_stream<T: Send + 'static>(
        &self,
        stream: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        let (mut done, result) = oneshot::channel();
        let stream = async move {
            tokio::select! {
                biased;
                result = stream => drop(done.send(result)),
                () = done.closed() => {}
            }
        };
        _ = self.streams.send(stream.boxed()); // fails only if the process is exiting
        result.map(Result::ok)
    }
}

/// Registers the socket with the current runtime in place of the one that opened it. If that fails, for lack of file
/// descriptors, the socket still works, with one more thread to wake for each event.
pub(crate) fn adopt(socket: &mut TcpStream) {
    let copy =
        |socket: &TcpStream| -> io::Result<_> { TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into()) };
    match copy(socket) {
        Ok(copy) => *socket = copy,
        Err(error) => tracing::debug!("cannot move a socket to another thread: {error}"),
    }
}
