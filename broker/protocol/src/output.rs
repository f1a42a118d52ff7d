//! The write queue of a connection. Small items are copied into one buffer, and large bodies are held by reference
//! between them, for a vectored write.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};
use understudy_record::Body;

use crate::content::ContentHead;
use crate::frame::{END_OCTET, FRAME_OVERHEAD_BYTES, FrameKind};
use crate::ids::ChannelId;
use crate::method::Method;
use crate::wire::Writer;

/// Pieces of a body up to this size are copied, which is cheaper than a reference count and an extra slice.
const COPY_BYTES: usize = 1024;
/// The capacity that an empty buffer keeps. It is small because thousands of connections are mostly idle.
const KEEP_BYTES: usize = 16 * 1024;
/// The written bytes that may remain at the front of the buffer before the rest is moved down.
const SLACK_BYTES: usize = 64 * 1024;

/// The bytes waiting to be written to a socket. It implements [`Buf`], for use with `AsyncWriteExt::write_buf`.
///
/// It is unbounded, and grows if the peer does not read. The caller must limit deliveries by [`Self::len`].
#[derive(Debug, Default)]
pub struct Output {
    small: Vec<u8>,
    /// The number of bytes of `small` that have been written.
    at: usize,
    /// Large bodies, each with the offset in `small` at which it belongs.
    large: VecDeque<(usize, Bytes)>,
    large_bytes: usize,
    /// The number of bytes ever queued. The heartbeat timer uses it to detect traffic.
    total: u64,
}

/// A message's properties do not fit into one frame of the negotiated size, and AMQP cannot split a content header. No
/// part of the message was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("properties of {size} octets do not fit in a frame of {frame_max}")]
pub struct HeaderTooLarge {
    pub size: usize,
    pub frame_max: u32,
}

impl Output {
    /// The number of bytes not yet written.
    pub fn len(&self) -> usize {
        self.small.len() - self.at + self.large_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Frees the spare capacity if the queue is empty. Call this when a connection has become idle.
    pub fn shrink_to_fit(&mut self) {
        if self.is_empty() {
            *self = Self { total: self.total, ..Self::default() };
        }
    }

    /// Makes room for frames with bodies of these sizes, so that the buffer is not copied as it grows.
    pub fn reserve(&mut self, bodies: impl Iterator<Item = usize>) {
        const HEAD_BYTES: usize = 128;
        self.small.reserve(bodies.map(|body| HEAD_BYTES + if body <= COPY_BYTES { body } else { 0 }).sum());
    }

    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// Like [`Self::push_raw`], but does not copy a large piece.
    pub fn push_shared(&mut self, piece: Bytes) {
        if piece.len() <= COPY_BYTES {
            return self.push_raw(&piece);
        }
        self.large_bytes += piece.len();
        self.total += piece.len() as u64;
        self.large.push_back((self.small.len(), piece));
    }

    /// Queues bytes that the caller has framed.
    pub fn push_raw(&mut self, bytes: &[u8]) {
        self.small.extend_from_slice(bytes);
        self.total += bytes.len() as u64;
    }

    pub(crate) fn push_method(&mut self, channel: ChannelId, method: &Method) {
        self.frame(FrameKind::Method, channel, |small| method.encode(small));
    }

    /// Queues `connection.open-ok` with `known_hosts`, truncated to 255 bytes, in its reserved field.
    pub(crate) fn push_open_ok(&mut self, known_hosts: &str) {
        let id = crate::connection::OpenOk::ID;
        let length = u8::try_from(known_hosts.len()).unwrap_or(u8::MAX);
        self.frame(FrameKind::Method, ChannelId::CONNECTION, |small| {
            small.extend_from_slice(&id.class.to_be_bytes());
            small.extend_from_slice(&id.method.to_be_bytes());
            small.push(length);
            small.extend_from_slice(&known_hosts.as_bytes()[..usize::from(length)]);
        });
    }

    pub(crate) fn push_heartbeat(&mut self) {
        self.frame(FrameKind::Heartbeat, ChannelId::CONNECTION, |_| ());
    }

    /// Queues a message: its method, its header, and body frames within `frame_max`. An empty body has no frame.
    pub(crate) fn push_content(
        &mut self,
        channel: ChannelId,
        frame_max: u32,
        head: &impl ContentHead,
        properties: &[u8],
        body: &Body,
    ) -> Result<(), HeaderTooLarge> {
        self.push_content_head(channel, frame_max, head, properties, body.len() as u64)?;
        self.push_body(channel, frame_max, body);
        Ok(())
    }

    /// Queues a message's method and header. A body of `size` bytes must follow.
    #[inline]
    pub(crate) fn push_content_head(
        &mut self,
        channel: ChannelId,
        frame_max: u32,
        head: &impl ContentHead,
        properties: &[u8],
        size: u64,
    ) -> Result<(), HeaderTooLarge> {
        let properties = if properties.is_empty() { &[0, 0] } else { properties };
        if properties.len() + CONTENT_HEADER_BYTES > max_payload(frame_max) {
            return Err(HeaderTooLarge { size: properties.len(), frame_max });
        }
        self.frame(FrameKind::Method, channel, |small| head.write_method(&mut Writer::new(small)));
        self.frame(FrameKind::Header, channel, |small| {
            small.extend_from_slice(&[0, 60, 0, 0]); // class basic, weight 0
            small.extend_from_slice(&size.to_be_bytes());
            small.extend_from_slice(properties);
        });
        Ok(())
    }

    /// Queues a body, or a piece of one, as complete body frames.
    pub(crate) fn push_body(&mut self, channel: ChannelId, frame_max: u32, body: &Body) {
        let max_payload = max_payload(frame_max);
        let mut left = body.len();
        let mut room = 0; // bytes left in the current frame
        for piece in body.pieces() {
            let mut from = 0;
            while from < piece.len() {
                if room == 0 {
                    room = left.min(max_payload);
                    self.begin_frame(FrameKind::Body, channel, room);
                }
                let count = room.min(piece.len() - from);
                if count <= COPY_BYTES {
                    self.small.extend_from_slice(&piece[from..from + count]);
                } else {
                    self.large.push_back((self.small.len(), piece.slice(from..from + count)));
                    self.large_bytes += count;
                }
                self.total += count as u64;
                from += count;
                left -= count;
                room -= count;
                if room == 0 {
                    self.push_raw(&[END_OCTET]);
                }
            }
        }
    }

    #[inline]
    fn begin_frame(&mut self, kind: FrameKind, channel: ChannelId, payload: usize) {
        let [channel_high, channel_low] = channel.0.to_be_bytes();
        let [a, b, c, d] = u32::try_from(payload).expect("a payload under frame_max").to_be_bytes();
        self.push_raw(&[kind as u8, channel_high, channel_low, a, b, c, d]);
    }

    #[inline]
    fn frame(&mut self, kind: FrameKind, channel: ChannelId, payload: impl FnOnce(&mut Vec<u8>)) {
        let before = self.small.len();
        self.begin_frame(kind, channel, 0);
        let start = self.small.len();
        payload(&mut self.small);
        let size = u32::try_from(self.small.len() - start).expect("a payload under 4 GiB");
        self.small[start - 4..start].copy_from_slice(&size.to_be_bytes());
        self.small.push(END_OCTET);
        self.total += (self.small.len() - before) as u64 - crate::frame::HEADER_BYTES as u64; // counted already
    }

    /// Releases the space of written bytes, so that memory use follows the amount still queued.
    fn tidy(&mut self) {
        if self.at == self.small.len() && self.large.is_empty() {
            self.small.clear();
            self.small.shrink_to(KEEP_BYTES);
            self.at = 0;
        } else if self.at > SLACK_BYTES && self.at > self.small.len() / 2 {
            self.small.drain(..self.at);
            self.large.iter_mut().for_each(|(place, _)| *place -= self.at);
            self.at = 0;
        }
    }
}

/// Class, weight and body size.
const CONTENT_HEADER_BYTES: usize = 12;

fn max_payload(frame_max: u32) -> usize {
    (frame_max as usize).saturating_sub(FRAME_OVERHEAD_BYTES).max(1)
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.len()
    }

    fn chunk(&self) -> &[u8] {
        match self.large.front() {
            Some((place, bytes)) if *place == self.at => bytes,
            Some((place, _)) => &self.small[self.at..*place],
            None => &self.small[self.at..],
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        let mut put = |bytes: &'a [u8]| {
            if bytes.is_empty() {
                return true;
            }
            let slot = slices.get_mut(filled);
            filled += usize::from(slot.is_some());
            slot.map(|slot| *slot = IoSlice::new(bytes)).is_some()
        };
        let mut at = self.at;
        for (place, bytes) in &self.large {
            if !(put(&self.small[at..*place]) && put(bytes)) {
                return filled;
            }
            at = *place;
        }
        put(&self.small[at..]);
        filled
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.len(), "advance by {count} of {} octets", self.len());
        let mut left = count;
        while left > 0 {
            match self.large.front_mut() {
                Some((place, bytes)) if *place == self.at => {
                    let taken = left.min(bytes.len());
                    bytes.advance(taken);
                    self.large_bytes -= taken;
                    left -= taken;
                    if bytes.is_empty() {
                        self.large.pop_front();
                    }
                }
                next => {
                    let end = next.map_or(self.small.len(), |(place, _)| *place);
                    let taken = left.min(end - self.at);
                    self.at += taken;
                    left -= taken;
                }
            }
        }
        self.tidy();
    }
}

#[cfg(test)]
#[path = "output_tests.rs"]
mod tests;
