//! A proxied client's bytes between a backup and the primary, with flow control by credit.
//!
//! HTTP/2's own flow control cannot bound the memory. Its window has one size for all streams, and each unread frame keeps
//! a read buffer of the shared connection alive. So both ends take frames as they arrive, and limit the sender with credit.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::Status;
use understudy_proto::TunnelSegment;

/// The error when the other broker is lost. The client itself may still be running.
pub(crate) const RELAY_LOST: ErrorKind = ErrorKind::HostUnreachable;

/// The credit with which both directions start, and the least that a reader offers. It is part of the protocol.
pub(crate) const MIN_WINDOW_BYTES: usize = 8 << 10;

/// The most data in one segment, and the largest window of [`AsyncRead`].
pub(crate) const SEGMENT_BYTES: usize = 64 << 10;

/// One end. Dropping it ends [`Segments`] after the data that has been written.
pub(crate) struct Tunnel(TunnelHandle);

/// What this end sends to the other. Once it is dropped, the call is over.
pub(crate) struct Segments(TunnelHandle);

/// Access for those who neither read nor write.
#[derive(Clone, Debug)]
pub(crate) struct TunnelHandle(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Unread input: one segment as it arrived, and copies of those after it.
    head: Bytes,
    tail: Vec<u8>,
    /// What the other end may still send, including `new_credit`.
    awaited: usize,
    new_credit: usize,
    output: Vec<u8>,
    credit: usize,
    virtual_host: String,
    input_end: Option<Result<(), ErrorKind>>,
    is_shut_down: bool,
    is_dropped: bool,
    is_call_over: bool,
    reader: Waiter,
    writer: Waiter,
    sender: Waiter,
    receiver: Waiter,
}

#[derive(Debug, Default)]
struct Waiter(Option<Waker>);

impl Tunnel {
    /// The caller must also run [`TunnelHandle::receive`].
    pub(crate) fn new() -> (Self, Segments) {
        let state = State { credit: MIN_WINDOW_BYTES, awaited: MIN_WINDOW_BYTES, ..State::default() };
        let handle = TunnelHandle(Arc::new(Mutex::new(state)));
        (Self(handle.clone()), Segments(handle))
    }

    pub(crate) fn handle(&self) -> TunnelHandle {
        self.0.clone()
    }

    /// Takes up to `limit` bytes, or none at the end of the input.
    pub(crate) fn poll_take(&self, context: &Context<'_>, limit: usize) -> Poll<io::Result<Bytes>> {
        let mut state = self.0.lock();
        if state.head.is_empty() {
            return match state.input_end {
                Some(end) => Poll::Ready(end.map(|()| Bytes::new()).map_err(io::Error::from)),
                None => state.reader.wait(context),
            };
        }
        if limit < state.head.len() {
            return Poll::Ready(Ok(state.head.split_to(limit)));
        }
        let tail: Bytes = std::mem::take(&mut state.tail).into();
        Poll::Ready(Ok(std::mem::replace(&mut state.head, tail)))
    }

    /// The input that is unread or may still arrive.
    pub(crate) fn window_bytes(&self) -> usize {
        let state = self.0.lock();
        state.unread_bytes() + state.awaited
    }

    /// Gives credit up to `window`, once half of it is free. Credit cannot be taken back.
    pub(crate) fn offer(&self, window: usize) {
        let mut state = self.0.lock();
        let free: usize = window.saturating_sub(state.unread_bytes() + state.awaited);
        if free >= window / 2 {
            state.awaited += free;
            state.new_credit += free;
            state.sender.wake();
        }
    }

    /// The number of bytes that [`Self::send`] accepts, which is never 0.
    pub(crate) fn poll_room(&self, context: &Context<'_>) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        let room: usize = state.credit.min(SEGMENT_BYTES - state.output.len());
        match state.input_end {
            _ if room > 0 && !state.is_call_over => Poll::Ready(Ok(room)),
            // Only the end of the input says whether the client or the other broker has gone.
            Some(end) if state.is_call_over || state.credit == 0 => {
                Poll::Ready(Err(end.err().unwrap_or(ErrorKind::BrokenPipe).into()))
            }
            _ => state.writer.wait(context),
        }
    }

    /// Returns how many bytes it has accepted.
    pub(crate) fn send(&self, slices: &[IoSlice<'_>]) -> usize {
        let mut state = self.0.lock();
        let room: usize = state.credit.min(SEGMENT_BYTES - state.output.len());
        let count: usize = room.min(slices.iter().map(|slice| slice.len()).sum());
        let end: usize = state.output.len() + count;
        state.output.reserve(count);
        for slice in slices {
            let length: usize = slice.len().min(end - state.output.len());
            state.output.extend_from_slice(&slice[..length]);
        }
        state.credit -= count;
        state.sender.wake();
        count
    }
}

impl TunnelHandle {
    /// Takes the other end's segments, until they end or the call is over.
    pub(crate) async fn receive(self, mut segments: impl Stream<Item = Result<TunnelSegment, Status>> + Unpin) {
        let end = std::future::poll_fn(|context| {
            loop {
                let is_call_over: bool = self.lock().watch_call(context);
                match segments.poll_next_unpin(context) {
                    Poll::Ready(Some(segment)) => self.lock().accept(segment.map_err(|_| RELAY_LOST)?)?,
                    Poll::Pending if !is_call_over => return Poll::Pending,
                    Poll::Ready(None) | Poll::Pending => return Poll::Ready(Ok(())),
                }
            }
        });
        let end: Result<(), ErrorKind> = end.await;
        let mut state = self.lock();
        state.input_end = Some(end);
        state.reader.wake();
        state.writer.wake();
    }

    /// The memory that unread input takes. The gRPC decoder keeps a buffer of up to the same size.
    pub(crate) fn held_bytes(&self) -> usize {
        2 * self.lock().unread_bytes()
    }

    /// Tells the backup whose client it proxies.
    pub(crate) fn announce(&self, virtual_host: &str) {
        virtual_host.clone_into(&mut self.lock().virtual_host);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn unread_bytes(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    /// Returns whether the call is over. The task is woken when that changes.
    fn watch_call(&mut self, context: &Context<'_>) -> bool {
        _ = self.receiver.wait::<()>(context);
        self.is_call_over
    }

    fn accept(&mut self, TunnelSegment { data, credit, .. }: TunnelSegment) -> Result<(), ErrorKind> {
        if data.len() > self.awaited {
            return Err(ErrorKind::InvalidData);
        }
        if credit > 0 {
            self.credit = self.credit.saturating_add(credit as usize);
            self.writer.wake();
        }
        self.awaited -= data.len();
        if !self.head.is_empty() {
            self.tail.extend_from_slice(&data);
        } else if !data.is_empty() && !self.is_dropped {
            self.head = data;
            self.reader.wake();
        }
        Ok(())
    }
}

impl Waiter {
    fn wait<T>(&mut self, context: &Context<'_>) -> Poll<T> {
        self.0.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        Poll::Pending
    }

    fn wake(&mut self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }
}

impl Stream for Segments {
    type Item = TunnelSegment;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<TunnelSegment>> {
        let mut state = self.0.lock();
        if state.output.is_empty() && state.new_credit == 0 {
            return if state.is_shut_down { Poll::Ready(None) } else { state.sender.wait(context) };
        }
        state.writer.wake();
        Poll::Ready(Some(TunnelSegment {
            client: None,
            data: std::mem::take(&mut state.output).into(),
            credit: u32::try_from(std::mem::take(&mut state.new_credit)).unwrap_or(u32::MAX),
            virtual_host: std::mem::take(&mut state.virtual_host),
        }))
    }
}

impl Drop for Segments {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        (state.is_call_over, state.output) = (true, Vec::new());
        state.receiver.wake();
        state.writer.wake();
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        (state.is_dropped, state.is_shut_down, state.head, state.tail) = (true, true, Bytes::new(), Vec::new());
        state.sender.wake();
    }
}

impl AsyncRead for Tunnel {
    /// The window follows the size of the reads, which are small while a client is quiet or its virtual host short of memory.
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let taken = self.poll_take(context, into.remaining());
        self.offer((2 * into.remaining()).clamp(MIN_WINDOW_BYTES, SEGMENT_BYTES));
        taken.map_ok(|data| into.put_slice(&data))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_room(context).map_ok(|_| self.send(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        state.is_shut_down = true;
        state.sender.wake();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::stream;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    fn pair() -> (Tunnel, Tunnel) {
        let ((one, from_one), (other, from_other)) = (Tunnel::new(), Tunnel::new());
        tokio::spawn(one.handle().receive(from_other.map(Ok)));
        tokio::spawn(other.handle().receive(from_one.map(Ok)));
        (one, other)
    }

    /// Writes until the tunnel accepts no more.
    async fn fill(tunnel: &mut Tunnel) -> usize {
        let mut total = 0;
        while let Ok(written) = timeout(Duration::from_secs(1), tunnel.write(&[0; 100])).await {
            total += written.unwrap();
        }
        total
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_follows_the_size_of_the_reads() {
        let (mut one, mut other) = pair();
        assert_eq!(fill(&mut one).await, 8 << 10);
        other.read_exact(&mut [0; 4 << 10]).await.unwrap();
        assert_eq!(fill(&mut one).await, 4 << 10);
        let read = other.read(&mut vec![0; 1 << 20]).await.unwrap();
        assert_eq!(fill(&mut one).await, (56 << 10) + read);
        assert_eq!(other.handle().held_bytes(), 128 << 10);
    }

    #[tokio::test(start_paused = true)]
    async fn everything_arrives_although_the_other_direction_is_full() {
        let (mut one, mut other) = pair();
        assert!(fill(&mut other).await <= 2 * SEGMENT_BYTES);
        let (sent, mut received) = ((0..=250).cycle().take(1 << 20).collect::<Vec<u8>>(), Vec::new());
        let write = async { one.write_all(&sent).await.map(|()| drop(one)) };
        tokio::try_join!(write, other.read_to_end(&mut received)).unwrap();
        assert!(sent == received);
    }

    #[tokio::test]
    async fn a_writer_without_credit_learns_why_the_input_has_ended() {
        let excess = TunnelSegment { data: vec![0; MIN_WINDOW_BYTES + 1].into(), ..TunnelSegment::default() };
        let ends = [
            (None, ErrorKind::BrokenPipe),
            (Some(Err(Status::unknown("reset"))), RELAY_LOST),
            (Some(Ok(excess)), ErrorKind::InvalidData),
        ];
        for (last, expected) in ends {
            let (mut tunnel, _segments) = Tunnel::new();
            tokio::spawn(tunnel.handle().receive(stream::iter(last)));
            assert_eq!(tunnel.write_all(&[0; MIN_WINDOW_BYTES + 1]).await.unwrap_err().kind(), expected);
        }
    }
}
