//! The replicated table of prepared branches, and of the heuristic decisions that are not forgotten yet.
//!
//! Every replica keeps a branch's messages in memory, so a commit reads nothing and cannot fail. The parts of a large message
//! stay unclaimed until then. The deliveries that a branch settles stay in their queues, and the primary withholds them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use understudy_record::branch::{BranchRecord, BranchSpec, Decision, Xid};
use understudy_record::{BasePiece, Index, Message, PartRef, QueueId, ShortStr, VhostId};

use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::parts::part_bytes;

/// Approximate memory of a branch or a message beside its content, in bytes.
const OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct BranchTable {
    /// No inner map is empty.
    by_vhost: BTreeMap<VhostId, BTreeMap<Xid, Arc<Branch>>>,
    size: BranchSize,
    /// It has the same keys as `by_vhost`.
    sizes: BTreeMap<VhostId, BranchSize>,
    /// It has no user without branches.
    sizes_by_user: BTreeMap<(VhostId, ShortStr), BranchSize>,
    /// For each queue, the number of its branches, which is never 0, and of the messages that they publish to it.
    uses: BTreeMap<QueueId, (usize, u64)>,
    staged_messages: Vec<(Vec<QueueId>, Message)>,
    staged_decision: Option<(VhostId, Xid, Option<Decision>)>,
}

#[derive(Debug)]
pub(crate) struct Branch {
    pub(crate) spec: BranchSpec,
    /// With their target queues, which may have been deleted since.
    pub(crate) messages: Vec<(Vec<QueueId>, Message)>,
    size: BranchSize,
    /// Each with the number of messages for it.
    queues: Vec<(QueueId, u64)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BranchSize {
    pub(crate) branches: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) part_bytes: u64,
}

impl BranchSize {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            branches: self.branches + other.branches,
            memory_bytes: self.memory_bytes + other.memory_bytes,
            part_bytes: self.part_bytes + other.part_bytes,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            branches: self.branches - other.branches,
            memory_bytes: self.memory_bytes - other.memory_bytes,
            part_bytes: self.part_bytes - other.part_bytes,
        }
    }
}

impl Branch {
    pub(crate) fn new(spec: BranchSpec, messages: Vec<(Vec<QueueId>, Message)>) -> Self {
        let sizes = messages.iter().map(|(targets, it)| {
            let names = it.exchange.as_bytes().len() + it.routing_key.as_bytes().len();
            OVERHEAD_BYTES + size_of_val(&targets[..]) + names + it.properties.len() + it.body.len()
        });
        let memory_bytes = (OVERHEAD_BYTES + size_of_val(&spec.settlements[..]) + sizes.sum::<usize>()) as u64;
        let part_bytes = messages.iter().filter_map(|(_, it)| it.parts.as_deref()).map(part_bytes).sum();
        let mut queues: BTreeMap<QueueId, u64> = spec.settlements.iter().map(|(queue, ..)| (*queue, 0)).collect();
        messages.iter().flat_map(|(targets, _)| targets).for_each(|id| *queues.entry(*id).or_default() += 1);
        Self {
            spec,
            messages,
            size: BranchSize { branches: 1, memory_bytes, part_bytes },
            queues: queues.into_iter().collect(),
        }
    }

    pub(crate) fn size(&self) -> BranchSize {
        self.size
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &PartRef> {
        self.messages.iter().flat_map(|(_, message)| message.parts.as_deref().unwrap_or_default())
    }

    /// Those that it publishes to or settles in, each once.
    pub(crate) fn queues(&self) -> impl Iterator<Item = QueueId> {
        self.queues.iter().map(|(id, _)| *id)
    }

    /// The records that add it.
    pub(crate) fn records(self: Arc<Self>) -> impl Iterator<Item = BranchRecord> {
        (0..=self.messages.len()).map(move |position| match self.messages.get(position).cloned() {
            Some((targets, message)) => BranchRecord::Message { targets, message },
            None => BranchRecord::Add(self.spec.clone()),
        })
    }
}

impl BranchTable {
    pub(crate) fn get(&self, vhost: VhostId, xid: &Xid) -> Option<&Arc<Branch>> {
        self.by_vhost.get(&vhost)?.get(xid)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Branch>> {
        self.by_vhost.values().flat_map(BTreeMap::values)
    }

    /// In the order of their XIDs.
    pub(crate) fn of_vhost(&self, vhost: VhostId, after: Option<&Xid>) -> impl Iterator<Item = &Arc<Branch>> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.by_vhost.get(&vhost).into_iter().flat_map(move |all| all.range::<Xid, _>(range)).map(|(_, it)| it)
    }

    pub(crate) fn size(&self) -> BranchSize {
        self.size
    }

    pub(crate) fn size_of(&self, vhost: VhostId) -> BranchSize {
        self.sizes.get(&vhost).copied().unwrap_or_default()
    }

    pub(crate) fn size_of_user(&self, vhost: VhostId, user: &ShortStr) -> BranchSize {
        self.sizes_by_user.get(&(vhost, user.clone())).copied().unwrap_or_default()
    }

    pub(crate) fn uses(&self, queue: QueueId) -> usize {
        self.use_of(queue).0
    }

    /// The number of the queue's branches, and of the messages that they publish to it.
    pub(crate) fn use_of(&self, queue: QueueId) -> (usize, u64) {
        self.uses.get(&queue).copied().unwrap_or_default()
    }

    pub(crate) fn has_staged(&self) -> bool {
        !self.staged_messages.is_empty() || self.staged_decision.is_some()
    }

    /// They show the table as it is now, however late they are read.
    pub(super) fn pieces(&self) -> impl Iterator<Item = BasePiece> + use<> {
        let records = Vec::from_iter(self.iter().cloned()).into_iter().flat_map(Branch::records);
        records.map(|record| BasePiece::Branch(Box::new(record)))
    }

    pub(super) fn apply_staged_decision(&mut self) {
        let Some((vhost, xid, heuristic)) = self.staged_decision.take() else { return };
        if let Some(branch) = self.remove(vhost, &xid).filter(|_| heuristic.is_some()) {
            let mut spec = BranchSpec::new(vhost, xid, branch.spec.user.clone(), branch.spec.prepared_ms);
            spec.heuristic = heuristic;
            self.insert(Branch::new(spec, Vec::new()));
        }
    }

    fn insert(&mut self, branch: Branch) {
        self.size = self.size.plus(branch.size);
        self.sizes.insert(branch.spec.vhost, self.size_of(branch.spec.vhost).plus(branch.size));
        let of_user = self.sizes_by_user.entry((branch.spec.vhost, branch.spec.user.detached())).or_default();
        *of_user = of_user.plus(branch.size);
        for (queue, added) in branch.queues.iter().copied() {
            let (branches, messages) = self.use_of(queue);
            self.uses.insert(queue, (branches + 1, messages + added));
        }
        self.by_vhost.entry(branch.spec.vhost).or_default().insert(branch.spec.xid.clone(), Arc::new(branch));
    }

    fn remove(&mut self, vhost: VhostId, xid: &Xid) -> Option<Arc<Branch>> {
        let of_vhost = self.by_vhost.get_mut(&vhost)?;
        let branch = of_vhost.remove(xid)?;
        if of_vhost.is_empty() {
            self.by_vhost.remove(&vhost);
            self.sizes.remove(&vhost);
        }
        self.size = self.size.minus(branch.size);
        self.sizes.entry(vhost).and_modify(|size| *size = size.minus(branch.size));
        let user: (VhostId, ShortStr) = (vhost, branch.spec.user.clone());
        match self.size_of_user(vhost, &user.1).minus(branch.size) {
            BranchSize { branches: 0, .. } => self.sizes_by_user.remove(&user),
            left => self.sizes_by_user.insert(user, left),
        };
        for (queue, removed) in branch.queues.iter().copied() {
            match self.use_of(queue) {
                (branches @ 2.., messages) => _ = self.uses.insert(queue, (branches - 1, messages - removed)),
                _ => _ = self.uses.remove(&queue),
            }
        }
        Some(branch)
    }
}

impl State {
    pub(crate) fn branches(&self) -> &BranchTable {
        &self.branches
    }

    /// Applies the record or snapshot piece at `index`. On an error nothing has changed.
    pub(super) fn change_branches(&mut self, index: Index, record: &BranchRecord) -> Result<(), ApplyError> {
        match record {
            BranchRecord::Message { targets, message } => {
                if !targets.is_sorted_by(|one, next| one < next) {
                    return Err(ApplyError::Targets { index });
                }
                message.parts.as_ref().map_or(Ok(()), |parts| self.parts.check(index, parts))?;
                self.work.add(targets.len());
                self.branches.staged_messages.push((targets.clone(), message.detached()));
            }
            BranchRecord::Add(spec) => {
                self.vhost_mut(index, spec.vhost)?;
                if self.branches.get(spec.vhost, &spec.xid).is_some() {
                    return Err(ApplyError::AmidTransaction { index });
                }
                let messages = std::mem::take(&mut self.branches.staged_messages);
                let branch = Branch::new(spec.clone(), messages);
                self.grown_bytes += branch.size.memory_bytes;
                self.branches.insert(branch);
            }
            BranchRecord::Decide { vhost, xid, heuristic } => {
                self.branches.staged_decision = Some((*vhost, xid.clone(), *heuristic));
            }
        }
        Ok(())
    }

    /// Follows the discarding of all unclaimed parts. A commit that the log has only in part may have claimed some, too.
    pub(super) fn begin_epoch_of_branches(&mut self) {
        (self.branches.staged_messages, self.branches.staged_decision) = Default::default();
        self.branches.iter().flat_map(|it| it.parts()).for_each(|part| self.parts.add(part.index, part.bytes));
    }

    pub(super) fn delete_branches_of(&mut self, vhost: VhostId) {
        for branch in Vec::from_iter(self.branches.of_vhost(vhost, None).cloned()) {
            self.branches.remove(vhost, &branch.spec.xid);
            self.parts.set_aside(&Vec::from_iter(branch.parts().copied()));
        }
    }
}
