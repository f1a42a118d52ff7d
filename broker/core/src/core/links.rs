//! The parts of the state that shovels, federation, proxies and fragmented queues depend on. These methods write no record.

use understudy_protocol::ChannelId;
use understudy_record::{Index, ParameterSpec, QueueId, ShortStr};

use crate::admin_command::AdminCommand;
use crate::command::{Command, ConnectionId, bridged_name};
use crate::core::Core;
use crate::inspection::FragmentDemand;
use crate::policy::keys::{FEDERATION, PROXY_UPSTREAM};
use crate::policy::selection::Target;
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
use crate::spread::{FragmentCounts, FragmentUse, SpreadStep};
use crate::spread_object::SpreadObject;

impl Core {
    /// Changes whenever the set of links or proxies may have changed. `None` if there is no link parameter, group or
    /// bridge queue, and so no link.
    pub fn links_index(&self) -> Option<Index> {
        let state = self.state();
        (state.parameters().may_concern_links() || self.group().is_some() || state.counts().bridges > 0)
            .then(|| state.configuration_index())
    }

    /// The virtual host of each queue that is a bridge.
    pub fn vhosts_of_bridges(&self) -> Vec<ShortStr> {
        let state = self.state();
        let queues = (state.counts().bridges > 0).then(|| state.queues().values()).into_iter().flatten();
        let bridges = queues.filter(|queue| bridged_name(&queue.spec.name).is_some());
        bridges.map(|queue| state.vhost(queue.vhost).name().clone()).collect()
    }

    /// How many messages the queue's consumers could take now, up to [`MAX_LOOK_AHEAD`](crate::MAX_LOOK_AHEAD).
    pub fn consumer_credit(&self, queue: QueueId) -> u64 {
        let credit = self.primary().and_then(|it| it.consumers().client_credit(queue, it.connections()));
        credit.filter(|_| !self.state().is_paused(queue)).unwrap_or_default() as u64
    }

    /// Each with its virtual host. The values include passwords.
    pub fn parameters(&self) -> Vec<(ShortStr, ParameterSpec)> {
        self.state().parameter_list()
    }

    /// The parameters of a component for which [`is_internal_component`](crate::is_internal_component) holds.
    pub fn internal_parameters(&self, component: &ShortStr) -> Vec<ParameterSpec> {
        self.state().parameters().internal(component.clone()).cloned().collect()
    }

    /// The number of runtime parameters that belong to another log than `log`, so that their links do not run.
    pub fn foreign_parameters(&self, log: understudy_record::LogId) -> usize {
        self.state().parameters().of_links().filter(|parameter| parameter.owner != log).count()
    }

    pub fn parameter(&self, vhost: &ShortStr, component: &ShortStr, name: &ShortStr) -> Option<ParameterSpec> {
        self.state().parameters().get(self.state().vhosts().named(vhost)?.id, component, name).cloned()
    }

    pub fn is_spread(&self, vhost: &ShortStr) -> bool {
        self.state().vhosts().named(vhost).is_some_and(|it| it.is_spread())
    }

    /// Of the fragments that have a client's consumer or a recent `basic.get`.
    pub fn fragment_demands(&self) -> Vec<FragmentDemand> {
        self.primary().map(Primary::fragment_demands).unwrap_or_default()
    }

    /// The fragments whose links must connect even without demand, because messages in transit wait for them.
    pub fn interrupted_pulls(&self) -> Vec<QueueId> {
        self.primary().map(Primary::interrupted_pulls).unwrap_or_default()
    }

    /// Whether a link has a session here as the destination. Only then can a pulled message still be in its source too.
    pub fn has_pull_receipts(&self) -> bool {
        self.primary().is_some_and(Primary::has_pull_receipts)
    }

    /// An estimate of how many more messages the queue's length limits allow. 0 while its virtual host is blocked.
    pub fn fragment_room(&self, queue: QueueId) -> u64 {
        let is_blocked = |vhost| self.primary().is_some_and(|it| it.shares().blocks().contains_key(&vhost));
        self.state().queue(queue).filter(|queue| !is_blocked(queue.vhost)).map_or(0, |queue| queue.room())
    }

    /// The change that every set needs before a client's command in a spread virtual host can succeed. `None` if there is
    /// none, or the command is invalid or not permitted. `last_queue` is the name in the channel's last `queue.declare`, which
    /// the core may not have seen yet.
    pub fn spread_change(
        &self,
        (connection, channel): (ConnectionId, ChannelId),
        command: &Command,
        last_queue: Option<&ShortStr>,
    ) -> Option<AdminCommand> {
        self.primary()?.spread_change(Origin { connection, channel }, command, last_queue)
    }

    /// What the group must do before a client's command that [concerns it](Command::concerns_group) goes to the core. `None` if
    /// there is nothing, or the command is invalid or not permitted.
    ///
    /// The connection's earlier commands must have been carried out, and this one must be its next. Its queue counts as used from
    /// now on. Pass the same `random` until the command is submitted.
    pub fn spread_step(
        &self,
        (connection, channel): (ConnectionId, ChannelId),
        command: &Command,
        random: u128,
    ) -> Option<SpreadStep> {
        self.primary()?.spread_step(Origin { connection, channel }, command, random)
    }

    /// Records the result of the connection's last [`Self::spread_step`]: the number of messages that were removed, or the text
    /// with which the command is to fail.
    pub fn finish_spread_step(&self, connection: ConnectionId, outcome: Result<u64, String>) {
        if let Some(connection) = self.primary().and_then(|it| it.connections().get(connection)) {
            connection.spread.finish(outcome);
        }
    }

    /// Of the temporary queues that this set uses or has abandoned. Visits all queues of spread virtual hosts.
    pub fn fragment_uses(&self) -> Vec<(SpreadObject, FragmentUse)> {
        self.primary().map(Primary::fragment_uses).unwrap_or_default()
    }

    /// `None` if this set has no fragment of the queue.
    pub fn fragment_counts(&self, queue: &SpreadObject) -> Option<FragmentCounts> {
        let (primary, queue) = (self.primary()?, self.primary()?.fragment_of(queue)?);
        Some(FragmentCounts {
            ready: queue.length() as u64,
            consumers: primary.consumers().count(queue.id) as u64,
            is_unconsumed: queue.is_auto_delete() && !queue.had_consumer,
        })
    }

    /// The virtual host and the name of a queue, even of one for direct replies.
    pub fn fragment_name(&self, queue: QueueId) -> Option<(ShortStr, ShortStr)> {
        let queue = self.state().queue(queue).filter(|queue| !queue.is_internal())?;
        Some((self.state().vhost(queue.vhost).name().clone(), queue.spec.name.clone()))
    }

    /// Whether a policy of the virtual host has a federation key.
    pub fn has_federation(&self, vhost: &ShortStr) -> bool {
        self.state().vhosts().named(vhost).is_some_and(|it| FEDERATION.iter().any(|key| it.policies.sets(key)))
    }

    /// Whether a policy of the virtual host defines proxies.
    pub fn has_proxies(&self, vhost: &ShortStr) -> bool {
        self.state().vhosts().named(vhost).is_some_and(|it| it.policies.sets(PROXY_UPSTREAM))
    }

    /// The name of every proxy of the virtual host starts with one of these. Beyond a few dozen, they are replaced by "".
    pub fn proxy_prefixes(&self, vhost: &ShortStr) -> Vec<ShortStr> {
        const MAX_PREFIXES: usize = 64;
        let all =
            self.state().vhosts().named(vhost).into_iter().flat_map(|it| it.policies.prefixes_setting(PROXY_UPSTREAM));
        let prefixes: Vec<ShortStr> = all.take(MAX_PREFIXES + 1).map(|it| it.try_into().unwrap_or_default()).collect();
        if prefixes.len() > MAX_PREFIXES { vec![ShortStr::EMPTY] } else { prefixes }
    }

    /// The upstream of a proxy queue. `None` if no policy names one, or a local queue has this name.
    pub fn queue_proxy(&self, vhost: &ShortStr, name: &ShortStr) -> Option<&str> {
        let here = self.state().vhosts().named(vhost).filter(|it| !it.names.contains_key(name))?;
        self.state().proxy_upstream(here.id, Target::Classic, name)
    }

    /// The upstream of a proxy exchange. `None` if no policy names one, or a local exchange has this name.
    pub fn exchange_proxy(&self, vhost: &ShortStr, name: &ShortStr) -> Option<&str> {
        let here = self.state().vhosts().named(vhost).filter(|it| !it.exchanges.contains_key(name))?;
        self.state().proxy_upstream(here.id, Target::Exchange, name)
    }
}
