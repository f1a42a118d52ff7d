//! Stores the annotations of an AMQP 1.0 `modified` outcome.

use bytes::Bytes;
use understudy_protocol::extension::DELIVERY_TIME;
use understudy_protocol::{DeliveryTag, FieldTable, FieldValue};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId, Record};

use crate::effect::Outputs;
use crate::error;
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
use crate::primary::growth::Room;
use crate::queue::annotations::{MAX_MESSAGE_BYTES, MAX_QUEUE_BYTES};

/// Merging this many bytes counts as one unit of work.
const BYTES_PER_UNIT: usize = 256;

impl Primary {
    /// A resumed session may repeat it for a delivery that is settled by now. A stream's messages stay as they are.
    pub(super) fn annotate(&mut self, origin: Origin, tag: DeliveryTag, added: &FieldTable, out: &mut Outputs) {
        let next = self.connections.channel(origin).deliveries.after(tag.0.saturating_sub(1)).next();
        let Some((id, index)) = next.filter(|(found, _)| *found == tag.0).map(|(_, it)| (it.queue, it.index)) else {
            return;
        };
        let Some(queue) = self.state.queue(id).filter(|it| !it.is_stream() && it.contains(index)) else { return };
        let due_ms: Option<i64> = added.get(DELIVERY_TIME).and_then(FieldValue::as_int);
        let (headers, before): (Bytes, Option<&Bytes>) =
            (queue.merge_annotations(index, added), queue.annotations_of(index));
        self.state.work().add(1 + headers.len() / BYTES_PER_UNIT);
        let growth: u64 = headers.len().saturating_sub(before.map_or(0, Bytes::len)) as u64;
        if before != Some(&headers) && !headers.is_empty() {
            let is_within_limits: bool = headers.len() <= MAX_MESSAGE_BYTES
                && (growth == 0 || queue.annotation_bytes() + growth <= MAX_QUEUE_BYTES);
            let room: Result<Room, String> = match is_within_limits {
                true => self.check_annotation_room(queue.vhost, headers.len() as u64),
                false => {
                    Err(format!("a message may have {MAX_MESSAGE_BYTES} bytes of them, and a queue {MAX_QUEUE_BYTES}"))
                }
            };
            match room {
                Ok(room) => self.write_annotations(room, id, index, headers, out),
                Err(cause) => {
                    let object: String = error::queue(self.state.vhost(queue.vhost).name(), &queue.spec.name);
                    self.warnings.warn(
                        &format!("{object} ignores the annotations of a modified outcome"),
                        &cause,
                        &self.cx,
                    );
                }
            }
        }
        if let Some(due_ms) = due_ms {
            self.state
                .queue_mut(id)
                .into_iter()
                .for_each(|queue| queue.request_time(index, due_ms.max(0).cast_unsigned()));
        }
    }

    /// They stay on this primary if the message does, or if a replica might not know the record.
    pub(in crate::primary) fn write_annotations(
        &mut self,
        room: Room,
        id: QueueId,
        index: Index,
        headers: Bytes,
        out: &mut Outputs,
    ) {
        let Some((queue, entry)) = self.state.queue(id).and_then(|queue| Some((queue, queue.entry(index)?))) else {
            return;
        };
        let is_replicated: bool =
            queue.is_replicated() && !entry.is_unreplicated() && !is_broken(Variant::UnloggedAnnotations);
        if is_replicated {
            self.state.write_growth(room, Record::Annotations { queue: id, message: index, headers }, out);
        } else if let Some(queue) = self.state.queue_mut(id) {
            queue.set_annotations(index, &headers, false);
            self.state.note_grown(headers.len() as u64);
        }
    }
}
