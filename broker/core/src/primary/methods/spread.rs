//! The rules of a spread virtual host, whose topology has to be the same in every set.
//!
//! A client never changes that topology here. Its connection task asks [`Primary::spread_step`] what a command needs, has the group
//! do that in all sets, and only then submits the command. Features that need one place for a whole queue are refused.

use understudy_protocol::FieldTable;
use understudy_record::{Binding, ExchangeKind, ExchangeSpec, QueueSpec, Replicate, ShortStr, VhostId};

use crate::admin_command::AdminCommand;
use crate::arguments::{self, ALTERNATE_EXCHANGE, OWNER, REPLICATE, SINGLE_ACTIVE_CONSUMER};
use crate::command::{Command, is_pseudo_queue, is_reply_queue};
use crate::definitions::BindingDefinition;
use crate::error::{self, Failure, precondition_failed};
use crate::policy::selection::Target;
use crate::primary::Primary;
use crate::primary::connections::admission;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::connections::spread_request::SpreadRequest;
use crate::primary::features::unused::SERVER_NAMED;
use crate::primary::methods::binding::{BindRequest, has_equivalent_binding};
use crate::primary::methods::declare::refuse_reserved_name;
use crate::primary::methods::deduplication::deduplicates;
use crate::primary::methods::exchange_types::check_exchange_type;
use crate::primary::methods::lookup::refuse_default_exchange;
use crate::primary::methods::reply_to::reply_queue_arguments;
use crate::primary::methods::selective::replication;
use crate::primary::methods::temporary::{generated_name, generated_prefix};
use crate::queue::Queue;
use crate::routing::delay::routing_kind;
use crate::routing::exchange::FAILOVER;
use crate::spread::SpreadStep;

pub(super) const ELSEWHERE: &str = "use a vhost that is not spread";

impl Primary {
    /// The change that all sets need before a client's command can succeed. `None` if there is none, or the command will fail.
    /// `last_queue` replaces the channel's last declared queue.
    pub(crate) fn spread_change(
        &self,
        origin: Origin,
        command: &Command,
        last_queue: Option<&ShortStr>,
    ) -> Option<AdminCommand> {
        let connection = self.connections.get(origin.connection).filter(|it| !it.failed)?;
        let caller = Caller { origin, vhost: connection.vhost };
        self.state.vhost(caller.vhost).is_spread().then(|| self.missing(caller, command, last_queue).ok())??
    }

    /// Records the connection's request, and returns what the group must do for it. `None` if there is nothing, or the command
    /// will fail. The connection's earlier commands must have been carried out.
    pub(crate) fn spread_step(&self, origin: Origin, command: &Command, random: u128) -> Option<SpreadStep> {
        let connection = self.connections.get(origin.connection).filter(|it| !it.failed)?;
        let (caller, here) = (Caller { origin, vhost: connection.vhost }, self.state.vhost(connection.vhost));
        let channel = connection.working_channel(origin.channel).filter(|_| here.is_spread())?;
        let queue = match command {
            Command::QueueDeclare { name, durable, exclusive, auto_delete, arguments, .. } if name.is_empty() => {
                let prefix: &str = generated_prefix(*durable && !exclusive && !auto_delete, arguments);
                // A session may choose `random`. Its key keeps the name apart from those of all other clients.
                let key = connection
                    .attachment
                    .as_ref()
                    .and_then(|attachment| attachment.native_key.0.first_chunk().copied());
                Some(generated_name(prefix, random ^ key.map_or(0, u128::from_be_bytes)))
            }
            Command::BasicConsume { queue, consumer_tag, .. } if is_pseudo_queue(queue) => {
                Some(self.reply_fragment_name(origin, consumer_tag, random))
            }
            Command::QueueDeclare { name: queue, .. }
            | Command::BasicConsume { queue, .. }
            | Command::BasicGet { queue, .. } => Some(channel.resolve(queue.clone()).ok()?.detached()),
            _ => None,
        };
        let consumes = matches!(command, Command::BasicConsume { .. });
        connection.spread.begin(SpreadRequest { random, queue, consumes, outcome: None });
        if let Some(change) = self.missing(caller, command, None).ok()? {
            let is_generated = matches!(command, Command::QueueDeclare { name, .. } if name.is_empty());
            return Some(match is_generated || change.declares_temporary() {
                true => SpreadStep::AddTemporary(change),
                false => SpreadStep::Add(change),
            });
        }
        let step = self.removal(caller, command).ok()?.or_else(|| self.claim_step(caller, command));
        if step.is_none() {
            connection.spread.finish(Ok(0));
        }
        step
    }

    /// Refuses a client's command in a spread virtual host unless the group has done its part.
    pub(super) fn check_spread(&self, caller: Caller, command: &Command) -> Result<(), Failure> {
        let here = self.state.vhost(caller.vhost);
        if !here.is_spread() || caller.origin.connection.is_internal() {
            return Ok(());
        }
        let is_done = match self.spread_request(caller.origin).and_then(|request| request.outcome) {
            Some(Err(why)) => return Err(precondition_failed(why)),
            Some(Ok(_)) => true,
            None => self.removal(caller, command)?.is_none(),
        };
        if is_done && self.missing(caller, command, None)?.is_none() {
            return Ok(());
        }
        Err(precondition_failed(format!(
            "vhost '{}' is spread, and the group's first set has not made this change; check that all sets are available, \
             and try again",
            here.name()
        )))
    }

    /// The request of the command that is being prepared or carried out.
    pub(super) fn spread_request(&self, origin: Origin) -> Option<SpreadRequest> {
        self.connections.get(origin.connection)?.spread.current()
    }

    pub(super) fn requested_queue(&self, origin: Origin) -> Option<ShortStr> {
        self.spread_request(origin)?.queue
    }

    /// All consumers of an exclusive queue are in one set. Applies to the consumers of a resumed session too.
    pub(super) fn check_spread_consumer(&self, queue: &Queue, exclusive: bool) -> Result<(), Failure> {
        match exclusive && !queue.is_exclusive() && self.state.vhost(queue.vhost).is_spread() {
            true => Err(self.unsupported(queue.vhost, "exclusive consumers", ELSEWHERE)),
            false => Ok(()),
        }
    }

    /// A failover would delete an unreplicated object from one set only. A policy or a default that asks for that gives
    /// `configuration` instead, so that a set which joins later accepts what the others have.
    pub(super) fn spread_replication(
        &self,
        vhost: VhostId,
        wanted: Replicate,
        table: &FieldTable,
    ) -> Result<Replicate, Failure> {
        match wanted {
            Replicate::Nothing if self.state.vhost(vhost).is_spread() => match table.contains(REPLICATE) {
                true => Err(self.unsupported(
                    vhost,
                    "the replication mode 'none'",
                    "set x-understudy-replicate to 'all' or 'configuration'",
                )),
                false => Ok(Replicate::Configuration),
            },
            wanted => Ok(wanted),
        }
    }

    /// Applies to administrators too.
    pub(super) fn check_spread_queue(
        &self,
        vhost: VhostId,
        spec: &QueueSpec,
        table: &FieldTable,
    ) -> Result<(), Failure> {
        let (what, remedy) = match spec {
            _ if !self.state.vhost(vhost).is_spread() => return Ok(()),
            QueueSpec { deduplicates: true, .. } => ("deduplication", ELSEWHERE),
            _ if crate::arguments::is_stream(table) => ("streams", ELSEWHERE),
            _ if table.get(SINGLE_ACTIVE_CONSUMER).and_then(|it| it.as_bool()) == Some(true) => {
                (SINGLE_ACTIVE_CONSUMER, ELSEWHERE)
            }
            _ => return Ok(()),
        };
        Err(self.unsupported(vhost, what, remedy))
    }

    /// Applies to administrators too.
    pub(super) fn check_spread_exchange(&self, vhost: VhostId, spec: &ExchangeSpec) -> Result<(), Failure> {
        match spec.deduplicates && self.state.vhost(vhost).is_spread() {
            true => Err(self.unsupported(vhost, "deduplication", ELSEWHERE)),
            false => Ok(()),
        }
    }

    /// Whether a spread virtual host has the binding. The group compares arguments by value, so their types may differ.
    pub(super) fn has_spread_binding(&self, vhost: VhostId, binding: &Binding) -> bool {
        let here = self.state.vhost(vhost);
        let has_equivalent = || !binding.arguments.is_empty() && has_equivalent_binding(&self.state, vhost, binding);
        here.is_spread() && (here.is_bound(binding) || has_equivalent())
    }

    /// What the command would add to the topology, if it is valid and permitted.
    fn missing(
        &self,
        Caller { origin, vhost }: Caller,
        command: &Command,
        last_queue: Option<&ShortStr>,
    ) -> Result<Option<AdminCommand>, Failure> {
        let (here, mut resolved) = (self.state.vhost(vhost), None);
        let change = match command {
            Command::QueueDeclare { name, .. } if is_pseudo_queue(name) || is_reply_queue(name) => None,
            Command::QueueDeclare { passive: false, name, .. } => {
                let mut named = command.clone();
                if let Command::QueueDeclare { name, .. } = &mut named
                    && name.is_empty()
                {
                    *name = self.requested_queue(origin).unwrap_or(ShortStr::from_static(SERVER_NAMED));
                } else if !here.names.contains_key(name) {
                    refuse_reserved_name("queue", name)?;
                }
                self.new_queue(vhost, origin, resolved.insert(named))?
            }
            Command::BasicConsume { queue, no_ack: true, .. }
                if is_pseudo_queue(queue) && self.direct_replies.tag(origin).is_none() =>
            {
                let name = self.requested_queue(origin).unwrap_or_default();
                (!here.names.contains_key(&name)).then(|| AdminCommand::DeclareQueue {
                    vhost: here.name().clone(),
                    name,
                    durable: false,
                    auto_delete: true,
                    arguments: self.with_owner(reply_queue_arguments(), origin),
                })
            }
            Command::ExchangeDeclare { passive: false, name, .. } if !here.exchanges.contains_key(name) => {
                self.new_exchange(vhost, command)?
            }
            // Each set announces its own replicas, and the catalog has no such bindings.
            Command::QueueBind { exchange, .. } if exchange.as_bytes() == FAILOVER.as_bytes() => None,
            Command::QueueBind { queue, exchange, routing_key, arguments, .. } => {
                let channel = self.connections.get(origin.connection).and_then(|it| it.channels().get(&origin.channel));
                let last_queue = last_queue.or(channel.map(|channel| &channel.last_queue)).filter(|it| !it.is_empty());
                let named =
                    Some(queue).filter(|it| !it.is_empty()).or(last_queue).ok_or_else(error::no_previous_queue)?;
                let routing_key = if queue.is_empty() && routing_key.is_empty() { named } else { routing_key }.clone();
                let (queue, exchange, arguments) = (named.clone(), exchange.clone(), arguments.clone());
                let request = BindRequest {
                    source: exchange.clone(),
                    routing_key: routing_key.clone(),
                    arguments: arguments.clone(),
                };
                resolved = Some(Command::QueueBind { queue, exchange, routing_key, no_wait: false, arguments });
                self.new_binding(vhost, self.queue_binding(vhost, Some(origin), named, &request)?, named, true)
            }
            Command::ExchangeBind { destination, source, routing_key, arguments, .. } => {
                let request = BindRequest {
                    source: source.clone(),
                    routing_key: routing_key.clone(),
                    arguments: arguments.clone(),
                };
                self.new_binding(
                    vhost,
                    request.to_exchange(&self.state, vhost, destination.clone())?,
                    destination,
                    false,
                )
            }
            _ => None,
        };
        let Some((change, connection)) = change.zip(self.connections.get(origin.connection)) else { return Ok(None) };
        admission::check_command(&connection.info, vhost, resolved.as_ref().unwrap_or(command), &self.state)?;
        self.shares.check_topology(vhost, &self.state)?;
        Ok(Some(change))
    }

    fn new_queue(&self, vhost: VhostId, by: Origin, command: &Command) -> Result<Option<AdminCommand>, Failure> {
        let Command::QueueDeclare { name, durable, exclusive, auto_delete, arguments, .. } = command.clone() else {
            return Ok(None);
        };
        if self.state.queue_named(vhost, &name).is_some() {
            return Ok(None);
        }
        self.refuse_spread_proxy(vhost, Target::Classic, &name)?;
        let (here, table) =
            (self.state.vhost(vhost), arguments::decode(&arguments).ok_or_else(error::malformed_table)?);
        if table.contains(OWNER) {
            return Err(self.unsupported(vhost, OWNER, "declare the queue without it"));
        }
        let object = error::queue(here.name(), &name);
        let replicate =
            replication(&self.cx, &table, self.state.policies_for(vhost, Target::of_queue(&table), &name), &object)?;
        let replicate = self.spread_replication(vhost, replicate, &table)?;
        let deduplicates = deduplicates(None, &table, &object)?;
        let spec = QueueSpec { name, durable, exclusive, auto_delete, replicate, deduplicates, arguments };
        self.check_spread_queue(vhost, &spec, &table)?;
        self.check_new_queue(vhost, Some(by), &spec.name, &table, &object)?;
        let QueueSpec { name, arguments, .. } = spec;
        let (durable, arguments) = if exclusive { (false, self.with_owner(table, by)) } else { (durable, arguments) };
        Ok(Some(AdminCommand::DeclareQueue { vhost: here.name().clone(), name, durable, auto_delete, arguments }))
    }

    fn new_exchange(&self, vhost: VhostId, command: &Command) -> Result<Option<AdminCommand>, Failure> {
        let Command::ExchangeDeclare { name, kind, durable, auto_delete, internal, arguments, .. } = command.clone()
        else {
            return Ok(None);
        };
        let (kind, arguments) = ExchangeKind::of_declaration(kind.as_bytes(), &arguments)
            .ok_or_else(|| error::unknown_exchange_type(&kind))?;
        refuse_default_exchange(&name)?;
        refuse_reserved_name("exchange", &name)?;
        self.refuse_spread_proxy(vhost, Target::Exchange, &name)?;
        let (here, table) =
            (self.state.vhost(vhost), arguments::decode(&arguments).ok_or_else(error::malformed_table)?);
        let object = error::exchange(here.name(), &name);
        let replicate =
            replication(&self.cx, &table, self.state.policies_for(vhost, Target::Exchange, &name), &object)?;
        let replicate = self.spread_replication(vhost, replicate, &table)?;
        let deduplicates = deduplicates(Some(routing_kind(kind, &arguments)), &table, &object)?;
        let spec = ExchangeSpec { name, kind, durable, auto_delete, internal, replicate, deduplicates, arguments };
        self.check_spread_exchange(vhost, &spec)?;
        check_exchange_type(&spec, &table, &object)?;
        arguments::check_exchange_name(ALTERNATE_EXCHANGE, &table, &object)?;
        let (ExchangeSpec { name, arguments, .. }, vhost) = (spec, here.name().clone());
        Ok(Some(AdminCommand::DeclareExchange { vhost, name, kind, durable, auto_delete, internal, arguments }))
    }

    fn new_binding(&self, vhost: VhostId, binding: Binding, to: &ShortStr, to_queue: bool) -> Option<AdminCommand> {
        if self.has_spread_binding(vhost, &binding) {
            return None;
        }
        let (Binding { source, routing_key, arguments, .. }, vhost) = (binding, self.state.vhost(vhost).name().clone());
        let destination = to.clone();
        Some(AdminCommand::Bind(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments }))
    }

    fn refuse_spread_proxy(&self, vhost: VhostId, target: Target, name: &ShortStr) -> Result<(), Failure> {
        let upstream = self.state.proxy_upstream(vhost, target, name);
        upstream.map_or(Ok(()), |_| Err(self.unsupported(vhost, "proxies", "remove proxy-upstream from the policy")))
    }

    pub(super) fn unsupported(&self, vhost: VhostId, what: &str, remedy: &str) -> Failure {
        let vhost = self.state.vhost(vhost).name();
        precondition_failed(format!(
            "vhost '{vhost}' is spread over several sets and does not support {what}; {remedy}"
        ))
    }
}
