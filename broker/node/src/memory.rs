//! A broker's memory account: how the limit is divided, and what each virtual host holds.
//!
//! The core enforces the allowances for state and transactions, and the connections enforce that for clients. Message bodies are
//! cached in whatever the core leaves unused.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use understudy_core::{Core, MemoryUse, VhostBlock};
use understudy_record::ShortStr;

/// The program, its threads, and the buffers of the journal and of checkpoints.
const PROGRAM_BYTES: u64 = 24 << 20;

/// Uncommitted records may take this fraction of the limit, within the bounds below.
const UNCOMMITTED_FRACTION: u64 = 16;
const MIN_UNCOMMITTED_BYTES: u64 = 4 << 20;
/// A slow disk or backup gains nothing from more.
const MAX_UNCOMMITTED_BYTES: u64 = 64 << 20;

/// What is divided even if the limit has no room for it, so that consumers and administrators can still work.
const MIN_DIVIDED_BYTES: u64 = 32 << 20;

/// Percentages of the memory between the reserve and the watermark. Clients get the rest.
const STATE_PERCENT: u64 = 57;
const TRANSACTIONS_PERCENT: u64 = 15;

/// Memory per resident message beside its body and properties: names, bookkeeping and the allocator's rounding.
const MESSAGE_OVERHEAD_BYTES: u64 = 512;

/// The allowances that follow from a memory limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    /// The program and the uncommitted records. No virtual host is charged for it.
    pub reserve: u64,
    pub state: u64,
    pub transactions: u64,
    pub clients: u64,
    /// The most for message bodies.
    pub cache: u64,
    /// The part of `reserve` for uncommitted records. Publishers pause above it.
    pub(crate) uncommitted: u64,
    /// The kernel's socket buffers, which count against a container's limit.
    pub sockets: u64,
}

impl MemoryPlan {
    /// Divides the memory below `watermark`, where the alarm begins. The rest of `limit` covers errors in the estimates.
    pub fn new(limit: u64, watermark: u64, cache: u64) -> Self {
        let uncommitted: u64 = (limit / UNCOMMITTED_FRACTION).clamp(MIN_UNCOMMITTED_BYTES, MAX_UNCOMMITTED_BYTES);
        let reserve: u64 = PROGRAM_BYTES + uncommitted;
        let divided: u64 = watermark.saturating_sub(reserve).max(MIN_DIVIDED_BYTES);
        let [state, transactions] = [STATE_PERCENT, TRANSACTIONS_PERCENT].map(|percent| divided / 100 * percent);
        Self { reserve, state, transactions, clients: divided - state - transactions, cache, uncommitted, sockets: 0 }
    }

    /// For a node that was given no limit.
    pub(crate) fn unlimited(cache: u64) -> Self {
        Self::new(u64::MAX, u64::MAX, cache)
    }

    /// The bytes of bodies and properties that may stay in memory now.
    pub(crate) fn body_budget(&self, core: &Core) -> u64 {
        let cache: u64 = self.cache_beside(core.state_bytes() + core.transaction_bytes());
        cache.saturating_sub(core.resident_messages() * MESSAGE_OVERHEAD_BYTES)
    }

    /// A cache that is configured larger than the core's allowances keeps its size until they are used.
    fn cache_beside(&self, used: u64) -> u64 {
        self.cache.min(self.cache.max(self.state + self.transactions).saturating_sub(used + self.sockets))
    }
}

/// What the core holds, in bytes.
#[derive(Clone, Debug, Default)]
pub struct MemoryReport {
    /// Omits the virtual hosts that hold nothing.
    pub vhosts: BTreeMap<ShortStr, MemoryUse>,
    pub cache: u64,
    pub deliveries: u64,
}

/// The account as other threads see it.
#[derive(Debug, Default)]
pub struct SharedMemory {
    plan: Mutex<Option<MemoryPlan>>,
    report: Mutex<Arc<MemoryReport>>,
    /// What connections hold, in total and by virtual host.
    clients: Mutex<(u64, Vec<(String, u64)>)>,
    blocks: Mutex<BTreeMap<ShortStr, VhostBlock>>,
    /// Spares connections the lock.
    has_blocks: AtomicBool,
}

impl SharedMemory {
    pub fn plan(&self) -> Option<MemoryPlan> {
        *lock(&self.plan)
    }

    /// The node adopts it at its next tick.
    pub fn set_plan(&self, plan: MemoryPlan) {
        *lock(&self.plan) = Some(plan);
    }

    /// It is renewed a few times a second.
    pub fn report(&self) -> Arc<MemoryReport> {
        lock(&self.report).clone()
    }

    pub fn client_bytes(&self) -> u64 {
        lock(&self.clients).0
    }

    pub fn set_client_bytes(&self, total: u64, by_vhost: Vec<(String, u64)>) {
        *lock(&self.clients) = (total, by_vhost);
    }

    /// The bytes of each virtual host that holds any: the parts of [`MemoryUse`], and `clients`. A missing part is 0.
    pub fn by_vhost(&self) -> BTreeMap<String, BTreeMap<&'static str, u64>> {
        let mut all: BTreeMap<String, BTreeMap<&str, u64>> =
            self.report().vhosts.iter().map(|(name, used)| (name.to_string(), used.parts().collect())).collect();
        for (name, bytes) in &lock(&self.clients).1 {
            all.entry(name.clone()).or_default().insert("clients", *bytes);
        }
        all
    }

    /// A change wakes the watchers of [`Shared::flow`](crate::Shared::flow).
    #[inline]
    pub fn block_of(&self, vhost: &ShortStr) -> Option<VhostBlock> {
        self.has_blocks.load(Ordering::Acquire).then(|| lock(&self.blocks).get(vhost).cloned())?
    }

    pub fn blocks(&self) -> BTreeMap<ShortStr, VhostBlock> {
        lock(&self.blocks).clone()
    }

    pub(crate) fn update_report(&self, core: &Core) {
        let in_use = core.memory_by_vhost().filter(|(_, used)| *used != MemoryUse::default());
        let vhosts: BTreeMap<ShortStr, MemoryUse> = in_use.map(|(name, used)| (name.clone(), used)).collect();
        let cache: u64 = core.resident_bytes() + core.resident_messages() * MESSAGE_OVERHEAD_BYTES;
        *lock(&self.report) = Arc::new(MemoryReport { vhosts, cache, deliveries: core.delivery_bytes() });
    }

    /// Returns whether they have changed.
    pub(crate) fn update_blocks(&self, core: &Core) -> bool {
        let blocks: BTreeMap<ShortStr, VhostBlock> =
            core.blocked_vhosts().map(|(name, block)| (name.clone(), block.clone())).collect();
        let before: BTreeMap<ShortStr, VhostBlock> = std::mem::replace(&mut *lock(&self.blocks), blocks.clone());
        self.has_blocks.store(!blocks.is_empty(), Ordering::Release);
        for (_, block) in blocks.iter().filter(|(name, _)| !before.contains_key(*name)) {
            tracing::warn!("publishers are blocked: {}", block.reason);
        }
        for name in before.keys().filter(|name| !blocks.contains_key(*name)) {
            tracing::info!("this broker no longer blocks the publishers of vhost '{name}'");
        }
        blocks != before
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(limit: u64) -> MemoryPlan {
        MemoryPlan::new(limit, limit / 5 * 4, limit / 5 * 2)
    }

    /// `docs/sizing.md` has these figures.
    #[test]
    fn the_allowances_add_up_to_the_watermark() {
        for (limit, expected) in [(256 << 20, [40, 93, 24, 46]), (1 << 30, [88, 416, 109, 204])] {
            let MemoryPlan { reserve, state, transactions, clients, .. } = plan(limit);
            assert_eq!([reserve, state, transactions, clients].map(|bytes| bytes >> 20), expected);
            assert_eq!(reserve + state + transactions + clients, limit / 5 * 4);
        }
    }

    #[test]
    fn the_cache_yields_to_state_and_to_sockets() {
        let plan = plan(1 << 30);
        assert_eq!(plan.cache_beside(0), plan.cache);
        assert_eq!(plan.cache_beside(plan.state), plan.transactions);
        assert_eq!(MemoryPlan { sockets: plan.state, ..plan }.cache_beside(plan.transactions), 0);
    }
}
