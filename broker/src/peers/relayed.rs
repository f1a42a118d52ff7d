//! The primary's end of a proxied client: a `Relay` call as a byte stream, which is served like any client's socket.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::stream::AbortHandle;
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::PollSender;
use tonic::{Status, Streaming};
use understudy_proto as wire;

use super::relay::PIECES_IN_FLIGHT;
use crate::auth::Peer;

/// The error on a proxied stream when the backup is lost. The client itself may still be running.
pub(crate) const RELAY_LOST: io::ErrorKind = io::ErrorKind::HostUnreachable;

/// The most bytes in one message to the backup. A client that does not read holds several on both brokers.
const PIECE_BYTES: usize = 64 << 10;

/// Serves the clients that backups proxy to this broker.
pub(crate) trait RelayTarget: Send + Sync {
    /// Starts a task for the client.
    fn serve_relayed(self: Arc<Self>, stream: Box<Relayed>, client: Peer);
}

/// The calls in progress, by the IDs that their backups have chosen.
#[derive(Clone, Default)]
pub(super) struct RelayedCalls(Arc<Mutex<HashMap<u64, AbortHandle>>>);

impl RelayedCalls {
    /// Starts serving a client. Returns the stream of bytes to send to it.
    pub(super) fn serve(
        &self,
        target: Arc<dyn RelayTarget>,
        first: wire::RelayBytes,
        incoming: Streaming<wire::RelayBytes>,
    ) -> impl Stream<Item = Result<wire::RelayBytes, Status>> + Send + use<> {
        let (sender, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
        let (pieces, handle) = futures::stream::abortable(ReceiverStream::new(pieces));
        let (id, client, calls) = (first.id, Peer::relayed(&first), self.clone());
        if id != 0 {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id, handle);
        }
        let stream = Box::new(Relayed { incoming, unread: first.data, outgoing: PollSender::new(sender), id, calls });
        target.serve_relayed(stream, client);
        pieces.map(|data| Ok(wire::RelayBytes { data, ..wire::RelayBytes::default() }))
    }

    /// Ends a call. The connection's next write fails, as on a closed socket.
    pub(super) fn end(&self, id: u64) {
        self.remove(id).iter().for_each(AbortHandle::abort);
    }

    fn remove(&self, id: u64) -> Option<AbortHandle> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&id)
    }
}

pub(crate) struct Relayed {
    incoming: Streaming<wire::RelayBytes>,
    unread: Bytes,
    /// Closed once the client is gone, even if `incoming` is not being read.
    outgoing: PollSender<Bytes>,
    id: u64,
    calls: RelayedCalls,
}

impl Drop for Relayed {
    fn drop(&mut self) {
        self.calls.remove(self.id);
    }
}

impl Relayed {
    /// Finds out why a write failed. Discards the client's unread data.
    fn write_error(&mut self, context: &mut Context<'_>) -> io::ErrorKind {
        loop {
            match self.incoming.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(Some(Err(_))) => return RELAY_LOST,
                Poll::Ready(None) | Poll::Pending => return io::ErrorKind::BrokenPipe,
            }
        }
    }
}

impl AsyncRead for Relayed {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(piece) = ready!(self.incoming.poll_next_unpin(context)) else { break };
            self.unread = piece.map_err(|_| RELAY_LOST)?.data;
        }
        let count = self.unread.len().min(into.remaining());
        into.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Relayed {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.outgoing.poll_reserve(context)).map_err(|_| self.write_error(context))?;
        let count = slices.iter().map(|slice| slice.len()).sum::<usize>().min(PIECE_BYTES);
        let mut piece = BytesMut::with_capacity(count);
        for slice in slices {
            piece.extend_from_slice(&slice[..slice.len().min(count - piece.len())]);
        }
        self.outgoing.send_item(piece.freeze()).map_err(|_| self.write_error(context))?;
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing.abort_send();
        self.outgoing.close();
        Poll::Ready(Ok(()))
    }
}
