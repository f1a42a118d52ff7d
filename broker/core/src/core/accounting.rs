//! The methods that account for messages: what a queue holds, what has left it, and what would be lost.

use understudy_record::{Deferral, Destination, Index, QueueId, ShortStr};

use crate::balance::{Balance, Departures};
use crate::core::{Core, Role};
use crate::inspection::{Contents, KeyFigures, RemovalEntry};
use crate::primary::Primary;
use crate::queue::Queue;
use crate::queue::rules::DeadLetterTo;
use crate::queue::warnings::settings_without_effect;
use crate::routing::exchange::Exchange;
use crate::state::State;

impl Core {
    /// Of a queue, or of [delayed messages](Self::find_delay_queue).
    pub fn balance(&self, id: QueueId) -> Option<Balance> {
        Some(self.primary().and(self.state().queue(id))?.balance())
    }

    /// Of a queue, or of [delayed messages](Self::find_delay_queue).
    pub fn contents(&self, id: QueueId) -> Option<Contents> {
        Some(self.primary()?.contents(self.state().queue(id)?))
    }

    /// Replaces the local ends of this primary's links: each with its virtual host, its queue, and whether it is the source.
    pub fn set_link_ends(&mut self, ends: Vec<(ShortStr, ShortStr, bool)>) {
        if let Role::Primary(primary) = &mut self.role {
            primary.set_link_ends(ends);
        }
    }

    pub fn departures(&self) -> Departures {
        self.state().departures().clone()
    }

    /// The oldest message that [`AdminCommand::PurgeWaiting`](crate::AdminCommand::PurgeWaiting) would remove.
    pub fn oldest_waiting(&self, id: QueueId) -> Option<Index> {
        self.state().queue(id)?.waiting().next()
    }

    /// The queue's oldest messages after an index that wait for a retry.
    pub fn waiting_retries(&self, id: QueueId, after: Index, count: usize) -> Vec<Deferral> {
        self.state().queue(id).into_iter().flat_map(|queue| queue.waits_after(after)).take(count).collect()
    }

    /// The message's last deferral, which may be over. Every replica knows it.
    pub fn deferral(&self, id: QueueId, message: Index) -> Option<Deferral> {
        self.state().queue(id)?.deferral(message)
    }

    /// The number of the queue's messages that wait for a retry.
    pub fn count_retries(&self, id: QueueId) -> u64 {
        self.state().queue(id).map_or(0, |queue| queue.waiting_retries() as u64)
    }

    /// Why some of the queue's arguments or policy keys do nothing, as sentences with unescaped names.
    pub fn settings_without_effect(&self, id: QueueId) -> Vec<String> {
        let Some(queue) = self.state().queue(id) else { return Vec::new() };
        let causes: Vec<String> = settings_without_effect(queue);
        causes.into_iter().chain(skipped_limit(queue, self.state())).collect()
    }

    /// `None` unless the queue has ordering keys. Visits all blocked keys, and lists at most `count`.
    pub fn key_figures(&self, id: QueueId, count: usize) -> Option<KeyFigures> {
        self.state().queue(id)?.key_figures(count)
    }

    /// The deletions and purges since the last call. They may not be committed yet.
    pub fn take_removals(&mut self) -> Vec<RemovalEntry> {
        self.on_primary(Primary::take_removals)
    }

    /// Why none of the queue's dead letters would reach a queue. `None` if some may, or it has no dead-letter exchange. Follows no
    /// binding to another exchange, and takes little time.
    pub fn dead_letter_fault(&self, id: QueueId) -> Option<String> {
        let queue = self.state().queue(id)?;
        let (DeadLetterTo { exchange: name, routing_key }, vhost) =
            (queue.rules.dead_letter.as_deref()?, self.state().vhost(queue.vhost));
        if name.is_empty() {
            let is_limited: bool = queue.rules.delivery_limit.is_some() && !queue.rules.has_delivery_setting;
            let dies_unrejected: bool = queue.rules.message_ttl.is_some() || is_limited || queue.drops_oldest();
            // A letter without a key keeps its own, which is the queue's name unless the message came through a binding.
            let is_unbound = || vhost.bindings_to(&Destination::Queue(id)).next().is_none();
            if dies_unrejected && routing_key.as_ref().map_or_else(is_unbound, |key| *key == queue.spec.name) {
                return Some(
                    "its dead letters go to the queue itself, which is a cycle unless they were rejected".into(),
                );
            }
            let missing = routing_key.as_ref().filter(|key| !vhost.names.contains_key(*key));
            return missing.map(|key| format!("its dead-letter queue '{key}' does not exist"));
        }
        let Some(exchange) = vhost.exchanges.get(name) else {
            return Some(format!("its dead-letter exchange '{name}' does not exist"));
        };
        let leads_on = |it: &Exchange| it.bindings().next().is_some() || it.alternate().is_some();
        if exchange.alternate().is_some_and(|it| it.is_empty() || vhost.exchanges.get(it).is_some_and(leads_on)) {
            return None;
        }
        if exchange.bindings().next().is_none() {
            return Some(format!("its dead-letter exchange '{name}' has no bindings"));
        }
        let ignored = routing_key.as_ref().filter(|key| exchange.ignores_key(key));
        ignored.map(|key| format!("no binding of its dead-letter exchange '{name}' matches the key '{key}'"))
    }
}

/// For a classic queue whose arguments set retry or ordering, and whose policy would limit the attempts.
fn skipped_limit(queue: &Queue, state: &State) -> Option<String> {
    let rules = &queue.rules;
    let lacks_limit: bool =
        (rules.retry.is_some() || queue.is_ordered()) && !rules.is_quorum && rules.delivery_limit.is_none();
    let skipped =
        lacks_limit.then(|| state.vhost(queue.vhost).policies.skipped_for_limit(&queue.spec.name, state.work()));
    skipped.flatten().map(|policy| {
        format!(
            "a classic queue skips policy '{policy}' for its 'delivery-limit'; repeat a retry or ordering setting in it"
        )
    })
}
