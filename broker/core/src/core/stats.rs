//! The methods that inspect the core, for metrics, flow control, exports and tests. They take constant time unless stated.

use std::collections::BTreeSet;

use understudy_record::{Index, QueueId, ShortStr};

use crate::core::Core;
use crate::definitions::{DefinitionSelection, Definitions, Login};
use crate::primary::Primary;
use crate::queue::Queue;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub queues: usize,
    pub exchanges: usize,
    pub messages_ready: usize,
    pub messages_unacked: usize,
    /// See [`Core::message_bytes`].
    pub message_bytes: u64,
    /// See [`Core::resident_bytes`].
    pub resident_bytes: u64,
    pub connections: usize,
    pub channels: usize,
    pub consumers: usize,
    /// Publishes that wait for their confirm.
    pub unconfirmed: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStats {
    pub id: QueueId,
    pub name: ShortStr,
    pub vhost: ShortStr,
    pub durable: bool,
    pub ready: usize,
    pub unacked: usize,
    /// Bodies and properties, whether or not other queues hold them too.
    pub message_bytes: u64,
    pub consumers: usize,
}

impl Core {
    /// Brings the totals up to date. The methods that report totals visit the queues that have changed since.
    pub fn update_stats(&mut self) {
        self.state_mut().queues_mut().recount();
    }

    /// Visits every virtual host and connection.
    pub fn stats(&self) -> Stats {
        let (state, primary) = (self.state(), self.primary());
        let (depth, connections) = (state.queues().depth(), primary.map(Primary::connections));
        Stats {
            queues: state.vhosts().iter().map(|vhost| vhost.visible_queues()).sum(),
            exchanges: state.vhosts().iter().map(|vhost| vhost.exchanges.len()).sum(),
            messages_ready: depth.ready,
            messages_unacked: depth.unacked,
            message_bytes: self.message_bytes(),
            resident_bytes: self.resident_bytes(),
            connections: connections.map_or(0, |connections| connections.iter().len()),
            channels: connections.map_or(0, |connections| connections.iter().map(|(_, it)| it.channels().len()).sum()),
            consumers: primary.map_or(0, |primary| primary.consumers().len()),
            unconfirmed: self.unconfirmed(),
        }
    }

    /// Visits every queue; oldest first.
    pub fn queue_stats(&self) -> Vec<QueueStats> {
        let stats = |queue: &Queue| QueueStats {
            id: queue.id,
            name: queue.spec.name.clone(),
            vhost: self.state().vhost(queue.vhost).name().clone(),
            durable: queue.spec.durable,
            ready: queue.available(),
            unacked: queue.unacked(),
            message_bytes: queue.bytes(),
            consumers: self.primary().map_or(0, |primary| primary.consumers().count(queue.id)),
        };
        self.state().queues().oldest_first().filter(|queue| !queue.is_internal()).map(stats).collect()
    }

    /// The total of the messages in [`Self::backlogs`].
    pub fn replicated_messages(&self) -> u64 {
        self.state().queues().depth().replicated as u64
    }

    /// Whether a change of primary would lose messages, other than those of exclusive queues. It visits every queue.
    pub fn has_unreplicated_messages(&self) -> bool {
        self.state().queues().values().any(|queue| !queue.spec.exclusive && queue.replicated_len() < queue.len())
    }

    /// The total of the dead letters that wait in their source queues for a target.
    pub fn retained_letters(&self) -> u64 {
        self.state().queues().depth().retained as u64
    }

    /// Bodies and properties in bytes, each message once, in memory or not.
    pub fn message_bytes(&self) -> u64 {
        self.state().tally().bytes()
    }

    /// The same for the messages in memory. Messages on their way to clients and per-message overhead are not included.
    pub fn resident_bytes(&self) -> u64 {
        self.state().tally().resident_bytes()
    }

    /// Messages in memory, each once.
    pub fn resident_messages(&self) -> u64 {
        self.state().tally().resident_messages()
    }

    /// Memory taken by open transactions, in bytes.
    pub fn transaction_bytes(&self) -> u64 {
        self.primary().map_or(0, |primary| primary.transactions().bytes())
    }

    /// Publishes that wait for their confirm.
    pub fn unconfirmed(&self) -> usize {
        self.primary().map_or(0, |primary| primary.connections().unconfirmed())
    }

    /// Deduplication keys of all queues and exchanges.
    pub fn remembered_keys(&self) -> u64 {
        self.state().remembered_keys() as u64
    }

    /// Parts of large messages, claimed or not. Visits every large message.
    pub fn parts(&self) -> u64 {
        self.state().parts().count() as u64
    }

    /// Whether the message is still in the queue. If so, the log must have it.
    pub fn holds(&self, queue: QueueId, index: Index) -> bool {
        self.state().queue(queue).is_some_and(|queue| queue.contains(index))
    }

    /// The work done since the last call, in units of less than a microsecond. The same calls give about the same number.
    pub fn take_work(&mut self) -> usize {
        self.state_mut().take_work()
    }

    /// `topology`: with exchanges, queues and bindings. Visits everything that it returns.
    pub fn definitions(&self, topology: bool) -> Definitions {
        self.state().definitions(topology)
    }

    /// The selected definitions, and whether the built-in `guest` exists. Visits about as much as it returns.
    pub fn select_definitions(&self, selection: &DefinitionSelection) -> Definitions {
        self.state().select_definitions(selection)
    }

    /// The users who may log in, with the version of that list. `None` if it is still at `version`.
    pub fn login_since(&self, version: Option<u64>) -> Option<(u64, Login)> {
        self.state().login_since(version)
    }

    /// The whole replicated state in a fixed order, for comparing replicas. Messages appear without their content, which may be
    /// in memory on one replica and not on another.
    pub fn replicated_text(&self) -> String {
        self.state().text(false)
    }

    /// The same as a standby has it that has not chosen the queues `others`.
    pub fn replicated_text_without(&self, others: &BTreeSet<QueueId>) -> String {
        self.state().text_without(false, others)
    }

    /// The same with the unreplicated messages.
    pub fn own_text(&self) -> String {
        self.state().text(true)
    }

    /// A hash of [`Self::replicated_text`].
    pub fn digest(&self) -> u64 {
        self.state().digest()
    }

    /// Checks all counters and schedules against the data. Visits everything; for tests.
    ///
    /// # Panics
    /// If they disagree.
    pub fn assert_consistent(&self) {
        let Some(primary) = self.primary() else {
            assert_eq!(self.state().queues().depth().unacked, 0, "a replica hands out nothing");
            return self.state().assert_consistent(|_| false);
        };
        primary.assert_consistent();
    }
}
