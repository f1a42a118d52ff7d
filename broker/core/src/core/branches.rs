//! Describes the branches of distributed transactions.

use std::collections::BTreeSet;

use understudy_record::branch::Xid;
use understudy_record::{QueueId, ShortStr};

use crate::branch_description::{BranchDescription, BranchFigures};
use crate::core::Core;
use crate::state::branches::Branch;

const LISTED_QUEUES: usize = 16;

impl Core {
    /// By virtual host and XID. There are at most [`crate::MAX_BRANCHES`] in each virtual host.
    pub fn branches(&self) -> impl Iterator<Item = BranchDescription> {
        self.state().branches().iter().map(|branch| self.describe_branch(branch))
    }

    pub fn branch(&self, vhost: &ShortStr, xid: &Xid) -> Option<BranchDescription> {
        let branch = self.state().branches().get(self.state().vhosts().named(vhost)?.id, xid)?;
        Some(self.describe_branch(branch))
    }

    /// The number of prepared branches that publish to the queue or settle in it.
    pub fn branches_using(&self, queue: QueueId) -> usize {
        self.state().branches().uses(queue)
    }

    /// Visits every branch.
    pub fn branch_figures(&self) -> BranchFigures {
        let (table, size) = (self.state().branches(), self.state().branches().size());
        let times = || table.iter().filter(|it| it.spec.heuristic.is_none()).map(|it| it.spec.prepared_ms);
        let in_doubt = times().count();
        BranchFigures {
            in_doubt,
            heuristic: size.branches - in_doubt,
            memory_bytes: size.memory_bytes,
            part_bytes: size.part_bytes,
            oldest_prepared_ms: times().min(),
        }
    }

    fn describe_branch(&self, branch: &Branch) -> BranchDescription {
        let (state, spec, size) = (self.state(), &branch.spec, branch.size());
        let queues =
            branch.queues().take(LISTED_QUEUES).filter_map(|id| state.queue(id)).filter(|it| !it.is_internal());
        BranchDescription {
            vhost: state.vhost(spec.vhost).name().clone(),
            xid: spec.xid.clone(),
            user: spec.user.clone(),
            prepared_ms: spec.prepared_ms,
            heuristic: spec.heuristic,
            publishes: branch.messages.len(),
            settlements: spec.settlements.len(),
            bytes: size.memory_bytes + size.part_bytes,
            queues: BTreeSet::from_iter(queues.map(|queue| queue.spec.name.clone())).into_iter().collect(),
        }
    }
}
