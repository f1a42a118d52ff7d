//! The memory that the state may take, and what each virtual host holds of it.

use understudy_record::ShortStr;

use crate::command::{Command, ConnectionId};
use crate::core::Core;
use crate::memory::{MemoryUse, VhostBlock};
use crate::state::vhost::Vhost;

impl Core {
    /// The bytes that all virtual hosts share for replicated state, and for open transactions. Default: no limit.
    ///
    /// A primary refuses topology and transactions beyond a virtual host's share. The caller stops the publishers of
    /// [`Self::blocked_vhosts`], and asks [`Self::waits_for_memory`] before each command. A replica refuses nothing.
    pub fn set_memory_allowance(&mut self, state_bytes: u64, transaction_bytes: u64) {
        (self.cx_mut().state_allowance, self.cx_mut().transaction_allowance) = (state_bytes, transaction_bytes);
    }

    /// While a replica is low on memory, the state stops growing whatever the allowance is.
    pub fn set_memory_alarm(&mut self, is_raised: bool) {
        self.cx_mut().has_memory_alarm = is_raised;
    }

    /// Whether the command and the connection's later ones must wait. Ask again when [`Self::memory_reviews`] has changed.
    #[inline]
    pub fn waits_for_memory(&self, id: ConnectionId, command: &Command) -> bool {
        self.primary().is_some_and(|primary| primary.waits_for_memory(id, command))
    }

    /// Lets a connection publish like a consumer in a blocked virtual host, because it forwards that host's own messages.
    pub fn mark_forwarder(&mut self, id: ConnectionId) {
        self.on_primary(|primary| primary.mark_forwarder(id));
    }

    /// While it is set, each channel of the virtual host's links gets one delivery at a time.
    pub fn throttle_links(&mut self, vhost: &str, is_throttled: bool) {
        self.on_primary(|primary| primary.throttle_links(vhost, is_throttled));
    }

    /// Grows whenever a primary has counted its memory, which [`Self::deliver`] does about ten times a second.
    pub fn memory_reviews(&self) -> u64 {
        self.primary().map_or(0, |primary| primary.shares().reviews())
    }

    /// The bytes for a primary's state and for what it keeps for consumers, as it last counted them.
    pub fn state_bytes(&self) -> u64 {
        self.primary().map_or(0, |primary| primary.shares().used_bytes() + primary.delivery_bytes())
    }

    /// The part of [`Self::state_bytes`] that is kept for consumers, and is not replicated.
    pub fn delivery_bytes(&self) -> u64 {
        self.primary().map_or(0, |primary| primary.delivery_bytes())
    }

    /// The virtual hosts whose publishers must wait. Empty on a replica.
    pub fn blocked_vhosts(&self) -> impl Iterator<Item = (&ShortStr, &VhostBlock)> {
        let blocks = self.primary().into_iter().flat_map(|primary| primary.shares().blocks());
        blocks.filter_map(|(id, block)| Some((self.state().vhosts().get(*id)?.name(), block)))
    }

    /// The memory of each virtual host, as of the last [`Self::update_stats`].
    pub fn memory_by_vhost(&self) -> impl Iterator<Item = (&ShortStr, MemoryUse)> {
        self.state().vhosts().iter().map(|vhost: &Vhost| {
            let transactions: u64 = self.primary().map_or(0, |primary| primary.transactions().bytes_of(vhost.id));
            (vhost.name(), MemoryUse { transactions, ..self.state().memory_of(vhost) })
        })
    }
}
