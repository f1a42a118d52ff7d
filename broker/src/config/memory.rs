//! The memory flags. Unless they give a limit, it is the container's, which can change while the broker runs.

use understudy_node::MemoryPlan;

use super::ConfigError;
use crate::process_memory;

/// The default share of the memory limit for message bodies.
const DEFAULT_BUDGET_PERCENT: u8 = 40;

/// In percent. Below this, the broker's own code would already reach the watermark.
pub(super) const MIN_MEMORY_WATERMARK: u8 = 10;

/// The limit if not even the machine's memory size can be read, which should not happen on Linux.
const UNKNOWN_MEMORY_BYTES: u64 = 1 << 30;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryFlags {
    pub(super) limit: Option<u64>,
    pub(super) sharers: u64,
    pub(super) budget: Option<u64>,
    pub(super) watermark: u8,
}

impl MemoryFlags {
    /// The limit as of now. `None` if it cannot be read.
    pub(crate) fn limit(&self) -> Option<u64> {
        self.limit.or_else(|| Some(process_memory::memory_limit()? / self.sharers.max(1)))
    }

    pub(super) fn initial_limit(&self) -> u64 {
        self.limit().unwrap_or(UNKNOWN_MEMORY_BYTES / self.sharers.max(1))
    }

    /// Whether an administrator has chosen the size of the cache.
    pub(crate) fn has_budget(&self) -> bool {
        self.budget.is_some()
    }

    /// This broker's part of its container's socket buffers.
    pub(crate) fn socket_bytes(&self) -> u64 {
        process_memory::socket_bytes().unwrap_or(0) / self.sharers.max(1)
    }

    /// The default replaces a budget that no longer fits, because the limit has been lowered.
    pub(crate) fn plan(&self, limit: u64) -> MemoryPlan {
        let mark: u64 = share(limit, self.watermark);
        // A low watermark also lowers the default budget.
        let default: u64 = share(limit, DEFAULT_BUDGET_PERCENT.min(self.watermark / 2));
        MemoryPlan::new(limit, mark, self.budget.filter(|budget| *budget < mark).unwrap_or(default))
    }

    pub(super) fn check(&self, limit: u64) -> Result<(), ConfigError> {
        if !(MIN_MEMORY_WATERMARK..=100).contains(&self.watermark) {
            return Err(ConfigError::MemoryWatermark(self.watermark));
        }
        match (self.budget, share(limit, self.watermark)) {
            (Some(budget @ 1..), mark) if budget >= mark => Err(ConfigError::MemoryBudget { budget, mark }),
            _ => Ok(()),
        }
    }
}

fn share(limit: u64, percent: u8) -> u64 {
    u64::try_from(u128::from(limit) * u128::from(percent) / 100).unwrap_or(u64::MAX)
}
