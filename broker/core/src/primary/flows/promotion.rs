//! What a new primary does before it serves clients.

use std::collections::{BTreeMap, BTreeSet};

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{
    Admin, DeathReason as Reason, Index, QueueId, Record, Rejection, Replicate, ShortStr, VhostId,
};

use crate::balance::Departure;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::features::retries::Retries;
use crate::queue::Queue;
use crate::state::vhost::Vhost;

impl Primary {
    pub(crate) fn start(&mut self, out: &mut Outputs) {
        let staged = self.state.vhosts().iter().filter(|vhost| vhost.is_staged()).flat_map(Vhost::queue_ids);
        for id in staged.collect::<Vec<_>>() {
            self.state.queue_mut(id).into_iter().for_each(Queue::hold);
        }
        let in_group = self.state.vhosts().iter().filter(|vhost| vhost.placement.is_some()).map(|vhost| vhost.id);
        for vhost in in_group.collect::<Vec<_>>() {
            self.remove_temporary_ttl(vhost, out);
        }
        self.inherit_sessions(out);
        let exclusive =
            self.state.queues().values().filter(|it| it.spec.exclusive && !self.connections.has_owner(it.id));
        let exclusive: BTreeSet<QueueId> = exclusive.map(|queue| queue.id).collect();
        exclusive.into_iter().for_each(|id| self.delete_queue(id, out));
        if self.state.has_new_writer() {
            self.clear_unreplicated(out);
        }
        self.inherit_branches(out);
        if !is_broken(Variant::ForgetRejections) {
            self.resume_rejections(out);
        }
        self.resume_displaced(out);
        Vec::from_iter(self.state.queues().ids()).into_iter().for_each(|id| self.inherit_deferrals(id));
        self.continue_deferrals(out);
        if is_broken(Variant::ReleaseAtPromotion) {
            for queue in self.state.queues().oldest_first().filter(|queue| queue.is_internal()) {
                queue.due(u64::MAX).for_each(|index| self.dead_letters.add(queue.id, index, Reason::Expired));
            }
        }
        self.keep_excess_messages();
        self.retries = Retries::new(&self.state);
        self.state.queues().values().for_each(|queue| self.expiries.watch(queue));
        let streams = self.state.queues().values().filter(|queue| queue.is_stream()).map(|queue| queue.id);
        Vec::from_iter(streams).into_iter().for_each(|id| self.watch_stream(id, Index(0)));
        self.inherit_draining_exchanges();
        self.restart_unused_timers();
        self.warn_of_uncompiled_policies();
        self.adopt_quotas();
    }

    /// A migration. Below cluster version 6, the target of a move had this policy during each step, and a log may end there.
    fn remove_temporary_ttl(&mut self, vhost: VhostId, out: &mut Outputs) {
        let name = ShortStr::from_static("amq.understudy.move");
        if self.state.vhost(vhost).policies.specs_named(&name).any(|(is_operator, _)| is_operator) {
            self.state.write(Record::Admin(Admin::PolicyDelete { vhost, operator: true, name }), out);
            self.follow_changed_rules();
        }
    }

    fn warn_of_uncompiled_policies(&mut self) {
        for vhost in self.state.vhosts().iter() {
            for name in vhost.policies.uncompiled() {
                let warning = "its pattern is too complex to compile, so it applies to nothing; set another pattern";
                self.warnings.warn(&format!("policy '{name}' in vhost '{}'", vhost.name()), warning, &self.cx);
            }
        }
    }

    pub(crate) fn keep_excess_messages(&mut self) {
        self.length_limits.keep_excess(self.state.queues().values(), &self.state);
    }

    pub(crate) fn restart_unused_timers(&mut self) {
        self.sessions.restart_timers(&self.cx);
        self.unused.restart_all(&self.state, &self.consumers, &self.cx);
    }

    /// Removes what only the previous primary's store had.
    fn clear_unreplicated(&mut self, out: &mut Outputs) {
        let queues = self.state.queues().values().filter(|queue| !queue.is_replicated());
        let queues: BTreeMap<_, _> = queues.map(|queue| (queue.id, queue.spec.replicate)).collect();
        for (queue, replicate) in queues {
            if replicate == Replicate::Nothing {
                self.delete_queue(queue, out);
            } else {
                self.state.write_unreplicated_purge(queue, out);
            }
        }
        for vhost in self.state.vhosts().iter().map(|vhost| vhost.id).collect::<Vec<_>>() {
            for name in self.state.vhost(vhost).unreplicated_exchanges() {
                // An auto-delete exchange may have been deleted with an earlier one.
                if self.state.vhost(vhost).exchanges.contains_key(&name) {
                    self.write_exchange_delete(vhost, name, None, out);
                }
            }
        }
    }

    /// Withholds the messages that committed transactions have rejected, and dead-letters them.
    fn resume_rejections(&mut self, out: &mut Outputs) {
        let rejections = self.state.rejections();
        for &Rejection { queue, message, at_delivery_limit } in &rejections {
            if self.state.queue_mut(queue).is_some_and(|queue| queue.hand_out_early(message)) {
                let reason = if at_delivery_limit { Reason::DeliveryLimit } else { Reason::Rejected };
                self.dead_letters.add(queue, message, reason);
            } else if self.state.queue(queue).is_some_and(|queue| !queue.contains(message)) {
                // The message was unreplicated and is lost. This removes its rejection on every replica.
                self.state.write_dequeue(queue, vec![message], Departure::NotReplicated, out);
            }
        }
        // The look-ahead covers only messages above the cursor, which has now passed ready ones.
        for of_queue in rejections.chunk_by(|one, next| one.queue == next.queue) {
            self.marks.raise_to_cursor(of_queue[0].queue, &mut self.state, &self.cx, out);
        }
    }
}
