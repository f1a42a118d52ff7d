//! Declares and deletes exchanges and queues. Deleting one that does not exist succeeds.
//!
//! Where a method takes `by`, that is the client's channel, or `None` for an administrator.

use bytes::Bytes;
use understudy_protocol::FieldTable;
use understudy_protocol::extension::DECLARED_ON_USE_ARGUMENT;
use understudy_record::{
    ExchangeKind, ExchangeSpec, Index, OutcomeKind, QueueId, QueueSpec, QueueType, Record, Replicate, ShortStr, VhostId,
};

use crate::arguments::ordering::OrderingRules;
use crate::arguments::{self, ALTERNATE_EXCHANGE, AUTO_DELETE, MAX_PRIORITY, OWNER, QUEUE_TYPE};
use crate::command::{RESERVED_PREFIX, bridged_name, is_reply_queue};
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure};
use crate::policy::selection::Target;
use crate::primary::Primary;
use crate::primary::connections::access::{Kind, Need, delay_target};
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::growth::Room;
use crate::primary::methods::deduplication::deduplicates;
use crate::primary::methods::equivalence::{assert_same_exchange, assert_same_queue};
use crate::primary::methods::exchange_types::check_exchange_type;
use crate::primary::methods::lookup::{amqp_count, exchange_named, refuse_default_exchange};
use crate::primary::methods::selective::replication;
use crate::primary::methods::temporary::generated_prefix;
use crate::routing::delay::routing_kind;
use crate::unenforced::exchange_arguments_without_effect;
use crate::wire_format::stream_probe::stream_marker;

#[derive(Debug)]
pub(crate) struct ExchangeRequest {
    pub(crate) name: ShortStr,
    pub(crate) kind: ExchangeKind,
    pub(crate) durable: bool,
    pub(crate) auto_delete: bool,
    pub(crate) internal: bool,
    pub(crate) arguments: Bytes,
}

#[derive(Debug)]
pub(crate) struct QueueRequest {
    pub(crate) name: ShortStr,
    pub(crate) durable: bool,
    pub(crate) exclusive: bool,
    pub(crate) auto_delete: bool,
    pub(crate) arguments: Bytes,
}

impl Primary {
    /// Creates the exchange unless an equivalent one exists. Returns the record that declared it.
    pub(in crate::primary) fn ensure_exchange(
        &mut self,
        vhost: VhostId,
        by: Option<Origin>,
        request: ExchangeRequest,
        out: &mut Outputs,
    ) -> Result<Index, Failure> {
        let ExchangeRequest { name, kind, durable, auto_delete, internal, arguments } = request;
        refuse_default_exchange(&name)?;
        let table = arguments::decode(&arguments).ok_or_else(error::malformed_table)?;
        let here = self.state.vhost(vhost);
        let object = error::exchange(here.name(), &name);
        let replicate =
            replication(&self.cx, &table, self.state.policies_for(vhost, Target::Exchange, &name), &object)?;
        let replicate = self.spread_replication(vhost, replicate, &table)?;
        let deduplicates = deduplicates(Some(routing_kind(kind, &arguments)), &table, &object)?;
        let wanted = ExchangeSpec { name, kind, durable, auto_delete, internal, replicate, deduplicates, arguments };
        self.check_spread_exchange(vhost, &wanted)?;
        if let Ok(exchange) = exchange_named(&self.state, vhost, &wanted.name) {
            assert_same_exchange(&wanted, &table, &exchange.spec, &object)?;
            return Ok(exchange.declared);
        }
        if by.is_some() || bridged_name(&wanted.name).is_none() {
            refuse_reserved_name("exchange", &wanted.name)?;
        }
        refuse_proxy(by, self.state.proxy_upstream(vhost, Target::Exchange, &wanted.name), &object)?;
        check_exchange_type(&wanted, &table, &object)?;
        let room: Room = self.check_topology_room(vhost)?;
        arguments::check_exchange_name(ALTERNATE_EXCHANGE, &table, &object)?;
        if delay_target(&wanted.name).is_none() {
            self.check_forwarding(by, Kind::Exchange, &wanted.name, &table)?;
        }
        if let Some(warning) = exchange_arguments_without_effect(kind, &wanted.arguments) {
            self.warnings.warn(&object, &warning, &self.cx);
        }
        Ok(self.state.write_growth(room, Record::ExchangeDeclare(wanted).within(vhost), out))
    }

    /// Returns the gate of the reply.
    pub(super) fn delete_exchange(
        &mut self,
        Caller { origin, vhost }: Caller,
        name: ShortStr,
        if_unused: bool,
        out: &mut Outputs,
    ) -> Result<Index, Failure> {
        refuse_default_exchange(&name)?;
        let here = self.state.vhost(vhost);
        if name.as_bytes().starts_with(RESERVED_PREFIX) && bridged_name(&name).is_none() {
            return Err(error::system_exchange(here.name(), &name));
        }
        if let Some(exchange) = here.exchanges.get(&name) {
            if if_unused && (here.has_bindings(exchange) || self.busy_delay_queue(vhost, &name).is_some()) {
                return Err(error::in_use(error::exchange(here.name(), &name)));
            }
            self.write_exchange_delete(vhost, name, Some(origin.connection), out);
        }
        Ok(self.state.topology_index())
    }

    /// Returns the reply with its gate.
    pub(super) fn declare_queue(
        &mut self,
        caller: Caller,
        mut request: QueueRequest,
        passive: bool,
        out: &mut Outputs,
    ) -> Result<(Index, EffectKind), Failure> {
        let Caller { origin, vhost } = caller;
        let is_stored = !origin.connection.rules().reaches_private_queues
            && is_reply_queue(&request.name)
            && self.state.queue_named(vhost, &request.name).is_some();
        if is_stored || self.direct_replies.is_reply_name(&request.name) {
            // RabbitMQ reports these counts for a name that direct replies may be published to.
            return Ok((
                Index(0),
                EffectKind::QueueDeclareOk { name: request.name, message_count: 0, consumer_count: 1 },
            ));
        }
        let marker: Option<u32> = if passive { stream_marker(&request.arguments) } else { None };
        let (id, gate) = if passive {
            // Clients use a passive declare to read the message count.
            (self.unlocked_queue(vhost, &request.name, Some(origin))?.id, self.state.last_index())
        } else {
            if request.name.is_empty() {
                let is_lasting: bool = request.durable && !request.exclusive && !request.auto_delete;
                let prefix: &str = generated_prefix(is_lasting, &request.arguments);
                request.name = self.requested_queue(origin).unwrap_or_else(|| self.cx.random_name(prefix));
                self.check_name(origin, Need::Configure, Kind::Queue, &request.name)?;
            } else {
                refuse_reserved_name("queue", &request.name)?;
            }
            self.activity.queues_declared += 1;
            // Some clients declare before each publish, so this does not wait for the publishes that its count includes.
            let id = self.ensure_queue(vhost, Some(origin), request, out)?;
            (id, id.0.max(self.last_purges.get(&id).copied().unwrap_or_default()))
        };
        if origin.connection.rules().counts_as_use {
            self.note_use(id);
        }
        let queue = self.state.queue(id).expect("the queue has just been found or created");
        let message_count: u32 = amqp_count(queue.available());
        let consumer_count: u32 =
            marker.filter(|_| queue.is_stream()).unwrap_or_else(|| amqp_count(self.consumers.count(id)));
        self.connections.channel(origin).last_queue = queue.spec.name.clone();
        Ok((gate, EffectKind::QueueDeclareOk { name: queue.spec.name.clone(), message_count, consumer_count }))
    }

    /// Creates the queue unless an equivalent one exists.
    pub(in crate::primary) fn ensure_queue(
        &mut self,
        vhost: VhostId,
        by: Option<Origin>,
        request: QueueRequest,
        out: &mut Outputs,
    ) -> Result<QueueId, Failure> {
        let QueueRequest { name, durable, exclusive, auto_delete, mut arguments } = request;
        let mut table = arguments::decode(&arguments).ok_or_else(error::malformed_table)?;
        // An exclusive queue is deleted with its connection, so it is never durable.
        let durable = durable && !exclusive;
        let (here, known) = (self.state.vhost(vhost), self.state.queue_named(vhost, &name));
        let auto_delete = auto_delete || table.contains(AUTO_DELETE);
        // As in RabbitMQ, a transient, exclusive or auto-delete queue does not take the virtual host's default type.
        let takes_default = known.is_none() && durable && !auto_delete && !table.contains(QUEUE_TYPE);
        if takes_default && here.default_queue_type != QueueType::Classic {
            table.insert(ShortStr::from_static(QUEUE_TYPE), here.default_queue_type.name());
            if table.contains(DECLARED_ON_USE_ARGUMENT) && arguments::is_stream(&table) {
                table.remove(MAX_PRIORITY);
            }
            arguments = arguments::encode(&table);
        }
        let object = error::queue(here.name(), &name);
        let replicate =
            replication(&self.cx, &table, self.state.policies_for(vhost, Target::of_queue(&table), &name), &object)?;
        let in_session =
            by.and_then(|by| self.connections.get(by.connection)).is_some_and(|it| it.attachment.is_some());
        let replicate = if exclusive && !in_session { Replicate::Nothing } else { replicate };
        let replicate = self.spread_replication(vhost, replicate, &table)?;
        let deduplicates = deduplicates(None, &table, &object)?;
        let wanted = QueueSpec { name, durable, exclusive, auto_delete, replicate, deduplicates, arguments };
        self.check_spread_queue(vhost, &wanted, &table)?;
        let Some(queue) = known else { return self.create_queue(vhost, by, wanted, &table, &object, out) };
        let (wants_owner, has_owner) = match here.is_spread() {
            true => (exclusive || by.is_none() && table.contains(OWNER), queue.is_exclusive()),
            false => (exclusive, queue.spec.exclusive),
        };
        if wants_owner != has_owner || self.is_locked(queue, by) {
            return Err(error::locked(here.name(), &wanted.name));
        }
        let current = QueueSpec { auto_delete: queue.is_auto_delete(), ..queue.spec.clone() };
        assert_same_queue(&wanted, &table, &current, &object)?;
        Ok(queue.id)
    }

    pub(super) fn delete_queue_by_name(
        &mut self,
        Caller { origin, vhost }: Caller,
        name: ShortStr,
        if_unused: bool,
        if_empty: bool,
        no_wait: bool,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let name = self.connections.channel(origin).resolve(name)?;
        let (mut message_count, mut cancels) = (0, Vec::new());
        if self.state.queue_named(vhost, &name).is_some() {
            let id = self.unlocked_queue(vhost, &name, Some(origin))?.id;
            self.write_last_letters(id, out);
            let has_scheduled: bool = if_empty && self.has_scheduled(id);
            let (queue, vhost) = (self.unlocked_queue(vhost, &name, Some(origin))?, self.state.vhost(vhost).name());
            if if_empty && (queue.available() + queue.waiting_retries() > 0 || self.has_commitments(queue)) {
                return Err(error::not_empty(vhost, &name));
            }
            if has_scheduled {
                return Err(error::has_scheduled(vhost, &name));
            }
            if if_unused && (self.consumers.count(id) > 0 || self.is_bound_bridge(queue)) {
                return Err(error::in_use(error::queue(vhost, &name)));
            }
            message_count = amqp_count(queue.available() + queue.waiting_retries());
            self.arm_stamp(origin, || vec![OutcomeKind::Applied { count: message_count }]);
            cancels = self.write_queue_delete(id, Some(origin.connection), out);
        }
        if !no_wait {
            self.reply_after(self.state.topology_index(), origin, EffectKind::QueueDeleteOk { message_count }, out);
        }
        // As in RabbitMQ, a client that deletes a queue it consumes from gets the cancel after the reply.
        cancels.into_iter().for_each(|(origin, cancel)| self.push_reply(origin, cancel, out));
        Ok(())
    }

    fn create_queue(
        &mut self,
        vhost: VhostId,
        by: Option<Origin>,
        mut spec: QueueSpec,
        table: &FieldTable,
        object: &str,
        out: &mut Outputs,
    ) -> Result<QueueId, Failure> {
        self.check_new_queue(vhost, by, &spec.name, table, object)?;
        let room: Room = self.check_topology_room(vhost)?;
        if arguments::is_stream(table) {
            self.check_new_stream(&spec, table, object)?;
            spec.replicate = Replicate::All;
        }
        self.check_forwarding(by, Kind::Queue, &spec.name, table)?;
        if spec.auto_delete && self.state.vhost(vhost).is_spread() {
            (spec.auto_delete, spec.arguments) = (false, arguments::encode(&table.clone().with(AUTO_DELETE, true)));
        }
        let owner = by.filter(|_| spec.exclusive);
        owner.map_or(Ok(()), |owner| self.check_session_queues(owner))?;
        // An exclusive queue becomes the session's own together with this stamp.
        by.map(|by| self.arm_stamp(by, || vec![OutcomeKind::Declared { name: spec.name.detached() }]));
        let id = QueueId(self.state.write_growth(room, Record::QueueDeclare(spec).within(vhost), out));
        self.state.queue(id).into_iter().for_each(|queue| self.warnings.check_new_queue(queue, object, &self.cx));
        if let Some(owner) = owner {
            self.connections.set_owner(id, owner.connection);
            self.track(id, out);
        }
        if self.state.vhost(vhost).is_spread() {
            self.note_use(id);
        }
        self.activity.queues_created += 1;
        self.take_over_bridge(vhost, id, out);
        Ok(id)
    }

    pub(super) fn check_new_queue(
        &self,
        vhost: VhostId,
        by: Option<Origin>,
        name: &ShortStr,
        table: &FieldTable,
        object: &str,
    ) -> Result<(), Failure> {
        let here = self.state.vhost(vhost);
        if here.is_spread() && is_reply_queue(name) {
            return Ok(());
        }
        if let Some(limit) = here.limits.max_queues.filter(|limit| here.visible_queues() as u64 >= *limit) {
            return Err(error::too_many_queues(here.name(), name, limit));
        }
        refuse_proxy(by, self.state.proxy_upstream(vhost, Target::Classic, name), object)?;
        if here.is_spread() && OrderingRules::of(|name| table.get(name)).is_some() {
            return Err(self.unsupported(vhost, "ordering keys", "use a vhost that a single set serves"));
        }
        arguments::check_queue(table, object)
    }

    /// Checks the permissions for an argument by which a new queue or exchange passes messages on to another exchange.
    fn check_forwarding(
        &mut self,
        by: Option<Origin>,
        kind: Kind,
        name: &ShortStr,
        arguments: &FieldTable,
    ) -> Result<(), Failure> {
        let connection = by.and_then(|origin| self.connections.get_mut(origin.connection));
        connection.map_or(Ok(()), |it| it.check_forwarding(&self.state, kind, name, arguments))
    }

    pub(super) fn check_name(
        &mut self,
        origin: Origin,
        need: Need,
        kind: Kind,
        name: &ShortStr,
    ) -> Result<(), Failure> {
        self.connections.get_mut(origin.connection).map_or(Ok(()), |it| it.check_name(&self.state, need, kind, name))
    }
}

pub(super) fn refuse_reserved_name(kind: &str, name: &ShortStr) -> Result<(), Failure> {
    if name.as_bytes().starts_with(RESERVED_PREFIX) { Err(error::reserved_name(kind, name)) } else { Ok(()) }
}

/// A local object hides the proxy of its name, so only administrators may create one. A client's declaration gets here if its
/// connection does not use proxies.
fn refuse_proxy(by: Option<Origin>, upstream: Option<&str>, object: &str) -> Result<(), Failure> {
    let upstream = upstream.filter(|_| by.is_some_and(|by| !by.connection.is_internal()));
    upstream.map_or(Ok(()), |upstream| Err(error::proxied(object, upstream)))
}
