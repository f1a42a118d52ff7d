//! A publish on a pull connection: a message from another set's fragment enters this set's.
//!
//! It goes to the channel's last declared queue, and is not routed or checked again, so it keeps its exchange, routing key and
//! properties, and the rest of its TTL. The flag `mandatory` says that the source has flagged it as redelivered.

use understudy_protocol::{FieldValue, Properties};
use understudy_record::{Deferral, Message, ShortStr, VhostRole};

use crate::command::Publish;
use crate::effect::Outputs;
use crate::error::Failure;
use crate::primary::Primary;
use crate::primary::connections::confirms::ConfirmGate;
use crate::primary::connections::origin::Caller;
use crate::primary::features::pulled_ttl::{REMAINING_TTL, age_ms};
use crate::routing::batch::RoutedMessage;
use crate::routing::cc_bcc;

/// A pulled message keeps its delivery count up to this value. Each costs a record.
const MAX_KEPT_REQUEUES: i64 = 100;

const DELIVERY_COUNT: &str = "x-delivery-count";

impl Primary {
    pub(super) fn publish_pulled(
        &mut self,
        caller: Caller,
        publish: Publish,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let (origin, parts) = (caller.origin, self.uploads.take(caller.origin));
        let delivery =
            self.connections.attachment_mut(origin.connection).and_then(|attachment| attachment.next_receipt.take());
        let id = self.resolve_queue(caller, ShortStr::EMPTY);
        let id = id.inspect_err(|_| self.state.write_discard(parts.as_ref(), out))?;
        let Publish { exchange, routing_key, mandatory: is_redelivered, properties, body, .. } = publish;
        let sent = Properties::from_raw(properties);
        // The count is logged as requeues, and reported again only by a queue that counts deliveries.
        let kept = if is_redelivered { without_header(&sent, DELIVERY_COUNT) } else { sent.clone() };
        let kept = without_header(&kept, REMAINING_TTL);
        let stored = cc_bcc::of(&kept, true).ok().and_then(|(_, stored)| stored);
        let properties = stored.unwrap_or_else(|| kept.as_bytes().clone());
        let persistent = sent.is_persistent() && self.state.is_durable(id);
        let message = Message { exchange, routing_key, properties, persistent, parts, body };

        // A draining set may have reported that it is empty, and a full fragment must not drop a message for this one.
        let receives = self.state.vhost(caller.vhost).role() == Some(&VhostRole::Spread);
        if !receives || self.state.queue(id).is_none_or(|queue| queue.overflows(1, message.body_bytes())) {
            self.state.write_discard(message.parts.as_ref(), out);
            self.connections.nack_now(origin, out);
            return Ok(());
        }
        // The receipt takes force with the message's record, so every log has both or neither.
        if let Some((attachment, delivery)) = self.connections.attachment_mut(origin.connection).zip(delivery) {
            self.state.arm_stamp(attachment.receipt_stamp(delivery));
        }
        let age: u64 = self.state.queue(id).and_then(|queue| age_ms(&sent, &message, queue)).unwrap_or(0);
        let routed: RoutedMessage = RoutedMessage { message, targets: vec![id], seen: Vec::new() };
        let index = self.write_publish_at(routed, self.cx.time.wall_ms.saturating_sub(age), out);
        for _ in 0..if is_redelivered { requeues(&sent) } else { 0 } {
            self.state.write_requeue(id, vec![index], out);
        }
        // With delayed retry, only the requeues in a deferral count.
        let queue = self.state.queue(id).filter(|it| it.rules.retry.is_some());
        if let Some(failures) = queue.and_then(|it| Some(it.entry(index)?.delivery_count)).filter(|count| *count > 0) {
            self.state.write_deferrals(id, &[Deferral { message: index, due_ms: 0, failures }], false, out);
        }
        self.fragments.note_pulled(id, &self.cx);
        self.connections.confirm_after(origin, ConfirmGate { index: self.state.last_index(), from_memory: false });
        Ok(())
    }
}

fn without_header(properties: &Properties, name: &str) -> Properties {
    if !properties.has_headers() {
        return properties.clone();
    }
    let mut decoded = properties.decode();
    if decoded.headers.as_mut().and_then(|headers| headers.remove(name)).is_none() {
        return properties.clone();
    }
    decoded.headers.take_if(|headers| headers.is_empty());
    decoded.encode()
}

/// Of a redelivered message. Only a requeue can set the flag here, so a flag from a failover counts as one.
fn requeues(properties: &Properties) -> i64 {
    let count = properties.headers().and_then(|headers| headers.get(DELIVERY_COUNT).and_then(FieldValue::as_int));
    count.unwrap_or(1).clamp(1, MAX_KEPT_REQUEUES)
}
