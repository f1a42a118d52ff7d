//! The link credit and the drains of AMQP 1.0 consumers.

use understudy_protocol::extension::{Answer, Credit};
use understudy_record::Index;
use understudy_record::variant::{Variant, is_broken};

use super::{Consumers, SingleActive, Turn};
use crate::effect::{EffectKind, Outputs};
use crate::primary::connections::origin::ConsumerId;
use crate::primary::connections::table::Connections;
use crate::state::State;

impl Consumers {
    /// A drain waits for the messages up to `last_index`, even if they are not committed yet.
    pub(crate) fn set_credit(&mut self, id: ConsumerId, new: Credit, last_index: Index) {
        let Some(consumer) = self.by_id.get_mut(&id) else { return };
        consumer.link_credit.get_or_insert_with(|| Box::new(new)).update(new);
        if new.drain().is_some() {
            self.credit_drains.insert(id, last_index);
        }
        self.enter_turn(id, Turn::Parked);
    }

    /// Ends the drains for which no message is available. The message of a held or loading queue counts as available.
    pub(crate) fn end_drains(&mut self, state: &State, connections: &Connections, committed: Index, out: &mut Outputs) {
        if self.credit_drains.is_empty() {
            return;
        }
        self.credit_drains.retain(|id, asked_at| {
            let Some(consumer) = self.by_id.get_mut(id) else { return false };
            let (spec, credit) = (&consumer.spec, consumer.link_credit.as_ref());
            let Some(credit) = credit.filter(|credit| credit.remaining() > 0) else { return false };
            let Some((drain, queue)) = credit.drain().zip(state.queue(spec.queue)) else { return false };
            let Some(channel) = connections.writable_channel(spec.origin) else { return true };
            let single_active = self.queues.get(&spec.queue).and_then(|queue| queue.single_active);
            let is_active = single_active.is_none_or(|it| it == SingleActive::Active(*id)) || consumer.is_browser();
            let may_take = is_active && !channel.is_at_limit() && !state.is_paused(queue.id);
            let has_message =
                consumer.may_find(*id, queue, committed.max(*asked_at)) && !is_broken(Variant::DrainEarly);
            if consumer.turn == Turn::NotStarted || queue.is_held() || may_take && has_message {
                return true;
            }
            consumer.link_credit.iter_mut().for_each(|credit| credit.end_drain());
            spec.origin.emit(EffectKind::answer(Answer::Drained { consumer_tag: spec.tag.clone(), drain }), out);
            false
        });
    }
}
