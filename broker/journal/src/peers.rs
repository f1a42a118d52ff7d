//! How a store asks other replicas for what it cannot read. Rule 16 of `docs/replication.md` says which copies count.

use bytes::{Bytes, BytesMut};
use understudy_record::{Frame, Index, LogId, Position, Rope};

/// The most messages in one request. Each has up to 1 MiB.
pub(crate) const MAX_WANTED_MESSAGES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyRequest {
    /// The messages that were published at these ascending positions, each as a record or as a snapshot piece.
    Messages { log: LogId, positions: Vec<Position> },
    /// Consecutive records. The one who asks checks that they are its own.
    Records { log: LogId, from: Index },
    /// The frame of this record or message as it is stored, even if that is damaged.
    Unverified { log: LogId, index: Index },
}

/// The other replicas. They answer with [`LogReader::copies`](crate::LogReader::copies).
pub trait Peers: Send + Sync {
    fn count(&self) -> usize;

    /// Returns encoded frames, within a limited time. `peer` is below [`Self::count`]. `None` if it did not answer.
    fn ask(&self, peer: usize, request: &CopyRequest) -> Option<Bytes>;
}

pub(crate) fn bytes_of(frames: &[Frame]) -> Bytes {
    let mut bytes: BytesMut = BytesMut::with_capacity(frames.iter().map(Frame::len).sum());
    frames.iter().flat_map(Frame::pieces).for_each(|piece| bytes.extend_from_slice(piece));
    bytes.freeze()
}

/// `None` unless `bytes` consists of valid frames.
pub(crate) fn frames_in(bytes: Bytes) -> Option<Vec<Frame>> {
    let mut rest: Rope = Rope::default();
    rest.push(bytes);
    let frames: Result<Vec<Frame>, _> = std::iter::from_fn(|| Frame::take(&mut rest).transpose()).collect();
    frames.ok().filter(|_| rest.is_empty())
}
