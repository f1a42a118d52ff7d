//! Asks an Understudy broker whether a queue is a stream, although `queue.declare-ok` has no field for the type. Brokers of
//! release 0.2.0 depend on this encoding. The core's `compat` module has the other end.

use understudy_protocol::{FieldTable, queue};

/// The arguments of a passive declaration that asks.
pub(crate) fn stream_probe() -> FieldTable {
    FieldTable::new().with("x-understudy-reveal-stream", true)
}

pub(crate) fn shows_stream(answer: &queue::DeclareOk) -> bool {
    answer.consumer_count == u32::MAX
}
