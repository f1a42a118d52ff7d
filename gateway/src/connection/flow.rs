//! Back-pressure: a side is not read while the other side cannot take more, or the virtual host has no memory.

use std::task::Context;

use understudy_net::memory::Held;
use understudy_protocol::ReplyCode;

use super::{Connection, Step, fault};

/// Requests that are not committed yet, above which the client is not read. With commits of 20 ms it allows 200 MiB a second.
pub(super) const SESSION_BYTES: usize = 4 << 20;

/// Bytes waiting for the client above which the broker is not read.
const OUTPUT_BYTES: usize = 256 << 10;

/// While the broker is not read, its reports of commits are not read either, so the session cannot empty. A client that
/// reads again only after finishing its own writes would then wait forever. It may therefore write this much more.
const CONGESTED_SESSION_BYTES: usize = 16 << 20;

/// Bytes waiting for the client above which it is not read: the gateway answers some requests without the broker.
const OVERFULL_BYTES: usize = 16 << 20;

#[derive(Clone, Copy)]
pub(super) struct Flow {
    pub(super) reads_client: bool,
    pub(super) reads_broker: bool,
}

impl Connection {
    pub(super) fn flow(&mut self, context: &mut Context<'_>) -> Flow {
        let output = self.protocol.output().len();
        let (unsent, wants_deliveries, wants_input) = match self.protocol.translator() {
            Some(translator) => (translator.unsent_bytes(), translator.wants_deliveries(), translator.wants_input()),
            None => (0, true, !self.protocol.is_closed()),
        };
        let is_stalled = output >= OUTPUT_BYTES || !wants_deliveries;
        let Some(upstream) = &mut self.upstream else {
            self.to_client.admits(context, Held::new(output, 0).stalled(true));
            return Flow { reads_client: wants_input && output < OVERFULL_BYTES, reads_broker: false };
        };
        let (partial, awaited) = upstream.incomplete_bytes();
        let held = Held::new(output + unsent, partial).awaiting(awaited).stalled(is_stalled);
        let has_room = self.to_client.admits(context, held);
        // The flow that would let unsent AMQP 1.0 deliveries leave may be waiting for an answer from the broker.
        let must_read = unsent > 0 && self.protocol.translator().is_some_and(|translator| translator.awaits_answer());
        let reads_broker = (has_room || must_read) && !is_stalled;
        upstream.set_reads_answers(has_room && output < OVERFULL_BYTES - OUTPUT_BYTES);

        let (buffered, in_transactions) = (upstream.buffered_bytes(), upstream.transaction_bytes());
        let is_congested = is_stalled && upstream.is_attached();
        let (assembling, awaited) = match self.protocol.translator() {
            Some(translator) => (translator.assembling_bytes(), 0),
            None => self.protocol.amqp091().incomplete_bytes(),
        };
        let (whole, partial) = (buffered - in_transactions, in_transactions + assembling);
        // A client may read again only after it has written its message, so it may finish that one.
        let cannot_empty = (is_congested || self.to_client.is_waiting()) && whole > partial;
        // One read needs no reservation, so it must be small while the virtual host is short of memory.
        let is_short: bool = self.to_broker.tenant().is_short();
        self.buffer.keep_small(is_short);
        let buffers: usize = self.buffer.spare_bytes() + upstream.size_buffer(is_short);
        let held =
            Held::new(whole, partial).awaiting(awaited).with_buffers(buffers).stalled(cannot_empty || self.is_blocked);
        let is_full = upstream.is_full() && !(is_congested && whole < CONGESTED_SESSION_BYTES);
        if partial > self.max_partial_bytes {
            let text = format!(
                "incomplete messages and open transactions use {} bytes, more than the gateway's limit of {}; commit \
                 more often or raise --max-buffer-bytes",
                partial, self.max_partial_bytes
            );
            tracing::warn!(peer = %self.peer, "connection closed: {text}");
            self.fail(fault(ReplyCode::ResourceError, text));
            context.waker().wake_by_ref();
            return Flow { reads_client: false, reads_broker: false };
        }
        let has_room = self.to_broker.admits(context, held);
        let is_listening =
            !matches!(self.step, Step::Closing | Step::Confirming | Step::Parting | Step::Draining) && wants_input;
        Flow { reads_client: is_listening && has_room && !is_full && output < OVERFULL_BYTES, reads_broker }
    }
}
