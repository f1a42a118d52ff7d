//! Decides which virtual hosts may add to the replicated state. Only the primary refuses growth, so a backup or a restarted
//! replica with the same memory limit has room for everything in the log.
//!
//! Each decision compares what a virtual host holds with what is still free. The one that holds most is therefore stopped
//! first, and some memory stays free for the others. A [quota](super::quotas) or a [disk alarm](super::disk_shares)
//! can stop it earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::{Index, Quota, VhostId};

use crate::context::Context;
use crate::error::{Failure, precondition_failed};
use crate::memory::{DELIVERY_BYTES, MemoryUse, SHARE_FACTOR, VhostBlock};
use crate::primary::features::disk_shares::DiskShares;
use crate::primary::features::quotas::{self, Quotas};
use crate::queue::table::Depth;
use crate::state::State;

/// Between [`SHARE_FACTOR`] and this, consumers may still publish their results.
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
    /// Combines `at_share` and `outpacing` with the blocks of `quotas`.
    blocks: BTreeMap<VhostId, VhostBlock>,
    at_share: BTreeMap<VhostId, VhostBlock>,
    /// The virtual host whose move has to catch up with its publishers.
    outpacing: Option<VhostId>,
    /// The virtual hosts that may not add topology, with the reason.
    refusals: BTreeMap<VhostId, String>,
    quotas: Quotas,
    has_changed_quota: bool,
    disk: DiskShares,
    /// Why some set of the group has no room for a larger catalog. Only the first set is told.
    catalog_refusal: Option<String>,
    /// Whether the state takes half of its allowance, or there is an alarm.
    is_crowded: bool,
    used_bytes: u64,
    delivery_bytes: u64,
    reviews: u64,
    /// The next review is due at this [`State::growth`], or at this time.
    next_growth: u64,
    next_time: Duration,
    /// The same as `next_growth`, except that quotas are checked after any growth.
    next_check: u64,
    reviewed_topology: Index,
}

impl Shares {
    pub(crate) fn blocks(&self) -> &BTreeMap<VhostId, VhostBlock> {
        &self.blocks
    }

    /// The state, as of the last review.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// The unacknowledged and returned messages, as of the last review.
    pub(crate) fn delivery_bytes(&self) -> u64 {
        self.delivery_bytes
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
    pub(crate) fn check_topology(&self, vhost: VhostId, state: &State) -> Result<(), Failure> {
        quotas::check_topology(vhost, state)?;
        self.refusals.get(&vhost).map_or(Ok(()), |reason| Err(precondition_failed(reason.as_str())))
    }

    /// Fails if there is no room for another user, permission, policy, parameter or virtual host.
    pub(crate) fn check_configuration(&self, state: &State, cx: &Context) -> Result<(), String> {
        self.disk.check_configuration(state, cx)
    }

    pub(crate) fn check_catalog(&self) -> Result<(), String> {
        self.catalog_refusal.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn limit_catalog(&mut self, refusal: Option<String>) {
        self.catalog_refusal = refusal;
    }

    /// What the virtual host holds, and what it could add before its publishers are blocked.
    pub(crate) fn room_of(&self, id: VhostId, state: &State, cx: &Context) -> (u64, u64) {
        let used: u64 = state.memory_of(state.vhost(id)).state();
        let free: u64 = if cx.has_memory_alarm { 0 } else { cx.state_allowance.saturating_sub(self.used_bytes) };
        let in_share: u64 = free.saturating_mul(SHARE_FACTOR).saturating_sub(used) / (SHARE_FACTOR + 1);
        let quota: Option<&u64> = state.parameters().quotas().get(&(id, Quota::Memory));
        (used, quota.map_or(in_share, |quota| in_share.min(quota.saturating_sub(used))))
    }

    pub(crate) fn note_changed_quota(&mut self) {
        self.has_changed_quota = true;
    }

    pub(crate) fn take_changed_quota(&mut self) -> bool {
        std::mem::take(&mut self.has_changed_quota)
    }

    /// Whether freeing memory could end or avert a block or a refusal.
    pub(crate) fn is_memory_scarce(&self) -> bool {
        self.is_crowded || !self.blocks.is_empty()
    }

    /// Whether to call [`Self::update`].
    #[inline]
    pub(crate) fn are_outdated(&self, state: &State) -> bool {
        state.growth() >= self.next_check || self.may_end_refusal(state)
    }

    /// Reviews if a decision may have changed. `acting` is the virtual host of the command that has just run.
    pub(crate) fn update(&mut self, acting: Option<VhostId>, state: &mut State, cx: &Context) {
        if state.growth() >= self.next_growth || self.may_end_refusal(state) || self.quotas.need_review(acting, state) {
            self.review(state, cx);
        } else {
            self.schedule_check(state);
        }
    }

    fn schedule_check(&mut self, state: &State) {
        self.next_check = if state.parameters().quotas().is_empty() { self.next_growth } else { state.growth() + 1 };
    }

    /// A deletion counts at once while declarations are refused, because the next command may be one.
    #[inline]
    fn may_end_refusal(&self, state: &State) -> bool {
        !self.refusals.is_empty() && state.topology_index() != self.reviewed_topology
    }

    /// Takes effect at the next review.
    pub(crate) fn set_outpacing(&mut self, vhost: Option<VhostId>) {
        self.outpacing = vhost;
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
        let depth: Depth = state.queues().depth();
        self.used_bytes = total;
        self.delivery_bytes = depth.unacked as u64 * DELIVERY_BYTES + depth.returned_bytes;
        self.reviews += 1;
        self.reviewed_topology = state.topology_index();
        self.review_shares(total, state, cx);
        self.refusals.extend(self.disk.review(state, cx));
        self.next_growth = state.growth() + (cx.state_allowance / REVIEW_FRACTION).clamp(1, self.disk.review_step(cx));
        self.schedule_check(state);
        self.quotas.review(state);
        self.blocks.clear();
        for (vhost, block) in self.quotas.blocks().chain(self.at_share.iter().map(|(vhost, block)| (*vhost, block))) {
            self.blocks.entry(vhost).or_insert_with(|| block.clone()).admits_workers &= block.admits_workers;
        }
        if let Some(vhost) = self.outpacing.and_then(|id| state.vhosts().get(id)) {
            let reason: String =
                format!("vhost '{}' is moving, and its copy has to catch up; wait, or cancel the move", vhost.name());
            self.blocks.entry(vhost.id).or_insert(VhostBlock { reason, admits_workers: false }).admits_workers = false;
        }
    }

    /// `total` is the state of all virtual hosts.
    fn review_shares(&mut self, total: u64, state: &State, cx: &Context) {
        self.refusals.clear();
        let mut earlier: BTreeMap<VhostId, VhostBlock> = std::mem::take(&mut self.at_share);
        let free: u64 = cx.state_allowance.saturating_sub(total);
        self.is_crowded = total >= free || cx.has_memory_alarm;
        if !self.is_crowded {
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
                self.at_share
                    .insert(vhost.id, VhostBlock { reason, admits_workers: used.state() <= share(FULL_FACTOR) });
            }
        }
    }
}
