//! A client's deletions, unbindings and purges in a spread virtual host. The group makes a removal in every set, including this
//! one, and the command only reports it.

use understudy_record::{Binding, Destination, OutcomeKind, Record, ShortStr, VhostId};

use crate::arguments;
use crate::command::{Command, RESERVED_PREFIX};
use crate::definitions::BindingDefinition;
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure};
use crate::primary::Primary;
use crate::primary::connections::admission;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::methods::lookup::refuse_default_exchange;
use crate::queue::Queue;
use crate::routing::exchange::FAILOVER;
use crate::spread::SpreadStep;
use crate::spread_object::SpreadObject;

impl Primary {
    /// The step that removes what the command names. `None` if the command removes nothing.
    pub(super) fn removal(&self, caller: Caller, command: &Command) -> Result<Option<SpreadStep>, Failure> {
        let (Caller { origin, vhost: id }, mut resolved) = (caller, command.clone());
        let connection = self.connections.get(origin.connection);
        let Some((connection, channel)) = connection.zip(connection.and_then(|it| it.working_channel(origin.channel)))
        else {
            return Ok(None);
        };
        match &mut resolved {
            Command::QueueUnbind { queue, routing_key, .. } if queue.is_empty() && routing_key.is_empty() => {
                *queue = channel.resolve(ShortStr::EMPTY)?;
                *routing_key = queue.clone();
            }
            Command::QueueUnbind { queue, .. }
            | Command::QueueDelete { queue, .. }
            | Command::QueuePurge { queue, .. } => {
                *queue = channel.resolve(queue.clone())?;
            }
            Command::ExchangeDelete { .. } | Command::ExchangeUnbind { .. } => {}
            _ => return Ok(None),
        }
        admission::check_command(&connection.info, id, &resolved, &self.state)?;
        let (here, vhost) = (self.state.vhost(id), self.state.vhost(id).name().clone());
        let remove = |object| SpreadStep::Remove { object, if_unused: false };
        Ok(match resolved {
            Command::QueuePurge { queue: name, .. } => {
                self.unlocked_queue(id, &name, Some(origin))?;
                Some(SpreadStep::Purge(SpreadObject::Queue { vhost, name }))
            }
            Command::QueueDelete { queue: name, if_unused, if_empty, .. } if here.names.contains_key(&name) => {
                self.unlocked_queue(id, &name, Some(origin))?;
                // Another set could confirm a message between the check and the deletion.
                if if_empty {
                    return Err(self.unsupported(id, "queue.delete with if-empty", "delete the queue without it"));
                }
                Some(SpreadStep::Remove { object: SpreadObject::Queue { vhost, name }, if_unused })
            }
            Command::ExchangeDelete { name, if_unused, .. } => {
                refuse_default_exchange(&name)?;
                match here.exchanges.get(&name) {
                    _ if name.as_bytes().starts_with(RESERVED_PREFIX) => {
                        return Err(error::system_exchange(&vhost, &name));
                    }
                    Some(exchange)
                        if if_unused && (here.has_bindings(exchange) || self.busy_delay_queue(id, &name).is_some()) =>
                    {
                        return Err(error::in_use(error::exchange(&vhost, &name)));
                    }
                    exchange => exchange.map(|_| remove(SpreadObject::Exchange { vhost, name })),
                }
            }
            Command::QueueUnbind { exchange, .. } if exchange.as_bytes() == FAILOVER.as_bytes() => None,
            Command::QueueUnbind { queue: destination, exchange: source, routing_key, arguments } => {
                let binding = BindingDefinition { vhost, source, destination, to_queue: true, routing_key, arguments };
                self.bound_object(caller, binding)?.map(remove)
            }
            Command::ExchangeUnbind { destination, source, routing_key, arguments, .. } => {
                refuse_default_exchange(&destination)?;
                let binding = BindingDefinition { vhost, source, destination, to_queue: false, routing_key, arguments };
                self.bound_object(caller, binding)?.map(remove)
            }
            _ => None,
        })
    }

    /// The number of messages that the group has removed for the current command.
    pub(super) fn removed_by_group(&self, origin: Origin) -> Option<u32> {
        self.spread_request(origin)?.outcome?.ok().map(|count| u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Answers a removal that has passed [`Self::check_spread`]. Returns `false` for any other command.
    pub(super) fn answer_spread_removal(&mut self, caller: Caller, command: &Command, out: &mut Outputs) -> bool {
        let Caller { origin, vhost } = caller;
        if !self.state.vhost(vhost).is_spread() || origin.connection.is_internal() {
            return false;
        }
        let count = self.removed_by_group(origin).unwrap_or(0);
        let (no_wait, reply) = match *command {
            Command::QueueDelete { no_wait, .. } => (no_wait, EffectKind::QueueDeleteOk { message_count: count }),
            Command::QueueUnbind { .. } => (false, EffectKind::QueueUnbindOk),
            Command::ExchangeDelete { no_wait, .. } => (no_wait, EffectKind::ExchangeDeleteOk),
            Command::ExchangeUnbind { no_wait, .. } => (no_wait, EffectKind::ExchangeUnbindOk),
            _ => return false,
        };
        let deleted = match command {
            Command::QueueDelete { queue, .. } => Some(("queue", queue)),
            Command::ExchangeDelete { name, .. } => Some(("exchange", name)),
            _ => None,
        };
        if let Some((kind, name)) = deleted {
            let change: String = format!("delete {kind} '{name}' in '{}', in all sets", self.state.vhost(vhost).name());
            self.report_change(change, count.into(), Some(origin.connection));
        }
        // A session must not repeat it: the object may have been declared again by then.
        self.arm_stamp(origin, || vec![OutcomeKind::Applied { count }]);
        self.state.write_armed_stamp(out);
        if !no_wait {
            self.reply_after(self.state.last_index(), origin, reply, out);
        }
        true
    }

    /// Carries out the group's removal in this set. Repeating it changes nothing.
    pub(in crate::primary) fn remove_spread_object(&mut self, object: SpreadObject, out: &mut Outputs) {
        let Some(here) = self.state.vhosts().named(object.vhost()).filter(|it| it.is_spread()) else { return };
        let vhost = here.id;
        match object {
            SpreadObject::Queue { name, .. } => {
                if let Some(id) = here.names.get(&name).copied() {
                    self.delete_queue(id, out);
                }
            }
            SpreadObject::Exchange { name, .. } => {
                if here.exchanges.get(&name).is_some_and(|exchange| !exchange.is_built_in()) {
                    self.write_exchange_delete(vhost, name, None, out);
                }
            }
            SpreadObject::Binding(definition) => {
                if let Some(binding) = self.existing_binding(vhost, &definition) {
                    self.state.write(Record::Unbind(binding).within(vhost), out);
                    self.write_auto_deletes(vhost, vec![definition.source], out);
                }
            }
        }
    }

    /// This set's fragment, if the object is a queue of a spread virtual host.
    pub(crate) fn fragment_of(&self, object: &SpreadObject) -> Option<&Queue> {
        let SpreadObject::Queue { vhost, name } = object else { return None };
        self.state.queue_named(self.state.vhosts().named(vhost).filter(|it| it.is_spread())?.id, name)
    }

    /// The binding, if it exists and the caller may remove it.
    fn bound_object(&self, caller: Caller, mut binding: BindingDefinition) -> Result<Option<SpreadObject>, Failure> {
        refuse_default_exchange(&binding.source)?;
        binding.arguments = arguments::sorted(&binding.arguments)?;
        if self.existing_binding(caller.vhost, &binding).is_none() {
            return Ok(None);
        }
        if binding.to_queue {
            self.unlocked_queue(caller.vhost, &binding.destination, Some(caller.origin))?;
        }
        Ok(Some(SpreadObject::Binding(binding)))
    }

    fn existing_binding(&self, vhost: VhostId, definition: &BindingDefinition) -> Option<Binding> {
        let BindingDefinition { source, destination, to_queue, routing_key, arguments, .. } = definition.clone();
        let destination = match to_queue {
            true => Destination::Queue(self.state.queue_named(vhost, &destination)?.id),
            false => Destination::Exchange(destination),
        };
        Some(Binding { source, destination, routing_key, arguments }).filter(|it| self.state.vhost(vhost).is_bound(it))
    }
}
