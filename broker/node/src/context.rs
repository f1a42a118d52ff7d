//! What the node lends to its role and components on each call, and the failures that they report back.

use std::sync::Arc;
use std::time::Duration;

use understudy_core::Core;
use understudy_record::{Alarms, Identity};

use crate::shutdown::Shutdown;
use crate::{MemoryPlan, NodeConfig, NodeIo, Shared, TransientOptions};

/// The cost of encoding one exchange, queue or binding for a snapshot, in units of work.
const TOPOLOGY_ITEM_WORK: usize = 8;

/// State that every role uses.
pub(crate) struct Context {
    pub(crate) config: NodeConfig,
    pub(crate) transient: TransientOptions,
    /// When this process last gave up the role because its disk was slow.
    pub(crate) left_for_slow_disk: Option<Duration>,
    pub(crate) me: Identity,
    pub(crate) core: Core,
    pub(crate) io: Box<dyn NodeIo>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) shutdown: Shutdown,
    /// This replica's own alarms.
    pub(crate) alarms: Alarms,
    pub(crate) memory: MemoryPlan,
    /// Units of [`Core::take_work`] in one slice.
    pub(crate) slice_work: usize,
    /// The start of the current turn.
    pub(crate) now: Duration,
}

impl Context {
    /// How many exchanges, queues and bindings a snapshot or checkpoint reads in one slice.
    pub(crate) fn topology_slice(&self) -> usize {
        self.slice_work.div_ceil(TOPOLOGY_ITEM_WORK)
    }

    pub(crate) fn adopt_memory_plan(&mut self) {
        self.memory = self.shared.memory.plan().unwrap_or(self.memory);
        self.core.set_memory_allowance(self.memory.state, self.memory.transactions);
    }

    pub(crate) fn is_journal_stalled(&self) -> bool {
        self.io.journal_stalled_for() >= self.config.stall_timeout
    }

    pub(crate) fn not_primary(&self) -> String {
        format!("{} is not the primary", self.me.name)
    }
}

/// Why the process must acknowledge nothing more and exit, so that another replica takes over.
pub(crate) enum Failure {
    Fatal(String),
    /// Part of the log cannot be read back. The store is marked, so the next process needs a full resync.
    DamagedLog(String),
}
