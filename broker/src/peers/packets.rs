//! A connection that carries [`Packet`]s in both directions.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use understudy_net::socket::part;
use understudy_record::{Packet, PacketError};

/// The bytes and pieces that one write encrypts and passes to the kernel.
pub(super) const WRITE_BYTES: usize = 256 << 10;
const WRITE_PIECES: usize = 2048;

/// The read buffer grows by at least this much, once it has less than a quarter of it free.
const READ_BYTES: usize = 64 << 10;

/// How long the last packets may take to be sent. The peer may be frozen.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct PacketStream<S> {
    socket: S,
    received: BytesMut,
    /// The replication's send window bounds this.
    unsent: VecDeque<Bytes>,
    /// Packets that follow `unsent`. Each is made only when all before it are sent.
    later: VecDeque<Box<dyn Iterator<Item = Packet> + Send + Sync>>,
    /// TLS may hold bytes that it has accepted.
    is_unflushed: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("the connection was closed")]
    Closed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Packet(#[from] PacketError),
    #[error("invalid control message: {0}")]
    Control(#[from] prost::DecodeError),
    #[error("expected a control message, received records")]
    Records,
}

impl<S: AsyncRead + AsyncWrite + Unpin> PacketStream<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, received: BytesMut::new(), unsent: VecDeque::new(), later: VecDeque::new(), is_unflushed: false }
    }

    pub(super) fn socket(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Queues a packet. It is sent during [`Self::receive`] and [`Self::close`].
    pub(super) fn queue(&mut self, packet: Packet) -> Result<(), StreamError> {
        if self.later.is_empty() {
            return Ok(packet.encode(&mut self.unsent)?);
        }
        self.queue_lazily(std::iter::once(packet));
        Ok(())
    }

    /// Queues packets that are too large to be held at once.
    pub(super) fn queue_lazily(&mut self, packets: impl Iterator<Item = Packet> + Send + Sync + 'static) {
        self.later.push_back(Box::new(packets));
    }

    pub(super) fn queue_control(&mut self, message: &impl Message) -> Result<(), StreamError> {
        self.queue(Packet::Control(message.encode_to_vec().into()))
    }

    /// Waits for the next packet, and sends the queued ones meanwhile. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<Packet, StreamError> {
        poll_fn(|context| {
            // What the peer sent before it closed the connection comes before the error of a write.
            let sent = self.poll_send(context);
            match (self.poll_receive(context), sent) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error.into())),
                (received, _) => received,
            }
        })
        .await
    }

    /// Like [`Self::receive`], where only a control message is valid.
    pub(super) async fn receive_control<M: Message + Default>(&mut self) -> Result<M, StreamError> {
        match self.receive().await? {
            Packet::Control(message) => Ok(M::decode(message)?),
            _ => Err(StreamError::Records),
        }
    }

    /// Sends the queued packets and closes the connection, within a few seconds.
    pub(super) async fn close(mut self) {
        if let Ok(Ok(())) = tokio::time::timeout(FLUSH_TIMEOUT, poll_fn(|context| self.poll_send(context))).await {
            let (mut reading, mut writing) = tokio::io::split(self.socket);
            part(&mut reading, &mut writing).await;
        }
    }

    /// Whether there is something to send. Makes the next packet if that is needed.
    fn has_unsent(&mut self) -> io::Result<bool> {
        while self.unsent.is_empty()
            && let Some(packets) = self.later.front_mut()
        {
            match packets.next() {
                Some(packet) => packet.encode(&mut self.unsent).map_err(io::Error::other)?,
                None => _ = self.later.pop_front(),
            }
        }
        Ok(!self.unsent.is_empty())
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.has_unsent()? {
            let (mut slices, mut bytes) = (Vec::with_capacity(self.unsent.len().min(WRITE_PIECES)), 0);
            for piece in self.unsent.iter().take(WRITE_PIECES) {
                let piece = &piece[..piece.len().min(WRITE_BYTES - bytes)];
                slices.push(IoSlice::new(piece));
                bytes += piece.len();
                if bytes == WRITE_BYTES {
                    break;
                }
            }
            let mut written = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, &slices))?;
            if written == 0 && bytes > 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.is_unflushed = true;
            while let Some(piece) = self.unsent.pop_front_if(|piece| piece.len() <= written) {
                written -= piece.len();
            }
            if let Some(piece) = self.unsent.front_mut() {
                piece.advance(written);
            }
        }
        if self.is_unflushed {
            ready!(Pin::new(&mut self.socket).poll_flush(context))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Packet, StreamError>> {
        loop {
            if let Some(packet) = Packet::take(&mut self.received)? {
                return Poll::Ready(Ok(packet));
            }
            // Room for the whole packet, so that its first part is copied at most once.
            let (missing, free) =
                (Packet::missing_bytes(&self.received), self.received.capacity() - self.received.len());
            if free < missing || missing == 0 && free < READ_BYTES / 4 {
                self.received.reserve(missing.max(READ_BYTES));
            }
            match ready!(pin!(self.socket.read_buf(&mut self.received)).poll(context)) {
                Ok(0) => return Poll::Ready(Err(StreamError::Closed)),
                // The peer's process has ended without a TLS close.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Err(StreamError::Closed));
                }
                read => _ = read?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn control(byte: u8, len: usize) -> Packet {
        Packet::Control(vec![byte; len].into())
    }

    #[tokio::test]
    async fn both_ends_can_send_more_than_the_socket_holds_at_the_same_time() {
        let packets = [control(1, 3 * WRITE_BYTES), control(2, 0), control(3, 5), control(4, READ_BYTES)];
        let exchange = async |socket| {
            let (mut stream, mut received) = (PacketStream::new(socket), Vec::new());
            packets.iter().for_each(|packet| stream.queue(packet.clone()).unwrap());
            for _ in &packets {
                received.push(stream.receive().await.unwrap());
            }
            stream.close().await;
            received
        };
        let (left, right) = tokio::io::duplex(1000);
        let (left, right) = tokio::join!(exchange(left), exchange(right));
        assert!(left == packets && right == packets);
    }

    #[tokio::test]
    async fn lazy_packets_keep_their_place_and_are_made_as_the_socket_takes_them() {
        let (left, right) = tokio::io::duplex(1000);
        let (mut left, mut right) = (PacketStream::new(left), PacketStream::new(right));
        let (note, made) = std::sync::mpsc::channel();
        left.queue(control(0, 5000)).unwrap();
        left.queue_lazily((1..4).inspect(move |byte| note.send(*byte).unwrap()).map(|byte| control(byte, 5000)));
        left.queue(control(4, 5000)).unwrap();
        for byte in 0..5 {
            let received = tokio::select! {
                received = right.receive() => received.unwrap(),
                other = left.receive() => panic!("{other:?}"),
            };
            assert_eq!(received, control(byte, 5000));
            assert!(made.try_iter().all(|made| made <= byte + 1));
        }
    }

    #[tokio::test]
    async fn the_last_packet_is_read_although_writing_fails() {
        let (left, right) = tokio::io::duplex(1000);
        let (mut left, mut right) = (PacketStream::new(left), PacketStream::new(right));
        left.queue(control(1, 1)).unwrap();
        poll_fn(|context| left.poll_send(context)).await.unwrap();
        drop(left);
        right.queue(control(2, 1)).unwrap();
        assert_eq!(right.receive().await.unwrap(), control(1, 1));
        assert!(matches!(right.receive().await, Err(StreamError::Closed)));
    }
}
