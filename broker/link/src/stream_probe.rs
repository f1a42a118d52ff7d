//! Asks an Understudy broker whether a queue is a stream, although `queue.declare-ok` has no field for the type. The core's
//! `wire_format` module has the other end.

use understudy_protocol::{FieldTable, queue};

/// The arguments of a passive declaration that asks.
pub(crate) fn arguments() -> FieldTable {
    FieldTable::new().with("x-understudy-reveal-stream", true)
}

pub(crate) fn shows_stream(answer: &queue::DeclareOk) -> bool {
    answer.consumer_count == u32::MAX
}
