//! Shrinks the cache of message bodies before resident memory reaches the alarm, which would block every virtual host.
//!
//! The account misses the allocator's rounding, the pages that it has yet to return, and clients beyond their allowance.

use understudy_node::MemoryPlan;

/// Resident memory should stay this fraction below the watermark.
const MARGIN_FRACTION: u64 = 8;

/// This fraction of the cache always stays, so that consumers can read ahead.
const KEPT_FRACTION: u64 = 16;

/// In bytes.
#[derive(Clone, Copy)]
pub(super) struct InUse {
    pub(super) resident: u64,
    pub(super) cache: u64,
    pub(super) clients: u64,
}

/// The bytes that the cache may have. Clients can take their allowance between two samples, so half of its rest is kept free.
pub(super) fn size(plan: &MemoryPlan, watermark: u64, used: InUse) -> u64 {
    let margin: u64 = watermark / MARGIN_FRACTION + plan.clients.saturating_sub(used.clients) / 2;
    let others: u64 = used.resident.saturating_sub(used.cache) + plan.sockets;
    watermark.saturating_sub(margin + others).clamp(plan.cache / KEPT_FRACTION, plan.cache)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_yields_only_as_resident_memory_nears_the_watermark() {
        let (watermark, cache) = (800 << 20, 400 << 20);
        let plan = MemoryPlan::new(1000 << 20, watermark, cache);
        for (resident, clients, expected) in [(500, 0, 400), (650, 0, 350), (750, 300, 350), (1200, 300, 25)] {
            let used = InUse { resident: resident << 20, cache, clients: clients << 20 };
            assert_eq!(size(&plan, watermark, used) >> 20, expected, "{resident} MiB");
        }
    }
}
