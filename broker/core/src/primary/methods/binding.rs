//! Binds and unbinds queues and exchanges. Repeating either succeeds, and so does unbinding what does not exist.

use bytes::Bytes;
use understudy_protocol::FieldValue;
use understudy_record::{Binding, Destination, ExchangeKind, Index, Record, ShortStr, VhostId};
use understudy_selector::Filter;

use crate::arguments;
use crate::effect::Outputs;
use crate::error::{self, Failure, precondition_failed};
use crate::primary::Primary;
use crate::primary::connections::connection::Channel;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::methods::lookup::{exchange_named, refuse_default_exchange};
use crate::routing::consistent_hash::parse_weight;
use crate::routing::delay::routing_kind;
use crate::routing::headers::HeaderMatch;
use crate::state::State;

/// A binding without its destination.
#[derive(Debug)]
pub(crate) struct BindRequest {
    pub(crate) source: ShortStr,
    pub(crate) routing_key: ShortStr,
    pub(crate) arguments: Bytes,
}

impl BindRequest {
    pub(crate) fn to_exchange(&self, state: &State, vhost: VhostId, destination: ShortStr) -> Result<Binding, Failure> {
        refuse_default_exchange(&destination)?;
        self.check_source(state, vhost)?;
        if exchange_named(state, vhost, &destination)?.is_failover()
            || exchange_named(state, vhost, &self.source)?.is_failover()
        {
            return Err(error::failover_exchange_binding());
        }
        self.to(Destination::Exchange(destination))
    }

    fn to(&self, destination: Destination) -> Result<Binding, Failure> {
        let (source, routing_key) = (self.source.clone(), self.routing_key.clone());
        Ok(Binding { source, destination, routing_key, arguments: arguments::sorted(&self.arguments)? })
    }

    pub(super) fn check_source(&self, state: &State, vhost: VhostId) -> Result<(), Failure> {
        refuse_default_exchange(&self.source)?;
        let exchange = exchange_named(state, vhost, &self.source)?;
        let table = arguments::decode(&self.arguments).ok_or_else(error::malformed_table)?;
        Filter::of_binding(&table).map_err(|cause| precondition_failed(cause.to_string()))?;
        let kind = routing_kind(exchange.spec.kind, &exchange.spec.arguments);
        if kind == ExchangeKind::ConsistentHash && !exchange.spec.kind.is_modulus_hash(&exchange.spec.arguments) {
            parse_weight(&self.routing_key)?;
        }
        match table.get("x-match").filter(|_| kind == ExchangeKind::Headers) {
            None => Ok(()),
            Some(FieldValue::Text(mode)) if HeaderMatch::is_valid_mode(mode) => Ok(()),
            Some(FieldValue::Text(mode)) => Err(precondition_failed(format!(
                "Invalid x-match field value <<{:?}>>; expected all, any, all-with-x, or any-with-x",
                String::from_utf8_lossy(mode)
            ))),
            Some(mode) => Err(precondition_failed(format!(
                "Invalid x-match field type {} (value {mode}); expected longstr",
                mode.type_name()
            ))),
        }
    }

    /// Without a queue name and a routing key, both are the name of the channel's last declared queue.
    fn resolve(&mut self, channel: &Channel, queue: ShortStr) -> Result<ShortStr, Failure> {
        let has_neither = queue.is_empty() && self.routing_key.is_empty();
        let queue = channel.resolve(queue)?;
        if has_neither {
            self.routing_key = queue.clone();
        }
        Ok(queue)
    }
}

impl Primary {
    /// `by` is `None` for an administrator.
    pub(in crate::primary) fn queue_binding(
        &self,
        vhost: VhostId,
        by: Option<Origin>,
        queue: &ShortStr,
        request: &BindRequest,
    ) -> Result<Binding, Failure> {
        request.check_source(&self.state, vhost)?;
        request.to(Destination::Queue(self.unlocked_queue(vhost, queue, by)?.id))
    }

    /// Returns the gate of the reply, as do the methods below.
    pub(super) fn bind_queue(
        &mut self,
        caller: Caller,
        queue: ShortStr,
        mut request: BindRequest,
        out: &mut Outputs,
    ) -> Result<Index, Failure> {
        let queue = request.resolve(self.connections.channel(caller.origin), queue)?;
        self.ensure_bridge(caller.vhost, &queue, &request, out)?;
        let binding = self.queue_binding(caller.vhost, Some(caller.origin), &queue, &request)?;
        let subscriber = Self::announced_to(&binding);
        if !self.has_spread_binding(caller.vhost, &binding) {
            self.add_binding(caller.vhost, binding, out)?;
        }
        if let Some(queue) = subscriber {
            self.write_announcement(vec![queue], out);
        }
        Ok(self.state.topology_index())
    }

    pub(super) fn unbind_queue(
        &mut self,
        caller: Caller,
        queue: ShortStr,
        mut request: BindRequest,
        out: &mut Outputs,
    ) -> Result<Index, Failure> {
        let queue = request.resolve(self.connections.channel(caller.origin), queue)?;
        let destination = self.state.queue_named(caller.vhost, &queue).map(|queue| Destination::Queue(queue.id));
        self.unbind(caller, destination, request, out)
    }

    /// `destination` is `None` for a queue that does not exist.
    pub(super) fn unbind(
        &mut self,
        caller: Caller,
        destination: Option<Destination>,
        request: BindRequest,
        out: &mut Outputs,
    ) -> Result<Index, Failure> {
        let (Caller { origin, vhost }, BindRequest { source, routing_key, arguments }) = (caller, request);
        refuse_default_exchange(&source)?;
        let arguments = arguments::sorted(&arguments)?;
        let binding =
            destination.map(|destination| Binding { source: source.clone(), destination, routing_key, arguments });
        if let Some(binding) = binding.filter(|binding| self.state.vhost(vhost).is_bound(binding)) {
            if let Destination::Queue(id) = binding.destination
                && let Some(queue) = self.state.queue(id)
            {
                self.unlocked_queue(vhost, &queue.spec.name, Some(origin))?;
            }
            self.state.write(Record::Unbind(binding).within(vhost), out);
            self.write_auto_deletes(vhost, vec![source], out);
        }
        Ok(self.state.topology_index())
    }
}

/// A definitions file does not keep the types of numbers, so arguments are compared by value.
pub(in crate::primary) fn has_equivalent_binding(state: &State, vhost: VhostId, binding: &Binding) -> bool {
    const MAX_SEARCHED: usize = 32;
    let is_same = |other: &Binding| {
        state.work().add(1);
        (&other.destination, &other.source, &other.routing_key)
            == (&binding.destination, &binding.source, &binding.routing_key)
            && have_same_values(&other.arguments, &binding.arguments)
    };
    let to_destination = || state.bindings_to(vhost, &binding.destination);
    match state.vhost(vhost).similar_bindings(binding) {
        Some(mut similar) if to_destination().nth(MAX_SEARCHED).is_some() => similar.any(is_same),
        _ => to_destination().any(is_same),
    }
}

fn have_same_values(one: &Bytes, other: &Bytes) -> bool {
    let (Some(one), Some(other)) = (arguments::decode(one), arguments::decode(other)) else { return false };
    let is_in_other = |(name, value): (&ShortStr, &FieldValue)| {
        let found = std::str::from_utf8(name.as_bytes()).ok().and_then(|name| other.get(name));
        found.is_some_and(|found| arguments::same_value(value, found))
    };
    one.len() == other.len() && one.iter().all(is_in_other)
}
