//! The primary's end of a proxied client: a `Relay` call as a byte stream, which is served like any client's socket.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::PollSender;
use tonic::{Status, Streaming};
use understudy_proto as wire;

use super::relay::PIECES_IN_FLIGHT;
use crate::amqp::{Amqp, Peer};

/// The most bytes in one message to the backup.
const PIECE_BYTES: usize = 256 << 10;

/// Returns the bytes for the client.
pub(super) fn serve(
    amqp: &Arc<Amqp>,
    client: Peer,
    first: Bytes,
    incoming: Streaming<wire::RelayBytes>,
) -> impl Stream<Item = Result<wire::RelayBytes, Status>> + Send + 'static {
    let (sender, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
    let stream = Relayed { incoming, unread: first, outgoing: PollSender::new(sender) };
    tokio::spawn(amqp.clone().serve(Box::new(stream), client));
    ReceiverStream::new(pieces).map(|data| Ok(wire::RelayBytes { data, ..wire::RelayBytes::default() }))
}

struct Relayed {
    incoming: Streaming<wire::RelayBytes>,
    unread: Bytes,
    /// Closed once the client is gone, even if `incoming` is not being read.
    outgoing: PollSender<Bytes>,
}

impl AsyncRead for Relayed {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(Ok(piece)) = ready!(self.incoming.poll_next_unpin(context)) else { break };
            self.unread = piece.data;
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
        ready!(self.outgoing.poll_reserve(context)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        let count = slices.iter().map(|slice| slice.len()).sum::<usize>().min(PIECE_BYTES);
        let mut piece = BytesMut::with_capacity(count);
        for slice in slices {
            piece.extend_from_slice(&slice[..slice.len().min(count - piece.len())]);
        }
        self.outgoing.send_item(piece.freeze()).map_err(|_| io::ErrorKind::BrokenPipe)?;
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
