//! A connection's read buffer: large while the client sends much, and small again when it has stopped.

use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// A busy connection's buffer has this size. One read's worth of publishes is one batch for the core.
const BUSY_BYTES: usize = 64 << 10;

/// The most that any other connection reads at once. Thousands are idle most of the time.
const QUIET_BYTES: usize = 4 << 10;

/// A read of this size makes a connection busy.
const LARGE_READ_BYTES: usize = QUIET_BYTES / 4;

/// A frame of this size gets a buffer of its own if it does not fit the current one. A message keeps the buffers of its frames
/// alive, and with them the unused start of any frame that had to move.
const LARGE_FRAME_BYTES: usize = BUSY_BYTES / 2;

/// A connection is quiet again after a whole period without a large read.
const PERIOD: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct ReadBuffer {
    bytes: BytesMut,
    /// The end of the current period; `None` while the connection is quiet.
    period_ends: Option<Instant>,
    had_large_read: bool,
    stays_small: bool,
}

impl ReadBuffer {
    /// What has been read and not taken out.
    pub fn bytes(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }

    /// Appends to the buffer. `missing`: the bytes that its last frame lacks. Nothing is lost if the future is dropped.
    pub async fn read<R: AsyncRead + Unpin>(&mut self, from: &mut R, missing: usize) -> std::io::Result<usize> {
        let (frame, is_quiet) = (self.bytes.len() + missing, self.spare_bytes() == 0);
        let count = if missing > 0 && frame > if is_quiet { QUIET_BYTES } else { LARGE_FRAME_BYTES } {
            if self.bytes.capacity() < frame {
                let start = std::mem::replace(&mut self.bytes, BytesMut::with_capacity(frame));
                self.bytes.extend_from_slice(&start);
            }
            from.read_buf(&mut self.bytes).await?
        } else if is_quiet {
            self.read_quietly(from).await?
        } else {
            if self.bytes.capacity() - self.bytes.len() < BUSY_BYTES / 4 {
                // Any more would take the allocator's next size.
                self.bytes.reserve(BUSY_BYTES - self.bytes.len().min(LARGE_FRAME_BYTES));
            }
            from.read_buf(&mut self.bytes).await?
        };
        if count >= LARGE_READ_BYTES {
            self.had_large_read = true;
            self.period_ends.get_or_insert_with(|| Instant::now() + PERIOD);
        }
        Ok(count)
    }

    /// While this is set, even a busy connection reads only a few KiB or one frame at a time, and keeps no spare memory.
    #[inline]
    pub fn keep_small(&mut self, stays_small: bool) {
        self.stays_small = stays_small;
        if stays_small && self.bytes.len() <= QUIET_BYTES {
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
    }

    /// The memory that it usually keeps between reads.
    #[inline]
    pub fn spare_bytes(&self) -> usize {
        if self.period_ends.is_some() && !self.stays_small { BUSY_BYTES } else { 0 }
    }

    /// Reads onto the stack, so that no memory is reserved during the wait.
    async fn read_quietly<R: AsyncRead + Unpin>(&mut self, from: &mut R) -> std::io::Result<usize> {
        std::future::poll_fn(|context| {
            let mut space = [MaybeUninit::uninit(); QUIET_BYTES];
            let mut read = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut *from).poll_read(context, &mut read))?;
            self.bytes.extend_from_slice(read.filled());
            Poll::Ready(Ok(read.filled().len()))
        })
        .await
    }

    /// When to call [`Self::shrink`].
    pub fn shrinks_at(&self) -> Option<Instant> {
        self.period_ends
    }

    /// Frees the spare memory if the connection has become quiet, and returns whether it has.
    pub fn shrink(&mut self, now: Instant) -> bool {
        if self.period_ends.is_none_or(|end| now < end) {
            return false;
        }
        if std::mem::take(&mut self.had_large_read) {
            self.period_ends = Some(now + PERIOD);
            return false;
        }
        (self.bytes, self.period_ends) = (BytesMut::from(&self.bytes[..]), None);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_frame_has_a_buffer_of_its_own_size() {
        let (mut buffer, mut input) = (ReadBuffer::default(), &vec![7; 500_000][..]);
        let start = buffer.read(&mut input, 0).await.unwrap();
        buffer.read(&mut input, 40_000 - start).await.unwrap();
        assert_eq!((buffer.bytes().len(), buffer.bytes().capacity()), (40_000, 40_000));
    }

    #[tokio::test]
    async fn a_busy_connection_reads_little_while_memory_is_short() {
        let (mut buffer, mut input) = (ReadBuffer::default(), &vec![7; 500_000][..]);
        for (stays_small, bytes) in
            [(false, QUIET_BYTES), (false, BUSY_BYTES), (true, QUIET_BYTES), (false, BUSY_BYTES)]
        {
            buffer.keep_small(stays_small);
            assert_eq!(buffer.read(&mut input, 0).await.unwrap(), bytes);
            assert_eq!(buffer.bytes().capacity(), bytes);
            buffer.bytes().clear();
        }
    }

    #[tokio::test]
    async fn is_small_again_after_a_burst_and_keeps_an_unfinished_frame() {
        let (mut buffer, mut burst) = (ReadBuffer::default(), &[7; 100_000][..]);
        while buffer.read(&mut burst, 0).await.unwrap() > 0 {}
        drop(buffer.bytes().split_to(99_997));
        let end = buffer.shrinks_at().unwrap();
        assert!(!buffer.shrink(end), "the period had large reads");
        assert!(!buffer.shrink(end + PERIOD / 2));
        assert!(buffer.shrink(end + PERIOD));
        buffer.read(&mut &[8][..], 0).await.unwrap();
        assert_eq!(buffer.bytes()[..], [7, 7, 7, 8]);
        assert!(buffer.bytes().capacity() <= 2 * QUIET_BYTES);
        assert_eq!(buffer.shrinks_at(), None);
    }
}
