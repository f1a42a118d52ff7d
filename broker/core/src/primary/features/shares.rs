//! Decides which virtual hosts may add to the replicated state. Only the primary refuses growth, so a backup or a restarted
//! replica with the same memory limit has room for everything in the log.
//!
//! Each decision compares what a virtual host holds with what is still free. The one that holds most is therefore stopped
//! first, and some memory stays free for the others.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::{Index, VhostId};

use crate::context::Context;
use crate::error::{Failure, precondition_failed};
use crate::memory::{DELIVERY_BYTES, MemoryUse, SHARE_FACTOR, VhostBlock};
use crate::state::State;

/// Between [`SHARE_FACTOR`] and this, commands that were already read still run, and consumers may publish their results.
const FULL_FACTOR: u64 = 6;

/// Topology stops growing earlier than messages, so that a leak of queues or bindings does not block publishers. Messages do not
/// count here, so that a new consumer can declare what it needs to drain a backlog.
const TOPOLOGY_FACTOR: u64 = 2;

/// This fraction of the allowance is divided equally, and is available even if nothing is free, as after a limit was lowered.
const GUARANTEED_FRACTION: u64 = 16;

/// A block ends once the virtual host could grow by this fraction, so that it does not begin again with the next message.
const HYSTERESIS_FRACTION: u64 = 8;

/// The state is counted again when it may have grown by this fraction of the allowance.
const REVIEW_FRACTION: u64 = 256;

/// It is also counted at this interval, which finds the memory that has been freed.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Shares {
    blocks: BTreeMap<VhostId, VhostBlock>,
    /// The virtual hosts that may not add topology, with the reason.
    refusals: BTreeMap<VhostId, String>,
    used_bytes: u64,
    reviews: u64,
    /// The next review is due at this [`State::growth`], or at this time.
    next_growth: u64,
    next_time: Duration,
    reviewed_topology: Index,
}

impl Shares {
    pub(crate) fn blocks(&self) -> &BTreeMap<VhostId, VhostBlock> {
        &self.blocks
    }

    /// The state and the unacknowledged deliveries, as of the last review.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub(crate) fn reviews(&self) -> u64 {
        self.reviews
    }

    /// Whether [`Self::is_full`] is `false` for every virtual host.
    #[inline]
    pub(crate) fn have_room(&self, cx: &Context) -> bool {
        self.blocks.is_empty() && !cx.has_memory_alarm
    }

    /// Whether even the work that has been accepted must wait before it adds messages.
    pub(crate) fn is_full(&self, vhost: VhostId, cx: &Context) -> bool {
        cx.has_memory_alarm || self.blocks.get(&vhost).is_some_and(|block| !block.admits_workers)
    }

    /// Fails if the virtual host may not have another queue, exchange or binding.
    pub(crate) fn check_topology(&self, vhost: VhostId) -> Result<(), Failure> {
        self.refusals.get(&vhost).map_or(Ok(()), |reason| Err(precondition_failed(reason.as_str())))
    }

    /// A deletion counts at once while declarations are refused, because the next command may be one.
    #[inline]
    pub(crate) fn are_outdated(&self, state: &State) -> bool {
        state.growth() >= self.next_growth
            || !self.refusals.is_empty() && state.topology_index() != self.reviewed_topology
    }

    /// Returns `true` once per interval.
    pub(crate) fn poll_interval(&mut self, now: Duration) -> bool {
        let is_due: bool = now >= self.next_time;
        if is_due {
            self.next_time = now + REVIEW_INTERVAL;
        }
        is_due
    }

    /// Visits every virtual host, and the queues that have changed.
    pub(crate) fn review(&mut self, state: &mut State, cx: &Context) {
        state.queues_mut().recount();
        let total: u64 = state.vhosts().iter().map(|vhost| state.memory_of(vhost).state()).sum();
        self.used_bytes = total + state.queues().depth().unacked as u64 * DELIVERY_BYTES;
        self.reviews += 1;
        self.next_growth = state.growth() + (cx.state_allowance / REVIEW_FRACTION).max(1);
        self.reviewed_topology = state.topology_index();
        self.refusals.clear();
        let mut earlier: BTreeMap<VhostId, VhostBlock> = std::mem::take(&mut self.blocks);
        let free: u64 = cx.state_allowance.saturating_sub(total);
        if total < free && !cx.has_memory_alarm {
            return;
        }
        let guaranteed: u64 = cx.state_allowance / GUARANTEED_FRACTION / state.vhosts().len() as u64;
        let share = |factor: u64| free.saturating_mul(factor).max(guaranteed);
        for vhost in state.vhosts().iter() {
            let used: MemoryUse = state.memory_of(vhost);
            if used.topology() > if cx.has_memory_alarm { guaranteed } else { share(TOPOLOGY_FACTOR) } {
                self.refusals.insert(vhost.id, used.only_topology().explain(vhost.name()));
            }
            let reason: Option<String> = earlier.remove(&vhost.id).map(|block| block.reason);
            let margin: u64 = if reason.is_some() { used.state() / HYSTERESIS_FRACTION } else { 0 };
            if used.state() + margin > share(SHARE_FACTOR) {
                let reason: String = reason.unwrap_or_else(|| used.explain(vhost.name()));
                self.blocks.insert(vhost.id, VhostBlock { reason, admits_workers: used.state() <= share(FULL_FACTOR) });
            }
        }
    }
}
