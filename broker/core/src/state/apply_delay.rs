//! Creates and deletes an exchange together with its internal queue, so that neither exists without the other.

use understudy_record::{ExchangeKind, ExchangeSpec, Index, QueueId, QueueSpec, ShortStr, VhostId};

use crate::queue::Queue;
use crate::queue::internal::{delay_queue_spec, delaying_exchange};
use crate::queue::rules::QueueRules;
use crate::state::State;
use crate::state::error::ApplyError;

impl State {
    pub(super) fn declare_exchange(
        &mut self,
        index: Index,
        vhost: VhostId,
        spec: &ExchangeSpec,
    ) -> Result<(), ApplyError> {
        self.add_exchange(index, vhost, spec)?;
        if spec.kind == ExchangeKind::DelayedMessage {
            self.add_queue(Queue::new(vhost, QueueId(index), delay_queue_spec(&spec.name)));
        }
        Ok(())
    }

    /// The rules of an internal queue, which follow from its exchange.
    pub(super) fn delay_rules(&self, queue: &Queue) -> QueueRules {
        let exchange = queue.delaying_exchange().and_then(|name| self.vhosts.get(queue.vhost)?.exchanges.get(name));
        QueueRules::of_delay_queue(exchange.and_then(|exchange| exchange.max_delayed()))
    }

    /// After the policies of the queue's exchange have changed.
    pub(super) fn renew_delay_rules(&mut self, id: QueueId) {
        let Some(rules) = self.queue(id).map(|queue| self.delay_rules(queue)) else { return };
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.counts.remove(queue);
        queue.rules = rules;
        self.counts.add(queue);
    }

    pub(super) fn delete_delay_queue(&mut self, id: Option<QueueId>) {
        if let Some(queue) = id.and_then(|id| self.take_out_queue(id)) {
            self.deleted.extend(queue.into_entries());
        }
    }

    /// Checks that a queue's name is free. In a snapshot, an internal queue follows its exchange, which must not have one yet.
    pub(super) fn check_new_queue(&mut self, index: Index, vhost: VhostId, spec: &QueueSpec) -> Result<(), ApplyError> {
        let here = self.vhost_mut(index, vhost)?;
        let exists = |name: &ShortStr| Err(ApplyError::Exists { index, name: name.clone() });
        let Some(name) = delaying_exchange(spec) else {
            return if here.names.contains_key(&spec.name) { exists(&spec.name) } else { Ok(()) };
        };
        match here.exchanges.get(&name).filter(|exchange| exchange.spec.kind == ExchangeKind::DelayedMessage) {
            Some(exchange) if exchange.delay_queue.is_none() => Ok(()),
            Some(_) => exists(&name),
            None => Err(ApplyError::UnknownExchange { index, name }),
        }
    }
}
