//! The methods that describe a primary to administrators. They change nothing.
//!
//! A list is read in two steps, so that the caller can spread it over several turns: first all IDs, which is fast, then the
//! descriptions of some. Objects that have disappeared in between are left out.

use std::time::Duration;

use understudy_protocol::MethodId;
use understudy_record::{Binding, Destination, QueueId, SessionId, ShortStr};

use crate::command::{Account, Command, ConnectionId, ConnectionInfo, Publish};
use crate::core::Core;
use crate::effect::AmqpError;
use crate::error;
use crate::inspection::{
    Activity, ConnectionDescription, ConsumerDescription, DeliveryCounts, ExchangeDescription, ObjectCounts,
    QueueDescription, QueueFigures, SessionDescription, StreamFigures, Traffic, UserAccess,
};
use crate::primary::admin::trace::RouteTrace;
use crate::primary::connections::admission;
use crate::primary::connections::origin::ConsumerId;
use crate::queue::Queue;
use crate::routing::exchange::Exchange;
use crate::state::vhost::Vhost;

impl Core {
    /// `None` if the user has been deleted.
    pub fn user_access(&self, user: &ShortStr, account: Account) -> Option<UserAccess> {
        let (state, accounts) = (self.state(), self.state().accounts());
        match account {
            Account::Elsewhere => Some(UserAccess::Full),
            Account::OpenGuest => accounts.has_open_guest().then_some(UserAccess::Full),
            Account::Recorded => {
                let vhosts = accounts.vhosts_of(user).filter_map(|id| Some(state.vhosts().get(id)?.name().clone()));
                Some(UserAccess::Stored { tags: accounts.user(user)?.tags.clone(), vhosts: vhosts.collect() })
            }
        }
    }

    /// # Errors
    /// If the user has no read permission on the queue, whether or not that exists.
    pub fn check_read(&self, user: &ConnectionInfo, queue: &ShortStr) -> Result<(), AmqpError> {
        self.check_command(user, &Command::QueuePurge { queue: queue.clone(), no_wait: false })
    }

    /// # Errors
    /// If the user lacks a permission that the command needs, whether or not its objects exist.
    pub fn check_command(&self, user: &ConnectionInfo, command: &Command) -> Result<(), AmqpError> {
        let found = self.primary().and(self.state().vhosts().named(&user.vhost));
        let vhost = found.ok_or_else(|| error::no_vhost(&user.vhost).of(MethodId::NONE))?;
        admission::check_command(user, vhost.id, command, self.state()).map_err(|failure| failure.of(MethodId::NONE))
    }

    pub fn vhost_names(&self) -> Vec<ShortStr> {
        self.state().vhosts().iter().map(|vhost| vhost.name().clone()).collect()
    }

    pub fn has_vhost(&self, name: &ShortStr) -> bool {
        self.state().vhosts().named(name).is_some()
    }

    /// JSON text.
    pub fn global_parameter(&self, name: &ShortStr) -> Option<String> {
        self.state().global_parameters().get(name).cloned()
    }

    pub fn traffic(&self) -> Traffic {
        self.primary().map(|primary| primary.traffic().read()).unwrap_or_default()
    }

    pub fn deliveries(&self) -> DeliveryCounts {
        self.primary().map(|primary| primary.traffic().deliveries()).unwrap_or_default()
    }

    pub fn activity(&self) -> Activity {
        self.primary().map(|primary| primary.activity()).unwrap_or_default()
    }

    pub fn consumer_count(&self) -> usize {
        self.primary().map_or(0, |primary| primary.consumers().len())
    }

    /// Visits every virtual host and channel.
    pub fn object_counts(&self) -> ObjectCounts {
        let (state, connections) = (self.state(), || self.primary().into_iter().flat_map(|it| it.connections().iter()));
        let sum = |count: fn(&Vhost) -> usize| state.vhosts().iter().map(count).sum::<usize>();
        let channels = || connections().flat_map(|(_, connection)| connection.channels().values());
        let accounts: usize = state.accounts().counts().iter().sum();
        ObjectCounts {
            queues: state.queues().len(),
            exchanges: sum(|vhost| vhost.exchanges.len() + 1),
            bindings: sum(Vhost::binding_count),
            settings: accounts + sum(|vhost| 1 + vhost.policies.len()) + state.parameters().len(),
            clients: connections().count() + channels().count() + state.session_table().len(),
            publishers: channels().filter(|channel| channel.has_published).count(),
        }
    }

    // ---- queues

    /// Of one virtual host or of all, in no particular order.
    pub fn queue_ids(&self, vhost: Option<&ShortStr>) -> Vec<QueueId> {
        self.vhosts_named(vhost).flat_map(|vhost| vhost.names.values().copied()).collect()
    }

    pub fn find_queue(&self, vhost: &ShortStr, name: &ShortStr) -> Option<QueueId> {
        let id = *self.state().vhosts().named(vhost)?.names.get(name)?;
        self.visible_queue(id).map(|queue| queue.id)
    }

    /// `None` also for a queue that the broker keeps for its own purposes.
    pub fn queue_figures(&self, id: QueueId) -> Option<QueueFigures> {
        let queue = self.visible_queue(id)?;
        Some(QueueFigures {
            id,
            vhost: self.state().vhost(queue.vhost).name().clone(),
            name: queue.spec.name.clone(),
            ready: queue.available() as u64,
            unacknowledged: queue.unacked() as u64,
            retained: queue.retained.len() as u64,
            bytes: queue.bytes(),
            consumers: self.primary().map_or(0, |primary| primary.consumers().count(id)) as u64,
            oldest: (queue.len() > 0).then(|| queue.entries().next()).flatten().map(|(index, _)| index),
            traffic: queue.traffic.read(),
        })
    }

    /// `None` unless the queue is a stream.
    pub fn stream_figures(&self, id: QueueId) -> Option<StreamFigures> {
        let stream = self.state().queue(id)?.stream()?;
        Some(StreamFigures {
            first_offset: stream.first_offset(),
            next_offset: stream.next_offset(),
            first_time_ms: stream.blocks_from(0).next().map_or(0, |block| block.time_ms),
            last_time_ms: stream.blocks_from(0).next_back().map_or(0, |block| block.time_ms),
            overtaken: self.primary().map_or(0, |primary| primary.retention().overtaken(id)),
        })
    }

    /// Each name with the offset at which its next subscription starts, ordered by name.
    pub fn stored_offsets(&self, id: QueueId) -> Vec<(ShortStr, u64)> {
        let offsets = self.state().queue(id).and_then(Queue::stream).into_iter().flat_map(|stream| stream.offsets());
        offsets.map(|(name, stored)| (name.clone(), stored.next)).collect()
    }

    pub fn is_queue_paused(&self, id: QueueId) -> bool {
        self.state().is_paused(id)
    }

    /// Whether the queue rejects publishes at its length limit, and has used 90 % of that.
    pub fn is_queue_nearly_full(&self, id: QueueId) -> bool {
        self.state().queue(id).is_some_and(Queue::is_nearly_full)
    }

    pub fn queue_deliveries(&self, id: QueueId) -> Option<DeliveryCounts> {
        Some(self.visible_queue(id)?.traffic.deliveries())
    }

    /// How long a consumer of this queue may leave a delivery unacknowledged. `None`: without limit.
    pub fn consumer_timeout(&self, vhost: &ShortStr, name: &ShortStr) -> Option<Duration> {
        let own = self.find_queue(vhost, name).and_then(|id| self.state().queue(id)?.rules.consumer_timeout);
        own.map(Duration::from_millis).or(self.shared().1.consumer_timeout)
    }

    pub fn describe_queue(&self, id: QueueId) -> Option<QueueDescription> {
        let queue = self.visible_queue(id)?;
        let is_marked =
            queue.rules.has_auto_delete_mark || queue.rules.has_owner && self.state().vhost(queue.vhost).is_spread();
        let spec =
            if is_marked { crate::spread::QueueLifetime::as_declared(queue.spec.clone()) } else { queue.spec.clone() };
        Some(QueueDescription {
            figures: self.queue_figures(id)?,
            spec,
            is_quorum: queue.rules.is_quorum,
            policies: queue.policies.settings().describe(),
            owner: self
                .primary()
                .and_then(|primary| primary.connections().owner(id).or(primary.owner_of_fragment(queue))),
        })
    }

    // ---- exchanges and bindings

    /// Each with its virtual host, in no particular order. The default exchange is not included.
    pub fn exchange_names(&self, vhost: Option<&ShortStr>) -> Vec<(ShortStr, ShortStr)> {
        let mut names = Vec::new();
        for vhost in self.vhosts_named(vhost) {
            let visible = vhost.exchanges.values().filter(|exchange| self.is_visible(exchange));
            names.extend(visible.map(|exchange| (vhost.name().clone(), exchange.spec.name.clone())));
        }
        names
    }

    pub fn describe_exchange(&self, vhost: &ShortStr, name: &ShortStr) -> Option<ExchangeDescription> {
        let here = self.state().vhosts().named(vhost)?;
        let exchange = here.exchanges.get(name).filter(|exchange| self.is_visible(exchange))?;
        let policies = exchange.policies().settings().describe();
        Some(ExchangeDescription { vhost: vhost.clone(), spec: exchange.spec.clone(), policies })
    }

    /// The virtual host's bindings as of now, oldest first. Making the iterator is fast, and another thread may read it.
    pub fn bindings(&self, vhost: &ShortStr) -> impl Iterator<Item = Binding> + Send + use<> {
        self.state().vhosts().named(vhost).map(Vhost::binding_snapshot).into_iter().flatten()
    }

    /// In no particular order.
    pub fn bindings_to(&self, vhost: &ShortStr, destination: &Destination) -> Vec<Binding> {
        self.vhosts_named(Some(vhost)).flat_map(|vhost| vhost.bindings_to(destination)).cloned().collect()
    }

    /// Where the message would go now, or why it would be refused. Checks no permission. `None`: there is no such exchange.
    pub fn trace_route(&self, vhost: &ShortStr, publish: &Publish) -> Option<Result<RouteTrace, String>> {
        let (primary, here) = (self.primary()?, self.state().vhosts().named(vhost)?);
        let exists: bool = publish.exchange.is_empty() || self.describe_exchange(vhost, &publish.exchange).is_some();
        exists.then(|| primary.trace(here, publish))
    }

    // ---- clients

    pub fn describe_connection(&self, id: ConnectionId) -> Option<ConnectionDescription> {
        Some(self.primary()?.connections().get(id).filter(|connection| !connection.failed)?.describe(id))
    }

    /// In no particular order.
    pub fn consumers_of_queue(&self, queue: QueueId) -> Vec<ConsumerDescription> {
        let ids = self.primary().into_iter().flat_map(|primary| primary.consumers().of_queue(queue));
        ids.filter_map(|id| self.describe_consumer(id)).collect()
    }

    pub fn consumers_of_connection(&self, id: ConnectionId) -> Vec<ConsumerDescription> {
        let connection = self.primary().and_then(|primary| primary.connections().get(id));
        let channels = connection.into_iter().flat_map(|connection| connection.channels().values());
        channels.flat_map(|channel| channel.consumers.values()).filter_map(|id| self.describe_consumer(*id)).collect()
    }

    /// The sessions of clients, oldest first.
    pub fn session_ids(&self) -> Vec<SessionId> {
        let table = self.state().session_table();
        let is_clients = |id: &SessionId| table.get(*id).is_some_and(|it| !it.is_pull() && it.link_end().is_none());
        table.ids().into_iter().filter(is_clients).collect()
    }

    pub fn describe_session(&self, id: SessionId) -> Option<SessionDescription> {
        let (primary, timeout_ms) = (self.primary()?, self.state().session_table().get(id)?.timeout_ms);
        let connection = primary.sessions().connection_of(id).and_then(|id| Some((id, primary.connections().get(id)?)));
        Some(SessionDescription {
            id,
            timeout_ms,
            is_detached: connection.is_some_and(|(_, connection)| connection.is_detached),
            connection: connection.map(|(id, connection)| connection.describe(id)),
        })
    }

    fn describe_consumer(&self, id: ConsumerId) -> Option<ConsumerDescription> {
        self.primary()?.consumers().describe(id, self.state())
    }

    fn vhosts_named(&self, name: Option<&ShortStr>) -> impl Iterator<Item = &Vhost> {
        let vhosts = self.state().vhosts();
        let all = name.is_none().then(|| vhosts.iter()).into_iter().flatten();
        all.chain(name.and_then(|name| vhosts.named(name)))
    }

    fn visible_queue(&self, id: QueueId) -> Option<&Queue> {
        self.state().queue(id).filter(|queue| !queue.is_for_replies())
    }

    fn is_visible(&self, exchange: &Exchange) -> bool {
        !exchange.is_failover() || self.state().is_version_4()
    }
}
