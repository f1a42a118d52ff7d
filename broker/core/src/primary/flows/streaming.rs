//! Serves the readers of streams, and runs packing and retention. A reader takes nothing from its stream, so it needs neither
//! delivery marks nor holds.

use std::sync::Arc;

use understudy_protocol::stream::{OFFSET, index_of_offset, offset_of_index};
use understudy_protocol::{DeliveryId, Properties};
use understudy_record::{Index, Message, QueueId};

use super::searching::Searched;
use crate::effect::{EffectKind, Outputs, SessionEffect};
use crate::error;
use crate::inspection::Handout;
use crate::primary::Primary;
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::origin::ConsumerId;
use crate::primary::consumers::dispatch::Subscription;
use crate::queue::entry::message_bytes;
use crate::routing::bcc_storage;

/// The messages that packing visits in one step: several times what a step can publish.
const PACKING_WORK_PER_STEP: usize = 32_768;

/// What a content header holds at the usual frame size. The offset is omitted if a message fits only without it, because
/// every reader would fail there.
const MAX_PROPERTY_BYTES: usize = (128 << 10) - 20;

impl Primary {
    /// Does one step's share.
    pub(super) fn pack_streams(&mut self, out: &mut Outputs) {
        let mut work = 0;
        while work < PACKING_WORK_PER_STEP
            && self.may_pack()
            && let Some(id) = self.packing.pop_due(&self.cx)
        {
            work += 1;
            self.packing.pack(id, &mut self.state, &self.loads, &mut work, &self.cx, out);
        }
        self.packing.gather(self.may_pack(), out);
    }

    pub(super) fn receive_gathered(&mut self, messages: Vec<(Index, Message)>, out: &mut Outputs) {
        for (index, id) in self.packing.receive(messages, out) {
            if self.state.queue(id).is_some_and(|queue| queue.contains(index)) {
                self.loads.note_unreadable(id, index, &self.cx);
            }
        }
    }

    /// Schedules a stream's packing and retention. Does nothing for another queue.
    pub(in crate::primary) fn watch_stream(&mut self, id: QueueId, gate: Index) {
        if let Some(queue) = self.state.queue(id).filter(|queue| queue.is_stream()) {
            self.packing.watch(id, gate);
            self.retention.watch(queue, &self.cx);
        }
    }

    /// Evicts the finished blocks up to `stored`, whatever the memory budget. Returns whether packing can continue.
    pub(super) fn evict_blocks(&mut self, stored: Index) -> bool {
        while let Some((index, id)) = self.packing.pop_finished(stored.min(self.cx.committed)) {
            if let Some(block) = self.state.evict_block(id, index).filter(|_| self.consumers.has_any(id)) {
                self.loads.keep_block(index, block, &self.cx);
            }
        }
        self.may_pack()
    }

    /// Sets readers aside until one makes progress. Returns the bytes delivered.
    #[inline(never)]
    pub(super) fn run_readers(&mut self, id: QueueId, searched: &mut Searched, out: &mut Outputs) -> Option<u32> {
        loop {
            let (consumer, _) = self.consumers.next_ready(id, &mut self.connections)?;
            searched.steps += 1;
            match self.read(id, consumer, searched, out) {
                None => self.consumers.set_aside(consumer),
                delivered => return delivered,
            }
        }
    }

    /// Does nothing for a queue's delivery.
    #[inline]
    pub(in crate::primary) fn note_read(&mut self, unacked: Unacked, settlement: Settlement) {
        if let Some((offset, consumer)) = offset_of_index(unacked.index).zip(unacked.consumer) {
            self.offsets.note_settled(unacked.queue, consumer, offset, matches!(settlement, Settlement::Requeue(_)));
        }
    }

    /// Examines one message. `None` if the reader cannot continue in this turn.
    fn read(&mut self, id: QueueId, consumer: ConsumerId, searched: &mut Searched, out: &mut Outputs) -> Option<u32> {
        let (queue, reader) = (self.state.queue(id)?, self.consumers.reader_mut(consumer)?);
        let (stream, committed) = (queue.stream()?, self.cx.committed);
        let block = stream.blocks_from(reader.position().offset).next()?;
        let stored = self.loads.blocks().get(queue, block.index);
        if block.index > committed && !(stream.is_readable(block, committed) && stored.is_some()) {
            searched.wait_for([block.index]);
            return None;
        }
        // Only the promoted copy of a stream that its standby had not chosen can lack a block.
        let first = if stored.is_some() || queue.contains(block.index) { block.offset } else { block.end() };
        if reader.position().offset < first {
            reader.skip_to(first);
            self.retention.note_overtaken(id);
            return Some(0);
        }
        let Some(stored) = stored else {
            self.loads.add_blocks(queue, block.offset, committed);
            return None;
        };
        let Some((offset, message)) = reader.take(block, stored, &mut searched.steps) else {
            let object = error::queue(self.state.vhost(queue.vhost).name(), &queue.spec.name);
            let warning = format!("a reader has stopped at a malformed chunk; restart it at offset {}", block.end());
            self.warnings.warn(&object, &warning, &self.cx);
            return None;
        };
        if block.is_chunk() && offset == block.offset {
            self.loads.add_blocks(queue, block.end(), committed);
        }
        let bytes = if reader.wants(&message, self.cx.time.wall_ms, &mut searched.steps) {
            self.send_read(consumer, offset, Arc::new(message), out)?
        } else {
            self.consumers.note_skipped(consumer);
            0
        };
        self.offsets.note_examined(id, consumer, offset);
        Some(bytes)
    }

    fn send_read(
        &mut self,
        consumer: ConsumerId,
        offset: u64,
        mut message: Arc<Message>,
        out: &mut Outputs,
    ) -> Option<u32> {
        bcc_storage::hide(&mut message);
        let properties = &mut Arc::make_mut(&mut message).properties;
        let stamped = Properties::from_raw(properties.clone()).with_integer_header(OFFSET, offset.cast_signed());
        if stamped.as_bytes().len() <= MAX_PROPERTY_BYTES || properties.len() > MAX_PROPERTY_BYTES {
            *properties = stamped.as_bytes().clone();
        }

        let &Subscription { origin, ref tag, queue, in_session, .. } =
            self.consumers.note_delivered(consumer, self.cx.time.steady)?;
        self.state.queue(queue)?.traffic.note_handout(Handout::Deliver, false);
        self.traffic.note_handout(Handout::Deliver, false);
        let is_named = self.offsets.note_delivered(consumer, offset);
        let (channel, index) = (self.connections.channel(origin), index_of_offset(offset, is_named));
        channel.prefetch.note_delivered(consumer);
        let delivery_tag =
            channel.deliveries.add(Some(Unacked { queue, index, consumer: Some(consumer) }), self.cx.time.steady);
        if in_session {
            // A link's receipts include the generation, so that they do not outlast a reset of its offset.
            let is_link: bool = origin.connection.rules().forwards_messages;
            let id = DeliveryId { queue, index, requeues: if is_link { self.offsets.generation(consumer) } else { 0 } };
            origin.emit(EffectKind::Session(SessionEffect::Delivery { id, is_get: false }), out);
        }
        let (consumer_tag, bytes) = (tag.clone(), message_bytes(&message));
        origin.emit(
            EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered: false, delivery_count: 0, message },
            out,
        );
        Some(bytes)
    }
}
