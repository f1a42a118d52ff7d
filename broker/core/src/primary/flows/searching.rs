//! Finds the next message of a consumer that has a selector, or of a browser.

use std::sync::Arc;

use understudy_protocol::DeliveryId;
use understudy_record::{Index, Message, QueueId};

use crate::effect::{EffectKind, Outputs, SessionEffect};
use crate::primary::Primary;
use crate::primary::connections::origin::ConsumerId;
use crate::primary::consumers::dispatch::Subscription;

/// What the searches have done in one turn of a queue.
#[derive(Default)]
pub(super) struct Searched {
    /// The earliest record whose commit lets one of them continue.
    pub(super) gate: Option<Index>,
    /// One has found a message, and waits for its delivery mark.
    pub(super) is_stalled: bool,
    /// Messages that browsers have examined.
    pub(super) browsed: usize,
    /// Messages that the cursor has passed in an ordered queue. They use up the marks' look-ahead.
    pub(super) overtaken: usize,
    /// Their work, in the steps of a selector.
    pub(super) steps: usize,
}

pub(super) enum Found {
    /// The consumer must take this message now.
    Match(Index, Arc<Message>),
    /// It has skipped messages, or has been sent a copy of this size.
    Progress(u32),
}

impl Searched {
    pub(super) fn wait_for(&mut self, gates: impl IntoIterator<Item = Index>) {
        self.gate = gates.into_iter().chain(self.gate).min();
    }
}

impl Primary {
    /// Examines one message. `None` if the consumer cannot continue in this turn.
    pub(super) fn search(
        &mut self,
        id: QueueId,
        consumer: ConsumerId,
        searched: &mut Searched,
        out: &mut Outputs,
    ) -> Option<Found> {
        let (queue, search, committed) =
            (self.state.queue(id)?, self.consumers.search_mut(consumer)?, self.cx.committed);
        searched.steps += 1 + search.follow_returns(queue);
        let Some((priority, index)) = search.position().upcoming(queue, committed).next() else {
            let next = search.position().upcoming(queue, Index(u64::MAX)).next();
            searched.wait_for(next.map(|(_, index)| index));
            return None;
        };
        let is_expired = self.expiries.is_expired(queue, index, &self.consumers, &self.dead_letters, &self.cx);
        let (search, mut wanted) = (self.consumers.search_mut(consumer)?, None);
        if let Some(entry) = queue.entry(index).filter(|_| queue.is_ready(index) && !is_expired) {
            let Some(message) = entry.message().or_else(|| self.loads.searched(id, index)) else {
                self.loads.add_search(id, search.position().upcoming(queue, committed).map(|(_, index)| index));
                return None;
            };
            let (matches, steps) = search.matches(message);
            searched.steps += steps;
            wanted = matches.then(|| message.clone());
        }
        searched.browsed += usize::from(search.is_browser());
        let found = match wanted {
            None => {
                self.consumers.note_skipped(consumer);
                Found::Progress(0)
            }
            Some(message) if search.is_browser() => {
                let copy = DeliveryId { queue: id, index, requeues: priority.into() };
                Found::Progress(self.send_copy(consumer, copy, message, out)?)
            }
            Some(message) if self.reach(id, index, searched, out)? => Found::Match(index, message),
            Some(_) => return Some(Found::Progress(0)),
        };
        self.consumers.search_mut(consumer)?.advance(priority, index);
        Some(found)
    }

    /// Moves the cursor and the delivery mark towards the message. Returns whether it may be delivered, or `None` if it has
    /// to wait. The two move together, because a renewal of the marks ignores ready messages behind the cursor.
    pub(super) fn reach(
        &mut self,
        id: QueueId,
        index: Index,
        searched: &mut Searched,
        out: &mut Outputs,
    ) -> Option<bool> {
        let is_marked = self.marks.gate(self.state.queue(id)?, index).is_some();
        if !is_marked && self.cx.in_switchover {
            self.marks.wait_for_switchover(id);
            searched.is_stalled = true;
            return None;
        }
        let queue = self.state.queue_mut(id)?;
        // Passing over messages restarts the read-ahead.
        let (passed, has_arrived) =
            if is_marked && queue.is_within_reach(index) { (0, true) } else { queue.pass_over(index) };
        searched.steps += passed;
        searched.overtaken += if queue.is_ordered() { passed } else { 0 };
        if !is_marked {
            self.marks.raise_to_cursor(id, &mut self.state, &self.cx, out);
        }
        let gate = self.marks.gate(self.state.queue(id)?, index).filter(|gate| *gate > self.cx.committed);
        searched.wait_for(gate);
        searched.is_stalled |= gate.is_some();
        gate.is_none().then_some(has_arrived)
    }

    /// Returns the bytes sent.
    fn send_copy(
        &mut self,
        browser: ConsumerId,
        id: DeliveryId,
        message: Arc<Message>,
        out: &mut Outputs,
    ) -> Option<u32> {
        let queue = self.state.queue(id.queue)?;
        let entry = queue.entry(id.index)?;
        let (redelivered, delivery_count) = self.marks.redelivery(&self.state, queue, id.index, entry.delivery_count);
        let Subscription { origin, tag, in_session, .. } =
            self.consumers.note_delivered(browser, self.cx.time.steady)?;
        let delivery_tag = self.connections.channel(*origin).deliveries.add(None, self.cx.time.steady);
        if *in_session {
            origin.emit(EffectKind::Session(SessionEffect::Delivery { id, is_get: false }), out);
        }
        let consumer_tag = tag.clone();
        origin.emit(EffectKind::BasicDeliver { consumer_tag, delivery_tag, redelivered, delivery_count, message }, out);
        Some(entry.memory_bytes())
    }
}
