//! Decides, inherits and times out the branches of distributed transactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use understudy_record::branch::{BranchRecord, Decision, SettlementKind};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId, Record, ShortStr, VhostId};

use crate::bounds::MAX_BRANCH_AGE_IN_MOVE;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::requeue::RequeueReason;
use crate::routing::batch::{RoutedMessage, RoutingBatch};
use crate::state::branches::Branch;

const MAX_TIMEOUTS_PER_STEP: usize = 256;

const REQUEUE: Settlement = Settlement::Requeue(RequeueReason::ConsumerFailed);

/// Delays the AMQP 1.0 messages that are addressed to a queue. Their routing key is its name.
const QUEUE_DELAY_EXCHANGE: &str = "understudy.delayed.amq.default";

/// Targets of a message that are compared in one unit of work.
const TARGETS_PER_UNIT: usize = 64;

impl Primary {
    /// Ends a branch of the table together with its effects. A `heuristic` decision stays in the table.
    pub(in crate::primary) fn write_decision(
        &mut self,
        branch: &Branch,
        decision: Decision,
        heuristic: Option<Decision>,
        out: &mut Outputs,
    ) {
        let record = BranchRecord::Decide { vhost: branch.spec.vhost, xid: branch.spec.xid.clone(), heuristic };
        self.state.write(Record::Branch(Box::new(record)), out);
        if is_broken(Variant::SplitDecision) {
            self.state.write(Record::Transaction { staged: 0, settled: Vec::new() }, out);
        }
        self.write_effects(branch, decision, out);
    }

    /// Call it before deleting a queue. The branches that send to it by name, or have no other queue for a message, could no
    /// longer commit truthfully, so they are rolled back heuristically. A topic may lose its subscribers, and an exclusive queue
    /// may end with its owner, like the reply queue of a requester that has gone.
    pub(super) fn roll_back_branches_into(&mut self, id: QueueId, out: &mut Outputs) {
        let Some(queue) = self.state.queue(id).filter(|it| !it.is_exclusive()) else { return };
        let (vhost, name): (VhostId, ShortStr) = (queue.vhost, queue.spec.name.clone());
        let delay_exchange: ShortStr = ShortStr::from_static(QUEUE_DELAY_EXCHANGE);
        let delay_queue: Option<QueueId> = self.state.vhost(vhost).delay_queue(&delay_exchange);
        if [id].into_iter().chain(delay_queue).all(|it| self.state.branches().uses(it) == 0) {
            return;
        }
        let is_affected = |branch: &&Arc<Branch>| {
            branch.messages.iter().any(|(targets, message)| {
                self.state.work().add(1 + targets.len() / TARGETS_PER_UNIT);
                let is_last = || targets.iter().all(|other| *other == id || self.state.queue(*other).is_none());
                match message.exchange.as_bytes() {
                    b"" => targets.contains(&id),
                    b"amq.topic" => false,
                    _ if message.exchange == delay_exchange && message.routing_key == name => true,
                    _ => targets.contains(&id) && is_last(),
                }
            })
        };
        let affected: Vec<Arc<Branch>> =
            self.state.branches().of_vhost(vhost, None).filter(is_affected).cloned().collect();
        // It belongs to the deletion.
        let stamp = self.state.take_armed_stamp();
        for branch in affected {
            let cause: String = format!("it sends to queue '{name}', which is being deleted");
            self.warnings.warn(&format!("XA branch {} was rolled back", branch.spec.xid), &cause, &self.cx);
            self.write_decision(&branch, Decision::Rollback, Some(Decision::Rollback), out);
        }
        stamp.into_iter().for_each(|stamp| self.state.arm_stamp(stamp));
    }

    /// Writes one transaction. A commit must not fail, so it ignores length limits and deleted subscribers.
    pub(in crate::primary) fn write_effects(&mut self, branch: &Branch, decision: Decision, out: &mut Outputs) {
        let settlement = |kind| match (decision, kind) {
            (Decision::Commit, SettlementKind::Acknowledge) => Settlement::Dequeue,
            (Decision::Commit, SettlementKind::Reject) => Settlement::Reject,
            _ => REQUEUE,
        };
        let deliveries =
            Vec::from_iter(self.withheld(branch).map(|(queue, index, kind)| (queue, index, settlement(kind))));
        let copies = branch.messages.iter().cloned().map(|(mut targets, mut message)| {
            targets.retain(|id| decision == Decision::Commit && self.state.queue(*id).is_some());
            message.persistent &= targets.iter().any(|id| self.state.is_durable(*id));
            RoutedMessage { message, targets, seen: Vec::new() }
        });
        let (mut routed, batch) = (Vec::from_iter(copies), RoutingBatch::at(self.cx.time.wall_ms));
        if decision == Decision::Commit {
            let unrouted = routed.iter().filter(|it| it.targets.is_empty());
            unrouted.for_each(|it| self.activity.note_dropped(&it.message));
        }
        routed.iter().for_each(|message| self.router().reserve(message, &batch));
        let outcome = self.settle_together(deliveries, &batch);
        self.warnings.report_dropped(&batch, &self.state, &self.cx);
        routed
            .iter_mut()
            .for_each(|it| _ = self.router().remove_duplicates(&mut it.targets, &it.message.properties, &batch));
        let dropped = Vec::from_iter(routed.extract_if(.., |it| it.targets.is_empty()));
        routed.extend(outcome.letters);
        self.write_transaction(routed, outcome.settled, outcome.rejections, batch.orphans(), out);
        dropped.iter().for_each(|it| self.state.write_discard(it.message.parts.as_ref(), out));
        for id in branch.queues() {
            self.restart_postponed(id);
            self.delete_drained_exchange(id, out);
        }
    }

    /// A new primary delivers none of the messages that prepared branches settle.
    pub(super) fn inherit_branches(&mut self, out: &mut Outputs) {
        let branches = self.state.branches().iter().filter(|_| !is_broken(Variant::DeliverPrepared));
        let withheld: BTreeSet<_> =
            branches.flat_map(|it| self.withheld(it)).map(|(id, index, _)| (id, index)).collect();
        for (id, index) in &withheld {
            self.state.queue_mut(*id).into_iter().for_each(|queue| _ = queue.hand_out_early(*index));
        }
        for id in BTreeSet::from_iter(withheld.into_iter().map(|(id, _)| id)) {
            self.marks.raise_to_cursor(id, &mut self.state, &self.cx, out);
        }
    }

    /// The branch's deliveries that are still in their queues.
    pub(super) fn withheld(&self, branch: &Branch) -> impl Iterator<Item = (QueueId, Index, SettlementKind)> {
        let all = branch.spec.settlements.iter().copied();
        all.filter(|(id, index, _)| self.state.queue(*id).is_some_and(|queue| queue.contains(*index)))
    }

    /// Releases what overdue branches hold, if they are not prepared. Their channels stay open.
    pub(super) fn time_out_branches(&mut self, out: &mut Outputs) {
        for _ in 0..MAX_TIMEOUTS_PER_STEP {
            let Some(origin) = self.transactions.pop_overdue(self.cx.time.steady) else { return };
            let Some(channel) = self.connections.find_channel(origin) else { continue };
            let was_at_limit = channel.is_at_limit();
            let (published, deliveries) = self.transactions.time_out(channel);
            published.iter().for_each(|held| self.state.write_discard(held.routed.message.parts.as_ref(), out));
            self.release_deliveries(origin, was_at_limit, deliveries.iter().map(|unacked| (*unacked, REQUEUE)));
            deliveries.into_iter().for_each(|Unacked { queue, index, .. }| self.note_settled(queue, index, REQUEUE));
            self.dead_letters.assign_rejections(origin);
        }
    }

    /// Whether the virtual host has branches, which do not move with it.
    ///
    /// # Errors
    /// If one of them is unlikely to end soon.
    pub(in crate::primary) fn awaits_branches(&self, vhost: VhostId) -> Result<bool, String> {
        let all = || self.state.branches().of_vhost(vhost, None).filter(|_| !is_broken(Variant::MoveWithoutBranches));
        let age_ms = |branch: &Branch| u128::from(branch.spec.prepared_ms.abs_diff(self.cx.time.wall_ms));
        match all().any(|branch| age_ms(branch) > MAX_BRANCH_AGE_IN_MOVE.as_millis()) {
            true => Err("the virtual host has unfinished XA branches; see `understudy transaction list`".to_owned()),
            false => Ok(all().next().is_some()),
        }
    }
}
