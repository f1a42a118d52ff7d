//! Tells a link that a queue is a stream, although `queue.declare-ok` has no field for the type.

use bytes::Bytes;

use crate::arguments;

/// The argument with which a passive declaration asks.
const REVEAL_STREAM: &str = "x-understudy-reveal-stream";

/// The consumer count that stands for "stream", if a passive declaration with these arguments asks for it.
pub(crate) fn stream_marker(encoded: &Bytes) -> Option<u32> {
    arguments::decode(encoded)?.contains(REVEAL_STREAM).then_some(u32::MAX)
}
