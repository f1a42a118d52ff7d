//! Applies a change of policies to the queues and exchanges of a virtual host, and estimates beforehand what that costs.

use understudy_record::{Index, PolicySpec, QueueId, ShortStr, VhostId};

use crate::bounds::{MATCH_MICROSECONDS_PER_NAME, MAX_POLICY_CHANGE_MICROSECONDS};
use crate::policy::selection::{Applied, PolicyChange, Settings, Target};
use crate::queue::rules::QueueRules;
use crate::state::State;
use crate::state::apply_topology::TOPOLOGY_WORK;
use crate::state::vhost::Vhost;
use crate::work::Work;

impl State {
    /// The policies that would apply to a new object.
    pub(crate) fn policies_for(&self, vhost: VhostId, target: Target, name: &ShortStr) -> Settings<'_> {
        self.vhost(vhost).policies.of(target, name, &self.work)
    }

    /// The upstream that a policy names for a queue or an exchange that does not exist here.
    pub(crate) fn proxy_upstream(&self, vhost: VhostId, target: Target, name: &ShortStr) -> Option<&str> {
        self.vhost(vhost).policies.proxy_upstream(target, name, &self.work)
    }

    /// Fails if the pattern is invalid, or does not fit in memory.
    pub(crate) fn check_policy_pattern(&self, text: &str) -> Result<(), String> {
        self.compiler.check(text, &self.work)
    }

    pub(crate) fn plan_policy(&self, vhost: VhostId, operator: bool, policy: &PolicySpec) -> PolicyChange {
        self.vhost(vhost).policies.plan_put(operator, policy, &self.compiler, &self.work)
    }

    /// Fails if matching the existing names for this change would stall the replicas. Stops as soon as that is known.
    pub(crate) fn check_matching(&self, vhost: &Vhost, change: &PolicyChange) -> Result<(), String> {
        let exchanges = vhost.exchanges.values().map(|it| (it.policies(), (Target::Exchange, &it.spec.name)));
        let queues = vhost.sorted_names.starting_with(change.common_prefix()).filter_map(|(_, id)| self.queue(*id));
        let objects = exchanges.chain(queues.map(|it| (&it.policies, (it.rules.target(), &it.spec.name))));
        let work = Work::default();
        let is_too_expensive = objects.enumerate().any(|(count, (current, object))| {
            vhost.policies.reselect(change, current, object, &work);
            work.units() > MAX_POLICY_CHANGE_MICROSECONDS + count * MATCH_MICROSECONDS_PER_NAME
        });
        self.work.add(work.units());
        if !is_too_expensive {
            return Ok(());
        }
        let remedy = match change.is_removal() {
            true => "first remove the expensive policies that rank below this one",
            false => "start the pattern with ^ and literal text, and avoid nested repetitions",
        };
        Err(format!(
            "matching the names in virtual host '{}' for this change would delay all clients by more than {} ms; {remedy}",
            vhost.name(),
            MAX_POLICY_CHANGE_MICROSECONDS / 1000
        ))
    }

    /// Policies affect replicated state, so their rules change at the same record on all replicas.
    pub(crate) fn begin_version_4(&mut self, unmarked_up_to: Index) {
        self.unmarked_up_to = Some(unmarked_up_to);
        self.changed_rules.clear();
        for id in self.vhosts.iter().map(|vhost| vhost.id).collect::<Vec<_>>() {
            if !self.vhosts.get_mut(id).is_some_and(|vhost| vhost.policies.begin_version_4()) {
                continue;
            }
            let queues = self.vhost(id).sorted_names.starting_with("").filter_map(|(_, id)| self.queue(*id));
            let policies = &self.vhost(id).policies;
            let selected: Vec<_> =
                queues.map(|it| (it.id, policies.of_queue(&it.spec, &self.work).to_applied())).collect();
            selected.into_iter().for_each(|(queue, policies)| self.set_policies(queue, policies));
        }
    }

    pub(super) fn change_policy(&mut self, vhost: VhostId, change: &PolicyChange) {
        let (Some(vhost), work) = (self.vhosts.get_mut(vhost), &self.work) else { return };
        vhost.policies.apply(change);
        work.add(vhost.exchanges.len());
        let mut delay_queues: Vec<QueueId> = Vec::new();
        for exchange in vhost.exchanges.values_mut() {
            let object = (Target::Exchange, &exchange.spec.name);
            if let Some(policies) = vhost.policies.reselect(change, exchange.policies(), object, work) {
                exchange.set_policies(policies);
                delay_queues.extend(exchange.delay_queue);
            }
        }
        let candidates = vhost.sorted_names.starting_with(change.common_prefix()).inspect(|_| work.add(1));
        let reselect = |(name, id): (&ShortStr, &QueueId)| {
            let queue = self.queues.get(id)?;
            Some((*id, vhost.policies.reselect(change, &queue.policies, (queue.rules.target(), name), work)?))
        };
        let changed: Vec<_> = candidates.filter_map(reselect).collect();
        changed.into_iter().for_each(|(queue, policies)| self.set_policies(queue, policies));
        delay_queues.into_iter().for_each(|id| self.renew_delay_rules(id));
    }

    fn set_policies(&mut self, id: QueueId, policies: Applied) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.counts.remove(queue);
        let rules = QueueRules::of_queue(&queue.spec, policies.settings());
        self.work.add(TOPOLOGY_WORK);
        if rules != queue.rules || queue.ignores_deadlines {
            self.changed_rules.push((id, rules.expires != queue.rules.expires));
        }
        if rules.ordering != queue.rules.ordering {
            queue.end_ordering();
        }
        queue.ignores_deadlines = rules.message_ttl.is_none()
            && queue.len() > 0
            && (queue.ignores_deadlines || queue.rules.ttl_extension == u64::MAX);
        (queue.rules, queue.policies) = (rules, policies);
        self.counts.add(queue);
    }
}
