//! Applies the records that change virtual hosts, exchanges, queues, bindings, accounts and policies.

use understudy_record::{
    Admin, Binding, Destination, ExchangeSpec, Index, QueueId, QueueSpec, Record, ShortStr, VhostId,
};

use crate::bounds::BINDINGS_PER_SLICE;
use crate::memory::{binding_bytes, exchange_bytes};
use crate::queue::Queue;
use crate::queue::footprint::Footprint;
use crate::queue::rules::QueueRules;
use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::parts::release;
use crate::state::vhost::{Vhost, detached_queue};

/// Units of [`Work`](crate::work::Work) for a record that changes the topology.
pub(crate) const TOPOLOGY_WORK: usize = 8;

impl State {
    /// Applies a topology record within one virtual host.
    pub(super) fn change(&mut self, index: Index, vhost: VhostId, record: &Record) -> Result<(), ApplyError> {
        match record {
            Record::ExchangeDeclare(spec) => self.declare_exchange(index, vhost, spec),
            Record::ExchangeDelete { name } => {
                let delay_queue = self.vhost_mut(index, vhost)?.delay_queue(name);
                self.remembered -= self.vhost_mut(index, vhost)?.delete_exchange(index, name)?;
                self.delete_delay_queue(delay_queue);
                self.note_unbinding(vhost);
                Ok(())
            }
            Record::QueueDeclare(spec) => self.declare_queue(index, vhost, spec),
            Record::Bind(binding) => self.bind(index, vhost, binding),
            Record::Unbind(binding) => self.vhost_mut(index, vhost)?.unbind(index, binding),
            _ => Err(ApplyError::NotInVhost { index }),
        }
    }

    fn declare_queue(&mut self, index: Index, vhost: VhostId, spec: &QueueSpec) -> Result<(), ApplyError> {
        self.check_new_queue(index, vhost, spec)?;
        self.add_queue(Queue::new(vhost, QueueId(index), detached_queue(spec)));
        Ok(())
    }

    pub(super) fn add_exchange(&mut self, index: Index, vhost: VhostId, spec: &ExchangeSpec) -> Result<(), ApplyError> {
        let unknown = ApplyError::UnknownVhost { index, vhost };
        self.grown_bytes += exchange_bytes(spec);
        self.vhosts.get_mut(vhost).ok_or(unknown)?.declare_exchange(index, spec, &self.work)
    }

    /// The queue's virtual host must exist.
    pub(crate) fn add_queue(&mut self, mut queue: Queue) {
        if let Some(vhost) = self.vhosts.get(queue.vhost).filter(|vhost| !vhost.policies.is_empty()) {
            queue.policies = vhost.policies.of_queue(&queue.spec, &self.work).to_applied();
            queue.rules = QueueRules::of_queue(&queue.spec, queue.policies.settings());
        }
        if queue.is_internal() {
            queue.rules = self.delay_rules(&queue);
        }
        self.counts.add(&queue);
        self.grown_bytes += Footprint::of(&queue).fixed;
        if let Some(vhost) = self.vhosts.get_mut(queue.vhost) {
            if let Some(exchange) = queue.delaying_exchange().and_then(|name| vhost.exchanges.get_mut(name)) {
                exchange.delay_queue = Some(queue.id);
            } else {
                vhost.names.insert(queue.spec.name.clone(), queue.id);
                vhost.sorted_names.insert(queue.spec.name.clone(), queue.id);
                vhost.reply_queues += usize::from(queue.is_for_replies());
            }
        }
        self.queues.insert(queue);
    }

    pub(super) fn delete_queue(&mut self, index: Index, id: QueueId) -> Result<(), ApplyError> {
        // An internal queue is deleted only with its exchange.
        let is_declared = !self.known_queue(index, id)?.is_internal();
        let queue = is_declared
            .then(|| self.take_out_queue(id))
            .flatten()
            .ok_or(ApplyError::UnknownQueue { index, queue: id })?;
        if let Some(vhost) = self.vhosts.get_mut(queue.vhost) {
            vhost.names.remove(&queue.spec.name);
            vhost.sorted_names.remove(&queue.spec.name);
            vhost.reply_queues -= usize::from(queue.is_for_replies());
            vhost.unbind_destination(Destination::Queue(id));
        }
        self.note_unbinding(queue.vhost);
        self.deleted.extend(queue.into_entries());
        Ok(())
    }

    /// Leaves the queue's name and bindings in its virtual host, for the caller to remove.
    pub(super) fn take_out_queue(&mut self, id: QueueId) -> Option<Queue> {
        let mut queue = self.queues.remove(&id)?;
        self.counts.remove(&queue);
        self.sessions.forget_queue(id);
        self.remembered -= queue.remembered();
        self.evictable.remove(&mut queue);
        Some(queue)
    }

    /// Frees at least `messages` of the deleted queues' messages, or all of them.
    pub(crate) fn free_deleted(&mut self, messages: usize) {
        let mut freed = 0;
        while freed < messages
            && let Some(entries) = self.deleted.front_mut()
        {
            for (index, entry) in entries.take_first_ring() {
                release(&mut self.tally, &mut self.parts, Index(index), &entry);
                freed += 1;
            }
            self.deleted.pop_front_if(|entries| entries.len() == 0);
        }
        self.work.add(freed);
    }

    fn note_unbinding(&mut self, vhost: VhostId) {
        if self.vhosts.get(vhost).is_some_and(Vhost::has_deleted_bindings) {
            self.unbinding.insert(vhost);
        }
    }

    /// Frees up to `count` bindings of deleted queues and exchanges, and as many of deleted virtual hosts.
    pub(crate) fn free_deleted_bindings(&mut self, count: usize) {
        self.deleted_routes.pop_if(|routes| routes.free(count));
        let Some(id) = self.unbinding.pop_first() else { return };
        self.vhosts.get_mut(id).into_iter().for_each(|vhost| vhost.free_deleted_bindings(count));
        self.note_unbinding(id);
    }

    pub(crate) fn bind(&mut self, index: Index, vhost: VhostId, binding: &Binding) -> Result<(), ApplyError> {
        let destination_name = match &binding.destination {
            Destination::Queue(id) => match self.known_queue(index, *id)? {
                queue if queue.vhost == vhost => queue.spec.name.clone(),
                _ => return Err(ApplyError::UnknownQueue { index, queue: *id }),
            },
            Destination::Exchange(name) => name.clone(),
        };
        self.grown_bytes += binding_bytes(binding, true);
        self.vhost_mut(index, vhost)?.bind(index, binding, &destination_name)
    }

    pub(crate) fn administer(&mut self, index: Index, change: &Admin) -> Result<(), ApplyError> {
        self.changed_rules.clear();
        self.admin_index = index;
        match change {
            Admin::VhostCreate(spec) => {
                if self.vhosts.named(&spec.name).is_some() {
                    return Err(ApplyError::Exists { index, name: spec.name.clone() });
                }
                self.vhosts.add(VhostId(index), spec);
                if self.is_version_4() {
                    self.vhost_mut(index, VhostId(index))?.policies.begin_version_4();
                }
            }
            Admin::VhostDelete { vhost: id } => {
                let vhost = self.vhosts.remove(*id).ok_or(ApplyError::UnknownVhost { index, vhost: *id })?;
                self.remembered -= vhost.remembered();
                for queue in vhost.queue_ids() {
                    if let Some(queue) = self.take_out_queue(queue) {
                        self.deleted.extend(queue.into_entries());
                    }
                }
                self.deleted_routes.push(vhost.into_routes());
                self.free_deleted_bindings(BINDINGS_PER_SLICE);
                self.accounts.forget_vhost(*id);
                self.parameters.forget_vhost(*id);
                self.delete_branches_of(*id);
            }
            Admin::PolicyPut { vhost, operator, policy } => {
                self.vhost_mut(index, *vhost)?;
                self.change_policy(*vhost, &self.plan_policy(*vhost, *operator, policy));
            }
            Admin::PolicyDelete { vhost, operator, name } => {
                let change = self.vhost_mut(index, *vhost)?.policies.plan_delete(*operator, name);
                let unknown = ApplyError::UnknownPolicy { index, name: name.clone() };
                self.change_policy(*vhost, &change.ok_or(unknown)?);
            }
            Admin::VhostLimits { vhost, limits } => self.vhost_mut(index, *vhost)?.limits = *limits,
            Admin::DefaultQueueType { vhost, queue_type } => {
                self.vhost_mut(index, *vhost)?.default_queue_type = *queue_type;
            }
            Admin::VhostDescription { vhost, description, tags } => {
                let spec = &mut self.vhost_mut(index, *vhost)?.spec;
                (spec.description, spec.tags) = (description.clone(), tags.iter().map(ShortStr::detached).collect());
            }
            Admin::Parameter { vhost, parameter } => {
                self.vhost_mut(index, *vhost)?;
                self.parameters.set(*vhost, parameter);
            }
            Admin::Seal { sealed } => {
                (self.is_sealed, self.seal_claimant) = (*sealed, self.seal_claimant.filter(|_| *sealed));
            }
            Admin::Placement { vhost: id, placement } => {
                let vhost = self.vhost_mut(index, *id)?;
                let was_copy: bool = vhost.is_copy();
                vhost.placement = Some(placement.clone());
                if was_copy && !vhost.is_copy() {
                    self.open_ledgers(*id);
                }
            }
            Admin::Group { state } if state.is_empty() => {
                self.group = None;
                let copies = Vec::from_iter(self.vhosts.iter().filter(|it| it.is_copy()).map(|it| it.id));
                self.vhosts.clear_placements();
                copies.into_iter().for_each(|id| self.open_ledgers(id));
            }
            Admin::Group { state } => self.group = Some(state.clone()),
            Admin::GlobalParameter { name, value } if value.is_empty() => _ = self.global_parameters.remove(name),
            Admin::GlobalParameter { name, value } => _ = self.global_parameters.insert(name.detached(), value.clone()),
            change => {
                if let Admin::PermissionPut { vhost, .. } | Admin::TopicPermissionPut { vhost, .. } = change {
                    self.vhost_mut(index, *vhost)?;
                }
                self.accounts.apply(index, change)?;
            }
        }
        Ok(())
    }
}
