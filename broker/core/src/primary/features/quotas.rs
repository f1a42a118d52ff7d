//! Compares virtual hosts with their quotas. [`Shares`](super::shares::Shares) turns the result into blocks.

use std::collections::BTreeMap;

use understudy_record::{Quota, VhostId, VhostRole};

use crate::error::{Failure, precondition_failed};
use crate::memory::{MemoryUse, VhostBlock};
use crate::state::State;
use crate::state::vhost::Vhost;

/// Workers may add this fraction of a quota to what the virtual host held when it was blocked.
const EXCESS_FRACTION: u64 = 8;

/// A block ends this fraction below the quota, so that it does not begin again with the next message.
const HYSTERESIS_FRACTION: u64 = 16;

/// Topology leaves this fraction of `max-memory` to messages, so that a leak of queues does not block publishers.
const MESSAGES_FRACTION: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Quotas {
    reached: BTreeMap<(VhostId, Quota), Reached>,
    /// The virtual hosts to compare. It is a field to reuse its allocation.
    changed: Vec<VhostId>,
}

#[derive(Debug)]
struct Reached {
    limit: u64,
    /// Workers wait from here on.
    ceiling: u64,
    block: VhostBlock,
}

impl Quotas {
    pub(super) fn blocks(&self) -> impl Iterator<Item = (VhostId, &VhostBlock)> {
        self.reached.iter().map(|((vhost, _), it)| (*vhost, &it.block))
    }

    /// Visits every quota. The queues must have been recounted.
    pub(super) fn review(&mut self, state: &State) {
        let mut earlier = std::mem::take(&mut self.reached);
        for (&(id, quota), &limit) in state.parameters().quotas() {
            let Some((vhost, used)) = usage(id, state) else { continue };
            let earlier = earlier.remove(&(id, quota)).filter(|it| it.limit == limit);
            let margin: u64 = if earlier.is_some() { limit / HYSTERESIS_FRACTION } else { 0 };
            if counted(quota, &used) + margin >= limit {
                // One large message, or a lowered quota, must not leave them without a margin.
                let ceiling: u64 = (counted(quota, &used).max(limit) + limit / EXCESS_FRACTION)
                    .min(earlier.as_ref().map_or(u64::MAX, |it| it.ceiling));
                let reason: String = earlier.map_or_else(|| explain(vhost, quota, limit, &used), |it| it.block.reason);
                let admits_workers: bool = counted(quota, &used) < ceiling;
                self.reached
                    .insert((id, quota), Reached { limit, ceiling, block: VhostBlock { reason, admits_workers } });
            }
        }
    }

    /// Whether a review would begin or tighten a block. Visits only `acting` and the virtual hosts of changed queues.
    pub(super) fn need_review(&mut self, acting: Option<VhostId>, state: &mut State) -> bool {
        self.changed.clear();
        self.changed.extend(acting);
        state.queues_mut().recount_with(|vhost| self.changed.push(vhost));
        self.changed.dedup();
        let of_vhost =
            |id: &VhostId| state.parameters().quotas().range((*id, Quota::Memory)..=(*id, Quota::StoredBytes));
        self.changed.iter().flat_map(of_vhost).any(|(&(id, quota), &limit)| {
            let threshold: u64 = match self.reached.get(&(id, quota)) {
                None => limit,
                Some(it) if it.block.admits_workers => it.ceiling,
                Some(_) => return false,
            };
            usage(id, state).is_some_and(|(_, used)| counted(quota, &used) >= threshold)
        })
    }
}

/// Fails if `max-memory` has no room for another queue, exchange or binding.
pub(super) fn check_topology(id: VhostId, state: &State) -> Result<(), Failure> {
    if let Some(limit) = state.parameters().quotas().get(&(id, Quota::Memory))
        && let Some((vhost, used)) = usage(id, state)
        && used.topology() >= limit - limit / MESSAGES_FRACTION
    {
        return Err(precondition_failed(format!(
            "vhost '{}' has no room for more topology in its max-memory quota of {limit} bytes: it holds {}, or raise \
             the quota",
            vhost.name(),
            used.only_topology().largest_part()
        )));
    }
    Ok(())
}

/// `None` where quotas do not apply. A move must be able to copy a virtual host that exceeds them.
fn usage(id: VhostId, state: &State) -> Option<(&Vhost, MemoryUse)> {
    let vhost: &Vhost = state.vhosts().get(id)?;
    let is_exempt: bool = vhost.is_staged() || matches!(vhost.role(), Some(VhostRole::Elsewhere { .. }));
    (!is_exempt).then(|| (vhost, state.memory_of(vhost)))
}

fn counted(quota: Quota, used: &MemoryUse) -> u64 {
    if quota == Quota::Memory { used.state() } else { used.stored }
}

/// The operator recognises the block of a virtual host by the prefix `vhost '`.
fn explain(vhost: &Vhost, quota: Quota, limit: u64, used: &MemoryUse) -> String {
    let remedy: String = match quota {
        Quota::Memory => format!("it holds {}", used.largest_part()),
        _ => "consume or purge messages, shorten the retention of streams, delete exchanges with delayed messages"
            .to_owned(),
    };
    format!(
        "vhost '{}' has reached its {} quota of {limit} bytes: {remedy}, or raise the quota",
        vhost.name(),
        quota.name()
    )
}
